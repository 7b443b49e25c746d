//! The server of a source or a target: its address, and the connection that provides the credentials.

use std::sync::Arc;

use connector::{Address, Context, Dialer, Finding, Reading, Settings, SinkError, SourceError};
use events::rule::Invalid;

use crate::wire::Wire;

/// The scheme without TLS and the scheme with TLS, each with its default port.
pub(crate) type Schemes = [(&'static str, u16); 2];

#[derive(Debug)]
pub(crate) struct Server {
    pub(crate) address: Address,
    pub(crate) is_tls: bool,
    connection: Option<String>,
    context: Arc<Context>,
}

impl Server {
    pub(crate) fn new(
        schemes: &Schemes,
        settings: &Settings,
        connection: Option<String>,
        context: Arc<Context>,
    ) -> Result<Self, Invalid> {
        let address = address(settings.required("url")?, schemes);
        let address = address.map_err(|reason| Invalid::new("config.url", reason))?;
        Ok(Self { is_tls: address.scheme == schemes[1].0, address, connection, context })
    }

    pub(crate) fn dialer(&self) -> Result<Dialer, SinkError> {
        self.context.dialer(self.connection.as_deref())
    }

    pub(crate) async fn dial(&self, dialer: &Dialer) -> Result<Wire, SinkError> {
        let stream = dialer.connect(&self.address.host, self.address.port, self.is_tls);
        Ok(Wire::new(Box::pin(stream).await?))
    }

    /// The attribute `source` of events.
    pub(crate) fn uri(&self) -> String {
        let Address { scheme, path, .. } = &self.address;
        let slash = if path.is_empty() { "" } else { "/" };
        format!("{scheme}://{}{slash}{}", self.address, connector::percent_encode(path))
    }

    /// Removes secrets from an error that may quote the server.
    pub(crate) fn redact(&self, mut error: SinkError) -> SinkError {
        if let Ok(dialer) = self.dialer() {
            error.message = dialer.redact(&error.message);
        }
        error
    }

    pub(crate) fn source_error(&self, error: SinkError) -> SourceError {
        self.redact(error).into()
    }

    pub(crate) fn findings(&self, checked: Result<Vec<Finding>, SinkError>) -> Vec<Finding> {
        checked.unwrap_or_else(|error| vec![Finding::error(self.redact(error))])
    }
}

pub(crate) fn address(url: &str, schemes: &Schemes) -> Result<Address, String> {
    let address = Address::parse(url, schemes)?;
    match address.query.first() {
        Some((name, _)) => Err(format!("the URL has the option `{name}`, but none is supported")),
        None => Ok(address),
    }
}

/// Checks a URL that names only a server.
pub(crate) fn check_bare_url(url: &str, schemes: &Schemes) -> Result<(), String> {
    if address(url, schemes)?.path.is_empty() {
        return Ok(());
    }
    Err("the URL must end after the host and the port".to_owned())
}

/// The error of a source whose server no longer has the events at its position.
pub(crate) fn gap(what: &str) -> SinkError {
    SinkError::retryable(format!(
        "{what}; to continue without the missing events, set `onGap: skip` or reset the flow"
    ))
}

/// Fails at a gap in a stream, unless the flow skips gaps.
pub(crate) fn skip_gap(reading: &Reading, stream: &str, what: &str) -> Result<(), SinkError> {
    let what = format!("the stream `{stream}` {what}");
    if !reading.skips_gaps {
        return Err(gap(&what));
    }
    tracing::warn!("{what}; the flow continues");
    Ok(())
}
