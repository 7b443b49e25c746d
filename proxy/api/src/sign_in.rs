//! The routes that sign in, sign out, and report the permissions of the caller.

use std::sync::Arc;

use auth::{Access, Asks, Decision, Permissions, PolicyType, Secret};
use remoting::http::header::RETRY_AFTER;
use remoting::http::{Reply, Request, StatusCode};
use remoting::{audit, clock};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::answer::Json;
use crate::call::Call;
use crate::caller::Caller;
use crate::cookie::{self, Cookie};
use crate::error::{Error, Result};
use crate::gate::{Features, Gate, Port};
use crate::origin;
use crate::permission::Permission::Public;
use crate::table::Routes;

pub(crate) const PATH: &str = "/v1/sign-in";
/// Limit (Sign-in): Body of a sign-in.
const BODY_BYTES_MAX: usize = 4096;

#[derive(Deserialize, JsonSchema)]
struct SignIn {
    /// The name of a user of the cluster, which is the access key.
    user: String,
    /// The secret key of the user.
    password: String,
}

/// The caller, and the things that the caller may do.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct Session {
    /// Whether the cluster has users. Without access control there is no sign-in.
    access_control: bool,
    /// Whether policies apply. If they do not, every user reads and publishes, and only super users make changes.
    authorization: bool,
    /// Whether persons can sign in through an identity provider.
    single_sign_on: bool,
    signed_in: bool,
    /// Whether other routes refuse this caller for lack of credentials.
    sign_in_required: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    user: Option<String>,
    roles: Vec<String>,
    /// Whether the caller may do everything.
    super_user: bool,
    /// The first entry that matches the resource and one of the actions decides. Without a match, access is denied.
    policies: Vec<SessionPolicy>,
    /// Whether this proxy refuses all changes from the console.
    read_only: bool,
    /// The name of the cluster in permissions. It is empty while a sign-in is required.
    cluster: String,
    /// The version of the proxy. It is empty while a sign-in is required.
    version: &'static str,
    features: Features,
}

/// An entry of the caller's policies that applies to the caller's address.
#[derive(Serialize, JsonSchema)]
struct SessionPolicy {
    /// Whether the entry belongs to the default policy.
    default: bool,
    /// `KIND:NAME`, `KIND:PREFIX*` or `*`.
    resource: String,
    actions: Vec<&'static str>,
    allow: bool,
}

pub(crate) struct State {
    pub(crate) gate: Arc<Gate>,
    port: Port,
}

pub(crate) fn routes(gate: &Arc<Gate>, port: Port) -> Routes<State> {
    let mut routes = Routes::new(Arc::new(State { gate: gate.clone(), port }));
    routes.get(PATH, "Show the caller and the caller's permissions", Public, show);
    routes
        .post(PATH, "Sign in, and set the cookie of the console", Public, sign_in)
        .reads()
        .body_bytes_max(BODY_BYTES_MAX)
        .answers::<Session>(StatusCode::OK);
    routes
        .delete(
            PATH,
            "Sign out, which ends the cookie or the temporary keys of the request",
            Public,
            sign_out,
        )
        .reads()
        .answers_empty(StatusCode::NO_CONTENT);
    routes
}

async fn show(state: Arc<State>, call: Call) -> Result<Json<Session>> {
    let caller =
        match state.gate.caller(&call.request, origin::is_from_console(&call.request)).await {
            Err(error) if error.status.is_client_error() => None,
            result => Some(result?),
        };
    Ok(Json(session(&state.gate, caller.as_ref())))
}

