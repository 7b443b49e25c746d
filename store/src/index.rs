//! The key index, and queries by key.

pub(crate) mod keys;
mod query;
mod scan;
