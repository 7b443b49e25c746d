//! The kinds of declarations, as `apply`, `export` and `import` name them.

use serde_json::Value;

use crate::events::print::{list, text};
use crate::events::server::encoded;
use crate::terminal::notice;

/// A kind of declaration.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeclarationKind {
    pub(crate) name: &'static str,
    /// Its list in a manifest, and the last part of its path.
    pub(crate) list: &'static str,
    /// The fields that identify a declaration.
    pub(crate) fields: &'static [&'static str],
}

/// A declaration refers only to those of earlier kinds.
pub(crate) const KINDS: [DeclarationKind; 4] = [
    DeclarationKind { name: "team", list: "teams", fields: &["name"] },
    DeclarationKind { name: "service", list: "services", fields: &["name"] },
    DeclarationKind { name: "channel", list: "channels", fields: &["channel"] },
    DeclarationKind { name: "type", list: "types", fields: &["channel", "type"] },
];

impl DeclarationKind {
    pub(crate) fn path(self) -> String {
        format!("/v1/catalog/{}", self.list)
    }

    /// The path that deletes a declaration. `identity` has the values of its fields, joined by `/`.
    pub(crate) fn path_of(self, identity: &str) -> String {
        let values = self.fields.iter().zip(identity.splitn(self.fields.len(), '/'));
        let query: Vec<_> =
            values.map(|(field, value)| format!("{field}={}", encoded(value))).collect();
        format!("{}?{}", self.path(), query.join("&"))
    }
}

/// Warns about the stored records that an answer lacks.
pub(crate) fn warn_of_unreadable(answer: &Value) {
    for it in list(&answer["unreadable"]) {
        notice(&format!("warning: {}", text(&it["message"])));
    }
}
