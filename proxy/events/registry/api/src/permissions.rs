//! Decides who may read and change a subject.

use std::collections::HashSet;

use api::{Action, Caller, DELETE, Kind, UPDATE};
use connector::{look_up_permission, subject_permission};
use registry::name::{self, Owner};
use registry::{Deletion, Operation, Registry, Subject};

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
