//! Delivers events as HTTP requests.

pub(crate) mod call;
mod headers;
mod invocation;
mod url;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use events::delivery::retry_after_ms;
use events::encoding::Place;
use events::event::{self, Event, TRACEPARENT, TRACESTATE};
use events::rule::{Auth, AuthKind, Connection, HIDDEN, Tls};
use events::secrets::{HasSecrets as _, is_secret_header, masked_url};
use futures_util::future::BoxFuture;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT};
use http::{HeaderMap, Method};
use remoting::clock;

use crate::client::{Endpoint, Request, Response, percent_encode, read_body};
use crate::connector::Connector;
use crate::context::Context;
use crate::parameter::Parameter;
use crate::signature;
use crate::sink::{Delivery, Outgoing, Receipt, Sink, SinkError};
use crate::syntax::{check_header_name, check_header_value, check_method, check_url};
use crate::target::CompiledTarget;
use crate::tls::plain_text_refused;
use headers::{add_header, set_header};

/// The types of connection whose credentials an HTTP request can carry.
pub const HTTP_CREDENTIALS: &[AuthKind] = &[
    AuthKind::Basic,
    AuthKind::ApiKey,
    AuthKind::Bearer,
    AuthKind::Oauth,
    AuthKind::Hmac,
    AuthKind::Certificate,
    AuthKind::None,
];

pub(super) const CONNECTOR: Connector = Connector {
    name: "http",
    title: "HTTP",
    help: "Sends an HTTP request for each event or batch.",
    parameters: &[
        Parameter::new("url", "An `http://` or `https://` URL.").required().checked(check_url).splitting(),
        Parameter::new("method", "The HTTP method. The default is `POST`.").checked(check_method).splitting(),
        Parameter::new(
            "format",
            "`binary` (the default) sends the attributes as headers and the data as the body. `structured` sends the \
             whole event as JSON. `data` sends only the data.",
        )
        .checked(check_format)
        .splitting(),
        Parameter::new("body", "The request body. It overrides `format`."),
        Parameter::new("contentType", "The value of the `Content-Type` header.").checked(check_header_value).splitting(),
        Parameter::new("header.NAME", "A request header.")
            .name_checked(check_header_name)
            .checked(check_header_value)
            .splitting(),
        Parameter::new("query.NAME", "A query parameter that is appended to the URL.").splitting(),
        Parameter::new("path.N", "The text that replaces the Nth `*` in the URL.").splitting(),
    ],
    credentials: HTTP_CREDENTIALS,
    accepts_destination: true,
    open: |target, context| Ok(Box::new(HttpSink::new(target, context))),
    ..Connector::DEFAULT
};

/// The event attribute that holds the delivery id in a batch, whose events share one set of headers.
const DELIVERY_ID_ATTRIBUTE: &str = "ebdeliveryid";
const DELIVERY_ID: HeaderName = HeaderName::from_static("eb-delivery-id");
const ATTEMPT: HeaderName = HeaderName::from_static("eb-attempt");
const AGENT: HeaderValue = HeaderValue::from_static(concat!("ferromq/", env!("CARGO_PKG_VERSION")));
/// The number of bytes of an error response that are quoted in the error message.
const QUOTED_BYTES_MAX: usize = 500;
/// A shorter secret is not removed from a quoted response, because it would match ordinary words.
const SECRET_BYTES_MIN: usize = 6;

struct HttpSink {
    target: Arc<CompiledTarget>,
    context: Arc<Context>,
    timeout: Duration,
    /// The parsed URL, if it is valid and the same for all events.
    constant_endpoint: Option<Endpoint>,
    /// The headers from `contentType` and `header.NAME`, if they are valid and the same for all events.
    constant_headers: Option<HeaderMap>,
}

