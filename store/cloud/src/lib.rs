#![doc = include_str!("../README.md")]

mod failure;
mod upload;

use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::aws::{AmazonS3Builder, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::path::Path;
use object_store::{
    ClientOptions, GetOptions, GetRange, ObjectStore, ObjectStoreExt, PutMode, RetryConfig,
};
use store::tier::{Listed, Remote, RemoteError, Upload};
use tokio::runtime::Runtime;

/// A consumer waits for what is read; it asks again after an error.
const READ_TIMEOUT: Duration = Duration::from_secs(8);
const READ_LIMIT: Duration = Duration::from_secs(20);
/// A part of 8 MiB has to get through a slow line.
const WRITE_TIMEOUT: Duration = Duration::from_secs(120);
const WRITE_LIMIT: Duration = Duration::from_secs(300);
/// The access key that stands for the role of the machine.
const INSTANCE: &str = "instance";

/// Whose interface an object store speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    S3,
    Azure,
    Google,
}

/// Where an object store is, and who we are there.
#[derive(Clone, Default)]
pub struct Location {
    pub kind: Kind,
    /// Empty for the cloud's own.
    pub endpoint: String,
    pub region: String,
    /// Azure: the container.
    pub bucket: String,
    /// Below which folder the objects lie.
    pub prefix: String,
    /// Azure: the account. Google: not needed. `instance` for the role of the machine.
    pub access_key: String,
    /// Google: the file with the key of the service account.
    pub secret_key: String,
}

impl std::fmt::Debug for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.text())
    }
}

impl Location {
    /// The account at Azure, as the first name of the endpoint's host.
    fn account(&self) -> Option<&str> {
        Some(self.endpoint.split_once("://")?.1.split_once('.')?.0)
    }

    /// Clouds name their endpoints as hosts.
    fn with_scheme(&self) -> Self {
        let is_host = !self.endpoint.is_empty() && !self.endpoint.contains("://");
        let scheme = if is_host { "https://" } else { "" };
        Self { endpoint: format!("{scheme}{}", self.endpoint), ..self.clone() }
    }

    /// The crate `object_store` panics at the first request where a URL is none.
    fn check_names(&self) -> Result<(), OpenError> {
        let fits_url =
            |text: &str| text.chars().all(|it| it.is_ascii_graphic() && !"\"<>".contains(it));
        let is_http = |url: reqwest::Url| matches!(url.scheme(), "http" | "https");
        let is_url = self.endpoint.parse().is_ok_and(is_http);
        if !(self.endpoint.is_empty() || is_url && fits_url(&self.endpoint)) {
            return Err(OpenError::Endpoint);
        }
        if !fits_url(&self.bucket) || self.bucket.trim_matches('/').contains('/') {
            return Err(OpenError::BucketName);
        }
        Ok(())
    }

    fn text(&self) -> String {
        let (scheme, at) = match self.kind {
            Kind::S3 => ("s3", &self.endpoint),
            Kind::Azure => ("azure", &self.endpoint),
            Kind::Google => ("gs", &self.endpoint),
        };
        let at = if at.is_empty() { String::new() } else { format!(" at {at}") };
        format!("{scheme}://{}/{}{at}", self.bucket, self.prefix)
    }
}

