//! The requests that a connection carries from one role of its broker to the next.

use std::sync::Arc;

use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::request::RequestCode;

#[derive(Debug, Default)]
pub struct CarryOver {
    /// The client's last one. Without it a new master would not know its consumers until their next, 30 s later.
    heartbeat: Option<Command<'static>>,
    /// Forwarded, and served by nobody.
    pub(super) unserved: Arc<Mutex<Vec<Command<'static>>>>,
}

impl CarryOver {
    /// Keeps what a request says of the client.
    pub fn note(&mut self, code: RequestCode, request: &Command<'_>) {
        match code {
            // It has its answer already when it is served again.
            RequestCode::Heartbeat => {
                self.heartbeat.insert(request.clone().into_owned()).set_oneway()
            }
            RequestCode::UnregisterClient => self.heartbeat = None,
            _ => {}
        }
    }

    pub fn take(&mut self) -> impl Iterator<Item = Command<'static>> + use<> {
        self.heartbeat.take().into_iter().chain(std::mem::take(&mut *self.unserved.lock()))
    }
}