impl Sink for HttpSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let started = clock::instant();
            let connection = self.context.connection(&self.target)?;
            let mut request = self.request(batch, connection.as_deref())?;
            let mut tls = Tls::default();
            if let Some(connection) = &connection {
                if !connection.tls.is_empty() && request.endpoint.url.scheme() != "https" {
                    return Err(SinkError::retryable(plain_text_refused(connection)));
                }
                // Add the connection's parameters first, so that a signature covers them and they cannot replace the
                // credentials.
                invocation::add(&connection.invocation, &mut request);
                let id = batch[0].id;
                Self::authorize(&self.context, self.timeout, connection, &mut request, id).await?;
                tls = connection.tls_settings();
            }
            let response = self.context.http.send(request, self.timeout, tls).await?;
            // The status alone decides the result, so the wait for the body ends well before the attempt times out.
            let body_timeout =
                self.timeout.saturating_sub(clock::instant().duration_since(started)) / 2;
            let status = response.status();
            if !status.is_success() {
                let rejection = self.rejection(response, body_timeout, connection.as_deref());
                return Err(Box::pin(rejection).await);
            }
            // The body is read only so that the connection can be reused.
            let _ = tokio::time::timeout(body_timeout, read_body(response)).await;
            Ok(Receipt { status: Some(status.as_u16()), ..Receipt::default() })
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let connection = self.context.connection(&self.target).ok().flatten();
        let Request { method, endpoint, headers, body } =
            self.request(&[*delivery], connection.as_deref())?;
        let headers = headers.iter().map(|(name, value)| {
            let is_secret = is_secret_header(name.as_str()) && !name.as_str().starts_with("ce-");
            let value = if is_secret { HIDDEN.as_bytes() } else { value.as_bytes() };
            (name.to_string(), String::from_utf8_lossy(value).into_owned())
        });
        Ok(Outgoing {
            head: format!("{method} {}", masked_url(endpoint.url.as_str())),
            headers: headers.collect(),
            body,
        })
    }
}

impl HttpSink {
    fn new(target: Arc<CompiledTarget>, context: Arc<Context>) -> Self {
        let timeout = target.timeout();
        let mut sink =
            Self { target, context, timeout, constant_endpoint: None, constant_headers: None };
        let is_constant = |prefix| !sink.target.computed_keys().any(|key| key.starts_with(prefix));
        let url = ["url", "path.", "query."].map(is_constant);
        let headers = ["contentType", "header."].map(is_constant);
        let any_event = Event::new("", "", "");
        if url == [true; 3] {
            sink.constant_endpoint = sink.endpoint(&any_event).ok();
        }
        if headers == [true; 2] {
            sink.constant_headers = sink.custom_headers(&any_event).ok();
        }
        sink
    }

