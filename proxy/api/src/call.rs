//! The input of a handler.

use remoting::http::Request;

use crate::caller::Caller;
use crate::names::WRITTEN_SUFFIX;

/// A request that has passed the route's permission check. `Q` is the type of its query, and `B` that of its JSON body.
#[derive(Debug)]
pub struct Call<Q = (), B = ()> {
    pub query: Q,
    pub body: B,
    /// The handler must report the effect of the change without making it. This is true only on a route that declares
    /// dry runs.
    pub dry_run: bool,
    /// Whether the request is a change, or the dry run of one.
    pub is_change: bool,
    pub caller: Caller,
    pub request: Request,
}

impl<Q, B> Call<Q, B> {
    /// The decoded value of `{name}` in the route's path. For a topic or a group, it is the stored name.
    pub fn param(&self, name: &str) -> &str {
        self.request.param(name)
    }

    /// The value of `{name}` as the caller wrote it.
    pub fn written(&self, name: &str) -> &str {
        match self.request.param(&format!("{name}{WRITTEN_SUFFIX}")) {
            "" => self.param(name),
            written => written,
        }
    }
}
