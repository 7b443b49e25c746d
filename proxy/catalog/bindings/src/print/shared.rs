//! The comments and arguments that are the same in all languages.

use crate::language::Language;
use crate::model::{EventType, Field, Model, Type};
use crate::text::{comment, literal};

/// The comment of a field. It names a key that cannot be recognized in its identifier.
pub(super) fn field_comment(language: Language, indent: &str, field: &Field<'_>) -> String {
    let is_renamed =
        !field.key.is_ascii() && !matches!(language, Language::Python | Language::TypeScript);
    let key = if is_renamed { field.key } else { "" };
    let note = note(language, &field.value);
    comment(language, indent, &format!("{key}\n{}\n{note}", field.description))
}

pub(super) fn event_comment(language: Language, indent: &str, event: &EventType<'_>) -> String {
    let source = event.source;
    let note = note(language, &event.data);
    let title = format!("The event type {}, version {}.", source.kind, source.version);
    comment(language, indent, &format!("{title}\n{}\n{note}", source.description))
}

/// Returns a comment about the limitations of the generated type, or an empty string.
pub(super) fn note(language: Language, value: &Type) -> &'static str {
    match (value.element(), language) {
        (Type::Any(note), _) => note.unwrap_or_default(),
        (Type::Integer { is_safe: false } | Type::BigInteger, Language::TypeScript) => {
            "JavaScript rounds integers above 2^53."
        }
        _ => "",
    }
}

/// The literals for the bus, the topic, the type, the tag and the schema of an event type.
pub(super) fn event_arguments(model: &Model<'_>, event: &EventType<'_>) -> [String; 5] {
    let request = model.request;
    let source = event.source;
    // The proxy selects the version by the id at the end of the URI.
    let schema =
        source.query.clone().unwrap_or_else(|| format!("urn:ferromq:schema:{}", source.id));
    [&request.bus, &request.topic, &source.kind, &source.tag, &schema]
        .map(|text| literal(request.language, text))
}
