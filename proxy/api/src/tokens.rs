//! Signs in the clients of other protocols with a token of the identity provider.

use std::net::IpAddr;
use std::sync::Arc;

use auth::Credentials;
use futures_util::future::BoxFuture;

use crate::error::Result;
use crate::gate::Gate;
use crate::oidc::{LEEWAY_MS, Person, Token};
use crate::single_sign_on::admit;

/// The single sign-on of a proxy.
#[derive(Debug, Clone)]
pub struct Tokens(pub(crate) Arc<Gate>);

impl Tokens {
    /// Returns keys that are valid no longer than the token, and the time by which the client must present a new token.
    /// The audit log shows `purpose`.
    pub fn sign_in<'a>(
        &'a self,
        token: &'a str,
        source: IpAddr,
        purpose: &'a str,
    ) -> BoxFuture<'a, Result<(Credentials, i64)>> {
        Box::pin(async move {
            let expires_ms = Token::parse(token).ok().and_then(|it| it.expires_ms()).unwrap_or(0);
            let until_ms = expires_ms.saturating_add(LEEWAY_MS);
            let person = self.0.provider()?.bearer(token).await;
            let person = person.map(|person| Person { until_ms, ..person });

            let (keys, caller) = admit(&self.0, person, source, purpose).await?;
            Ok((keys, expires_ms.min(caller.expires_ms().unwrap_or(0))))
        })
    }
}
