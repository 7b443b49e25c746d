//! Reads a document, and plans the changes to the catalogue.

mod asyncapi;
mod openapi;
mod payload;
mod plan;
mod reader;

use std::collections::BTreeMap;

use catalog::{Catalog, Channel};

pub use self::plan::Plan;
use self::reader::Reader;
pub use self::reader::{NewChannel, Options};
use crate::error::{Budget, Error, Result};
use crate::files::{self, Files};
use crate::print::compact;

/// `document` is the name and the text of the main file, and `others` has the files that it refers to. `stored` needs
/// only declarations, schemas and buses. `exists` tells whether the cluster has a topic or bus.
pub fn import(
    document: (&str, &str),
    others: &BTreeMap<String, String>,
    options: &Options,
    stored: &Catalog,
    exists: &dyn Fn(&Channel) -> bool,
) -> Result<Plan> {
    let budget = Budget::default();
    let values = files::parse(document, others, &budget)?;
    let files = Files::new(document.0, &values, &budget);
    let mut reader = Reader::new(&files, options, stored, exists);
    // YAML reads a version such as 3.0 as a number.
    let version = |key: &str| {
        let text = compact(files.main.value.get(key)?);
        Some(text.trim_matches('"').chars().take(20).collect::<String>())
    };
    match (version("asyncapi"), version("openapi")) {
        (Some(it), _) if it.starts_with("2.") => asyncapi::read(&mut reader, true)?,
        (Some(it), _) if it.starts_with("3.") => asyncapi::read(&mut reader, false)?,
        (None, Some(it)) if it.starts_with("3.0") => openapi::read(&mut reader, true)?,
        (None, Some(it)) if it.starts_with("3.1") => openapi::read(&mut reader, false)?,
        (asyncapi, openapi) => {
            let found = match asyncapi.or(openapi).or_else(|| version("swagger")) {
                Some(version) => format!("the version {version} is not supported"),
                None => "the file has neither `asyncapi` nor `openapi`".to_owned(),
            };
            let reason = format!("{found}; use AsyncAPI 2 or 3, or OpenAPI 3.0 or 3.1");
            return Err(Error::new(&document.0, reason));
        }
    }
    plan::plan(reader, exists)
}
