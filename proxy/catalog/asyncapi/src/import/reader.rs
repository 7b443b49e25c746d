//! Collects the declarations of a document, in their JSON form.

use std::collections::{BTreeMap, BTreeSet};

use catalog::{Catalog, Channel};
use serde_json::{Map, Value, json};

use crate::error::{Error, Result};
use crate::files::Files;
use crate::notes::{Kind, Notes};
use crate::place::Place;
use crate::schema::bundle::Bundle;
use crate::tree::{self, items, without_empty};

/// The extension with the fields of declarations that the formats lack.
pub(super) const OWN: &str = "x-ferromq";
pub(super) const ROCKETMQ: &str = "x-rocketmq";

#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The name of the service, instead of the document's title.
    pub service: Option<String>,
    /// The channel of all types, instead of the channels of the document.
    pub channel: Option<Channel>,
    /// Missing topics and buses will be created.
    pub create: bool,
    /// The values of the document replace stored values that differ.
    pub overwrite: bool,
}

/// A topic or bus with the settings that the document gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewChannel {
    pub channel: Channel,
    /// The topic of a bus if it has another name, or the Kafka name of a topic.
    pub topic: Option<String>,
    pub queues: Option<u64>,
    pub message_type: Option<String>,
}

/// A declaration, and the place that it was read from.
pub(super) struct Found {
    pub(super) place: String,
    pub(super) fields: Value,
    pub(super) schema: Option<Bundle>,
}

