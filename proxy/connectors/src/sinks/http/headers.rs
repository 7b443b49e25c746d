//! Validates headers and adds them to a request.

use http::HeaderMap;
use http::header::{
    AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, IF_MODIFIED_SINCE, IF_NONE_MATCH,
    USER_AGENT,
};

use crate::sink::SinkError;
use crate::syntax::is_reserved;

/// Replaces all values of a header.
pub(super) fn set_header(
    headers: &mut HeaderMap,
    name: &str,
    value: &str,
) -> Result<(), SinkError> {
    let (name, value) = parse(name, value)?;
    headers.insert(name, value);
    Ok(())
}

/// Like [`append`], for text that may be invalid.
pub(super) fn add_header(
    headers: &mut HeaderMap,
    name: &str,
    value: &str,
) -> Result<(), SinkError> {
    let (name, value) = parse(name, value)?;
    append(headers, name, value);
    Ok(())
}

/// Adds a further value to a header. Headers that servers accept only once keep their last value.
pub(super) fn append(headers: &mut HeaderMap, name: HeaderName, value: HeaderValue) {
    if [AUTHORIZATION, CONTENT_TYPE, IF_MODIFIED_SINCE, IF_NONE_MATCH, USER_AGENT].contains(&name) {
        headers.insert(name, value);
    } else {
        headers.append(name, value);
    }
}

fn parse(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), SinkError> {
    let invalid = |error: &dyn std::fmt::Display| {
        SinkError::permanent(format!("cannot set the header `{name}`: {error}"))
    };
    let name = HeaderName::from_bytes(name.as_bytes()).map_err(|error| invalid(&error))?;
    if is_reserved(&name) {
        return Err(invalid(&"the HTTP client sets this header itself"));
    }
    Ok((name, HeaderValue::from_bytes(value.as_bytes()).map_err(|error| invalid(&error))?))
}
