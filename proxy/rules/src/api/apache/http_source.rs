//! Sources of the class `HttpEvent`: their settings, their webhook URLs, and the events that their webhooks produce.

use std::net::IpAddr;

use events::address::IpNet;
use events::event::Event;
use events::rule::{ACCOUNT, REGION};
use remoting::clock;
use remoting::http::Request;
use serde_json::{Map, Value, json};

use super::failure::Failure;
use super::sources::Source;
use crate::api::put::webhook_event;

pub(super) const CLASS: &str = "HttpEvent";
/// The length of a token. A bus name is always shorter, so the two cannot be confused.
pub(super) const TOKEN_BYTES: usize = 128;
pub(super) const CHECK_FAILED: &str = "PutEventsRequestSecurityCheckFailed";

/// Apache's limits for the lists `Ip` and `Referer`.
const ALLOWED_MAX: usize = 5;
const REFERER_BYTES_MAX: usize = 256;
const METHODS: [&str; 9] =
    ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "TRACE", "CONNECT"];

type Config = Map<String, Value>;

/// The values of a setting, which is a string or a list of strings. The case of its name is ignored.
fn values<'a>(config: &'a Config, name: &str) -> Vec<&'a str> {
    match config.iter().find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value) {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(all)) => all.iter().map(|it| it.as_str().unwrap_or_default()).collect(),
        Some(one) => vec![one.as_str().unwrap_or_default()],
    }
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

fn check(config: &Config) -> Result<(), Failure> {
    let invalid = |message: String| Err(Failure::new("HttpSourceParametersInvalid", message));
    let empty = |name: &str| {
        Err(Failure::new("HttpSourceParametersEmpty", format!("config.{name} must not be empty")))
    };
    for (name, allowed) in [
        ("Type", &["HTTP", "HTTPS", "HTTP&HTTPS"][..]),
        ("Method", &METHODS),
        ("SecurityConfig", &["none", "ip", "referer"]),
    ] {
        let given = values(config, name);
        if given.is_empty() || given.contains(&"") {
            return empty(name);
        }
        if given.iter().any(|it| !allowed.contains(it)) || (name != "Method" && given.len() > 1) {
            return invalid(format!("config.{name} must be one of {}", allowed.join(", ")));
        }
    }
    let security = values(config, "SecurityConfig");
    for (name, mode) in [("Ip", "ip"), ("Referer", "referer")] {
        let given = values(config, name);
        if security.contains(&mode) == given.is_empty() {
            return invalid(format!(
                "config.{name} is required if SecurityConfig is `{mode}`, and must be empty otherwise"
            ));
        }
        if given.len() > ALLOWED_MAX {
            let message = format!("config.{name} can have at most {ALLOWED_MAX} entries");
            return Err(Failure::new("ExceedHttpSourceParametersCount", message));
        }
    }
    if let Some(text) = values(config, "Ip").iter().find(|text| network(text).is_none()) {
        return invalid(format!("`{text}` in config.Ip is not an IP address or a network"));
    }
    let referers = values(config, "Referer");
    if referers.contains(&"") {
        return empty("Referer");
    }
    if referers.iter().any(|referer| referer.len() > REFERER_BYTES_MAX) {
        return invalid(format!("a Referer can have at most {REFERER_BYTES_MAX} bytes"));
    }
    Ok(())
}

/// Validates the settings of a source, and adds its token and its URLs at `host`. A source keeps its `token`; a new
/// source gets a random one.
pub(super) fn complete(
    mut config: Config,
    token: Option<&str>,
    host: &str,
) -> Result<Config, Failure> {
    check(&config)?;
    let random = || (0..TOKEN_BYTES / 32).map(|_| format!("{:032x}", rand::random::<u128>()));
    let token = token.map_or_else(|| random().collect(), str::to_owned);
    let schemes = values(&config, "Type").concat().to_lowercase();
    let url = |scheme| format!("{scheme}://{host}/webhook/putEvents?token={token}");
    let urls: Value = schemes.split('&').map(url).collect();
    for name in ["Ip", "Referer"] {
        if !config.keys().any(|key| key.eq_ignore_ascii_case(name)) {
            config.insert(name.to_owned(), json!([]));
        }
    }
    config.insert("PublicWebHookUrl".to_owned(), urls.clone());
    config.insert("VpcWebHookUrl".to_owned(), urls);
    config.insert("Token".to_owned(), token.into());
    Ok(config)
}

/// Checks a request against the settings of its source.
pub(super) fn check_sender(source: &Source, request: &Request) -> Result<(), Failure> {
    let refuse = |what: String| {
        Err(Failure::new(CHECK_FAILED, format!("the event source does not allow {what}")))
    };
    let config = &source.config;
    if !values(config, "Method").contains(&request.method.as_str()) {
        return refuse(format!("the method {}", request.method));
    }
    // Apache trusts the header `X-Real-IP`. It is ignored here, because any sender can set it.
    let networks = values(config, "Ip");
    let address = request.peer.ip().to_canonical();
    let contains = |text: &&str| network(text).is_some_and(|network| network.contains(&address));
    if !networks.is_empty() && !networks.iter().any(contains) {
        return refuse(format!("the address {address}"));
    }
    let referers = values(config, "Referer");
    let referer = request.header("referer");
    if !referers.is_empty() && !referer.is_some_and(|referer| referers.contains(&referer)) {
        return refuse("this Referer header".to_owned());
    }
    Ok(())
}

/// Converts a request that has the source's `token` to an event.
pub(super) fn event(
    source: &Source,
    token: &str,
    mut request: Request,
    id: String,
) -> Result<Event, Failure> {
    let Source { bus, name, .. } = source;
    let says_json =
        request.header("content-type").is_some_and(|it| it.contains("application/json"));
    if says_json && !request.body.is_empty() && json::parse(&request.body).is_err() {
        return Err(Failure::new("JsonAttributeInvalid", "the request body is not valid JSON"));
    }
    // Credentials must not reach the readers of the bus. Gateways copy the URL into headers such as `X-Original-URI`.
    request.query.retain(|(name, _)| name != "token");
    let copies = request
        .headers
        .iter()
        .filter(|(_, value)| String::from_utf8_lossy(value.as_bytes()).contains(token));
    for name in copies.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
        request.headers.remove(name);
    }
    let mut event = webhook_event(&request, name.clone(), id);
    "eventbridge:Events:HTTPEvent".clone_into(&mut event.kind);
    event.subject =
        Some(format!("eventbridge:{REGION}:{ACCOUNT}:eventbus/{bus}/eventsource/{name}"));
    event.time = Some(clock::rfc3339(clock::now_ms()));
    event.extensions.push(("eventbusname".to_owned(), bus.clone()));
    Ok(event)
}
