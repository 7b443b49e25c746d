//! The step `call`, which adds the response to an HTTP request.

use std::fmt::Write as _;

use bytes::Bytes;
use events::encoding::Place;
use events::event::Event;

use super::cache::Cache;
use super::enrichment::{Enrichment, Fetched};
use crate::error::Failure;
use crate::expression::{Expression, Part, parse_template};
use crate::field::{Checked, Field};
use crate::path::View;
use crate::services::{Request, Services};
use crate::source;

const METHODS: [&str; 5] = ["GET", "POST", "PUT", "PATCH", "DELETE"];
/// Limit (Flow steps): Headers of a `call`.
const HEADERS_MAX: usize = 50;
/// Limit (Flow steps): URL of a `call`, and each of its header values.
const LINE_BYTES_MAX: usize = 8192;
const TIMEOUT_MS_MAX: i64 = 60_000;
/// The number of characters of an error response that a dead letter quotes.
const QUOTED_CHARS_MAX: usize = 200;

#[derive(Debug)]
pub(crate) struct Call {
    /// The URL as it is written.
    pub(crate) url: String,
    pub(crate) connection: Option<String>,
    url_parts: Vec<Part>,
    method: &'static str,
    headers: Vec<(String, Expression)>,
    body: Option<Expression>,
    timeout_ms: u64,
    cache_ms: i64,
    pub(super) enrichment: Enrichment,
}

impl Call {
    pub(super) fn compile(field: &Field<'_>) -> Checked<Self> {
        let own = ["url", "method", "headers", "body", "connection", "timeout", "cache"];
        field.only(&[&own[..], &Enrichment::FIELDS].concat())?;
        let url = field.required("url")?;
        let body = field.optional("body", Expression::compile)?;
        let method = field.optional("method", |it| it.choice(&METHODS.map(|name| (name, name))))?;
        let timeout_ms = field.optional("timeout", |timeout| match timeout.duration_ms()? {
            ms @ 1..=TIMEOUT_MS_MAX => Ok(ms as u64),
            _ => Err(timeout.error("must be from 1ms to 1m")),
        })?;
        Ok(Self {
            url_parts: url_parts(url.text()?).map_err(|reason| url.error(reason))?,
            url: url.string()?,
            connection: field.optional("connection", source::resource_name)?,
            method: method.unwrap_or_else(|| if body.is_some() { "POST" } else { "GET" }),
            headers: field.optional("headers", headers)?.unwrap_or_default(),
            body,
            timeout_ms: timeout_ms.unwrap_or(10_000),
            cache_ms: field.optional("cache", Field::duration_ms)?.unwrap_or(0),
            enrichment: Enrichment::compile(field)?,
        })
    }

    pub(super) async fn fetch(
        &self,
        event: &Event,
        cache: &mut Cache,
        services: &impl Services,
    ) -> Result<Fetched, Failure> {
        let view = View::new(event);
        let mut url = String::new();
        for part in &self.url_parts {
            match part {
                Part::Text(text) => url.push_str(text),
                Part::Path(path) => match path.find(&view)?.filter(|value| !value.is_null()) {
                    Some(value) => append_value(&value.text(), &mut url)?,
                    None => {
                        self.enrichment.check_absence(&[path], &view)?;
                        let reason = format!("the event has no value at `{}`", path.text());
                        return Ok(Fetched::Missing(reason));
                    }
                },
                Part::Sql(sql) => match part.find(&view)? {
                    Some(value) => append_value(&value.text(), &mut url)?,
                    None => {
                        self.enrichment.check_absence(&sql.paths(), &view)?;
                        return Ok(Fetched::Missing("a value of the URL is NULL".to_owned()));
                    }
                },
            }
        }
        let content_type = match self.connection.as_deref().filter(|_| self.body.is_some()) {
            Some(connection) => services.content_type(connection).await,
            None => None,
        };
        let request = self.request(url, content_type.as_deref(), &view)?;
        if let Some(fetched) = cache.get(&request, services.now_ms()) {
            return Ok(fetched);
        }
        let response = services.call(&request).await.map_err(Failure::new)?;
        let status = response.status;
        let fetched = match status {
            200..300 if !response.body.is_empty() => Fetched::Value(response.body),
            200..300 | 404 | 410 => {
                Fetched::Missing(format!("the response has status {status} and no value"))
            }
            _ => {
                let text = String::from_utf8_lossy(&response.body);
                let text: String = text.chars().take(QUOTED_CHARS_MAX).collect();
                return Err(Failure::new(format!("the response has status {status}: {text:?}")));
            }
        };
        if self.cache_ms > 0 {
            cache.put(request, &fetched, services.now_ms().saturating_add(self.cache_ms));
        }
        Ok(fetched)
    }

