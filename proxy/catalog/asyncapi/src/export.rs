//! Writes a part of the catalogue as a document.

mod asyncapi;
mod openapi;
mod parts;
mod selection;

use std::collections::BTreeMap;

use catalog::viewer::Viewer;
use catalog::{Catalog, Channel};

use self::parts::Schemas;
pub use self::parts::TopicSettings;
pub use self::selection::Scope;
use self::selection::Selection;
use crate::error::{DOCUMENT_BYTES_MAX, Error, Result};
use crate::names::Keys;
use crate::notes::Note;
use crate::print::{self, Syntax};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    AsyncApi30,
    AsyncApi31,
    OpenApi,
}

#[derive(Debug)]
pub struct Exported {
    pub file_name: String,
    pub content: String,
    pub notes: Vec<Note>,
}

/// The document depends only on the catalogue, so it has no time and no address. `topics` has the existing topics.
pub fn export(
    catalog: &Catalog,
    viewer: &dyn Viewer,
    topics: &BTreeMap<String, TopicSettings>,
    scope: &Scope,
    (format, syntax): (Format, Syntax),
) -> Result<Exported> {
    let mut selection = Selection::new(catalog, viewer, scope);
    let mut schemas = Schemas::default();
    let (kind, document) = match (format, scope) {
        (Format::OpenApi, Scope::Channel(bus @ Channel::Bus(_))) => {
            // OpenAPI has no services, so it must not list their teams.
            selection.services.clear();
            ("openapi", openapi::document(&selection, bus, &mut schemas)?)
        }
        (Format::OpenApi, _) => {
            return Err(Error::new(&"", "OpenAPI describes one bus; name a bus, or use AsyncAPI"));
        }
        _ => {
            let version = if format == Format::AsyncApi30 { "3.0.0" } else { "3.1.0" };
            ("asyncapi", asyncapi::document(&selection, version, topics, &mut schemas)?)
        }
    };
    let content = print::document(&document, syntax);
    if content.len() > DOCUMENT_BYTES_MAX {
        let reason = format!(
            "the document would have more than {} MiB; export one service, topic or bus",
            DOCUMENT_BYTES_MAX >> 20
        );
        return Err(Error::new(&"", reason));
    }
    let ending = if syntax == Syntax::Json { "json" } else { "yaml" };
    let title = Keys::default().add(asyncapi::title(scope, topics));
    let file_name = format!("{title}.{kind}.{ending}");
    Ok(Exported { file_name, content, notes: schemas.notes.finish() })
}
