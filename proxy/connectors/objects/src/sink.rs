//! Writes a batch as files, and implements `check` and `preview`.

use std::sync::Arc;

use connector::{
    CompiledTarget, Context, Deliveries, Delivery, Finding, Outgoing, Receipt, SequentialSink,
    Sink, SinkError,
};
use events::rule::Invalid;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use registry::{Registry, name};
use remoting::blocking::spawn_blocking;
use remoting::clock;

use crate::bucket::Bucket;
use crate::directory::Directory;
use crate::files::{Encoded, Encoder, File, Files};
use crate::format::Format;
use crate::location::{Location, Service};
use crate::subject;

/// The number of files of one batch that are uploaded at the same time.
const UPLOADS_MAX: usize = 8;
/// The number of events that are copied for the encoder at a time.
const PART_EVENTS: usize = 1024;

pub(crate) struct ObjectSink {
    encoder: Arc<Encoder>,
    subject: Option<String>,
    /// The encoder with the subject's columns, and the hashes of the versions from which they come.
    derived: Mutex<Option<(Vec<String>, Arc<Encoder>)>>,
    location: Location,
    context: Arc<Context>,
    /// The client for the latest version of the connection.
    bucket: Mutex<Option<Arc<Bucket>>>,
}

impl SequentialSink for ObjectSink {
    fn write_each<'a>(
        &'a self,
        batch: &'a dyn Deliveries,
    ) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move {
            let mut files = Files::new(self.current_encoder().await?, batch);
            for start in (0..batch.count()).step_by(PART_EVENTS) {
                let part = self.encoder.own(batch, start..batch.count().min(start + PART_EVENTS));
                files = blocking(move || files.with(part)).await??;
            }
            let Encoded { files, failures } = blocking(move || files.finish()).await??;
            if !files.is_empty() {
                self.store(files).await?;
            }
            Ok(Receipt { status: None, failures })
        })
    }
}

impl Sink for ObjectSink {
    fn write<'a>(&'a self, batch: &'a [Delivery<'a>]) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(async move { self.write_each(&batch).await })
    }

    fn sequential(&self) -> Option<&dyn SequentialSink> {
        Some(self)
    }

    fn preview(&self, delivery: &Delivery<'_>) -> Result<Outgoing, SinkError> {
        let encoder = self.encoder_for(self.context.services.formats().registry())?;
        let Encoder { target, format, .. } = &*encoder;
        let batch = std::slice::from_ref(delivery);
        let mut encoded =
            Files::new(encoder.clone(), &batch).with(encoder.own(&batch, 0..1))?.finish()?;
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
            let subject = self.current_encoder().await.err().map(Finding::error);
            Some(finding.into_iter().chain(subject).chain(unbatched).collect())
        })
    }
}

impl ObjectSink {
    pub(crate) fn new(target: Arc<CompiledTarget>, context: Arc<Context>) -> Result<Self, Invalid> {
        let settings = target.settings()?;
        Ok(Self {
            location: Location::new(&settings)?,
            encoder: Arc::new(Encoder::new(target, &settings)?),
            subject: settings.text("subject").map(name::canonical),
            derived: Mutex::default(),
            context,
            bucket: Mutex::default(),
        })
    }

    /// An event can have the fields of a version that another proxy has just registered.
    async fn current_encoder(&self) -> Result<Arc<Encoder>, SinkError> {
        match self.subject {
            Some(_) => self.encoder_for(self.context.services.current_formats().await?.registry()),
            None => Ok(self.encoder.clone()),
        }
    }

    fn encoder_for(&self, registry: &Registry) -> Result<Arc<Encoder>, SinkError> {
        let Some(name) = &self.subject else { return Ok(self.encoder.clone()) };
        let waiting = |why: String| {
            SinkError::retryable(format!("cannot take columns from the subject `{name}`: {why}"))
        };
        let versions = registry.subject(name).into_iter().flat_map(|it| it.live());
        let schemas: Result<Vec<_>, _> = versions.map(|it| registry.schema_of(it)).collect();
        let schemas = schemas.map_err(|why| waiting(why.to_string()))?;
        if schemas.is_empty() {
            return Err(waiting("it does not exist; register a schema for it".to_owned()));
        }
        let hashes = Vec::from_iter(schemas.iter().map(|it| it.hash.clone()));
        if let Some((_, encoder)) = self.derived.lock().as_ref().filter(|it| it.0 == hashes) {
            return Ok(encoder.clone());
        }
        let target = &self.encoder.target;
        let encoder = target.settings().and_then(|it| Encoder::new(target.clone(), &it));
        let mut encoder = encoder.map_err(SinkError::retryable)?;
        if let Format::Parquet(Some(columns)) = &mut encoder.format {
            let schemas =
                schemas.iter().map(|it| registry.json_schema(it).map_err(|why| why.to_string()));
            subject::columns(schemas).and_then(|it| columns.extend(it)).map_err(waiting)?;
        }
        Ok(self.derived.lock().insert((hashes, Arc::new(encoder))).1.clone())
    }

    async fn store(&self, files: Vec<File>) -> Result<(), SinkError> {
        let Some(service) = self.location.service else {
            let directory = self.directory()?;
            let written = blocking(move || directory.write(&files, clock::now_ms())).await?;
            let failed = |why| format!("cannot write to {}: {why}", self.location);
            return written.map_err(|why| SinkError::retryable(failed(why)));
        };
        let bucket = self.bucket(service)?;
        let content_type = self.encoder.format.content_type();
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
