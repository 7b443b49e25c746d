//! Subjects as a kind of resource in manifests.

use std::sync::Arc;

use api::{Error, List, Manifest, Plan, Resource, Result};
use definitions::Diff;
use registry::{Document, Merge, Operation};

use crate::subjects::{Subjects, compiling, refused};

const LIST: &str = "subjects";

/// The row of subjects for the table of [`api::apply_route`].
pub fn resource(subjects: &Arc<Subjects>) -> Resource {
    Resource::new(subjects, &[List::of::<Document>(LIST)], plan, save)
}

fn operations(manifest: &Manifest) -> Result<Vec<Operation>> {
    let read = |text| serde_json::from_slice(text).map_err(|it| Error::invalid(it.to_string()));
    let mut documents: Vec<Document> = manifest.entries(LIST).map(read).collect::<Result<_>>()?;
    documents.iter_mut().for_each(|it| it.name = registry::name::canonical(&it.name));
    Ok(Operation::import(documents, Merge::Add))
}

/// Each subject is planned on a copy of the registry that has the subjects before it, to which it may refer.
async fn plan(subjects: Arc<Subjects>, manifest: Arc<Manifest>) -> Result<Plan> {
    let operations = operations(&manifest)?;
    let stored = subjects.definitions.registry();
    let planned = move || -> Result<Plan> {
        let mut registry = Arc::unwrap_or_clone(stored);
        let mut plan = Plan::default();
        for operation in operations {
            let name = &operation.document.name;
            let failed = |it| refused(it).of("subject", name);
            let update = operation.plan(&registry, 0).map_err(failed)?;
            let before = update
                .before
                .as_ref()
                .map(|it| Document::of(&registry, it))
                .transpose()
                .map_err(failed)?;
            update.apply_to(&mut registry);
            let diff =
                Diff { before, after: Document::of(&registry, &update.after).map_err(failed)? };
            plan.changes.push(diff.change("subject", name.clone(), Document::clone));
            plan.warnings.extend(update.warnings);
        }
        Ok(plan)
    };
    compiling(move || Ok(planned())).await?
}

async fn save(subjects: Arc<Subjects>, manifest: Arc<Manifest>) -> Result<()> {
    for operation in operations(&manifest)? {
        subjects.change(operation, None, false).await?;
    }
    Ok(())
}
