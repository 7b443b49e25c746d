//! Writes events to the standard output of the proxy.

use std::io::Write as _;
use std::sync::Arc;

use futures_util::future::BoxFuture;

use crate::connector::Connector;
use crate::parameter::Parameter;
use crate::sink::{Delivery, Outgoing, Receipt, Sink, SinkError};
use crate::target::CompiledTarget;

pub(super) const CONNECTOR: Connector = Connector {
    name: "stdout",
    title: "Standard output",
    help: "Writes one line for each event to the standard output of the proxy.",
    parameters: &[Parameter::new("body", "The line. The default is the event as JSON.")],
    permissions: |_| None,
    open: |target, _| Ok(Box::new(StdoutSink { target })),
    ..Connector::DEFAULT
};

struct StdoutSink {
    target: Arc<CompiledTarget>,
}

impl Sink for StdoutSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let lines = self.target.lines(batch)?;
            std::io::stdout().lock().write_all(&lines).map_err(SinkError::retryable)?;
            Ok(Receipt::default())
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let body = self.target.lines(&[*delivery])?.into();
        Ok(Outgoing { head: "stdout".to_owned(), headers: Vec::new(), body })
    }
}
