//! The contract through which a mirror saves the definitions of another cluster in this one.

use std::fmt;

use api::Result;
use futures_util::future::BoxFuture;
use json::Exact;

/// A kind of resource that a mirror can copy.
pub trait Adopter: fmt::Debug + Send + Sync {
    /// Creates or replaces the resource that another cluster stores as `record` under `key`. `None` deletes it.
    fn adopt<'a>(&'a self, key: &'a str, record: Option<Exact>) -> BoxFuture<'a, Result<()>>;
}
