//! Subjects as a kind of resource in manifests.

use std::sync::Arc;

use api::{Caller, Collection, Error, List, Manifest, Needs, Plan, Resource, Result};
use definitions::Diff;
use registry::{Document, Merge, Operation};
use serde_json::Value;

use crate::permissions::{authorize, may_read_subject};
use crate::subjects::{Subjects, compiling, refused};

const LIST: &str = "subjects";

/// The row of subjects for the table of [`api::apply_route`].
pub fn resource(subjects: &Arc<Subjects>) -> Resource {
    // Producers register subjects too, so none is pruned.
    let collection = Collection::<Subjects> {
        name_of: |entry| registry::name::canonical(&api::text_of(&entry["name"])),
        needs,
        stored: |subjects, caller| Box::pin(stored(subjects, caller)),
        optional_fields: &[
            "compatibility",
            "description",
            "enforce",
            "mode",
            "ofTopic",
            "versions",
        ],
        ..Collection::new("subject", List::of::<Document>(LIST))
    };
    Resource::new(subjects, vec![collection], plan, save)
}

/// The owner of a subject is stored with it, so this checks the permissions itself.
fn needs(subjects: &Subjects, caller: &Caller, entry: &[u8]) -> Result<Needs> {
    authorize(&subjects.definitions.registry(), caller, &Operation::save(document(entry)?))?;
    Ok(Some(Vec::new()))
}

async fn stored(subjects: &Subjects, caller: &Caller) -> Result<Vec<Value>> {
    let registry = subjects.definitions.registry();
    let mut entries = Vec::new();
    for subject in registry.subjects().filter(|it| may_read_subject(&registry, caller, &it.name)) {
        let Ok(document) = Document::of(&registry, subject) else { continue };
        let mut entry = api::entry_of(&document);
        let versions =
            entry.get_mut("versions").and_then(Value::as_array_mut).into_iter().flatten();
        for version in versions.filter_map(Value::as_object_mut) {
            version.remove("createdMs");
        }
        entries.push(entry);
    }
    Ok(entries)
}

fn document(entry: &[u8]) -> Result<Document> {
    let given: Document =
        serde_json::from_slice(entry).map_err(|it| Error::invalid(it.to_string()))?;
    Ok(Document { name: registry::name::canonical(&given.name), ..given })
}

fn operations(manifest: &Manifest) -> Result<Vec<Operation>> {
    let documents = manifest.entries(LIST).map(document).collect::<Result<_>>()?;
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
    // The owner of a subject may have changed since its permission was checked.
    let caller = Some(&manifest.caller).filter(|caller| !caller.is_super());
    for operation in operations(&manifest)? {
        subjects.change(operation, caller, false).await?;
    }
    Ok(())
}
