//! Checks a new schema against the versions of a subject.

use events::schema::{Compatibility, Fault};

use crate::error::Error;
use crate::registry::Registry;
use crate::schema::Schema;
use crate::subject::{Subject, Version};

/// The newest version that a schema is not compatible with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    pub version: u32,
    pub faults: Vec<Fault>,
}

/// Compares a schema with the newest version of a subject or, under a transitive level, with all live versions.
pub fn check_next(
    registry: &Registry,
    subject: &Subject,
    level: Compatibility,
    new: &Schema,
) -> Result<Option<Incompatibility>, Error> {
    for old in subject.live().rev().take(if level.is_transitive() { usize::MAX } else { 1 }) {
        let faults = compare(registry, level, old, new)?;
        if !faults.is_empty() {
            return Ok(Some(Incompatibility { version: old.version, faults }));
        }
    }
    Ok(None)
}

/// Compares a schema with one version.
pub fn compare(
    registry: &Registry,
    level: Compatibility,
    old: &Version,
    new: &Schema,
) -> Result<Vec<Fault>, Error> {
    if level == Compatibility::None {
        return Ok(Vec::new());
    }
    let new = registry.codec(new)?;
    match registry.codec_of(old) {
        // The error would seem to be about the new schema.
        Err(Error::Invalid(invalid)) => {
            let error = format!(
                "cannot be compared, because this release cannot read version {} ({invalid}); save the new version \
                 with the compatibility `none`",
                old.version
            );
            Ok(vec![Fault { path: "data".to_owned(), error }])
        }
        old => Ok(new.incompatibilities(level, old?)),
    }
}
