//! The interface through which the gateway checks messages against the enforced schemas of their
//! topics.

use std::fmt::{Debug, Display};

use backend::Failed;
use futures_util::future::BoxFuture;

/// The schema registry, as far as sends need it.
pub trait Schemas: Debug + Send + Sync {
    /// Begins the check of one request. Returns `None` if no topic has an enforced schema.
    ///
    /// Every send calls this function, so it must neither block nor allocate in that case.
    fn begin_check(&self) -> Option<Box<dyn SchemaCheck + '_>>;
}

/// The check of the messages of one request.
pub trait SchemaCheck: Send + Sync {
    /// Whether the topic has an enforced schema.
    fn applies_to<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<bool, Rejection>>;

    /// Checks a message in its stored form.
    fn message<'a>(
        &'a mut self,
        topic: &'a str,
        sys_flag: i32,
        properties: &'a [u8],
        body: &'a [u8],
    ) -> BoxFuture<'a, Result<(), Rejection>>;
}

/// The reason why a message is not stored.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Rejection {
    /// The message violates its schema, or cannot be read.
    #[error("{0}")]
    Invalid(String),
    /// The client should send the message again.
    #[error(transparent)]
    Unavailable(Failed),
}

impl Rejection {
    pub(crate) fn unreadable(reason: &dyn Display) -> Self {
        Self::Invalid(format!(
            "the message cannot be checked against the schema of its topic: {reason}"
        ))
    }
}
