//! Finds the subjects of the registry that describe the types of the catalogue.

use std::collections::HashMap;

use catalog::view::{TypeSchema, TypeSubject};
use catalog::{Catalog, Channel, Inputs};
use events::schema::Schema;
use formats::FormatKind;
use registry::name::{self, Place};
use registry::{Formats, Registry, Subject};

/// The name of the subject that belongs to one type.
pub(crate) fn subject_name(channel: &Channel, name: &str) -> String {
    match channel {
        Channel::Bus(bus) => name::of_type(bus, name),
        Channel::Topic(topic) => name::of_tag(topic, name),
    }
}

/// That subject, if it has a live version.
pub(crate) fn own<'r>(
    registry: &'r Registry,
    channel: &Channel,
    name: &str,
) -> Option<&'r Subject> {
    registry
        .subject(&subject_name(channel, name))
        .filter(|it| !it.of_topic && it.newest().is_some())
}

/// A subject with only its newest version, which is all that the assembled catalogue needs.
pub(crate) fn newest(registry: &Registry, subject: &Subject, message: Option<&str>) -> Schema {
    let versions = Vec::from_iter(subject.newest().cloned());
    registry.view_of_message(&Subject { versions, ..subject.clone() }, message)
}

/// Assembles the catalogue with the schemas of its types. The subject of a topic without types costs nothing.
pub(crate) fn assemble(formats: &Formats, mut inputs: Inputs) -> Catalog {
    let registry = formats.registry();
    let typed = registry.subjects().filter(|it| it.newest().is_some()).filter_map(|it| {
        match Place::of(&it.name) {
            Place::Tag { topic, tag } => Some((Channel::Topic(topic.to_owned()), tag.to_owned())),
            // An imported file is a subject of the default bus, but no producer sends it as a type.
            _ if is_imported_file(registry, it) => None,
            _ => it.event_type().map(|(bus, kind)| (Channel::Bus(bus.to_owned()), kind.to_owned())),
        }
    });
    inputs.with_schema = typed.collect();
    let mut known = HashMap::new();
    Catalog::assemble_with(inputs, &mut |channel, topic, name| {
        // The schema of a topic's type applies to its bus until the bus has its own.
        let own = own(registry, channel, name)
            .or_else(|| own(registry, &Channel::Topic(topic.to_owned()), name));
        let of_bodies = formats.subject_of(topic, Some(name));
        let message = formats.message_of(topic, Some(name));
        let subject = own.or(of_bodies)?;
        let schema = known
            .entry((&subject.name, message))
            .or_insert_with(|| TypeSchema::new(newest(registry, subject, message)));
        let encoding = of_bodies.and_then(|it| registry.format_of(it)).unwrap_or(FormatKind::Json);
        Some(TypeSchema {
            subject: Some(TypeSubject {
                name: subject.name.clone(),
                is_own: own.is_some(),
                encoding,
            }),
            ..schema.clone()
        })
    })
}

/// Both conditions are needed: a type can have such a name, and another schema can refer to that of a type.
fn is_imported_file(registry: &Registry, subject: &Subject) -> bool {
    let Subject { name, versions, .. } = subject;
    name.ends_with(".proto")
        && versions.iter().any(|version| !registry.referrers(name, version).is_empty())
}
