//! Uses the schema registry for a flow: decodes its input, and finds the schemas of its `encode` steps.

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use connector::Context;
use events::event::Event;
use flow::Encoding;
use formats::{Codec, FormatKind};
use registry::{Error, Formats, Key, KeyFormat, Registry};
use tokio::runtime::Handle;

use crate::meter::{PAUSE_MAX, TaskMeter};

/// The registry as one task sees it. It is read from the brokers before an event fails, at most once for each pull.
#[derive(Debug)]
pub(crate) struct Schemas {
    context: Arc<Context>,
    runtime: Handle,
    meter: Arc<TaskMeter>,
    formats: RefCell<Arc<Formats>>,
    /// Whether `formats` has every schema that was registered before the input was read.
    is_current: Cell<bool>,
}

impl Schemas {
    /// Call this on the proxy's runtime.
    pub(crate) fn new(context: Arc<Context>, meter: Arc<TaskMeter>) -> Self {
        let formats = context.services.formats().into();
        Self { context, runtime: Handle::current(), meter, formats, is_current: false.into() }
    }

    /// Prepares for new input.
    pub(crate) fn renew(&self) -> Arc<Formats> {
        self.is_current.set(false);
        self.formats.replace(self.context.services.formats());
        self.formats.borrow().clone()
    }

    pub(crate) fn applies(&self, topic: &str, body: &[u8]) -> bool {
        self.formats.borrow().applies(topic, body)
    }

    /// Adds the JSON of its data to an event from a topic of this cluster.
    pub(crate) async fn attach(&self, topic: &str, event: &mut Event) {
        self.formats.borrow().attach(topic, event);
        if event.decode_error().is_some() && !self.is_current.get() {
            Box::pin(self.catch_up()).await;
            self.formats.borrow().attach(topic, event);
        }
    }

    pub(crate) async fn decode_key(
        &self,
        topic: &str,
        key: &[u8],
        format: KeyFormat,
    ) -> Result<Key, String> {
        let decode = || self.formats.borrow().registry().decode_key(topic, key, format);
        match decode() {
            Ok(Key::Binary) | Err(_) if !self.is_current.get() => {
                self.catch_up().await;
                decode()
            }
            decoded => decoded,
        }
    }

    /// The values of `KEYS` that a key of a topic can have.
    pub(crate) fn key_forms(&self, topic: &str, key: &str) -> Vec<String> {
        self.formats.borrow().registry().key_forms(topic, key)
    }

    /// Waits while the schema is missing. An error means that the JSON does not fit it.
    pub(crate) async fn encode(&self, encoding: &Encoding, json: &str) -> Result<Vec<u8>, String> {
        let mut retry = self.meter.retry(PAUSE_MAX);
        loop {
            let formats = self.formats.borrow().clone();
            let found = find(formats.registry(), encoding).map_err(|it| it.to_string());
            match found.and_then(|(id, codec)| codec.encode(id, json, encoding.message.as_deref()))
            {
                Ok(body) => return Ok(body),
                Err(_) if !self.is_current.get() => {}
                Err(reason) => match check(formats.registry(), encoding) {
                    Ok(_) => {
                        return Err(format!(
                            "the data does not fit the subject `{}`: {reason}",
                            encoding.subject
                        ));
                    }
                    Err(missing) => {
                        retry.failed(format!("an `encode` step has no schema: {missing}")).await
                    }
                },
            }
            self.catch_up().await;
        }
    }

    async fn catch_up(&self) {
        let mut retry = self.meter.retry(PAUSE_MAX);
        loop {
            let context = self.context.clone();
            match self.runtime.spawn(async move { context.services.current_formats().await }).await
            {
                Ok(Ok(formats)) => {
                    self.formats.replace(formats);
                    return self.is_current.set(true);
                }
                Ok(Err(error)) => retry.failed(error.message).await,
                Err(stopped) => retry.failed(stopped.to_string()).await,
            }
        }
    }
}

/// Returns the id of the schema for an `encode` step, or the reason why no event can be encoded.
pub(crate) fn check(registry: &Registry, encoding: &Encoding) -> Result<u32, String> {
    let (id, codec) = find(registry, encoding).map_err(|it| it.to_string())?;
    if codec.kind() == FormatKind::Protobuf {
        codec.json_schema(encoding.message.as_deref()).map_err(|it| it.to_string())?;
    }
    Ok(id)
}

fn find<'r>(registry: &'r Registry, encoding: &Encoding) -> Result<(u32, &'r Codec), Error> {
    let name = registry::name::canonical(&encoding.subject);
    let mut versions = registry.subject(&name).into_iter().flat_map(|it| it.live());
    match (
        versions.rfind(|it| encoding.version.is_none_or(|wanted| it.version == wanted)),
        encoding.version,
    ) {
        (Some(version), _) => Ok((version.id, registry.codec_of(version)?)),
        (None, Some(wanted)) => Err(Error::NoVersion(name, wanted)),
        (None, None) => Err(Error::NoSubject(name)),
    }
}
