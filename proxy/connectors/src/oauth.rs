//! OAuth 2 client credentials tokens: fetched on demand, and used until shortly before they expire.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use events::rule::{Auth, ClientIn, Connection, Tls};
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Method};
use parking_lot::Mutex;
use remoting::clock;
use serde::Deserialize;

use crate::client::{HttpClient, Request, percent_encode, read_body};

/// A token is replaced this long before it expires, or after half of its lifetime if that is later.
const MARGIN_MS: i64 = 30_000;
/// The lifetime of a token whose response has no `expires_in`.
const DEFAULT_LIFETIME_SECONDS: i64 = 300;

/// The current access token of each connection, by connection name.
#[derive(Debug, Default)]
pub(crate) struct TokenCache {
    known: Mutex<HashMap<String, Token>>,
    /// One lock for each connection. Only one delivery fetches its token, and a slow server delays no other connection.
    fetching: Mutex<HashMap<String, Arc<tokio::sync::Mutex<()>>>>,
}

#[derive(Clone)]
struct Token {
    text: String,
    until_ms: i64,
    /// The credentials that obtained the token. The token is discarded when they change.
    auth: Auth,
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Token").field("until_ms", &self.until_ms).finish_non_exhaustive()
    }
}

#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    /// The lifetime in seconds. Some servers send the number as a string.
    #[serde(default)]
    expires_in: serde_json::Value,
}

impl TokenCache {
    pub(crate) fn forget(&self, connection: &str) {
        self.known.lock().remove(connection);
    }

    fn find(&self, connection: &str, auth: &Auth) -> Option<String> {
        let now_ms = clock::now_ms();
        let known = self.known.lock();
        let token = known.get(connection)?;
        (token.until_ms > now_ms && token.auth == *auth).then(|| token.text.clone())
    }

    pub(crate) async fn token(
        &self,
        client: &HttpClient,
        connection: &Connection,
        timeout: Duration,
    ) -> Result<String, String> {
        let tls = &connection.tls;
        let auth = &connection.auth;
        let connection = connection.name.as_str();
        if let Some(token) = self.find(connection, auth) {
            return Ok(token);
        }
        let fetching = self.fetching.lock().entry(connection.to_owned()).or_default().clone();
        let _guard = fetching.lock().await;
        if let Some(token) = self.find(connection, auth) {
            return Ok(token);
        }
        let granted = fetch(client, auth, tls, timeout).await.map_err(|error| {
            format!("cannot get an OAuth token for the connection `{connection}`: {error}")
        })?;
        let life = &granted.expires_in;
        let seconds = life.as_i64().or_else(|| life.as_str()?.parse().ok());
        let life_ms = seconds.unwrap_or(DEFAULT_LIFETIME_SECONDS).saturating_mul(1000);
        let until_ms = clock::now_ms().saturating_add(life_ms - MARGIN_MS.min(life_ms / 2));
        let token = Token { text: granted.access_token.clone(), until_ms, auth: auth.clone() };
        self.known.lock().insert(connection.to_owned(), token);
        Ok(granted.access_token)
    }
}

async fn fetch(
    client: &HttpClient,
    auth: &Auth,
    tls: &Tls,
    timeout: Duration,
) -> Result<TokenResponse, String> {
    let response = client.send(request(client, auth)?, timeout, tls.clone()).await;
    let response = response.map_err(|error| error.message)?;
    let status = response.status();
    let body = read_body(response).await.map_err(|error| error.message)?;
    if !status.is_success() {
        return Err(format!("the token endpoint answered {status}"));
    }
    serde_json::from_slice(&body).map_err(|_| "the response contains no `access_token`".to_owned())
}

/// Builds the token request that RFC 6749 defines for the client credentials grant.
fn request(client: &HttpClient, auth: &Auth) -> Result<Request, String> {
    let Auth::Oauth { endpoint, client_id, client_secret, client_in, scope, parameters } = auth
    else {
        return Err("the connection has no OAuth credentials".to_owned());
    };
    let mut form = vec![("grant_type", "client_credentials")];
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
    headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
    match client_in {
        ClientIn::Body => {
            form.extend([("client_id", &**client_id), ("client_secret", &**client_secret)])
        }
        ClientIn::Header => {
            let user = BASE64.encode(format!(
                "{}:{}",
                percent_encode(client_id),
                percent_encode(client_secret)
            ));
            let value = format!("Basic {user}").parse().expect("Base64 is valid in a header");
            headers.insert(AUTHORIZATION, value);
        }
    }
    form.extend(scope.as_deref().map(|scope| ("scope", scope)));
    // Users of Amazon's API set `grant_type` in the parameters themselves, and servers reject duplicate fields.
    form.retain(|(name, _)| !parameters.contains_key(*name));
    form.extend(parameters.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
    let endpoint = client.endpoint(endpoint).map_err(|error| error.message)?;
    Ok(Request { method: Method::POST, endpoint, headers, body: form.into() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn request(auth: serde_json::Value) -> Request {
        let client = HttpClient::new(Default::default());
        super::request(&client, &serde_json::from_value(auth).unwrap()).unwrap()
    }

    #[test]
    fn the_client_credentials_are_sent_in_the_body_or_in_a_header() {
        let ask = |client_in: &str| {
            let auth = json!({"type": "oauth", "endpoint": "https://a/token", "clientId": "we:1",
                "clientSecret": "a b", "clientIn": client_in, "parameters": {"audience": "x"}});
            let request = request(auth);
            let header = request.headers.get(AUTHORIZATION).cloned();
            (header, String::from_utf8(request.body.to_vec()).unwrap())
        };
        let (header, form) = ask("body");
        assert_eq!(header, None);
        let all = "grant_type=client_credentials&client_id=we%3A1&client_secret=a+b&audience=x";
        assert_eq!(form, all);
        let (header, form) = ask("header");
        assert_eq!(header.unwrap(), format!("Basic {}", BASE64.encode("we%3A1:a%20b")).as_str());
        assert_eq!(form, "grant_type=client_credentials&audience=x");
    }

    #[test]
    fn no_field_is_sent_twice() {
        let auth = json!({"type": "oauth", "endpoint": "https://a/token", "clientId": "we",
            "clientSecret": "s", "parameters": {"grant_type": "client_credentials"}});
        let form = request(auth).body;
        assert_eq!(form, "client_id=we&client_secret=s&grant_type=client_credentials");
    }
}