async fn sign_in(state: Arc<State>, call: Call<(), SignIn>) -> Result<Reply> {
    let gate = &state.gate;
    let source = call.request.peer.ip();
    if gate.users.asks() == Asks::Nothing {
        let message = "access control is disabled, so there is no sign-in; set auth.enabled=true";
        return Err(Error::conflict(message).code("noAccessControl"));
    }
    let user = call.body.user.as_str();
    let secret = Secret::new(call.body.password.as_str());
    let begun = gate.attempts.lock().begin(source, user, clock::now_ms());
    if let Err(wait_ms) = begun {
        return Ok(too_many_attempts((wait_ms + 999) / 1000));
    }
    let caller = gate.log_in(user, &secret, source).await;
    if !caller.as_ref().is_err_and(|error| error.status == StatusCode::UNAUTHORIZED) {
        gate.attempts.lock().withdraw(source, user, caller.is_ok());
    }
    let caller = caller.inspect_err(|error| {
        tracing::warn!(target: audit::TARGET, %source, error = ?error.message, "a sign-in failed");
    })?;
    tracing::info!(target: audit::TARGET, user = caller.name(), %source, "a user signed in");
    let now_ms = clock::now_ms();
    let mut begun_ms = now_ms;
    let mut visit = |access: &Access| begun_ms = access.ended_sessions.next_start(user, now_ms);
    gate.users.look_up(user, &mut visit).await?;
    let cookie = Cookie::new(user, &secret, &gate.cookie_secret, begun_ms);
    let reply = Reply::json(StatusCode::OK, &session(gate, Some(&caller)));
    Ok(cookie.store(reply, &call.request.headers, state.is_secure(&call.request), now_ms))
}

async fn sign_out(state: Arc<State>, call: Call) -> Result<Reply> {
    // This browser loses its cookie even if the copies cannot be ended now.
    let ended = state.gate.sign_out(&call.request).await;
    let reply = ended.map_or_else(Reply::from, |()| Reply::empty(StatusCode::NO_CONTENT));
    Ok(cookie::remove(reply, &call.request.headers, state.is_secure(&call.request)))
}

impl State {
    /// Whether the client uses TLS, which may end at a reverse proxy. A browser's `Origin` is the best evidence.
    pub(crate) fn is_secure(&self, request: &Request) -> bool {
        let is_forwarded = request.header("x-forwarded-proto") == Some("https");
        let by_origin = request.header("origin").map(|origin| origin.starts_with("https://"));
        by_origin.unwrap_or(self.port == Port::Encrypted || is_forwarded)
    }
}

fn too_many_attempts(seconds: i64) -> Reply {
    let message = format!("too many failed sign-ins from this address; try again in {seconds} s");
    let error = Error::new(StatusCode::TOO_MANY_REQUESTS, message).code("tooManyAttempts");
    Reply::from(error.with("seconds", seconds)).with_header(RETRY_AFTER, &seconds.to_string())
}

fn session(gate: &Gate, caller: Option<&Caller>) -> Session {
    let user = caller.and_then(Caller::name).map(str::to_owned);
    let policies = caller.and_then(|caller| Some(policies(caller.permissions()?, caller)));
    Session {
        access_control: gate.users.asks() != Asks::Nothing,
        authorization: gate.users.asks() == Asks::Whether,
        single_sign_on: gate.settings.single_sign_on.is_some(),
        roles: caller.map(|it| it.roles().to_vec()).unwrap_or_default(),
        signed_in: user.is_some(),
        sign_in_required: caller.is_none(),
        user,
        super_user: caller.is_some_and(Caller::is_super),
        policies: policies.unwrap_or_default(),
        read_only: gate.settings.is_console_read_only,
        cluster: caller.map(|_| gate.settings.cluster.clone()).unwrap_or_default(),
        version: caller.map_or("", |_| env!("CARGO_PKG_VERSION")),
        features: gate.settings.features,
    }
}

/// The entries in the order in which they decide. An entry appears once for each spelling of its resource.
fn policies(permissions: &Permissions, caller: &Caller) -> Vec<SessionPolicy> {
    let entries = permissions.in_order(caller.source()).into_iter();
    let shown = entries.flat_map(|compiled| {
        compiled.resources().into_iter().map(move |resource| SessionPolicy {
            default: compiled.policy_type == PolicyType::Default,
            resource,
            actions: compiled.actions().iter().map(|action| action.name()).collect(),
            allow: compiled.entry.decision == Decision::Allow,
        })
    });
    shown.collect()
}
