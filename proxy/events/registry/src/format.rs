//! A format: the view of a subject that has the setting `decoding`, with the texts of its schemas.

use std::collections::{BTreeMap, HashSet, VecDeque};

use events::rule::Invalid;
use formats::{Format, FormatKind};

use crate::error::Error;
use crate::name::{IMPORT, Scope};
use crate::registry::Registry;
use crate::schema::{Lookup, Reference, Schema};
use crate::subject::Decoding;

/// The format of a setting. `lookup` also finds the schemas that are not stored yet.
pub(crate) fn view(
    registry: &Registry,
    scope: &Scope,
    decoding: &Decoding,
    lookup: Lookup<'_>,
) -> Result<Format, Error> {
    let mut format = Format {
        message: decoding.message.clone(),
        framing: decoding.framing,
        ..Format::default()
    };

    for (index, id) in decoding.schema_ids.iter().enumerate() {
        let schema = lookup(*id).ok_or(Error::NoSchema(*id))?;
        let text = schema.definition.text.clone();
        match schema.definition.format {
            FormatKind::Protobuf if index == 0 => format.protobuf = Some(text),
            FormatKind::Avro if index == 0 => format.avro = Some(text),
            FormatKind::Avro if format.avro.is_some() => format.earlier.push(text),
            _ => {
                let reason = "needs one Protobuf schema, or one or more Avro schemas";
                return Err(Invalid::new("decoding", reason).into());
            }
        }
        add_imports(&schema, lookup, &mut format.imports)?;
    }

    for (path, id) in &decoding.import_ids {
        // The id of another owner's subject must not reveal its text.
        let subject = registry.subject(&scope.import_subject(path));
        let is_own = subject.is_some_and(|it| it.versions.iter().any(|version| version.id == *id));
        if let Some(import) = lookup(*id).filter(|_| is_own) {
            format.imports.entry(path.clone()).or_insert_with(|| import.definition.text.clone());
        }
    }
    Ok(format)
}

/// Adds the direct and indirect references of a schema. For Protobuf, the nearest version of a file applies.
fn add_imports(
    schema: &Schema,
    lookup: Lookup<'_>,
    imports: &mut BTreeMap<String, String>,
) -> Result<(), Error> {
    let is_avro = schema.definition.format == FormatKind::Avro;
    let mut open = VecDeque::from(schema.definition.references.clone());
    let mut seen = HashSet::new();

    while let Some(Reference { name, subject, id, .. }) = open.pop_front() {
        // Clients look up an Avro reference by the name of its type, so only its subject has the path.
        let path = match subject.rsplit_once(IMPORT) {
            Some((_, path)) if is_avro => path.to_owned(),
            _ => name,
        };
        if !seen.insert((path.clone(), is_avro.then_some(id))) {
            continue;
        }

        let import = lookup(id).ok_or(Error::NoSchema(id))?;
        let text = &import.definition.text;
        if imports.entry(path.clone()).or_insert_with(|| text.clone()) != text {
            let reason = format!(
                "has schemas that refer to different versions of `{path:.200}`; define the previous version inside the earlier schema"
            );
            return Err(Invalid::new("decoding", reason).into());
        }
        open.extend(import.definition.references.iter().cloned());
    }
    Ok(())
}
