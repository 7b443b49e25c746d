#![doc = include_str!("../README.md")]

mod code;
mod convert;
mod error;
mod language;
mod model;
mod names;
mod print;
mod request;
mod schema;
mod text;

pub use code::{Binding, Code, File};
pub use error::{DEFINITIONS_MAX, Error, TYPES_MAX};
pub use language::Language;
pub use request::{Event, Request};

/// Generates the type definitions, the client and the examples.
pub fn generate(request: &Request) -> Result<Code, Error> {
    let Request { language, package, events, .. } = request;
    language.check_package(package)?;
    if !(1..=TYPES_MAX).contains(&events.len()) {
        return Err(Error::TypeCount(events.len()));
    }
    let model = convert::model(request)?;
    let first = model.events.iter().find(|it| it.source.kind == events[0].kind);
    let first = first.expect("the model has every requested type");
    let binding = |event: &model::EventType<'_>| Binding {
        kind: event.source.kind.clone(),
        version: event.source.version,
        constant: print::constant(*language, event),
    };
    let types = model.events.iter().map(binding).collect();
    Ok(Code { types, files: print::files(&model, first), notes: Vec::new() })
}
