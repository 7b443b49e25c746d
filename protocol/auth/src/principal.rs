//! An authenticated user.

use std::sync::Arc;

use crate::temporary::Grant;

/// A user that was authenticated. Only this crate makes one, so that whoever has it need not ask again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Principal {
    name: Arc<str>,
    rank: Rank,
    /// Only a person with temporary keys has one.
    pub(crate) grant: Option<Arc<Grant>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rank {
    Normal,
    Super,
    /// A process of the cluster, which knows the credentials that all of them have.
    Member,
}

impl Principal {
    pub(crate) fn new(name: Arc<str>, rank: Rank) -> Self {
        Self { name, rank, grant: None }
    }

    pub(crate) fn with_grant(self, grant: Arc<Grant>) -> Self {
        Self { grant: Some(grant), ..self }
    }

    /// The time at which the temporary keys of a person expire.
    pub fn expires_ms(&self) -> Option<i64> {
        self.grant.as_ref().map(|it| it.expires_ms)
    }

    /// The time at which the temporary keys of a person were issued.
    pub fn begun_ms(&self) -> Option<i64> {
        self.grant.as_ref().map(|it| it.begun_ms)
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Everything is allowed to them.
    pub fn is_super(&self) -> bool {
        self.rank != Rank::Normal
    }

    /// It is a process of this cluster, not a user.
    pub fn is_member(&self) -> bool {
        self.rank == Rank::Member
    }
}