    /// Builds a request without the parameters of `connection`. Its content type already decides how the body is encoded.
    fn request(
        &self,
        batch: &[Delivery<'_>],
        connection: Option<&Connection>,
    ) -> Result<Request, SinkError> {
        let target = &self.target;
        let first = &batch[0];
        let event = target.outgoing(first)?;
        let endpoint = self.constant_endpoint.clone().map_or_else(|| self.endpoint(&event), Ok)?;
        let method = match target.text("method", &event)? {
            Some(name) => name.to_ascii_uppercase().parse().map_err(SinkError::permanent)?,
            None => Method::POST,
        };
        let mut headers = HeaderMap::with_capacity(16);
        headers.insert(USER_AGENT, AGENT);
        let custom =
            self.constant_headers.clone().map_or_else(|| self.custom_headers(&event), Ok)?;
        let content_type = match connection.and_then(|it| it.invocation.content_type()) {
            Some(content_type) => content_type.into(),
            None => String::from_utf8_lossy(
                custom.get(CONTENT_TYPE).map_or(&[][..], |it| it.as_bytes()),
            ),
        };
        let place = Place::Body(&content_type);
        let body = match target.target.batch {
            Some(_) => self.batch_body(batch, place, &mut headers)?,
            None => self.single_body(&event, place, &mut headers)?,
        };
        headers.insert(DELIVERY_ID, first.id.parse().map_err(SinkError::permanent)?);
        headers.insert(ATTEMPT, first.attempt.into());
        if let Some(replay) = first.replay {
            set_header(&mut headers, "eb-replay", replay)?;
        }
        add_trace(batch, &event, &mut headers)?;
        headers.extend(custom);
        Ok(Request { method, endpoint, headers, body })
    }

    /// Builds the URL from the parameters `url`, `path.N` and `query.NAME`.
    fn endpoint(&self, event: &Event) -> Result<Endpoint, SinkError> {
        let target = &self.target;
        if let Some(name) = &target.target.destination
            && !target.target.config.contains_key("url")
        {
            return Err(SinkError::retryable(format!(
                "the API destination `{name}` does not exist"
            )));
        }
        let mut parts = target.prefixed("path.", event)?;
        parts.sort_by_key(|(number, _)| number.parse::<u32>().unwrap_or(u32::MAX));
        let stars = parts.into_iter().map(|(_, value)| value).collect();
        let mut url = url::build(target.segments("url", event)?, stars)?;
        for (name, value) in target.prefixed("query.", event)? {
            url.push(if url.contains('?') { '&' } else { '?' });
            url.extend([percent_encode(name), "=".to_owned(), percent_encode(&value)]);
        }
        self.context.http.endpoint(&url)
    }

    fn custom_headers(&self, event: &Event) -> Result<HeaderMap, SinkError> {
        let mut headers = HeaderMap::new();
        // `contentType` is sorted before `header.Content-Type`, which therefore replaces it.
        for key in self.target.target.config.keys() {
            let name = key.strip_prefix("header.");
            if let Some(name) = name.or_else(|| (key == "contentType").then_some("content-type"))
                && let Some(value) = self.target.encoded(key, Place::Header(name), event)?
            {
                add_header(&mut headers, name, &value.text)?;
            }
        }
        Ok(headers)
    }

    fn single_body(
        &self,
        event: &Event,
        place: Place<'_>,
        headers: &mut HeaderMap,
    ) -> Result<Bytes, SinkError> {
        if let Some(body) = self.target.encoded("body", place, event)? {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(body.content_type()));
            return Ok(body.text.into());
        }
        match self.target.text("format", event)?.as_deref() {
            None | Some("binary") => {
                for (name, value) in event.to_headers() {
                    set_header(headers, &name, &value)?;
                }
            }
            Some("structured") => {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static(event::http::STRUCTURED));
                return Ok(event.to_json().into());
            }
            Some("data") => {
                let content_type = event.datacontenttype.as_deref().unwrap_or("application/json");
                set_header(headers, "content-type", content_type)?;
            }
            Some(other) => return Err(SinkError::permanent(unknown_format(other))),
        }
        Ok(event.data.as_ref().map(|data| data.bytes().clone()).unwrap_or_default())
    }

    /// Builds a JSON array of the events, or of their `body` parameters if the target has one.
    fn batch_body(
        &self,
        batch: &[Delivery<'_>],
        place: Place<'_>,
        headers: &mut HeaderMap,
    ) -> Result<Bytes, SinkError> {
        let mut events = Vec::with_capacity(batch.len());
        let mut bodies = Vec::new();
        for delivery in batch {
            let mut event = self.target.outgoing(delivery)?.into_owned();
            event.set(DELIVERY_ID_ATTRIBUTE, delivery.id).map_err(SinkError::permanent)?;
            bodies.extend(self.target.parameter("body", &event)?.map(|body| match body.is_json {
                true => body.text,
                false => serde_json::Value::String(body.text).to_string(),
            }));
            events.push(event);
        }
        if bodies.is_empty() {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(event::http::BATCH));
            return Ok(event::batch_to_json(&events).into());
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(place.protect_json(format!("[{}]", bodies.join(","))).into())
    }

    /// Adds the credentials of a connection to the headers of a request.
    async fn authorize(
        context: &Context,
        timeout: Duration,
        connection: &Connection,
        request: &mut Request,
        delivery_id: &str,
    ) -> Result<(), SinkError> {
        let (name, value) = match &connection.auth {
            Auth::Basic { username, password } => (
                AUTHORIZATION,
                format!("Basic {}", BASE64.encode(format!("{username}:{password}"))),
            ),
            Auth::Bearer { token } => (AUTHORIZATION, format!("Bearer {token}")),
            Auth::ApiKey { name, value } => {
                (name.parse().map_err(SinkError::permanent)?, value.clone())
            }
            Auth::Oauth { .. } => {
                let token = context.tokens.token(&context.http, connection, timeout);
                let token = Box::pin(token).await.map_err(SinkError::retryable)?;
                (AUTHORIZATION, format!("Bearer {token}"))
            }
            Auth::Hmac { secret } => {
                let seconds = (clock::now_ms() / 1000).to_string();
                let signature = signature::header(secret, delivery_id, &seconds, &request.body);
                set_header(&mut request.headers, "webhook-id", delivery_id)?;
                set_header(&mut request.headers, "webhook-timestamp", &seconds)?;
                return set_header(&mut request.headers, "webhook-signature", &signature);
            }
            // The remaining types of credentials are not sent in a header.
            _ => return Ok(()),
        };
        let mut value = HeaderValue::try_from(value).map_err(|_| {
            SinkError::permanent("the credentials contain a character that is invalid in a header")
        })?;
        value.set_sensitive(true);
        request.headers.insert(name, value);
        Ok(())
    }

    /// Converts a response with a status other than 2xx to an error.
    async fn rejection(
        &self,
        response: Response,
        body_timeout: Duration,
        connection: Option<&Connection>,
    ) -> SinkError {
        let status = response.status();
        let is_amazon = self.target.is_amazon_destination;
        let mut is_retryable = matches!(status.as_u16(), 408 | 425 | 429 | 500..=599)
            || self.target.target.retry.statuses.contains(&status.as_u16())
            || (is_amazon && matches!(status.as_u16(), 401 | 407 | 409));
        if matches!(status.as_u16(), 401 | 407)
            && let Some(Connection { name, auth: Auth::Oauth { .. }, .. }) = connection
        {
            // The server may have revoked the token, so the next attempt fetches a new one.
            self.context.tokens.forget(name);
            is_retryable = true;
        }
        let retry_after = response.headers().get(RETRY_AFTER).and_then(|it| it.to_str().ok());
        let retry_after_ms = retry_after.and_then(|header| retry_after_ms(header, clock::now_ms()));
        // At Amazon, a negative delay ends the retries of an event.
        let is_negative = |header: &str| header.trim().parse::<i64>().is_ok_and(i64::is_negative);
        is_retryable &= !(is_amazon && retry_after.is_some_and(is_negative));
        let mut body = match tokio::time::timeout(body_timeout, read_body(response)).await {
            Ok(Ok(body)) => String::from_utf8_lossy(&body).into_owned(),
            Ok(Err(_)) | Err(_) => "the response body is incomplete".to_owned(),
        };
        if let Some(connection) = connection {
            body = invocation::without_secrets(&connection.invocation, body);
        }
        // Some servers quote the request in an error. The last word is a token without its scheme.
        for (_, secret) in self.target.target.secrets() {
            let token = secret.rsplit(' ').next().filter(|token| token.len() >= SECRET_BYTES_MIN);
            if let Some(token) = token {
                body = body.replace(token, HIDDEN);
            }
        }
        let quoted = String::from_utf8_lossy(&body.as_bytes()[..body.len().min(QUOTED_BYTES_MAX)]);
        let hint = if status.is_redirection() { "; redirects are not followed" } else { "" };
        let message = format!("the target answered {status}{hint}: {}", quoted.trim());
        let status = Some(status.as_u16());
        SinkError { is_retryable, retry_after_ms, status, ..SinkError::permanent(message) }
    }
}

/// Adds the trace headers if all events of the request have the same trace context. `edited` is the first event after
/// the target's edits, which can remove the context.
fn add_trace(
    batch: &[Delivery<'_>],
    edited: &Event,
    headers: &mut HeaderMap,
) -> Result<(), SinkError> {
    let Some(traceparent) = batch[0].traceparent else { return Ok(()) };
    if batch.iter().any(|it| it.event.attribute(TRACEPARENT) != edited.attribute(TRACEPARENT)) {
        return Ok(());
    }
    set_header(headers, TRACEPARENT, traceparent)?;
    edited.attribute(TRACESTATE).map_or(Ok(()), |state| set_header(headers, TRACESTATE, state))
}

fn check_format(format: &str) -> Result<(), String> {
    match format {
        "binary" | "structured" | "data" => Ok(()),
        other => Err(unknown_format(other)),
    }
}

fn unknown_format(format: &str) -> String {
    format!("the format must be binary, structured or data, not `{format}`")
}
