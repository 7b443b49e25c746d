//! The direct calls of a backend that runs in a broker's process, and reaches all other brokers over the network.

use std::ops::Deref;
use std::sync::Arc;

use parking_lot::RwLock;

use crate::local::Local;

/// The broker in this process, while it is the master of its group.
#[derive(Debug, Default)]
pub struct OwnMaster(RwLock<Option<Arc<Local>>>);

impl OwnMaster {
    /// Makes calls go to `local` until the result is dropped. Calls that have begun by then keep it until they end.
    pub fn lend(&self, local: Arc<Local>) -> Loan<'_> {
        *self.0.write() = Some(local);
        Loan(self)
    }

    pub(crate) fn get(&self) -> Option<Arc<Local>> {
        self.0.read().clone()
    }

    pub(crate) fn leads(&self, broker: &str) -> bool {
        self.0.read().as_ref().is_some_and(|local| local.leads(broker))
    }
}

/// The result of [`OwnMaster::lend`].
#[derive(Debug)]
pub struct Loan<'a>(&'a OwnMaster);

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        *self.0.0.write() = None;
    }
}

/// A broker that is called without a socket.
#[derive(Debug)]
pub(crate) enum DirectBroker<'a> {
    /// The only broker of a local backend.
    Only(&'a Local),
    OwnMaster(Arc<Local>),
}

impl Deref for DirectBroker<'_> {
    type Target = Local;

    fn deref(&self) -> &Local {
        match self {
            Self::Only(local) => local,
            Self::OwnMaster(local) => local,
        }
    }
}
