//! Gives sinks access to connections, buses and schemas.

use std::sync::Arc;

use connector::{Services, SinkError};
use events::event::Event;
use events::rule::Connection;
use futures_util::future::BoxFuture;
use registry::Formats;

use crate::bus::Buses;

#[derive(Debug)]
pub(crate) struct SinkServices(pub(crate) Arc<Buses>);

impl Services for SinkServices {
    fn connection(&self, name: &str) -> Result<Arc<Connection>, String> {
        self.0.definitions.connection_with_secrets(name).map_err(|error| error.to_string())
    }

    fn publish<'a>(&'a self, bus: &'a str, event: Event) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            let published = self.0.publish(bus, vec![event]).await;
            match published.map_err(|problem| SinkError::retryable(problem.message))?.pop() {
                Some(Err(error)) if error.is_retryable() => Err(SinkError::retryable(error)),
                Some(Err(error)) => Err(SinkError::permanent(error)),
                Some(Ok(_)) | None => Ok(()),
            }
        })
    }

    fn message_id(&self) -> String {
        self.0.message_id()
    }

    fn formats(&self) -> Arc<Formats> {
        self.0.definitions.formats()
    }

    fn current_formats(&self) -> BoxFuture<'_, Result<Arc<Formats>, SinkError>> {
        Box::pin(async move {
            self.0.definitions.catch_up().await;
            let formats = self.0.definitions.is_current().then(|| self.formats());
            formats.ok_or_else(|| {
                SinkError::retryable("the proxy cannot read the schema registry from the brokers")
            })
        })
    }
}
