//! The reasons why the registry refuses a request.

use events::rule::Invalid;
use events::schema::NotSaved;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The new version is incompatible, or is based on an outdated one.
    #[error(transparent)]
    NotSaved(#[from] NotSaved),
    #[error("the subject `{0}` does not exist")]
    NoSubject(String),
    #[error("the subject `{0}` has no version {1}")]
    NoVersion(String, u32),
    #[error("the registry has no schema with the id {0}")]
    NoSchema(u32),
    #[error("{} is already deleted; a permanent deletion also removes its ids", part(.0, *.1))]
    AlreadyDeleted(String, Option<u32>),
    #[error("{} must be deleted before it can be deleted permanently", part(.0, *.1))]
    NotDeleted(String, Option<u32>),
    #[error("the subject `{by}` refers to version {version} of `{subject}`; delete the referring version first{}",
        if *.is_deleted { ", permanently" } else { "" })]
    Referenced { subject: String, version: u32, by: String, is_deleted: bool },
    /// The mode, or a stored id, version or record, forbids the change.
    #[error("{0}")]
    NotPermitted(String),
}

fn part(subject: &str, version: Option<u32>) -> String {
    version.map_or_else(
        || format!("the subject `{subject}`"),
        |it| format!("version {it} of `{subject}`"),
    )
}

/// The reason why a key or a body with this id in its prefix cannot be decoded.
pub(crate) fn unknown_id(id: u32) -> String {
    format!(
        "the registry has no schema with the id {id}; import the producer's schema with that id"
    )
}