    /// `connection_type` is the content type of the connection, which replaces that of the step.
    fn request(
        &self,
        url: String,
        connection_type: Option<&str>,
        view: &View<'_>,
    ) -> Result<Request, Failure> {
        let mut headers = Vec::new();
        for (name, expression) in &self.headers {
            let Some(found) = expression.evaluate(view)?.filter(|it| !it.is_null()) else {
                continue;
            };
            let value = expression.encoded(&found, Place::Header(name), view)?;
            if value.len() > LINE_BYTES_MAX || value.contains(char::is_control) {
                return Err(Failure::new(format!(
                    "the header `{name}` has a control character or more than {LINE_BYTES_MAX} bytes"
                )));
            }
            headers.push((name.clone(), value));
        }
        let mut body = None;
        if let Some(expression) = &self.body {
            let found = expression.require(view)?;
            let own = headers.iter().rfind(|(name, _)| name == "content-type");
            let content_type = connection_type.or_else(|| own.map(|(_, value)| value.as_str()));
            let place = Place::Body(content_type.unwrap_or_default());
            body = Some(Bytes::from(expression.encoded(&found, place, view)?));
            if own.is_none() {
                let kind = if found.is_string() {
                    "text/plain; charset=utf-8"
                } else {
                    "application/json"
                };
                headers.push(("content-type".to_owned(), kind.to_owned()));
            }
        }
        Ok(Request {
            method: self.method.to_owned(),
            url,
            headers,
            body,
            connection: self.connection.clone(),
            timeout_ms: self.timeout_ms,
        })
    }
}

/// Events must not choose the host, because the request carries the connection's credentials.
fn url_parts(url: &str) -> Result<Vec<Part>, String> {
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let rest = rest.ok_or("must begin with `http://` or `https://`")?;
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    if authority.is_empty() || authority.contains(['$', ' ']) {
        return Err(
            "must have a constant host; `${…}` is allowed in the path and the query".to_owned()
        );
    }
    if authority.contains('@') {
        return Err("must not contain a user or a password; use `connection`".to_owned());
    }
    if url.len() > LINE_BYTES_MAX || url.contains(char::is_control) {
        return Err(format!("must have at most {LINE_BYTES_MAX} bytes and no control characters"));
    }
    parse_template(url)
}

/// Percent-encodes a value, so that it stays one path segment or one query value.
fn append_value(value: &str, url: &mut String) -> Result<(), Failure> {
    if matches!(value, "" | "." | "..") && !url.contains('?') {
        return Err(Failure::new(format!(
            "the value {value:?} is not allowed in the path of the URL"
        )));
    }
    for byte in value.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            url.push(char::from(byte));
        } else {
            let _ = write!(url, "%{byte:02X}");
        }
        if url.len() > LINE_BYTES_MAX {
            return Err(Failure::new(format!("the URL is longer than {LINE_BYTES_MAX} bytes")));
        }
    }
    Ok(())
}

fn headers(field: &Field<'_>) -> Checked<Vec<(String, Expression)>> {
    let entries = field.entries()?;
    if entries.len() > HEADERS_MAX {
        return Err(field.error(format!("can have at most {HEADERS_MAX} headers")));
    }
    let mut headers = Vec::new();
    for (name, value) in entries {
        let name = name.to_ascii_lowercase();
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || !name.bytes().all(is_token) {
            return Err(
                value.error("a header name must consist of letters, digits, `-`, `_` and `.`")
            );
        }
        if ["host", "content-length", "transfer-encoding", "connection"].contains(&name.as_str()) {
            return Err(value.error("the HTTP client sets this header"));
        }
        headers.push((name, Expression::compile(&value)?));
    }
    Ok(headers)
}
