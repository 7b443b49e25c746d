//! Stores the changes of the schema registry, and decides who may read and change a subject.

use std::collections::HashSet;
use std::sync::Arc;

use api::{Action, Caller, DELETE, Error, Kind, UPDATE};
use connector::{look_up_permission, subject_permission};
use events::schema::Enforce;
use protocol::enforcement::TOPICS_MAX;
use registry::name::{self, Owner};
use registry::{Deletion, Operation, Registry, Schema, Subject, Update};
use remoting::clock;

use crate::control::Control;
use crate::plan::configuration::{WRITE_ATTEMPTS_MAX, contended};

/// The error of a request to the registry. Confluent's API has a code for each kind of refusal.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SubjectError {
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
pub(crate) async fn compiling<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, registry::Error> + Send + 'static,
) -> Result<T, SubjectError> {
    let done = tokio::task::spawn_blocking(work).await;
    Ok(done.map_err(|error| Error::internal(format!("cannot compile the schema: {error}")))??)
}

fn resource(owner: Owner<'_>) -> Option<(Kind, &str)> {
    match owner {
        Owner::Bus(bus) => Some((Kind::Bus, bus)),
        Owner::Topic(topic) => Some((Kind::Topic, topic)),
        Owner::Cluster => None,
    }
}

/// Whether the caller may use the subject's topic or bus, or read a subject that refers to this one.
pub fn may_read_subject(registry: &Registry, caller: &Caller, name: &str) -> bool {
    let mut open = vec![name];
    let mut seen = HashSet::new();
    while let Some(name) = open.pop() {
        let subject = registry.subject(name);
        let owner = subject.map_or_else(|| name::Place::of(name).owner(), Subject::owner);
        let topic = name::topic_in(name);
        let mut owners = topic.as_deref().map(Owner::Topic).into_iter().chain([owner]);
        if owners.any(|it| {
            look_up_permission(it).is_none_or(|(kind, name, any)| caller.may(kind, &name, any))
        }) {
            return true;
        }
        let referrers =
            subject.iter().flat_map(|it| &it.versions).flat_map(|it| registry.referrers(name, it));
        open.extend(referrers.map(|(by, _)| by.name.as_str()).filter(|it| seen.insert(*it)));
    }
    false
}

/// Fails with an error that names the missing permission, unless [`may_read_subject`] returns true.
pub fn require_subject(registry: &Registry, caller: &Caller, name: &str) -> api::Result<()> {
    let missing = subject_permission(name).filter(|_| !may_read_subject(registry, caller, name));
    missing.map_or(Ok(()), |(kind, owner, any)| require_owner(caller, name, (kind, &owner), any))
}

/// Requires a permission on the owner of a subject. The refusal spells a topic as `TOPIC-value` or `TOPIC-key` does.
fn require_owner(
    caller: &Caller,
    subject: &str,
    (kind, owner): (Kind, &str),
    any: &[Action],
) -> api::Result<()> {
    let Err(mut error) = caller.require(kind, owner, any) else { return Ok(()) };

    let stored = format!("Topic:{owner}");
    if let Some((topic, _)) = subject.rsplit_once('-')
        && name::topic_in(subject).as_deref() == Some(owner)
        && error.values.get("resource").is_some_and(|resource| *resource == stored)
    {
        let written = format!("Topic:{topic}");
        error.message = error.message.replace(&stored, &written);
        error = error.with("resource", written);
    }
    Err(error)
}

pub(crate) fn authorize(
    registry: &Registry,
    caller: &Caller,
    operation: &Operation,
) -> api::Result<()> {
    for subject in operation.ownerships(registry) {
        let Some((kind, name)) = resource(subject.owner()) else {
            caller.require_super()?;
            continue;
        };
        require_owner(caller, &subject.name, (kind, name), UPDATE)?;
        // Stored messages cannot be decoded without their schema.
        if matches!(operation.deletion, Some(Deletion::Permanent(_))) {
            require_owner(caller, &subject.name, (kind, name), DELETE)?;
        }
    }
    // A given id decides how the bodies of every topic are read.
    if !operation.document.versions.is_empty()
        || operation.registration.as_ref().is_some_and(|it| it.id.is_some())
    {
        caller.require_super()?;
    }
    let registered = operation.registration.iter().flat_map(|it| &it.definition.references);
    let mut references = registered.chain(&operation.document.references);
    references.try_for_each(|it| require_subject(registry, caller, &name::canonical(&it.subject)))
}

fn enforced_topic(subject: &Subject) -> Option<&str> {
    match subject.owner() {
        Owner::Topic(topic) if subject.enforce != Enforce::Off => Some(topic),
        _ => None,
    }
}

impl Control {
    /// Carries out an operation. Without a caller, no permission is checked.
    pub(crate) async fn change_subject(
        &self,
        operation: Operation,
        caller: Option<&Caller>,
        dry_run: bool,
    ) -> Result<Update, SubjectError> {
        let key = name::key(&operation.document.name);
        let operation = Arc::new(operation);
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let (registry, revision) = self.configuration.registry_at(&key);
            if let Some(caller) = caller {
                authorize(&registry, caller, &operation)?;
                api::version::check_record("subject", &operation.document.name, &key, revision)?;
            }
            let planned = operation.clone();
            let update = compiling(move || planned.plan(&registry, clock::now_ms())).await?;
            self.check_enforced_topics(&update.after)?;
            if dry_run {
                return Ok(update);
            }
            if Box::pin(self.store_subject(&key, revision, &update)).await? {
                if update.before.as_ref().and_then(enforced_topic) != enforced_topic(&update.after)
                {
                    Box::pin(crate::marker::announce(&self.buses)).await;
                }
                return Ok(update);
            }
        }
        Err(contended().into())
    }

    /// Refuses a subject that would make the brokers' list of enforced topics too long.
    fn check_enforced_topics(&self, subject: &Subject) -> api::Result<()> {
        let registry = self.configuration.registry();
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
        if !self.configuration.replace(key, update.after.record(), revision).await? {
            return Ok(false);
        }
        // A permanent deletion and a registration of the same schema can overlap. Each repairs the id afterwards.
        for schema in update.schemas.values() {
            self.store_schema(schema).await?;
        }
        for id in update.before.iter().flat_map(|it| &it.versions).map(|it| it.id) {
            let unused = Some(self.configuration.registry()).filter(|it| !it.is_used(id));
            let Some(schema) = unused.and_then(|it| it.schema(id).cloned()) else { continue };
            self.configuration.delete(&name::id_key(id)).await?;
            if self.configuration.registry().is_used(id) {
                self.store_schema(&schema).await?;
            }
        }
        Ok(true)
    }

    /// Writes the record of an id, unless it exists. Returns whether the id now has this schema.
    async fn store_schema(&self, schema: &Schema) -> api::Result<bool> {
        let key = name::id_key(schema.id);
        match self.configuration.get::<Schema>(&key)?.0 {
            Some(stored) => Ok(stored.hash == schema.hash),
            None => self.configuration.replace(&key, Some(schema), None).await,
        }
    }
}
