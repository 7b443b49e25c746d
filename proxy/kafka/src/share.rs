//! Share groups, whose members divide the records of a topic instead of its partitions.
//!
//! A share group pops. The brokers' [pop ledgers](../../../broker/state/src/pops.rs) decide every
//! delivery, and this module only translates between receipt handles and Kafka's offsets.
//!
//! # States
//!
//! A member has a session on its connection to each proxy. The epoch 0 opens it, each request adds
//! one, and the epoch -1 or the end of the connection closes it. The session has the partitions to
//! fetch, and a lock for each record that the member holds:
//!
//! | the record is | in the session | in the ledger | next state |
//! | --- | --- | --- | --- |
//! | available | nothing | new, or due | taken, by a ShareFetch |
//! | taken | nothing yet | invisible | acquired; available if the client has left |
//! | acquired | a lock | invisible | settling; available when the lock expires |
//! | settling | nothing | invisible | as decided; acquired if the broker does not answer |
//!
//! Accept and Gap make a record done, Release makes it available, Renew makes it acquired again,
//! and Reject makes it a dead letter. A session that closes releases its records. The ledger turns
//! an available record into a dead letter if another delivery would exceed the group's limit.
//!
//! # Invariant
//!
//! A record is done only after its consumer has accepted it, or after it was stored as a dead
//! letter. A lock names the pop from which it came, so the broker refuses the decision of a member
//! whose record was delivered again. A session is therefore only a cache, and proxies share
//! nothing.
//!
//! # After a crash
//!
//! - If a consumer ends, its connection closes, and its records are available at once.
//! - If a proxy ends, its sessions are lost. Clients open new ones, and the records are available
//!   when their locks expire.
//! - If a master ends, the sessions continue with its successor, which has the same ledgers apart
//!   from their newest events. That can repeat a delivery, and never skips a record.

mod brokers;
mod exchange;
pub(crate) mod offsets;
mod plan;
mod requests;
mod responses;
pub(crate) mod settings;

pub(crate) use brokers::close_sessions;
pub(crate) use exchange::{acknowledge, fetch};
