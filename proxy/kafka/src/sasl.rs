//! SaslHandshake and SaslAuthenticate: PLAIN and SCRAM (RFC 5802) with the users of the cluster, and
//! OAUTHBEARER (RFC 7628) with its single sign-on.

use std::time::Duration;

use auth::{Access, Asks, Credentials, Secret};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, message, text};
use kafka_core::session::{Challenge, Stage};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeResponse};
use kafka_wire::Reader;
use kafka_wire::sasl::{self, Mechanism};
use remoting::clock;
use tracing::warn;

use crate::context::Context;
use crate::scram_credentials::Credential;
use crate::scram_keys::SCRAM_ROUNDS;

/// Slows down the guessing of passwords.
const FAILURE_DELAY: Duration = Duration::from_millis(100);
const OAUTHBEARER: &str = "OAUTHBEARER";
/// A token is accepted for a while after its expiry. The lifetime 0 would mean that it never expires.
const LIFETIME_MS_MIN: i64 = 1000;

pub(crate) struct Handshake(String);

impl Decode for Handshake {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        reader.string().map(Self)
    }
}

pub(crate) struct Token(Bytes);

impl Decode for Token {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        reader.blob().map(Self)
    }
}

pub(crate) async fn handshake(context: &Context, request: Handshake) -> SaslHandshakeResponse {
    // With SCRAM, the server must prove that it knows the password, which needs users.
    let has_users = context.server.backend.asks() != Asks::Nothing;
    let offered: &[Mechanism] = if has_users { &Mechanism::ALL } else { &[Mechanism::Plain] };
    let of_tokens = context.server.host.accepts_tokens().then_some(OAUTHBEARER);
    let wanted = request.0.as_str();

    let mut login = context.session.login.lock();
    let chosen = match (&login.stage, offered.iter().find(|mechanism| mechanism.name() == wanted)) {
        (Stage::Start, Some(mechanism)) => Ok(Stage::Chosen(*mechanism)),
        (Stage::Start, None) if of_tokens == Some(wanted) => Ok(Stage::AwaitsToken),
        (Stage::Start, None) => {
            Err(Refusal::new(ResponseError::UnsupportedSaslMechanism, "unknown SASL mechanism"))
        }
        (Stage::Complete, _) if login.renew_by_ms.is_some() && wanted == OAUTHBEARER => {
            Ok(Stage::AwaitsToken)
        }
        _ => Err(out_of_order()),
    };

    let code = context.code(&chosen);
    login.stage = chosen.unwrap_or(Stage::Failed);
    login.is_bare = context.version == 0;
    let names = offered.iter().map(|mechanism| mechanism.name()).chain(of_tokens);
    SaslHandshakeResponse::default()
        .with_error_code(code)
        .with_mechanisms(names.map(text).collect())
}

pub(crate) async fn authenticate(context: &Context, token: Token) -> SaslAuthenticateResponse {
    let answer = step(context, &token.0).await;
    if answer.as_ref().is_err_and(|refusal| refusal.code == ResponseError::LeaderNotAvailable) {
        // Clients take any error here as final, but they connect again after a lost connection.
        context.omit_response();
    }

    let renew_by_ms = context.session.login.lock().renew_by_ms.filter(|_| answer.is_ok());
    let lifetime_ms = renew_by_ms.map(|at_ms| (at_ms - clock::now_ms()).max(LIFETIME_MS_MIN));
    SaslAuthenticateResponse::default()
        .with_session_lifetime_ms(lifetime_ms.filter(|_| context.version >= 1).unwrap_or(0))
        .with_error_code(context.code(&answer))
        .with_error_message(message(&answer))
        .with_auth_bytes(answer.unwrap_or_default().into())
}

/// Answers one message of the exchange.
pub(crate) async fn step(context: &Context, token: &[u8]) -> Result<String, Refusal> {
    let stage = std::mem::replace(&mut context.session.login.lock().stage, Stage::Failed);
    let token = std::str::from_utf8(token).map_err(|_| malformed())?;
    let outcome = match stage {
        Stage::Chosen(Mechanism::Plain) => {
            plain(context, token).await.map(|credentials| (credentials, String::new()))
        }
        Stage::Chosen(mechanism) => {
            let (state, answer) =
                challenge(context, mechanism, token).await.ok_or_else(malformed)?;
            context.session.login.lock().stage = Stage::Challenged(state);
            return Ok(answer);
        }
        Stage::Challenged(state) => verify(context, &state, token).await,
        Stage::AwaitsToken => bearer(context, token).await.map(|keys| (Some(keys), String::new())),
        _ => Err(out_of_order()),
    };

    if let Err(refusal) = &outcome {
        warn!(
            remote = %context.remote,
            reason = refusal.message,
            "cannot authenticate a Kafka client"
        );
        tokio::time::sleep(FAILURE_DELAY).await;
    }

    let (credentials, answer) = outcome?;
    {
        let mut login = context.session.login.lock();
        login.stage = Stage::Complete;
        login.is_bare = false;
        login.credentials = credentials;
        login.begun_ms = None;
    }
    // This begins the session. If it fails, so does the next request.
    let _ = kafka_core::login::verify(&context.server.backend, &context.session).await;
    Ok(answer)
}

