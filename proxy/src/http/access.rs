//! The proxy's part in access control for HTTP: its users, its topics, and the host names that it serves.

use std::net::IpAddr;
use std::sync::Arc;

use auth::{Access, Asks};
use futures_util::future::BoxFuture;
use remoting::http::header::AUTHORIZATION;
use remoting::http::{HeaderMap, Refused};

use crate::proxy::Proxy;

/// Checks the host name of a request that would be served without credentials. A web page has no credentials, so
/// other requests need no check.
pub(crate) fn check_host(
    proxy: &Proxy,
    listener: IpAddr,
    headers: &HeaderMap,
    authority: Option<&str>,
) -> Result<(), Refused> {
    let given = headers.get(AUTHORIZATION).and_then(|given| given.to_str().ok());
    let is_unsigned = given.is_none_or(str::is_empty);
    if proxy.gateway.backend.asks() == Asks::Nothing
        || is_unsigned && proxy.gateway.backend.is_permissive()
    {
        return proxy.config.http_hosts.check(listener, headers, authority);
    }
    Ok(())
}

/// The users that the proxy's backend knows.
#[derive(Debug)]
pub(super) struct Users(pub(super) Arc<Proxy>);

impl api::Users for Users {
    fn asks(&self) -> Asks {
        self.0.gateway.backend.asks()
    }

    fn is_permissive(&self) -> bool {
        self.0.gateway.backend.is_permissive()
    }

    fn count_unsigned(&self, source: IpAddr) {
        self.0.gateway.stats.unsigned.served(source, "", &"HTTP");
    }

    fn look_up<'a>(
        &'a self,
        name: &'a str,
        visit: &'a mut (dyn FnMut(&Access) + Send),
    ) -> BoxFuture<'a, api::Result<()>> {
        Box::pin(async move {
            let found = self.0.gateway.backend.user(name, visit).await;
            // A replica that may lack changes could admit a user who was disabled, so it does not answer.
            found.map_err(|failed| {
                api::Error::unavailable(format!(
                    "the user cannot be checked, because the brokers store the users, and no broker with current \
                     data answers; start the brokers, or sign in with the access key and the secret key of \
                     `innerClientAuthenticationCredentials`: {failed}"
                ))
                .code("usersUnavailable")
            })
        })
    }

    fn end_session<'a>(&'a self, name: &'a str, begun_ms: i64) -> BoxFuture<'a, api::Result<()>> {
        Box::pin(async move {
            let ended = self.0.gateway.backend.end_session(name, begun_ms).await;
            ended.map_err(|failed| {
                api::Error::unavailable(format!("cannot end the session: {failed}"))
            })
        })
    }
}

impl api::Topics for Proxy {
    fn exists<'a>(&'a self, stored: &'a str) -> BoxFuture<'a, api::Result<bool>> {
        Box::pin(async move { Ok(self.gateway.backend.route(stored).await?.is_some()) })
    }
}
