//! Writes a batch as files, and implements `check` and `preview`.

use std::sync::Arc;

use connector::{CompiledTarget, Context, Delivery, Finding, Outgoing, Receipt, Sink, SinkError};
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use remoting::blocking::spawn_blocking;
use remoting::clock;

use crate::bucket::Bucket;
use crate::directory::Directory;
use crate::files::{Encoded, Encoder, File};
use crate::location::{Location, Service};

/// The number of files of one batch that are uploaded at the same time.
const UPLOADS_MAX: usize = 8;

pub(crate) struct ObjectSink {
    encoder: Arc<Encoder>,
    location: Location,
    context: Arc<Context>,
    /// The client for the latest version of the connection.
    bucket: Mutex<Option<Arc<Bucket>>>,
}

impl Sink for ObjectSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let (encoder, batch) = (self.encoder.clone(), self.encoder.own(batch));
            let Encoded { files, failures } = blocking(move || encoder.encode(&batch)).await??;
            if !files.is_empty() {
                self.store(files).await?;
            }
            Ok(Receipt { status: None, failures })
        })
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let Encoder { target, format, .. } = &*self.encoder;
        let mut encoded = self.encoder.encode(&self.encoder.own(&[*delivery]))?;
        if let Some((_, refusal)) = encoded.failures.pop() {
            return Err(refusal);
        }
        let mut headers = vec![("content-type".to_owned(), format.content_type().to_owned())];
        let columns = format.columns().into_iter();
        headers.extend(columns.map(|it| (format!("column {}", it.name), it.kind.to_string())));
        Ok(Outgoing {
            head: format!("file {}{}", self.location, encoded.files[0].path),
            headers,
            body: self.encoder.content(&*target.outgoing(delivery)?)?,
        })
    }

    fn check(&self) -> BoxFuture<'_, Option<Vec<Finding>>> {
        Box::pin(async {
            let finding = self.examine().await.unwrap_or_else(|why| Some(Finding::error(why)));
            let unbatched = self.encoder.target.batch().is_none().then(|| {
                Finding::warning("with `order`, every event becomes a file of its own")
                    .fixed_by("remove `order` from the target")
            });
            Some(finding.into_iter().chain(unbatched).collect())
        })
    }
}

impl ObjectSink {
    pub(crate) fn new(target: Arc<CompiledTarget>, context: Arc<Context>) -> Result<Self, Invalid> {
        let settings = target.settings()?;
        Ok(Self {
            location: Location::new(&settings)?,
            encoder: Arc::new(Encoder::new(target, &settings)?),
            context,
            bucket: Mutex::default(),
        })
    }

    async fn store(&self, files: Vec<File>) -> Result<(), SinkError> {
        let Some(service) = self.location.service else {
            let directory = self.directory()?;
            let written = blocking(move || directory.write(&files, clock::now_ms())).await?;
            let failed = |why| format!("cannot write to {}: {why}", self.location);
            return written.map_err(|why| SinkError::retryable(failed(why)));
        };
        let (bucket, content_type) = (self.bucket(service)?, self.encoder.format.content_type());
        let uploads: Vec<_> = files.into_iter().map(|it| bucket.put(it, content_type)).collect();
        stream::iter(uploads).buffer_unordered(UPLOADS_MAX).try_collect::<()>().await
    }

    async fn examine(&self) -> Result<Option<Finding>, SinkError> {
        if let Some(service) = self.location.service {
            return Ok(self.bucket(service)?.check().await);
        }
        let directory = self.directory()?;
        blocking(move || directory.check()).await
    }

    fn bucket(&self, service: Service) -> Result<Arc<Bucket>, SinkError> {
        let target = &self.encoder.target;
        let dialer = self.context.dialer(target.target.connection.as_deref())?;
        if let Some(bucket) = self.bucket.lock().clone().filter(|it| it.dialer == dialer) {
            return Ok(bucket);
        }
        let bucket = Arc::new(Bucket::new(service, &self.location, dialer, target.timeout())?);
        *self.bucket.lock() = Some(bucket.clone());
        Ok(bucket)
    }

    fn directory(&self) -> Result<Directory, SinkError> {
        let base = self.context.file_directory.clone().ok_or_else(|| {
            SinkError::retryable(
                "file:// URLs are disabled on this proxy; set `eventFileDirectory` to enable them",
            )
        })?;
        Ok(Directory { root: base.join(&self.location.bucket).join(&self.location.root), base })
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, SinkError> {
    spawn_blocking(work).await.map_err(SinkError::retryable)
}
