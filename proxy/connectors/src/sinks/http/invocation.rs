//! Adds the parameters of a connection to an HTTP request.

use events::rule::{HttpParameter, Invocation};
use http::HeaderMap;
use http::header::{HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;

use super::headers::append;
use crate::client::{Request, percent_encode};

/// Amazon EventBridge accepts these headers in a connection but does not send them. FerroMQ does the same.
const REMOVED: &[&str] = &[
    "a-im",
    "accept-charset",
    "accept-datetime",
    "accept-encoding",
    "cache-control",
    "connection",
    "content-encoding",
    "content-length",
    "content-md5",
    "date",
    "expect",
    "forwarded",
    "from",
    "host",
    "http2-settings",
    "if-match",
    "if-modified-since",
    "if-none-match",
    "if-range",
    "if-unmodified-since",
    "max-forwards",
    "origin",
    "pragma",
    "proxy-authorization",
    "range",
    "referer",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "user-agent",
    "via",
    "warning",
];

/// Adds the parameters to a request. They replace headers, query parameters and body fields of the same name.
pub(super) fn add(invocation: &Invocation, request: &mut Request) {
    let mut headers = HeaderMap::new();
    for (name, value) in invocation.headers.iter().filter_map(header) {
        append(&mut headers, name, value);
    }
    request.headers.extend(headers);
    if !invocation.query.is_empty() {
        let url = &mut request.endpoint.url;
        let query = merge_query(url.query().unwrap_or_default(), &invocation.query);
        url.set_query(Some(&query));
    }
    if let Some(body) = invocation.merge_body(&request.body) {
        request.body = body.into();
    }
}

/// Masks the secret parameters in a response body. Error pages often repeat the URL or the body of the request.
pub(super) fn without_secrets(invocation: &Invocation, mut text: String) -> String {
    for HttpParameter { value, secret, .. } in invocation.lists().into_iter().flatten() {
        if *secret && !value.is_empty() {
            let quoted = serde_json::Value::from(value.as_str()).to_string();
            text = text.replace(&quoted, r#""*""#);
            text = text.replace(&percent_encode(value), "*").replace(value, "*");
        }
    }
    text
}

/// Converts a parameter to a header. Returns `None` if the header is invalid or listed in [`REMOVED`].
fn header(parameter: &HttpParameter) -> Option<(HeaderName, HeaderValue)> {
    let name = HeaderName::from_bytes(parameter.name.as_bytes()).ok()?;
    let mut value = HeaderValue::from_bytes(parameter.value.as_bytes()).ok()?;
    value.set_sensitive(parameter.secret);
    (!REMOVED.contains(&name.as_str())).then_some((name, value))
}

fn merge_query(query: &str, parameters: &[HttpParameter]) -> String {
    let mut pairs = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let name = pair.split_once('=').map_or(pair, |(name, _)| name);
        let name = percent_decode_str(name).decode_utf8_lossy();
        if parameters.iter().all(|parameter| parameter.name != name) {
            pairs.push(pair.to_owned());
        }
    }
    for HttpParameter { name, value, .. } in parameters {
        pairs.push(format!("{}={}", percent_encode(name), percent_encode(value)));
    }
    pairs.join("&")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::client::HttpClient;

    #[test]
    fn parameters_replace_those_of_the_target_and_break_no_request() {
        let given = json!({"query": [{"name": "k y", "value": "s&t", "secret": true}],
            "headers": [{"name": "X-A", "value": "new"}, {"name": "Host", "value": "b"},
                {"name": "no name", "value": "c"}, {"name": "x-d", "value": "\n"}]});
        let invocation: Invocation = serde_json::from_value(given).unwrap();
        for (url, expected) in [
            ("http://a", "http://a/?k%20y=s%26t"),
            ("http://a/p?k%20y=old&b", "http://a/p?b&k%20y=s%26t"),
        ] {
            let endpoint = HttpClient::new(Default::default()).endpoint(url).unwrap();
            let headers = [("x-a".parse().unwrap(), "old".parse().unwrap())].into_iter().collect();
            let mut request =
                Request { method: http::Method::POST, endpoint, headers, body: "".into() };
            add(&invocation, &mut request);
            assert_eq!(request.endpoint.url.as_str(), expected);
            assert_eq!(request.headers.len(), 1);
            assert_eq!(request.headers["x-a"], "new");
        }
        assert_eq!(without_secrets(&invocation, "new s&t ?k=s%26t".to_owned()), "new * ?k=*");
    }

    #[test]
    fn a_repeated_parameter_keeps_all_its_values() {
        let twice = |name| json!([{"name": name, "value": "1"}, {"name": name, "value": "2"}]);
        for (name, expected) in [("x-a", &["1", "2"][..]), ("content-type", &["2"])] {
            let given = json!({"query": twice("k"), "headers": twice(name)});
            let endpoint = HttpClient::new(Default::default()).endpoint("http://a/?b=1&b=2&k=0");
            let headers = [(name.parse().unwrap(), "0".parse().unwrap())].into_iter().collect();
            let method = http::Method::POST;
            let endpoint = endpoint.unwrap();
            let mut request = Request { method, endpoint, headers, body: "".into() };
            add(&serde_json::from_value(given).unwrap(), &mut request);
            assert_eq!(request.endpoint.url.query(), Some("b=1&b=2&k=1&k=2"));
            assert_eq!(Vec::from_iter(request.headers.get_all(name)), expected);
        }
    }

    #[test]
    fn a_response_that_repeats_the_body_shows_no_secret() {
        let given = json!({"body": [{"name": "k", "value": "s\"t", "secret": true}]});
        let invocation: Invocation = serde_json::from_value(given).unwrap();
        let body = invocation.merge_body(b"{}").unwrap();
        assert_eq!(without_secrets(&invocation, body), r#"{"k":"*"}"#);
    }
}