/// Returns `None` if the client is served without a user.
async fn plain(context: &Context, token: &str) -> Result<Option<Credentials>, Refusal> {
    let parts: Vec<_> = token.splitn(3, '\0').collect();
    let [acting_as, user, password] = parts[..] else { return Err(malformed()) };
    let backend = &context.server.backend;
    let mut given = Credentials::new(user, password);
    if backend.asks() == Asks::Nothing {
        return Ok(None);
    }

    // The password of a SCRAM credential stands for the secret that has the credential.
    let stored = backend.user(user, |access: &Access| access.secrets_of(user)).await;
    for secret in stored.unwrap_or_default() {
        for credential in Credential::all_of(&secret).unwrap_or_default() {
            if credential.is_of(&Secret::new(password)).await {
                given.secret = secret.clone();
            }
        }
    }

    let check = |access: &Access| (access.knows(user), access.log_in(user, &given.secret).is_ok());
    match backend.user(user, check).await {
        Ok((_, true)) if acting_as.is_empty() || acting_as == user => Ok(Some(given)),
        Ok((false, _)) | Err(_) if backend.is_permissive() => Ok(None),
        Ok(_) => Err(wrong(user)),
        Err(failed) => Err(failed.into()),
    }
}

/// Returns temporary keys. A connection that renews its token keeps its user.
async fn bearer(context: &Context, message: &str) -> Result<Credentials, Refusal> {
    let (acting_as, token) = bearer_token(message).ok_or_else(malformed)?;
    let user_of = |keys: &Credentials| auth::temporary::person(&keys.access_key);
    let before = {
        let login = context.session.login.lock();
        login.credentials.as_ref().filter(|_| login.renew_by_ms.is_some()).and_then(user_of)
    };

    let host = &context.server.host;
    let (keys, renew_by_ms) = host.sign_in(token, context.remote.ip(), before.is_some()).await?;
    let user = user_of(&keys).unwrap_or_default();
    let name = user.strip_prefix(auth::temporary::PERSON_PREFIX).unwrap_or_default();
    if before.is_some_and(|before| before != user) || !["", name, &user].contains(&acting_as) {
        let message =
            format!("the token is that of `{user}`, and the connection is for another user");
        return Err(Refusal::unauthenticated(message));
    }

    context.session.login.lock().renew_by_ms = Some(renew_by_ms);
    Ok(keys)
}

/// The user that a client wants to act as, which may be empty, and its token.
fn bearer_token(message: &str) -> Option<(&str, &str)> {
    let mut parts = message.split('\x01');
    let header = parts.next()?.strip_prefix(['n', 'y'])?.strip_prefix(',')?.strip_suffix(',')?;
    let acting_as = if header.is_empty() { header } else { header.strip_prefix("a=")? };

    // The other pairs are extensions.
    let (scheme, token) = parts.find_map(|pair| pair.strip_prefix("auth="))?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some((acting_as, token.trim()))
}

async fn challenge(
    context: &Context,
    mechanism: Mechanism,
    token: &str,
) -> Option<(Challenge, String)> {
    let (acting_as, first) = token.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
    let name = field(first, "n=")?;
    if !acting_as.is_empty() && acting_as.strip_prefix("a=") != Some(name) {
        return None;
    }

    let user = name.replace("=2C", ",").replace("=3D", "=");
    let nonce = format!("{}{}", field(first, "r=")?, sasl::nonce().ok()?);
    // After a failed lookup, the verification reports the error.
    let stored = |access: &Access| Credential::of(&access.user(&user)?.secret, mechanism);
    let (salt, iterations) = match context.server.backend.user(&user, stored).await {
        Ok(Some(credential)) => (BASE64.encode(credential.salt), credential.iterations),
        _ => (BASE64.encode(context.server.scram_keys.salt(&user)), SCRAM_ROUNDS),
    };
    let answer = format!("r={nonce},s={salt},i={iterations}");
    Some((Challenge { mechanism, user, nonce, transcript: format!("{first},{answer}") }, answer))
}

async fn verify(
    context: &Context,
    state: &Challenge,
    token: &str,
) -> Result<(Option<Credentials>, String), Refusal> {
    let server = &context.server;
    let user = &state.user;
    let (last, proof) = token.rsplit_once(",p=").ok_or_else(malformed)?;
    // Before version 2.6.1, librdkafka repeats its own part of the nonce.
    field(last, "r=").filter(|nonce| nonce.ends_with(&state.nonce)).ok_or_else(malformed)?;

    let valid = |access: &Access| {
        let mut secrets = access.secrets_of(user);
        secrets.retain(|secret| access.log_in(user, secret).is_ok());
        secrets
    };
    for (place, secret) in server.backend.user(user, valid).await?.into_iter().enumerate() {
        let keys = match Credential::of(&secret, state.mechanism) {
            Some(credential) => credential.keys(),
            None => {
                server.scram_keys.get(state, place, &secret).await.ok_or_else(|| wrong(user))?
            }
        };
        let (expected, own) = keys.proofs(&format!("{},{last}", state.transcript));
        if Secret::new(expected).is_same(&Secret::new(proof)) {
            return Ok((Some(Credentials::of(user.clone(), secret)), format!("v={own}")));
        }
    }
    Err(wrong(user))
}

fn field<'a>(message: &'a str, prefix: &str) -> Option<&'a str> {
    message.split(',').find_map(|field| field.strip_prefix(prefix))
}

fn wrong(user: &str) -> Refusal {
    let message = format!("the user `{user:.100}` is unknown or disabled, or has another password");
    Refusal::unauthenticated(message)
}

fn malformed() -> Refusal {
    Refusal::unauthenticated("the SASL message is malformed")
}

fn out_of_order() -> Refusal {
    Refusal::new(
        ResponseError::IllegalSaslState,
        "only a connection with a token can repeat its SASL handshake",
    )
}
