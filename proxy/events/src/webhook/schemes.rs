//! The verification schemes that need only an HMAC or a token.

use ring::hmac::{self as ring_hmac, HMAC_SHA256};
use serde::Deserialize;

use super::outcome::{Answer, Rejection, Verified};
use super::request::Request;
use super::signature::{check_time, hmac, is_same_secret, matches, require};
use super::source::{Algorithm, Verify};
use super::standard;
use super::template::{self, Part};

type Outcome = Result<Verified, Rejection>;

pub(super) fn github(verify: &Verify, request: &Request) -> Outcome {
    let given = request.required_header("x-hub-signature-256")?.strip_prefix("sha256=");
    check_sha256(verify, request, "", given.as_slice()).map(|()| Verified::PLAIN)
}

/// GitLab sends a secret token in a header, and uses a signing token as Standard Webhooks does.
pub(super) fn gitlab(verify: &Verify, request: &Request, now_ms: i64) -> Outcome {
    let token = request.required_header("x-gitlab-token");
    let checked = match token.and_then(|token| check_token(verify, token)) {
        Err(_) if request.header("webhook-signature").is_some() => {
            standard::check_signature(verify, request, now_ms)
        }
        checked => checked,
    };
    checked.map(|()| Verified::PLAIN)
}

pub(super) fn stripe(verify: &Verify, request: &Request, now_ms: i64) -> Outcome {
    let items = request.required_header("stripe-signature")?.split(',').map(str::trim);
    let timestamp = items.clone().find_map(|item| item.strip_prefix("t="));
    let timestamp = timestamp.ok_or(Rejection::Timestamp)?;
    let given: Vec<&str> = items.filter_map(|item| item.strip_prefix("v1=")).collect();
    check_sha256(verify, request, &format!("{timestamp}."), &given)?;
    check_time(timestamp, verify.tolerance(), now_ms).map(|()| Verified::PLAIN)
}

pub(super) fn shopify(verify: &Verify, request: &Request) -> Outcome {
    let given = request.required_header("x-shopify-hmac-sha256")?;
    check_sha256(verify, request, "", &[given]).map(|()| Verified::PLAIN)
}

pub(super) fn slack(verify: &Verify, request: &Request, now_ms: i64) -> Outcome {
    // Slack checks the certificate of a command's URL with a request that may be unsigned.
    if request.form().is_some_and(|form| form.get("ssl_check") == Some("1")) {
        return Ok(Verified::Handshake(Answer::ok(String::new())));
    }
    let given = request.required_header("x-slack-signature")?.strip_prefix("v0=");
    let timestamp = request.required_header("x-slack-request-timestamp")?;
    check_sha256(verify, request, &format!("v0:{timestamp}:"), given.as_slice())?;
    check_time(timestamp, verify.tolerance(), now_ms)?;
    Ok(match challenge(&request.body) {
        Some(challenge) => Verified::Handshake(Answer::challenge(&challenge)),
        // Slack would show a response body to the user who ran a command.
        None => Verified::Event { content: None, answer: Some(String::new()) },
    })
}

/// The challenge in a request with which Slack or Feishu checks a URL.
pub fn challenge(body: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Handshake {
        r#type: String,
        challenge: String,
    }
    let handshake: Handshake = serde_json::from_slice(body).ok()?;
    (handshake.r#type == "url_verification").then_some(handshake.challenge)
}

pub(super) fn generic_hmac(verify: &Verify, request: &Request, now_ms: i64) -> Outcome {
    let header = request.required_header(verify.header.as_deref().unwrap_or_default())?;
    let prefix = verify.prefix.as_deref().unwrap_or_default();
    // During a rotation, some senders list several signatures.
    let items = [header].into_iter().chain(header.split([',', ';', ' ']));
    let given: Vec<&str> = items.filter_map(|item| item.strip_prefix(prefix)).collect();
    let timestamp = verify.timestamp_header.as_deref().map(|name| request.required_header(name));
    let timestamp = timestamp.transpose()?;
    let mut before = String::new();
    let mut after = None::<String>;
    for part in template::parse(verify.signed_template()).unwrap_or_default() {
        let text = match part {
            Part::Text(text) => text,
            Part::Timestamp => timestamp.unwrap_or_default(),
            Part::Header(name) => request.required_header(name)?,
            // The only other variable of a valid template is its single `${body}`.
            _ => {
                after = Some(String::new());
                continue;
            }
        };
        after.as_mut().unwrap_or(&mut before).push_str(text);
    }
    let algorithm = match verify.algorithm.unwrap_or(Algorithm::Sha256) {
        Algorithm::Sha1 => ring_hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        Algorithm::Sha256 => HMAC_SHA256,
        Algorithm::Sha384 => ring_hmac::HMAC_SHA384,
        Algorithm::Sha512 => ring_hmac::HMAC_SHA512,
    };
    check_hmac(algorithm, verify, request, [&before, &after.unwrap_or_default()], &given)?;
    if let Some(timestamp) = timestamp {
        check_time(timestamp, verify.tolerance(), now_ms)?;
    }
    Ok(Verified::PLAIN)
}

pub(super) fn token(verify: &Verify, request: &Request) -> Outcome {
    let (header, parameters) = match (verify.header.as_deref(), verify.query.as_deref()) {
        (None, None) => (Some("authorization"), vec!["token", "access_token"]),
        (header, query) => (header, Vec::from_iter(query)),
    };
    let in_header = header.and_then(|name| request.header(name));
    let bearer = in_header.and_then(|value| value.split_once(' '));
    let bearer = bearer.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    let in_query = parameters.iter().filter_map(|name| request.parameter(name));
    let given = in_header.into_iter().chain(bearer.map(|(_, token)| token.trim()));
    let given: Vec<&str> = given.chain(in_query).collect();
    if given.is_empty() {
        return Err(match header {
            Some(name) => Rejection::Missing("header", name.to_owned()),
            None => Rejection::Missing("query parameter", parameters.concat()),
        });
    }
    require(given.iter().any(|token| check_token(verify, token).is_ok())).map(|()| Verified::PLAIN)
}

pub(super) fn check_token(verify: &Verify, given: &str) -> Result<(), Rejection> {
    require(verify.secrets().any(|secret| is_same_secret(given, secret)))
}

fn check_sha256(
    verify: &Verify,
    request: &Request,
    before: &str,
    given: &[&str],
) -> Result<(), Rejection> {
    check_hmac(HMAC_SHA256, verify, request, [before, ""], given)
}

/// Checks that one of the given signatures is the HMAC of the body between two texts.
fn check_hmac(
    algorithm: ring_hmac::Algorithm,
    verify: &Verify,
    request: &Request,
    [before, after]: [&str; 2],
    given: &[&str],
) -> Result<(), Rejection> {
    let is_signed = |secret: &str| {
        request.signed_bodies().any(|body| {
            let parts = [before.as_bytes(), body, after.as_bytes()];
            let expected = hmac(algorithm, secret.as_bytes(), &parts);
            given.iter().any(|given| matches(given, &expected))
        })
    };
    require(verify.secrets().any(is_signed))
}
