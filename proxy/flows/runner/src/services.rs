//! The services that steps use: `lookup`, `call` and `encode`. Their requests run on the proxy's runtime, not on the step thread.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use connector::{Call, SinkError};
use events::event::Event;
use flow::{Encoding, Request, Response};
use parking_lot::RwLock;
use protocol::naming::Name;
use registry::{Key, KeyFormat};
use remoting::clock;
use tokio::runtime::Handle;

use crate::lookup::{self, State, Table, Values};
use crate::lookup_keys;
use crate::meter::{PAUSE_MAX, TaskMeter};
use crate::schemas::Schemas;
use crate::shared::Shared;

#[derive(Debug)]
pub(crate) struct Services {
    shared: Arc<Shared>,
    pub(crate) runtime: Handle,
    meter: Arc<TaskMeter>,
    pub(crate) schemas: Schemas,
    tables: RefCell<HashMap<String, Arc<Table>>>,
    /// A lookup must see the values that were stored before this moment.
    required_at: Instant,
}

impl Services {
    /// Call this on the proxy's runtime.
    pub(crate) fn new(shared: Arc<Shared>, meter: Arc<TaskMeter>) -> Self {
        let runtime = Handle::current();
        let required_at = clock::instant();
        let schemas = Schemas::new(shared.context.clone(), meter.clone());
        Self { shared, runtime, meter, schemas, tables: RefCell::default(), required_at }
    }

    /// Makes the following lookups see all values that are stored now.
    pub(crate) fn require_current_tables(&mut self) {
        self.required_at = clock::instant();
    }

    fn table(&self, topic: &str) -> Arc<Table> {
        if let Some(table) = self.tables.borrow().get(topic) {
            return table.clone();
        }
        let table = self.shared.tables.open(topic, &self.shared.local, &self.runtime);
        self.tables.borrow_mut().insert(topic.to_owned(), table.clone());
        table
    }

    /// The form in which a table has a key, if it has it.
    async fn stored_key(
        &self,
        topic: &str,
        values: &RwLock<Values>,
        key: &str,
        format: Option<KeyFormat>,
    ) -> Result<String, String> {
        let is_text = format == Some(KeyFormat::Auto) && values.read().get(key).is_some();
        if is_text {
            return Ok(key.to_owned());
        }

        let kinds = values.read().kinds.examples();
        let forms = lookup_keys::stored_forms(&self.schemas, topic, &kinds, key, format).await?;
        Ok(values.read().newest_form(forms).unwrap_or_default())
    }

    async fn attempt(&self, request: &Request) -> Result<Response, SinkError> {
        let call = Call {
            method: request.method.clone(),
            url: request.url.clone(),
            headers: request.headers.clone(),
            body: request.body.clone().unwrap_or_default(),
            connection: request.connection.clone(),
            timeout: Duration::from_millis(request.timeout_ms),
            response_bytes_max: flow::RESPONSE_BYTES_MAX,
        };
        let calling = self.runtime.spawn(call.send(self.shared.context.clone()));
        let (status, body) = calling.await.map_err(SinkError::retryable)??;
        if matches!(status, 401 | 403 | 407 | 408 | 425 | 429 | 500..) {
            return Err(SinkError::retryable(format!("the server answered {status}")));
        }
        Ok(Response { status, body })
    }
}

impl flow::Services for Services {
    fn now_ms(&self) -> i64 {
        clock::now_ms()
    }

    async fn decode_key(&self, topic: &str, key: &[u8], format: KeyFormat) -> Result<Key, String> {
        self.schemas.decode_key(topic, key, format).await
    }

    async fn lookup(
        &self,
        name: &Name,
        key: &str,
        format: Option<KeyFormat>,
    ) -> Result<Option<Bytes>, String> {
        let topic = name.stored();
        let mut state = self.table(topic).state.clone();
        let mut retry = self.meter.retry(PAUSE_MAX);
        loop {
            let current = state.borrow_and_update().clone();
            match current {
                State::Ready(values) if values.read().current_at >= Some(self.required_at) => {
                    let stored = self.stored_key(topic, &values, key, format).await;
                    let stored = stored.map_err(|reason| {
                        format!("cannot look up {key:?} in `{name}`: {reason}")
                    })?;

                    let mut event = match values.read().get(&stored) {
                        Some((body, kind)) if self.schemas.applies(topic, body) => {
                            Event { data: Some(body.clone().into()), ..Event::new("", "", &**kind) }
                        }
                        found => return Ok(found.map(|it| it.0.clone())),
                    };
                    self.schemas.attach(topic, &mut event).await;
                    let value = event.readable_data().cloned().map(Some);
                    return value.map_err(|it| format!("for the key {key:?} of `{name}`, {it}"));
                }
                State::Ready(values) => {
                    let name = name.clone();
                    let cluster = self.shared.local.clone();
                    let reading = async move {
                        let outcome = lookup::catch_up(name.stored(), &cluster, &values).await;
                        outcome.map_err(|failed| {
                            format!("cannot read the lookup topic `{name}`: {failed}")
                        })
                    };
                    match self.runtime.spawn(reading).await {
                        Ok(Ok(_)) => {}
                        Ok(Err(reason)) => retry.failed(reason).await,
                        Err(stopped) => retry.failed(stopped.to_string()).await,
                    }
                    continue;
                }
                State::Unavailable(reason) => {
                    drop(retry.failed(format!("cannot load the lookup topic `{name}`: {reason}")));
                }
                State::Loading => {}
            }
            if state.changed().await.is_err() {
                // The proxy is shutting down, which must not turn the event into a dead letter.
                std::future::pending::<()>().await;
            }
        }
    }

    async fn encode(&self, encoding: &Encoding, json: &str) -> Result<Vec<u8>, String> {
        self.schemas.encode(encoding, json).await
    }

    async fn content_type(&self, connection: &str) -> Option<String> {
        let mut retry = self.meter.retry(PAUSE_MAX);
        loop {
            match self.shared.context.services.connection(connection) {
                Ok(found) => return found.invocation.content_type().map(str::to_owned),
                Err(error) => {
                    retry.failed(format!("the request of a `call` step fails: {error}")).await;
                }
            }
        }
    }

    async fn call(&self, request: &Request) -> Result<Response, String> {
        let mut retry = self.meter.retry(PAUSE_MAX);
        loop {
            match self.attempt(request).await {
                Ok(response) => return Ok(response),
                Err(error) if error.is_retryable => {
                    retry.failed(format!("the request of a `call` step fails: {error}")).await;
                }
                Err(error) => return Err(error.message),
            }
        }
    }
}
