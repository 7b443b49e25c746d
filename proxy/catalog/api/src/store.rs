//! The stored form of declarations, and of the schemas of plain topics.

use catalog::Channel;
use catalog::declaration::{
    ChannelDeclaration, Declaration, Declarations, Service, Team, TypeDeclaration, Unreadable,
};
use events::schema::Schema;
use rules::Bridge;
use serde::Deserialize as _;
use serde_json::{Value, json};

/// The kind of the records that hold the schemas of plain topics.
pub(crate) const SCHEMA: &str = "schema";

/// A record has its declaration as JSON text, so that the numbers of examples stay exact.
pub(crate) fn encode(declaration: &impl Declaration, revision: i64) -> Value {
    json!({"revision": revision, "definition": serde_json::to_string(declaration).unwrap_or_default()})
}

pub(crate) fn decode<D: Declaration>(record: &Value) -> serde_json::Result<D> {
    let mut declaration =
        serde_json::from_str::<D>(record["definition"].as_str().unwrap_or_default())?;
    *declaration.revision() = record["revision"].as_i64();
    Ok(declaration)
}

/// Describes a record that cannot be decoded.
pub(crate) fn report(kind: &'static str, name: &str, error: &serde_json::Error) -> Unreadable {
    let list = if kind == SCHEMA { TypeDeclaration::KIND } else { kind };
    let message = format!(
        "the stored {kind} `{name}` cannot be read ({error}); upgrade this proxy, or delete it with `DELETE /v1/catalog/{list}s`"
    );
    Unreadable { kind, name: name.to_owned(), message }
}

/// The records that [`declarations`] and [`schemas`] leave out.
pub(crate) fn unreadable(bridge: &Bridge) -> Vec<Unreadable> {
    type Fault = fn(&Value) -> Option<serde_json::Error>;
    let kinds: [(&str, Fault); 5] = [
        (Team::KIND, |it| decode::<Team>(it).err()),
        (Service::KIND, |it| decode::<Service>(it).err()),
        (ChannelDeclaration::KIND, |it| decode::<ChannelDeclaration>(it).err()),
        (TypeDeclaration::KIND, |it| decode::<TypeDeclaration>(it).err()),
        (SCHEMA, |it| Schema::deserialize(it).err()),
    ];
    let mut found = Vec::new();
    for (kind, fault) in kinds {
        for (name, record) in bridge.named_catalog_records(kind) {
            found.extend(fault(&record).map(|error| report(kind, &name, &error)));
        }
    }
    found
}

/// The readable declaration of a type or, without a name, of a channel.
pub(crate) fn declaration<D: Declaration>(
    bridge: &Bridge,
    channel: &Channel,
    name: Option<&str>,
) -> Option<D> {
    let key = match name {
        Some(name) => TypeDeclaration::new(channel.clone(), name.to_owned()).key(),
        None => channel.to_string(),
    };
    decode(&bridge.catalog_record(D::KIND, &key)?.value).ok()
}

fn all<D: Declaration>(bridge: &Bridge) -> Vec<D> {
    bridge.catalog_records(D::KIND).iter().filter_map(|it| decode(it).ok()).collect()
}

/// The readable declarations.
pub(crate) fn declarations(bridge: &Bridge) -> Declarations {
    Declarations {
        teams: all(bridge),
        services: all(bridge),
        channels: all(bridge),
        types: all(bridge),
    }
}

pub(crate) fn schema(bridge: &Bridge, of: &TypeDeclaration) -> Option<Schema> {
    match &of.channel {
        Channel::Bus(bus) => bridge.schema(bus, &of.name),
        Channel::Topic(_) => {
            serde_json::from_value(bridge.catalog_record(SCHEMA, &of.key())?.value).ok()
        }
    }
}

/// The schemas of topics come first, so that the schema of a bus on the same topic replaces them.
pub(crate) fn schemas(bridge: &Bridge) -> Vec<(Channel, Schema)> {
    let of_topics =
        bridge.catalog_records(SCHEMA).into_iter().filter_map(|it| serde_json::from_value(it).ok());
    let of_topics = of_topics.map(|it: Schema| (Channel::Topic(it.bus.clone()), it));
    of_topics
        .chain(bridge.all_schemas().into_iter().map(|it| (Channel::Bus(it.bus.clone()), it)))
        .collect()
}