/// A service, the name of one of its lists, a channel, and a type or all types.
pub(super) type Edge = (String, &'static str, Channel, Option<String>);

pub(super) struct Reader<'r, 'a> {
    pub(super) files: &'r Files<'a>,
    pub(super) options: &'r Options,
    pub(super) stored: &'r Catalog,
    /// Whether the cluster has a topic or bus.
    pub(super) exists: &'r dyn Fn(&Channel) -> bool,
    /// The document is an export of a catalogue. The parts that an export generates are not reported as left out.
    pub(super) is_export: bool,
    pub(super) notes: Notes,
    pub(super) teams: BTreeMap<String, Found>,
    pub(super) services: BTreeMap<String, Found>,
    pub(super) edges: BTreeSet<Edge>,
    pub(super) channels: BTreeMap<Channel, (Found, NewChannel)>,
    pub(super) types: BTreeMap<(Channel, String), Found>,
}

impl<'r, 'a> Reader<'r, 'a> {
    pub(super) fn new(
        files: &'r Files<'a>,
        options: &'r Options,
        stored: &'r Catalog,
        exists: &'r dyn Fn(&Channel) -> bool,
    ) -> Self {
        let (notes, teams, services, edges, channels, types) = Default::default();
        let is_export = [OWN, ROCKETMQ].iter().any(|it| files.main.get(it).is_some());
        Self {
            files,
            options,
            stored,
            exists,
            is_export,
            notes,
            teams,
            services,
            edges,
            channels,
            types,
        }
    }

    /// Reports the members of an object that are not in `read`, which is separated by spaces.
    pub(super) fn leave_rest(&mut self, object: &Place<'a>, read: &str) {
        for key in object.value.as_object().into_iter().flat_map(Map::keys) {
            if !read.split(' ').any(|it| it == key) {
                self.notes.add(Kind::Field, key, object);
            }
        }
    }

    /// Reports a member that an export generates, unless the document is one.
    pub(super) fn leave_foreign(&mut self, object: &Place<'a>, keys: &str) {
        for key in keys.split(' ').filter(|key| object.value.get(key).is_some()) {
            if !self.is_export {
                self.notes.add(Kind::Field, key, object);
            }
        }
    }

    /// Makes a declaration of `fields` and of the members of `extension` that `keys` names.
    pub(super) fn found(
        &mut self,
        place: &Place<'a>,
        mut fields: Value,
        extension: Option<Place<'a>>,
        keys: &str,
    ) -> Result<Found> {
        if let Some(extension) = extension {
            self.leave_rest(&extension, keys);
            for member in keys.split(' ').filter_map(|key| extension.get(key)) {
                fields[member.key] = match (member.key, member.value) {
                    ("labels", Value::Array(all)) => {
                        let label = |it: &Value| {
                            Some((it["name"].as_str()?.to_owned(), it["value"].clone()))
                        };
                        Value::Object(all.iter().filter_map(label).collect())
                    }
                    ("examples", all) => {
                        items(all).iter().map(|it| example(&it["name"], &it["json"])).collect()
                    }
                    (_, other) => other.clone(),
                };
            }
        }
        self.files.budget.spend(tree::bytes(&fields), place)?;
        Ok(Found { place: place.to_string(), fields: without_empty(fields), schema: None })
    }

    /// Reads the teams and the services. Returns the service of the operations that name none.
    pub(super) fn header(&mut self, has_service: bool) -> Result<Option<String>> {
        let root = self.files.main.clone();
        let own = root.get(OWN);
        let listed = |key: &str| own.iter().flat_map(|it| it.all(key)).collect::<Vec<_>>();
        let name_of = |it: &Place<'a>| {
            it.text("name").map(str::to_owned).ok_or_else(|| Error::new(it, "`name` is missing"))
        };
        for team in listed("teams") {
            let found = self.found(&team, json!({}), Some(team.clone()), "name contact")?;
            self.teams.insert(name_of(&team)?, found);
        }
        for it in listed("services") {
            let found =
                self.found(&it, json!({}), Some(it.clone()), "name owner description sources")?;
            self.services.insert(name_of(&it)?, found);
        }
        let info = root.get("info").ok_or_else(|| Error::new(&root, "`info` is missing"))?;
        let info = self.files.follow(&info)?;
        self.leave_rest(&info, "title description version");
        self.leave_foreign(&info, "version");
        if !has_service || own.as_ref().is_some_and(|it| it.get("services").is_some()) {
            if self.options.service.is_some() {
                let reason = "the document does not describe one service, so omit `--service`";
                return Err(Error::new(&root, reason));
            }
            return Ok(None);
        }
        let name = self.options.service.as_deref().or_else(|| info.text("title"));
        let missing = || Error::new(&info, "`title` is missing; name the service with `--service`");
        let name = name.ok_or_else(missing)?.to_owned();
        let fields = json!({"name": name, "description": info.text("description")});
        let found =
            self.found(&info, fields, own.and_then(|it| it.get("service")), "owner sources")?;
        self.services.insert(name.clone(), found);
        Ok(Some(name))
    }

    /// Adds a channel, and returns the name that the catalogue has for it.
    pub(super) fn add_channel(&mut self, mut new: NewChannel, mut found: Found) -> Channel {
        if let Some(only) = self.options.channel.clone().filter(|it| *it != new.channel) {
            for key in found.fields.as_object().into_iter().flat_map(Map::keys) {
                self.notes.add(Kind::Field, key, &found.place);
            }
            found.fields = json!({});
            new = NewChannel { channel: only, topic: None, queues: None, message_type: None };
        }
        let channel = self.stored.resolve(&new.channel);
        found.fields["channel"] = channel.to_string().into();
        match self.channels.get(&channel) {
            Some((known, _))
                if found.fields["description"].is_string() && known.fields != found.fields =>
            {
                self.notes.add(Kind::Duplicate, &channel.to_string(), &found.place);
            }
            Some(_) => {}
            None => drop(self.channels.insert(channel.clone(), (found, new))),
        }
        channel
    }

    /// Adds a type under the first name that no different type has. Returns the name that operations refer to.
    pub(super) fn add_type(
        &mut self,
        channel: &Channel,
        names: &[&str],
        mut found: Found,
    ) -> String {
        for &name in names {
            found.fields["channel"] = channel.to_string().into();
            found.fields["type"] = name.into();
            let key = (channel.clone(), name.to_owned());
            match self.types.get(&key) {
                Some(known) if (&known.fields, &known.schema) != (&found.fields, &found.schema) => {
                    continue;
                }
                Some(_) => {}
                None => drop(self.types.insert(key, found)),
            }
            return name.to_owned();
        }
        let name = names.first().copied().unwrap_or_default();
        self.notes.add(Kind::Duplicate, &format!("{channel}/{name}"), &found.place);
        name.to_owned()
    }
}

/// An example whose data is JSON text.
fn example(name: &Value, json: &Value) -> Value {
    let mut example = without_empty(json!({"name": name}));
    example["data"] = json.as_str().and_then(tree::exact).unwrap_or_else(|| json.clone());
    example
}
