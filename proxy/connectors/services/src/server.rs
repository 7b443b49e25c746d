//! Sends requests to a database that has an HTTP interface.

use std::sync::Arc;

use connector::{Answer, Call, CompiledTarget, Context, SinkError, check_url};
use events::rule::Invalid;

use crate::text;

/// The size limit of a response.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The server in the parameter `url` of a target.
pub(crate) struct Server {
    /// It has no slash at the end.
    pub(crate) url: String,
    pub(crate) target: Arc<CompiledTarget>,
    context: Arc<Context>,
}

impl Server {
    pub(crate) fn new(target: Arc<CompiledTarget>, context: Arc<Context>) -> Result<Self, Invalid> {
        let url = target.settings()?.required("url")?.trim_end_matches('/').to_owned();
        Ok(Self { url, target, context })
    }

    /// Sends a request with a body of JSON lines. `path` begins with a slash.
    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        body: String,
    ) -> Result<Answer, SinkError> {
        self.send_within(method, path, body, RESPONSE_BYTES_MAX).await.map_err(SinkError::retryable)
    }

    /// Like [`Self::send`], but the error is not retryable if the response exceeds the limit.
    pub(crate) async fn send_within(
        &self,
        method: &str,
        path: &str,
        body: String,
        response_bytes_max: usize,
    ) -> Result<Answer, SinkError> {
        let content_type = if body.ends_with('\n') { "x-ndjson" } else { "json" };
        let call = Call {
            method: method.to_owned(),
            url: format!("{}{path}", self.url),
            headers: vec![("content-type".to_owned(), format!("application/{content_type}"))],
            body: body.into(),
            connection: self.target.target.connection.clone(),
            timeout: self.target.timeout(),
            response_bytes_max,
        };
        call.fetch(&self.context).await
    }

    /// The error for an unsuccessful response. It is retryable unless the request was too large.
    pub(crate) fn failure(&self, answer: &Answer) -> SinkError {
        let title = self.target.connector.title;
        let status = answer.status;
        let body = self.quote(&String::from_utf8_lossy(&answer.body));
        let message = format!("{title} answered with status {status}: {body}");
        let error =
            if status == 413 { SinkError::refused(message) } else { SinkError::retryable(message) };
        SinkError { status: Some(status), retry_after_ms: answer.retry_after_ms(), ..error }
    }

    /// Prepares a message of the server for an error.
    pub(crate) fn quote(&self, message: &str) -> String {
        let dialer = self.context.dialer(self.target.target.connection.as_deref());
        dialer.map_or_else(|error| error.message, |dialer| text::quote(&dialer, message))
    }
}

/// Checks the URL of a server, to which the connector appends paths and queries.
pub(crate) fn check_base_url(url: &str) -> Result<(), String> {
    if url.contains('@') {
        return Err("must not contain a user or a password; put them into a connection".to_owned());
    }
    if url.contains(['?', '#']) {
        return Err("must not contain a query or a fragment".to_owned());
    }
    check_url(url)
}
