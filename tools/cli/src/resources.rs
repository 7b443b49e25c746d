//! The resources that `apply` and `export` handle, driven by one table of kinds.

pub(crate) mod concurrent;
pub(crate) mod entry;
pub(crate) mod kind;
pub(crate) mod snapshot;
pub(crate) mod stored;
pub(crate) mod subjects;
pub(crate) mod words;
