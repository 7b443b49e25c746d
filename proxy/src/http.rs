//! The proxy's HTTP routes, served on every client port.

mod access;

use std::sync::Arc;

use remoting::http::{Health, Router};

use crate::events::bridge::Bridge;
use crate::events::{self};
use crate::proxy::Proxy;
use access::Asked;

/// All routes, of which each subject has its own table. Where users have to sign in, health is answered to anybody all
/// the same.
pub(crate) fn routes(
    proxy: &Arc<Proxy>,
    health: &Arc<Health>,
    events: Option<&Arc<Bridge>>,
) -> Router {
    let Some(events) = events else { return health.routes() };
    let proxy = proxy.clone();
    let events = events::routes(events).guarded(move |request| {
        let (proxy, asked) = (proxy.clone(), Asked::by(&proxy, request));
        let entry = asked.as_ref().and_then(Asked::audit);
        (async move { asked?.refusal(&proxy).await }, entry)
    });
    health.routes().merge(&events)
}
