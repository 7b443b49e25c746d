//! Checks the parts of an HTTP request when a user saves them, so that a mistake does not turn events into dead letters.

use http::header::{HeaderName, HeaderValue};
use http::{Method, Uri};
use reqwest::Url;

/// Checks an `http://` or `https://` URL. The error can quote the URL.
pub fn check_url(url: &str) -> Result<(), String> {
    let is_http = |scheme: &str| ["http", "https"].iter().any(|it| it.eq_ignore_ascii_case(scheme));
    let Some((_, rest)) = url.split_once("://").filter(|(scheme, _)| is_http(scheme)) else {
        return Err(format!("`{url}` does not begin with http:// or https://"));
    };
    // A `*` in the host or port is replaced for each event.
    if rest.split(['/', '?']).next().is_some_and(|authority| authority.contains('*')) {
        return Ok(());
    }
    let error = Url::parse(url).err().map(|error| error.to_string());
    match error.or_else(|| url.parse::<Uri>().err().map(|error| error.to_string())) {
        Some(error) => Err(format!(
            "the URL is invalid: {error}; check the host and port, and percent-encode spaces"
        )),
        None => Ok(()),
    }
}

pub(crate) fn check_method(method: &str) -> Result<(), String> {
    match method.parse::<Method>() {
        Ok(_) => Ok(()),
        Err(_) => Err(format!("the method must be one word such as POST or PUT, not `{method}`")),
    }
}

pub fn check_header_name(name: &str) -> Result<(), String> {
    match HeaderName::from_bytes(name.as_bytes()) {
        Ok(name) if is_reserved(&name) => {
            Err(format!("the HTTP client sets the header `{name}` itself"))
        }
        Ok(_) => Ok(()),
        Err(_) => Err(format!("{name:?} is not a valid header name; use letters, digits and `-`")),
    }
}

/// The error does not quote the value, which can be a secret.
pub fn check_header_value(value: &str) -> Result<(), String> {
    match HeaderValue::from_bytes(value.as_bytes()) {
        Ok(_) => Ok(()),
        Err(_) => {
            Err("the value of a header must not contain line breaks or other control characters"
                .to_owned())
        }
    }
}

/// These headers could break the framing of the request, or route it to a host that was not checked.
pub(crate) fn is_reserved(name: &HeaderName) -> bool {
    matches!(name.as_str(), "host" | "content-length" | "transfer-encoding" | "connection")
}
