//! Decides whether a body fits a subject.

use events::schema::{Enforce, Fault, list};
use formats::{FormatKind, split_prefix};

use crate::decoding::{Formats, is_json, type_of_message};
use crate::name::{self, Owner};
use crate::registry::Registry;
use crate::subject::{Subject, Version};

/// The reason why a body does not fit a subject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the body does not fit version {version} of the subject `{subject}`: {}", list(.faults))]
pub struct Violation {
    pub subject: String,
    pub version: u32,
    pub faults: Vec<Fault>,
}

/// Checks a decompressed body against the enforced subjects of its topic and of its tag.
pub fn check_message(
    formats: &Formats,
    topic: &str,
    stored_properties: &[u8],
    body: &[u8],
) -> Result<(), Violation> {
    let registry = formats.registry();
    let tag = type_of_message(stored_properties);
    for subject in registry.values_of(topic).chain(registry.subject(&name::of_tag(topic, tag))) {
        if subject.enforce == Enforce::Reject && subject.owner() == Owner::Topic(topic) {
            // A JSON Schema also applies to bodies in a binary format of the topic, but not to those of other subjects.
            let is_own = |(id, _)| {
                formats.is_declared(topic, tag)
                    || registry
                        .subjects_with(id)
                        .any(|it| it.owner() == Owner::Topic(topic) && it.name != subject.name)
            };
            let decode = || {
                Some(
                    formats
                        .decode(topic, tag, body)
                        .filter(|_| split_prefix(body).is_none_or(is_own))?
                        .json,
                )
            };
            check_body(registry, subject, None, body, &decode)?;
        }
    }
    Ok(())
}

/// Checks a body against the version that its prefix names, or else against `named` or the newest version.
/// `decode` reads the body as the readers of its topic do.
pub fn check_body(
    registry: &Registry,
    subject: &Subject,
    named: Option<&Version>,
    body: &[u8],
    decode: &dyn Fn() -> Option<Result<String, String>>,
) -> Result<(), Violation> {
    let prefix = split_prefix(body);
    let by_id = prefix.and_then(|(id, rest)| Some((subject.live().rfind(|it| it.id == id)?, rest)));
    let Some(version) = by_id.map(|it| it.0).or(named).or_else(|| subject.newest()) else {
        return Ok(());
    };
    let foreign = |id: u32| format!("its schema id {id} is no version of the subject");
    let check = || -> Result<Vec<Fault>, String> {
        let codec = registry.codec_of(version).map_err(|it| it.to_string())?;
        match (by_id, prefix) {
            (Some((_, rest)), _) => Ok(codec.violations(codec.decode(rest)?.as_bytes())),
            _ if codec.kind() == FormatKind::Json => {
                let faults = codec.violations(body);
                let decoded = if faults.is_empty() { None } else { decode().transpose()? };
                match (decoded, prefix) {
                    (Some(json), _) => Ok(codec.violations(json.as_bytes())),
                    (None, Some((id, _))) => Err(foreign(id)),
                    (None, None) => Ok(faults),
                }
            }
            // A plain Avro value can begin with a zero too.
            (None, Some((id, _)))
                if registry.schema(id).is_some() || codec.decode_plain(body).is_err() =>
            {
                Err(foreign(id))
            }
            _ if is_json(body) => Err("it is JSON, and the subject has a binary format".to_owned()),
            _ => match (codec.kind(), decode()) {
                // Readers must be able to decode it, and a declared format can select the Protobuf message.
                (_, Some(read @ Err(_))) | (FormatKind::Protobuf, Some(read)) => read,
                _ => codec.decode_plain(body),
            }
            .map(|_| Vec::new()),
        }
    };
    let unreadable = |reason| {
        vec![Fault { path: "data".to_owned(), error: format!("cannot be decoded: {reason}") }]
    };
    let faults = check().unwrap_or_else(unreadable);
    if faults.is_empty() {
        return Ok(());
    }
    Err(Violation { subject: subject.name.clone(), version: version.version, faults })
}
