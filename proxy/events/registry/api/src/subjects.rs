//! Stores the changes of the schema registry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin::cluster::Cluster;
use api::{Caller, Error};
use definitions::{Definitions, WRITE_ATTEMPTS_MAX, contended, dependents};
use events::schema::Enforce;
use futures_util::future::BoxFuture;
use protocol::enforcement::TOPICS_MAX;
use protocol::level::RAISE_COMMAND;
use registry::name::{self, Owner};
use registry::{Format, FormatChange, Operation, Schema, Subject, Update};
use remoting::clock;
use remoting::process::Shutdown;

use crate::enforcement::{Rejections, SendCheck};
use crate::marker::Marker;
use crate::permissions::authorize;

/// The error of a request to the registry. Confluent's API has a code for each kind of refusal.
#[derive(Debug, thiserror::Error)]
pub enum SubjectError {
    #[error(transparent)]
    Refused(#[from] registry::Error),
    #[error(transparent)]
    Other(#[from] Error),
}

impl From<SubjectError> for Error {
    fn from(error: SubjectError) -> Self {
        match error {
            SubjectError::Refused(it) => refused(it),
            SubjectError::Other(it) => it,
        }
    }
}

/// The registry's refusal as an error of the HTTP API.
pub fn refused(error: registry::Error) -> Error {
    match error {
        registry::Error::Invalid(it) => it.into(),
        registry::Error::NoSubject(name) => Error::no_such("subject", &name),
        registry::Error::NoVersion(..) | registry::Error::NoSchema(_) => {
            Error::not_found(error.to_string())
        }
        _ => Error::conflict(error.to_string()),
    }
}

/// Runs work that compiles schemas outside the threads that serve clients.
pub async fn compiling<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, registry::Error> + Send + 'static,
) -> Result<T, SubjectError> {
    let done = tokio::task::spawn_blocking(work).await;
    Ok(done.map_err(|error| Error::internal(format!("cannot compile the schema: {error}")))??)
}

fn enforced_topic(subject: &Subject) -> Option<&str> {
    match subject.owner() {
        Owner::Topic(topic) if subject.enforce != Enforce::Off => Some(topic),
        _ => None,
    }
}

fn deletes_subject(update: &Update) -> bool {
    update.before.as_ref().and_then(Subject::newest).is_some() && update.after.newest().is_none()
}

/// The schema registry of one proxy.
#[derive(Debug)]
pub struct Subjects {
    pub definitions: Arc<Definitions>,
    marker: Marker,
    rejections: Rejections,
    /// The last result of [`Self::allows_decoding`]. A level is never lowered.
    allows_decoding: AtomicBool,
}

impl Subjects {
    /// `cluster` is `None` if the backend is a broker in this process.
    pub fn new(definitions: Arc<Definitions>, cluster: Option<Cluster>) -> Self {
        definitions.backend.declare_schema_checks();
        let marker = Marker { definitions: definitions.clone(), cluster };
        Self {
            definitions,
            marker,
            rejections: Rejections::default(),
            allows_decoding: AtomicBool::new(false),
        }
    }

