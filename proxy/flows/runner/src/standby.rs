//! Moves the work of a flow from the source of a mirror to the flow of the same name in this cluster.
//!
//! A [`RemoteFlow`] reads the other cluster's flow and takes a [`Snapshot`] of it. The snapshot is stored here, and a switch
//! installs it in the checkpoints of this cluster's flow, which has not run meanwhile.

mod in_flight;
pub(crate) mod install;
mod remote_flow;
pub(crate) mod retention;
pub(crate) mod snapshot;

pub use remote_flow::RemoteFlow;
pub use snapshot::{Snapshot, Translation};
