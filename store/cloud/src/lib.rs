#![doc = include_str!("../README.md")]

mod clients;
mod dialect;
mod failure;
mod location;
mod upload;

use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode,
};
use store::tier::{ObjectInfo, Remote, RemoteError, Upload};
use tokio::runtime::Runtime;

pub use clients::Environment;
use clients::Limits;
use dialect::{Condition, Dialect};
pub use location::{Kind, Location, OpenError, S3Options};

/// Read timeouts are short, because a consumer is waiting and retries after an error.
const READ_TIMEOUT: Duration = Duration::from_secs(8);
/// Limit (Tiered storage): Time that a read waits for an object store.
const READ_LIMIT: Duration = Duration::from_secs(20);
/// Write timeouts allow a part of 8 MiB to pass a slow connection.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
const WRITE_LIMIT: Duration = Duration::from_secs(300);

/// Creates the clients for an object store. No request is sent yet.
pub fn open(location: &Location) -> Result<Arc<dyn Remote>, OpenError> {
    open_in(location, &|name| std::env::var(name).ok())
}

/// Like [`open`], with these variables in place of the environment of the process.
pub fn open_in(
    location: &Location,
    environment: Environment<'_>,
) -> Result<Arc<dyn Remote>, OpenError> {
    let location = &location.with_scheme();
    location.check()?;
    let condition = match location.kind {
        Kind::S3 | Kind::Oss | Kind::Cos => Dialect::of(location)?.condition,
        Kind::Azure | Kind::Google => Condition::Standard,
    };
    // If a crypto provider is already installed, keep it.
    #[expect(deprecated, reason = "rustls prefers aws-lc, which takes much longer to build")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let limits = Limits { request: READ_TIMEOUT, operation: READ_LIMIT };
    let reads = clients::build(location, environment, limits, Condition::Standard)?;
    let limits = Limits { request: WRITE_TIMEOUT, operation: WRITE_LIMIT };
    let writes = clients::build(location, environment, limits, condition)?;
    let class = Some(location.storage_class.clone()).filter(|class| !class.is_empty());
    // The runtime comes last: dropping it after an error would panic in async code.
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("object-store")
        .enable_all()
        .build()?;
    let inner = Inner {
        reads,
        writes,
        condition,
        attributes: class.into_iter().map(|class| (Attribute::StorageClass, class)).collect(),
        prefix: location.prefix.clone(),
        location: location.text(),
        runtime: Some(runtime),
    };
    Ok(Arc::new(Cloud(Arc::new(inner))))
}

#[derive(Debug)]
struct Cloud(Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    reads: Arc<dyn ObjectStore>,
    pub(crate) writes: Arc<dyn ObjectStore>,
    condition: Condition,
    /// The attributes of large objects. Small ones keep the default class, as colder classes bill a minimum size and time.
    pub(crate) attributes: Attributes,
    prefix: String,
    location: String,
    /// An `Option` so that `drop` can take the runtime and shut it down.
    runtime: Option<Runtime>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Do not wait for the shutdown, because this may run on an async thread.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Receives the result of a started request.
pub(crate) type Answer<T> = Receiver<object_store::Result<T>>;

impl Inner {
    pub(crate) fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }

    /// The mode of a write that must not overwrite. A vendor's header is part of the client instead.
    pub(crate) fn put_mode(&self) -> PutMode {
        if self.condition == Condition::Standard { PutMode::Create } else { PutMode::Overwrite }
    }

    /// Starts a request on the object store's runtime. Any thread may wait for the result.
    pub(crate) fn begin<T: Send + 'static>(
        &self,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Answer<T> {
        let (sender, answer) = sync_channel(1);
        if let Some(runtime) = &self.runtime {
            runtime.spawn(async move {
                // If the receiver is gone, the caller has already returned a timeout error.
                let _ = sender.send(work.await);
            });
        }
        answer
    }

    fn ask<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Result<T, RemoteError> {
        wait(&self.begin(work), limit)
    }
}

pub(crate) fn wait<T>(answer: &Answer<T>, limit: Duration) -> Result<T, RemoteError> {
    match answer.recv_timeout(limit) {
        Ok(result) => result.map_err(|error| remote_error(&error)),
        Err(RecvTimeoutError::Timeout) => {
            Err(RemoteError::Failed(format!("no response within {} s", limit.as_secs())))
        }
        Err(RecvTimeoutError::Disconnected) => Err(RemoteError::Failed(
            "cannot build a request; check the objectStore* settings".into(),
        )),
    }
}

fn remote_error(error: &object_store::Error) -> RemoteError {
    use object_store::Error::{AlreadyExists, NotFound, Precondition};
    match error {
        AlreadyExists { .. } | Precondition { .. } => RemoteError::Exists,
        NotFound { .. } => RemoteError::Missing,
        other => RemoteError::Failed(failure::summary(other)),
    }
}

impl Remote for Cloud {
    fn create(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        let store = self.0.writes.clone();
        let path = self.0.path(name);
        let bytes = Bytes::copy_from_slice(bytes);
        let mode = self.0.put_mode();
        let put = async move { store.put_opts(&path, bytes.into(), mode.into()).await };
        self.0.ask(WRITE_LIMIT, put).map(drop)
    }

    fn creates_exclusively(&self) -> bool {
        self.0.condition != Condition::None
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, RemoteError> {
        Ok(Box::new(upload::Parts::new(self.0.clone(), name)))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        let store = self.0.reads.clone();
        let path = self.0.path(name);
        let length = range.as_ref().map(|range| range.end - range.start);
        let options = GetOptions { range: range.map(GetRange::Bounded), ..GetOptions::default() };
        let get = async move { store.get_opts(&path, options).await?.bytes().await };
        let bytes = self.0.ask(READ_LIMIT, get)?;
        if length.is_some_and(|length| length != bytes.len() as u64) {
            return Err(RemoteError::Failed(format!("{name} is shorter than expected")));
        }
        Ok(bytes)
    }

    fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, RemoteError> {
        let store = self.0.reads.clone();
        let path = self.0.path(folder);
        let list = async move { store.list(Some(&path)).try_collect::<Vec<_>>().await };
        let found = self.0.ask(WRITE_LIMIT, list)?;
        let listed = found.into_iter().filter_map(|object| {
            let name = object.location.filename()?;
            Some(ObjectInfo {
                name: format!("{folder}/{name}"),
                bytes: object.size,
                modified_ms: object.last_modified.timestamp_millis(),
            })
        });
        Ok(listed.collect())
    }

    fn delete(&self, name: &str) -> Result<(), RemoteError> {
        let store = self.0.reads.clone();
        let path = self.0.path(name);
        match self.0.ask(READ_LIMIT, async move { store.delete(&path).await }) {
            Err(RemoteError::Missing) => Ok(()),
            other => other,
        }
    }

    fn location(&self) -> String {
        self.0.location.clone()
    }
}
