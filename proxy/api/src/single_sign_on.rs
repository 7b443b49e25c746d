//! The routes that sign in through the identity provider. Each sign-in ends with a temporary key pair.

use std::net::IpAddr;
use std::sync::Arc;

use auth::Credentials;
use remoting::http::{Reply, StatusCode};
use remoting::{audit, clock};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answer::Json;
use crate::call::Call;
use crate::caller::Caller;
use crate::cookie::Cookie;
use crate::error::{Error, Result};
use crate::gate::{Gate, bearer};
use crate::oidc::{DeviceSignIn, Person, new_verifier};
use crate::permission::Permission::Public;
use crate::sign_in::{PATH, State};
use crate::table::Routes;

const BODY_BYTES_MAX: usize = 40 * 1024;

#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct BrowserSignInRequest {
    /// The address of the console, as it is registered at the provider.
    redirect_uri: String,
    /// Asks the provider to show its form even if the browser has a session there.
    #[serde(default)]
    prompt: bool,
}

#[derive(Serialize, JsonSchema)]
struct BrowserSignIn {
    /// The page of the provider to open.
    url: String,
    /// The secret that finishes this sign-in.
    verifier: String,
}

/// The values of the first step, and the parameters with which the provider has sent the browser back.
#[derive(Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct BrowserSignInCode {
    redirect_uri: String,
    verifier: String,
    code: String,
    state: String,
}

/// One of the two fields. With `Authorization: Bearer`, the body can be omitted.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct CredentialsRequest {
    /// A token of the identity provider.
    token: Option<String>,
    /// The code from `POST /v1/sign-in/device`.
    device_code: Option<String>,
}

/// A key pair that all servers of the cluster accept until it expires.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct TemporaryCredentials {
    access_key: String,
    secret_key: String,
    expires_ms: i64,
    /// The name in the audit log, as `sso:NAME`.
    user: String,
    roles: Vec<String>,
}

pub(crate) fn add_routes(routes: &mut Routes<State>) {
    routes
        .post("/v1/sign-in/browser", "Start a single sign-on in a browser", Public, start)
        .reads()
        .body_bytes_max(BODY_BYTES_MAX);
    routes
        .put(PATH, "Finish a single sign-on, and set the cookie of the console", Public, finish)
        .reads()
        .body_bytes_max(BODY_BYTES_MAX)
        .answers_empty(StatusCode::NO_CONTENT);
    routes
        .post("/v1/sign-in/device", "Start a single sign-on with a device code", Public, device)
        .reads();
    routes
        .post("/v1/credentials", "Exchange a token for a temporary key pair", Public, credentials)
        .reads()
        .body_bytes_max(BODY_BYTES_MAX)
        .accepts::<CredentialsRequest>();
}

async fn start(
    state: Arc<State>,
    call: Call<(), BrowserSignInRequest>,
) -> Result<Json<BrowserSignIn>> {
    let verifier = new_verifier()?;
    let BrowserSignInRequest { redirect_uri, prompt } = &call.body;
    let url = state.gate.provider()?.authorization_url(redirect_uri, &verifier, *prompt).await?;
    Ok(Json(BrowserSignIn { url: url.into(), verifier }))
}

async fn finish(state: Arc<State>, call: Call<(), BrowserSignInCode>) -> Result<Reply> {
    let gate = &state.gate;
    let it = &call.body;
    let person =
        gate.provider()?.redeem_code(&it.code, &it.state, &it.redirect_uri, &it.verifier).await;
    let (keys, caller) = admit(gate, person, call.caller.source(), "console").await?;
    let expires_ms = caller.expires_ms().unwrap_or_default();
    let cookie = Cookie::until(&keys.access_key, &keys.secret, &gate.cookie_secret, expires_ms);
    let reply = Reply::empty(StatusCode::NO_CONTENT);
    Ok(cookie.store(reply, &call.request.headers, state.is_secure(&call.request), clock::now_ms()))
}

async fn device(state: Arc<State>, _: Call) -> Result<Json<DeviceSignIn>> {
    state.gate.provider()?.start_device().await.map(Json)
}

/// Neither a cookie nor a key pair counts here, so no access outlasts the provider's last confirmation by more than
/// one lifetime.
async fn credentials(state: Arc<State>, call: Call) -> Result<Json<TemporaryCredentials>> {
    let provider = state.gate.provider()?;
    let CredentialsRequest { token, device_code } = match &call.request.body[..] {
        [] => CredentialsRequest::default(),
        body => serde_json::from_slice(body).map_err(|error| {
            Error::invalid(format!("invalid body: {error}")).code("invalidBody")
        })?,
    };
    let person = match (device_code, token.as_deref().or_else(|| bearer(&call.request))) {
        (Some(code), _) => provider.redeem_device(&code).await,
        (None, Some(token)) => provider.bearer(token).await,
        (None, None) => {
            let message = "send a token of the identity provider as `Authorization: Bearer TOKEN`";
            return Err(Error::new(StatusCode::UNAUTHORIZED, message));
        }
    };
    let (keys, caller) = admit(&state.gate, person, call.caller.source(), "keys").await?;
    Ok(Json(TemporaryCredentials {
        access_key: keys.access_key,
        secret_key: keys.secret.reveal().to_owned(),
        expires_ms: caller.expires_ms().unwrap_or_default(),
        user: caller.name().unwrap_or_default().to_owned(),
        roles: caller.roles().to_vec(),
    }))
}

/// Issues the keys, and writes the result to the audit log.
pub(crate) async fn admit(
    gate: &Gate,
    person: Result<Person>,
    source: IpAddr,
    purpose: &str,
) -> Result<(Credentials, Caller)> {
    let result = async { gate.issue(&person?, source).await }.await;
    match &result {
        Ok((_, caller)) => {
            let user = caller.name();
            let roles = caller.roles().join(",");
            tracing::info!(target: audit::TARGET, user, %source, roles, purpose, "a user signed in");
        }
        Err(error) if error.code == "signInPending" => {}
        Err(error) => {
            tracing::warn!(target: audit::TARGET, %source, error = ?error.message, "a sign-in failed")
        }
    }
    result
}
