//! The table of the kinds of resources. A new kind is one row.

use admin::setup;
use serde_json::Value;

use crate::events::print::text;
use crate::events::server::encoded;

/// The fields that a proxy sets. They would make equal clusters differ.
const MAINTAINED: &[&str] =
    &["computed", "copyTopic", "createdMs", "modifiedMs", "moved", "path", "scheduledMs"];

const BROKERS: Kind = Kind { form: Form::Absent, ..PROXY };
const PROXY: Kind = Kind {
    name: "",
    list: "",
    place: Place::Proxy,
    identity: &["name"],
    key: None,
    form: Form::Fields,
    maintained: MAINTAINED,
    has_details: false,
    permission: None,
};
const OF_BUS: Kind = Kind { place: Place::Bus, identity: &["bus", "name"], ..PROXY };
const RUNNING: Kind = Kind { form: Form::Definition, maintained: &[], ..PROXY };
const CATALOG: Kind =
    Kind { place: Place::Catalog, form: Form::Declaration, maintained: &["revision"], ..PROXY };

/// The kinds in the order of an export. A resource refers only to those of earlier kinds.
#[rustfmt::skip]
pub(crate) static KINDS: [Kind; 19] = [
    Kind { name: "topic", list: "topics", place: Place::Brokers(setup::Kind::Topic), ..BROKERS },
    Kind { name: "group", list: "groups", place: Place::Brokers(setup::Kind::Group), ..BROKERS },
    Kind { name: "user", list: "users", place: Place::Brokers(setup::Kind::User), ..BROKERS },
    Kind { name: "role", list: "roles", place: Place::Brokers(setup::Kind::Role), ..BROKERS },
    Kind { name: "quota", list: "quotas", place: Place::Brokers(setup::Kind::Quota), ..BROKERS },
    Kind { name: "bus", list: "buses", ..PROXY },
    Kind { name: "connection", list: "connections", form: Form::Absent, ..PROXY },
    Kind { name: "destination", list: "destinations", ..PROXY },
    Kind { name: "subject", list: "subjects", has_details: true, ..PROXY },
    Kind { name: "schema", list: "schemas", identity: &["bus", "type"], has_details: true,
        maintained: &["createdMs", "id", "modifiedMs", "version", "versions"], permission: Some("to read their bus"), ..OF_BUS },
    Kind { name: "rule", list: "rules", ..OF_BUS },
    Kind { name: "webhook", list: "webhooks", ..OF_BUS },
    Kind { name: "archive", list: "archives", key: Some(&["bus", "name"]), ..PROXY },
    Kind { name: "flow", list: "flows", ..RUNNING },
    Kind { name: "mirror", list: "mirrors", ..RUNNING },
    Kind { name: "team", list: "teams", ..CATALOG },
    Kind { name: "service", list: "services", ..CATALOG },
    Kind { name: "channel", list: "channels", identity: &["channel"], ..CATALOG },
    Kind { name: "type", list: "types", identity: &["channel", "type"], ..CATALOG },
];

/// A kind of resource.
#[derive(Debug)]
pub(crate) struct Kind {
    pub(crate) name: &'static str,
    /// Its list in a manifest and in a proxy's response, and the name of its collection in a path.
    pub(crate) list: &'static str,
    pub(crate) place: Place,
    /// The fields whose values, joined by `/`, are the name of a resource.
    pub(crate) identity: &'static [&'static str],
    /// The fields of its key in the export format, if they are not those of its identity.
    key: Option<&'static [&'static str]>,
    pub(crate) form: Form,
    /// The fields that a file omits, because a proxy sets them.
    pub(crate) maintained: &'static [&'static str],
    /// Whether each resource has fields that its list omits.
    pub(crate) has_details: bool,
    /// The permission without which an export omits the kind instead of failing.
    pub(crate) permission: Option<&'static str>,
}

/// The place where the resources of a kind are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// The crate `admin` plans the changes.
    Brokers(setup::Kind),
    /// `/v1/LIST/NAME`.
    Proxy,
    /// `/v1/buses/BUS/LIST/NAME`.
    Bus,
    /// `/v1/catalog/declarations`.
    Catalog,
}

/// The form of a proxy's resource in the export format. It has JSON text, because TOML lacks `null` and long numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    /// The resource is not exported from a proxy.
    Absent,
    /// The fields that are not in the key.
    Fields,
    /// A table with these fields as `definition`, and with the state. A proxy lists the resource in the same way.
    Definition,
    /// All fields, in the section `declarations`. The key begins with the name of the kind.
    Declaration,
}

impl Kind {
    pub(crate) fn of_list(list: &str) -> Option<&'static Self> {
        KINDS.iter().find(|kind| kind.list == list)
    }

    pub(crate) fn is_of_brokers(&self) -> bool {
        matches!(self.place, Place::Brokers(_))
    }

    /// The name of a resource, such as `BUS/NAME` for a resource of a bus.
    pub(crate) fn name_of(&self, resource: &Value) -> String {
        values(self.identity, resource).join("/")
    }

    pub(crate) fn key_fields(&self) -> &'static [&'static str] {
        self.key.unwrap_or(self.identity)
    }

    /// The section of the export format, and the word for its entries in errors.
    pub(crate) fn section(&self) -> (&'static str, &'static str) {
        match self.form {
            Form::Declaration => ("declarations", "declaration"),
            _ => (self.list, self.name),
        }
    }

    /// The key of a resource in its section.
    pub(crate) fn key_of(&self, resource: &Value) -> String {
        let key = values(self.key_fields(), resource).join("/");
        if self.form == Form::Declaration { format!("{}/{key}", self.name) } else { key }
    }

    /// The path of a resource that [has details](Self::has_details).
    pub(crate) fn path(&self, resource: &Value) -> String {
        let names = Vec::from_iter(values(self.identity, resource).iter().map(|it| encoded(it)));
        match self.place {
            Place::Bus => format!("/v1/buses/{}/{}/{}", names[0], self.list, names[1]),
            _ => format!("/v1/{}/{}", self.list, names[0]),
        }
    }
}

fn values(fields: &[&str], resource: &Value) -> Vec<String> {
    let value = |field: &&str| match &resource[*field] {
        Value::Null if *field == "bus" => events::rule::DEFAULT_BUS.to_owned(),
        value => text(value),
    };
    fields.iter().map(value).collect()
}
