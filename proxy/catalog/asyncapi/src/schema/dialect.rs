//! The dialects of JSON Schema, and the keywords that each has.

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Dialect {
    OpenApi30,
    Draft4,
    Draft6,
    Draft7,
    Draft2019,
    Draft2020,
}

/// The meaning of a keyword's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// It names a schema or holds definitions, which the normal form arranges anew.
    Structure,
    Reference,
    /// One subschema, or a list of them.
    Schemas,
    /// An object whose members are subschemas.
    Map,
    /// A constraint without subschemas.
    Constraint,
    Annotation,
}

/// The formats that validators check up to draft 7.
const CHECKED_FORMATS: &str = "date date-time email hostname idn-email idn-hostname ipv4 ipv6 iri iri-reference \
    json-pointer regex relative-json-pointer time uri uri-reference uri-template";

pub(crate) fn is_checked_format(name: &str) -> bool {
    CHECKED_FORMATS.split(' ').any(|it| it == name)
}

/// The role of a keyword, and the first dialect that has it.
pub(crate) fn keyword(name: &str) -> (Role, Dialect) {
    use Dialect::{Draft4, Draft6, Draft7, Draft2019, Draft2020, OpenApi30};
    match name {
        "$schema" | "$id" | "id" | "$anchor" | "$dynamicAnchor" | "$recursiveAnchor"
        | "$vocabulary" | "$defs" | "definitions" => (Role::Structure, OpenApi30),
        "$ref" => (Role::Reference, OpenApi30),
        "$recursiveRef" => (Role::Reference, Draft2019),
        "$dynamicRef" => (Role::Reference, Draft2020),
        "allOf" | "anyOf" | "oneOf" | "not" | "items" | "additionalProperties" => {
            (Role::Schemas, OpenApi30)
        }
        "additionalItems" => (Role::Schemas, Draft4),
        "contains" | "propertyNames" => (Role::Schemas, Draft6),
        "if" | "then" | "else" => (Role::Schemas, Draft7),
        "unevaluatedItems" | "unevaluatedProperties" => (Role::Schemas, Draft2019),
        "prefixItems" => (Role::Schemas, Draft2020),
        "properties" => (Role::Map, OpenApi30),
        "patternProperties" | "dependencies" => (Role::Map, Draft4),
        "dependentSchemas" => (Role::Map, Draft2019),
        "type" | "enum" | "required" | "format" | "pattern" | "multipleOf" | "minimum"
        | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" | "minLength" | "maxLength"
        | "minItems" | "maxItems" | "uniqueItems" | "minProperties" | "maxProperties"
        | "nullable" => (Role::Constraint, OpenApi30),
        "const" => (Role::Constraint, Draft6),
        "dependentRequired" | "minContains" | "maxContains" => (Role::Constraint, Draft2019),
        _ => (Role::Annotation, OpenApi30),
    }
}

impl Dialect {
    /// The dialect that a value of `$schema` names.
    pub(crate) fn of_uri(uri: &str) -> Option<Self> {
        let drafts = [
            ("draft-04", Self::Draft4),
            ("draft-06", Self::Draft6),
            ("draft-07", Self::Draft7),
            ("2019-09", Self::Draft2019),
            ("2020-12", Self::Draft2020),
        ];
        let uri = Some(uri).filter(|it| it.len() < 256)?;
        drafts.into_iter().find(|it| uri.contains(it.0)).map(|it| it.1)
    }

    /// The dialect that AsyncAPI's `schemaFormat` names. Avro, Protobuf and RAML have none.
    pub(crate) fn of_format(format: &str) -> Option<Self> {
        if format.starts_with("application/vnd.aai.asyncapi") {
            Some(Self::Draft7)
        } else if format.starts_with("application/vnd.oai.openapi") {
            Some(if format.contains("=3.1") { Self::Draft2020 } else { Self::OpenApi30 })
        } else if format.starts_with("application/schema") {
            Self::of_uri(format).or(Some(Self::Draft7))
        } else {
            None
        }
    }
}