    /// Keeps the brokers' list of topics with an enforced subject current, until shutdown.
    pub fn run(self: Arc<Self>, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            shutdown.run_until_cancelled(Box::pin(self.marker.maintain())).await;
        })
    }

    /// The check for the messages of one request; `None` if no topic has an enforced subject.
    #[inline]
    pub fn send_check(&self, dry_run: bool) -> Option<SendCheck<'_>> {
        SendCheck::new(&self.definitions, (!dry_run).then_some(&self.rejections))
    }

    /// The number of refused messages for each topic with an enforced subject.
    pub fn rejections(&self) -> BTreeMap<String, u64> {
        self.rejections.lock().clone()
    }

    /// Carries out an operation. Without a caller, no permission is checked.
    pub fn change<'a>(
        &'a self,
        operation: Operation,
        caller: Option<&'a Caller>,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<Update, SubjectError>> {
        Box::pin(self.carry_out(operation, caller, dry_run))
    }

    async fn carry_out(
        &self,
        operation: Operation,
        caller: Option<&Caller>,
        dry_run: bool,
    ) -> Result<Update, SubjectError> {
        let key = name::key(&operation.document.name);
        let operation = Arc::new(operation);
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let (registry, revision) = self.definitions.registry_at(&key);
            if let Some(caller) = caller {
                authorize(&registry, caller, &operation)?;
                api::version::check_record("subject", &operation.document.name, &key, revision)?;
            }
            let planned = operation.clone();
            let update = compiling(move || planned.plan(&registry, clock::now_ms())).await?;
            self.check_enforced_topics(&update.after)?;
            if operation.document.decoding.is_some() && !self.allows_decoding().await? {
                return Err(Error::conflict(format!(
                    "`decoding` needs cluster level 2; upgrade all servers, and then run `{RAISE_COMMAND}`"
                ))
                .into());
            }
            if deletes_subject(&update) {
                dependents::require_none(&self.definitions, "subject", &update.after.name, caller)?;
            }
            if dry_run {
                return Ok(update);
            }
            if Box::pin(self.store_subject(&key, revision, &update)).await? {
                if update.before.as_ref().and_then(enforced_topic) != enforced_topic(&update.after)
                {
                    Box::pin(self.marker.announce()).await;
                }
                return Ok(update);
            }
        }
        Err(contended().into())
    }

    /// Whether subjects may get the setting `decoding`. Release 0.5.0 ignores it, and drops it when it changes a subject.
    pub async fn allows_decoding(&self) -> api::Result<bool> {
        if !self.allows_decoding.load(Ordering::Relaxed) {
            let level = Box::pin(self.definitions.backend.level()).await?;
            self.allows_decoding.store(!level.is_first(), Ordering::Relaxed);
        }
        Ok(self.allows_decoding.load(Ordering::Relaxed))
    }

    /// Sets or removes a format, and returns it as it is stored. The caller checks the permission on its scope.
    ///
    /// `is_due` is asked before each attempt. If it returns false, the change ends with a conflict.
    pub fn change_format<'a>(
        &'a self,
        mut change: FormatChange,
        is_due: &'a (dyn Fn() -> bool + Sync),
        dry_run: bool,
    ) -> BoxFuture<'a, api::Result<Option<Format>>> {
        Box::pin(async move {
            for _ in 0..WRITE_ATTEMPTS_MAX {
                let registry = self.definitions.registry();
                if !is_due() {
                    break;
                }
                let planned = change.clone();
                let plan = move || planned.plan(Arc::unwrap_or_clone(registry), clock::now_ms());
                let plan = compiling(plan).await?;

                let deleted = plan.updates.iter().filter(|update| deletes_subject(update));
                let used = deleted.map(|update| &update.after.name).find(|name| {
                    dependents::find(&self.definitions, "subject", name, None).is_some()
                });
                if let Some(name) = used {
                    change.used_subjects.push(name.clone());
                } else if dry_run || self.store_all(&plan.updates).await? {
                    return Ok(plan.format);
                }
            }
            Err(contended())
        })
    }

    /// Returns false if another request has changed one of the subjects since the updates were planned.
    async fn store_all(&self, updates: &[Update]) -> api::Result<bool> {
        for update in updates {
            let key = name::key(&update.after.name);
            let (registry, revision) = self.definitions.registry_at(&key);
            let is_current = registry.subject(&update.after.name) == update.before.as_ref();
            drop(registry);

            if !is_current || !Box::pin(self.store_subject(&key, revision, update)).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Refuses a subject that would make the brokers' list of enforced topics too long.
    fn check_enforced_topics(&self, subject: &Subject) -> api::Result<()> {
        let registry = self.definitions.registry();
        let is_new = enforced_topic(subject).is_some() && !registry.enforces(subject.owner());
        if is_new && registry.enforced_topics().len() >= TOPICS_MAX {
            return Err(Error::conflict(format!(
                "at most {TOPICS_MAX} topics can have an enforced subject; set `enforce` to `off` for another one first"
            )));
        }
        Ok(())
    }

    /// Returns false if another request has changed the subject, or has taken one of the ids.
    async fn store_subject(
        &self,
        key: &str,
        revision: Option<i64>,
        update: &Update,
    ) -> api::Result<bool> {
        for schema in update.schemas.values() {
            if !self.store_schema(schema).await? {
                return Ok(false);
            }
        }
        if !update.is_change() {
            return Ok(true);
        }
        if !self.definitions.replace(key, update.after.record(), revision).await? {
            return Ok(false);
        }
        // A permanent deletion and a registration of the same schema can overlap. Each repairs the id afterwards.
        for schema in update.schemas.values() {
            self.store_schema(schema).await?;
        }
        for id in update.before.iter().flat_map(|it| &it.versions).map(|it| it.id) {
            let unused = Some(self.definitions.registry()).filter(|it| !it.is_used(id));
            let Some(schema) = unused.and_then(|it| it.schema(id).cloned()) else { continue };
            self.definitions.delete(&name::id_key(id)).await?;
            if self.definitions.registry().is_used(id) {
                self.store_schema(&schema).await?;
            }
        }
        Ok(true)
    }

    /// Writes the record of an id, unless it exists. Returns whether the id now has this schema.
    async fn store_schema(&self, schema: &Schema) -> api::Result<bool> {
        let key = name::id_key(schema.id);
        match self.definitions.get::<Schema>(&key)?.0 {
            Some(stored) => Ok(stored.hash == schema.hash),
            None => self.definitions.replace(&key, Some(schema), None).await,
        }
    }
}
