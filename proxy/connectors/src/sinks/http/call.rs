//! An HTTP request whose response the caller needs, with the address policy and the credentials of HTTP targets.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use events::delivery::retry_after_ms;
use events::rule::{AuthKind, Tls};
use http::HeaderMap;
use http::header::{RETRY_AFTER, USER_AGENT};
use remoting::clock;

use super::headers::add_header;
use super::{AGENT, HTTP_CREDENTIALS, HttpSink, invocation};
use crate::client::{Request, next_chunk};
use crate::context::Context;
use crate::sink::SinkError;
use crate::tls::plain_text_refused;

/// One HTTP request. Redirects are not followed.
#[derive(Debug, Clone)]
pub struct Call {
    pub method: String,
    pub url: String,
    pub headers: Vec<(String, String)>,
    pub body: Bytes,
    /// The name of the connection that provides the credentials.
    pub connection: Option<String>,
    pub timeout: Duration,
    pub response_bytes_max: usize,
}

/// The response to a [`Call`].
#[derive(Debug, Clone)]
pub struct Answer {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Answer {
    /// The pause that the header `Retry-After` requests.
    pub fn retry_after_ms(&self) -> Option<i64> {
        retry_after_ms(self.headers.get(RETRY_AFTER)?.to_str().ok()?, clock::now_ms())
    }
}

impl Call {
    /// Like [`Self::fetch`], but returns only the status and the body.
    pub async fn send(self, context: Arc<Context>) -> Result<(u16, Bytes), SinkError> {
        self.fetch(&context).await.map(|answer| (answer.status, answer.body))
    }

    /// Makes one attempt. The error is permanent only if the request cannot be built or the response is too large. A
    /// forbidden address is retryable, because an operator can allow it. A connection of the type `url` adds no
    /// credentials.
    pub async fn fetch(self, context: &Context) -> Result<Answer, SinkError> {
        let timeout = self.timeout;
        let late = || SinkError::retryable(format!("no answer within {} ms", timeout.as_millis()));
        tokio::time::timeout(timeout, Box::pin(self.exchange(context))).await.map_err(|_| late())?
    }

    async fn exchange(self, context: &Context) -> Result<Answer, SinkError> {
        let mut headers = HeaderMap::new();
        headers.insert(USER_AGENT, AGENT);
        for (name, value) in &self.headers {
            add_header(&mut headers, name, value)?;
        }
        // The server is checked first and alone, so that only a path that is wrong for this call is a permanent error.
        let server: Vec<&str> = self.url.split(['/', '?']).take(3).collect();
        context.http.endpoint(&server.join("/")).map_err(SinkError::retryable)?;
        let endpoint = context.http.endpoint(&self.url)?;
        let method = self.method.parse().map_err(SinkError::permanent)?;
        let mut request = Request { method, endpoint, headers, body: self.body };
        let connection = self.connection.map(|name| context.services.connection(&name));
        let connection = connection.transpose().map_err(SinkError::retryable)?;
        let mut tls = Tls::default();
        if let Some(connection) = &connection {
            let kind = connection.auth.kind();
            if !HTTP_CREDENTIALS.contains(&kind) && kind != AuthKind::Url {
                let name = &connection.name;
                return Err(SinkError::retryable(format!(
                    "the connection `{name}` is not for HTTP"
                )));
            }
            if !connection.tls.is_empty() && request.endpoint.url.scheme() != "https" {
                return Err(SinkError::retryable(plain_text_refused(connection)));
            }
            invocation::add(&connection.invocation, &mut request);
            let id = context.services.message_id();
            let authorizing =
                HttpSink::authorize(context, self.timeout, connection, &mut request, &id);
            authorizing.await.map_err(SinkError::retryable)?;
            tls = connection.tls_settings();
        }
        let sending = context.http.send(request, self.timeout, tls);
        let mut response = sending.await.map_err(SinkError::retryable)?;
        let status = response.status().as_u16();
        let mut body = Vec::new();
        if let Some(connection) = connection.filter(|_| status == 401) {
            // The server may have revoked an OAuth token, so the next attempt fetches a new one.
            context.tokens.forget(&connection.name);
        }
        let headers = std::mem::take(response.headers_mut());
        while let Some(chunk) = next_chunk(&mut response).await? {
            body.extend_from_slice(&chunk);
            if body.len() > self.response_bytes_max {
                let limit = self.response_bytes_max;
                return Err(SinkError::permanent(format!(
                    "the response exceeds the limit of {limit} bytes"
                )));
            }
        }
        Ok(Answer { status, headers, body: body.into() })
    }
}