/// Why an object store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error("objectStoreBucket says in which bucket the log files go, and is not set")]
    Bucket,
    #[error(
        "objectStoreBucket has to be the name of the bucket alone: no `s3://`, folder or quotes"
    )]
    BucketName,
    #[error(
        "objectStoreEndpoint has to be a URL without quotes, as https://HOST:PORT or http://HOST:PORT"
    )]
    Endpoint,
    #[error(
        "objectStoreAccessKey and objectStoreSecretKey are not set; `objectStoreAccessKey={INSTANCE}` uses the role of the machine"
    )]
    Credentials,
    #[error(
        "with the role of the machine, objectStoreEndpoint has to name the account: https://ACCOUNT.blob.core.windows.net"
    )]
    Account,
    #[error("the object store cannot be used: {0}")]
    Store(#[from] object_store::Error),
    #[error("cannot start a thread for the object store: {0}")]
    Thread(#[from] std::io::Error),
}

/// Makes an object store ready. Nothing is asked of it yet.
pub fn open(location: &Location) -> Result<Arc<dyn Remote>, OpenError> {
    if location.bucket.is_empty() {
        return Err(OpenError::Bucket);
    }
    let location = &location.with_scheme();
    location.check_names()?;
    let by_role = location.access_key == INSTANCE;
    let has_keys = match location.kind {
        Kind::Google => !location.secret_key.is_empty(),
        Kind::S3 | Kind::Azure => {
            !location.access_key.is_empty() && !location.secret_key.is_empty()
        }
    };
    if !by_role && !has_keys {
        return Err(OpenError::Credentials);
    }
    if by_role && location.kind == Kind::Azure && location.account().is_none() {
        return Err(OpenError::Account);
    }
    // Whoever set another one before wants that.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .thread_name("object-store")
        .enable_all()
        .build()?;
    let inner = Inner {
        reads: client(location, by_role, READ_TIMEOUT, READ_LIMIT)?,
        writes: client(location, by_role, WRITE_TIMEOUT, WRITE_LIMIT)?,
        prefix: location.prefix.clone(),
        location: location.text(),
        runtime: Some(runtime),
    };
    Ok(Arc::new(Cloud(Arc::new(inner))))
}

fn client(
    location: &Location,
    by_role: bool,
    timeout: Duration,
    limit: Duration,
) -> Result<Arc<dyn ObjectStore>, object_store::Error> {
    let is_plain = location.endpoint.to_ascii_lowercase().starts_with("http://");
    let options = ClientOptions::new()
        .with_allow_http(is_plain)
        .with_timeout(timeout)
        .with_connect_timeout(Duration::from_secs(5));
    let retry = RetryConfig { max_retries: 5, retry_timeout: limit / 2, ..RetryConfig::default() };
    match location.kind {
        Kind::S3 => {
            let region = if location.region.is_empty() { "us-east-1" } else { &location.region };
            let mut builder = AmazonS3Builder::new()
                .with_bucket_name(&location.bucket)
                .with_region(region)
                .with_client_options(options)
                .with_retry(retry);
            if !location.endpoint.is_empty() {
                builder = builder.with_endpoint(&location.endpoint);
            }
            if !by_role {
                builder = builder
                    .with_access_key_id(&location.access_key)
                    .with_secret_access_key(&location.secret_key);
            }
            if !is_plain {
                // The line is safe, and a third of the work is left.
                builder = builder.with_unsigned_payload(true);
                builder = builder.with_checksum_algorithm(Checksum::CRC64NVME);
            }
            Ok(Arc::new(builder.build()?))
        }
        Kind::Azure => {
            let mut builder = MicrosoftAzureBuilder::new()
                .with_container_name(&location.bucket)
                .with_client_options(options)
                .with_retry(retry);
            if !location.endpoint.is_empty() {
                builder = builder.with_endpoint(location.endpoint.clone());
            }
            if !by_role {
                builder = builder
                    .with_account(&location.access_key)
                    .with_access_key(&location.secret_key);
            } else if let Some(account) = location.account() {
                builder = builder.with_account(account);
            }
            Ok(Arc::new(builder.build()?))
        }
        Kind::Google => {
            let mut builder = GoogleCloudStorageBuilder::new()
                .with_bucket_name(&location.bucket)
                .with_client_options(options)
                .with_retry(retry);
            if !location.endpoint.is_empty() {
                builder = builder.with_base_url(&location.endpoint);
            }
            if !by_role {
                builder = builder.with_service_account_path(&location.secret_key);
            }
            Ok(Arc::new(builder.build()?))
        }
    }
}

#[derive(Debug)]
struct Cloud(Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    reads: Arc<dyn ObjectStore>,
    pub(crate) writes: Arc<dyn ObjectStore>,
    prefix: String,
    location: String,
    /// Taken when this ends.
    runtime: Option<Runtime>,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // It may be dropped on a thread that must not wait.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// The answer to something that was begun.
pub(crate) type Answer<T> = Receiver<object_store::Result<T>>;

impl Inner {
    pub(crate) fn path(&self, name: &str) -> Path {
        Path::from(format!("{}/{name}", self.prefix))
    }

    /// Begins something on the thread of the object store. Whoever waits may do so on any thread.
    pub(crate) fn begin<T: Send + 'static>(
        &self,
        work: impl Future<Output = object_store::Result<T>> + Send + 'static,
    ) -> Answer<T> {
        let (tell, answer) = sync_channel(1);
        if let Some(runtime) = &self.runtime {
            runtime.spawn(async move {
                // Who no longer waits has been told so.
                let _ = tell.send(work.await);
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
        Ok(result) => result.map_err(|error| told(&error)),
        Err(RecvTimeoutError::Timeout) => {
            Err(RemoteError::Failed(format!("no answer in {} s", limit.as_secs())))
        }
        Err(RecvTimeoutError::Disconnected) => {
            Err(RemoteError::Failed("no request can be made of the objectStore* keys".into()))
        }
    }
}

fn told(error: &object_store::Error) -> RemoteError {
    use object_store::Error::{AlreadyExists, NotFound, Precondition};
    match error {
        AlreadyExists { .. } | Precondition { .. } => RemoteError::Exists,
        NotFound { .. } => RemoteError::Missing,
        other => RemoteError::Failed(failure::in_short(other)),
    }
}

impl Remote for Cloud {
    fn create(&self, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
        let (store, path) = (self.0.writes.clone(), self.0.path(name));
        let bytes = Bytes::copy_from_slice(bytes);
        let put = async move { store.put_opts(&path, bytes.into(), PutMode::Create.into()).await };
        self.0.ask(WRITE_LIMIT, put).map(drop)
    }

    fn upload(&self, name: &str) -> Result<Box<dyn Upload>, RemoteError> {
        Ok(Box::new(upload::Parts::new(self.0.clone(), name)))
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes, RemoteError> {
        let (store, path) = (self.0.reads.clone(), self.0.path(name));
        let length = range.as_ref().map(|range| range.end - range.start);
        let options = GetOptions { range: range.map(GetRange::Bounded), ..GetOptions::default() };
        let get = async move { store.get_opts(&path, options).await?.bytes().await };
        let bytes = self.0.ask(READ_LIMIT, get)?;
        if length.is_some_and(|length| length != bytes.len() as u64) {
            return Err(RemoteError::Failed(format!("{name} is shorter than it should be")));
        }
        Ok(bytes)
    }

    fn list(&self, folder: &str) -> Result<Vec<Listed>, RemoteError> {
        let (store, path) = (self.0.reads.clone(), self.0.path(folder));
        let list = async move { store.list(Some(&path)).try_collect::<Vec<_>>().await };
        let found = self.0.ask(WRITE_LIMIT, list)?;
        let listed = found.into_iter().filter_map(|object| {
            let name = object.location.filename()?;
            Some(Listed {
                name: format!("{folder}/{name}"),
                bytes: object.size,
                modified_ms: object.last_modified.timestamp_millis(),
            })
        });
        Ok(listed.collect())
    }

    fn delete(&self, name: &str) -> Result<(), RemoteError> {
        let (store, path) = (self.0.writes.clone(), self.0.path(name));
        match self.0.ask(READ_LIMIT, async move { store.delete(&path).await }) {
            Err(RemoteError::Missing) => Ok(()),
            other => other,
        }
    }

    fn location(&self) -> String {
        self.0.location.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_names_the_account() {
        let location =
            Location { endpoint: "https://ours.blob.invalid".into(), ..Location::default() };
        assert_eq!((location.account(), Location::default().account()), (Some("ours"), None));
    }
}
