//! A schema with its id. It never changes, and any number of versions can have it.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::{Arc, OnceLock};

use events::rule::Invalid;
use events::schema::exact_id;
use formats::{Codec, FILES_MAX, FormatKind};
use json::Exact;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::Error;

/// Clients store an id in a signed integer of 32 bits.
pub(crate) const ID_MAX: u32 = 0x7fff_ffff;
/// Limit (Registry): `metadata` of a schema.
const METADATA_BYTES_MAX: usize = 16 << 10;

/// Finds a schema by its id.
pub(crate) type Lookup<'a> = &'a dyn Fn(u32) -> Option<Arc<Schema>>;

/// A version of another subject that a schema uses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SchemaReference")]
pub struct Reference {
    /// The path in Protobuf's `import`, the URL in `$ref`, or the full name of an Avro type.
    pub name: String,
    pub subject: String,
    /// In a new schema, -1 selects the newest version.
    pub version: i64,
    /// The id of that version. The registry sets it.
    #[serde(default)]
    pub id: u32,
}

/// Everything that distinguishes one schema from another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SchemaDefinition")]
pub struct Definition {
    pub format: FormatKind,
    #[serde(rename = "schema")]
    pub text: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
    /// The tags and properties that a client of Confluent's API has attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Value>,
}

/// This is also the record `schema-id/ID`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Schema {
    pub id: u32,
    /// Definitions that differ only in their layout or their details have the same hash.
    pub hash: String,
    /// The hash of [`Codec::details`], or empty if there are none. `None` if it is not computed yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) details: Option<String>,
    #[serde(flatten)]
    pub definition: Definition,
    #[serde(skip)]
    codec: OnceLock<Result<Arc<Codec>, Invalid>>,
}

impl Definition {
    pub fn new(format: FormatKind, text: String) -> Self {
        Self { format, text, references: Vec::new(), metadata: None }
    }

    /// Whether a client has sent the Base64 of a file descriptor in place of `.proto` text.
    pub fn is_descriptor(&self) -> bool {
        self.format == FormatKind::Protobuf && !self.text.contains([';', '{'])
    }

    /// The JSON Schema, if that is all that the definition has.
    pub(crate) fn plain_json(&self) -> Option<Exact> {
        let is_plain = self.format == FormatKind::Json
            && self.references.is_empty()
            && self.metadata.is_none();
        is_plain.then(|| Exact::parse(self.text.as_bytes()).ok())?
    }

    /// The URLs in a JSON Schema's references that stand for the schemas of two subjects, of which only one would apply.
    pub(crate) fn ambiguous_urls(&self, lookup: Lookup<'_>) -> Vec<Invalid> {
        let mut mistakes = Vec::new();
        if self.format != FormatKind::Json {
            return mistakes;
        }
        let mut open = VecDeque::from(self.references.clone());
        let mut known = BTreeMap::new();
        while let Some(Reference { name, subject, id, .. }) = open.pop_front() {
            match known.get(&name) {
                Some((other, other_id)) if *other != subject && *other_id != id => {
                    let reason = format!(
                        "use the name `{name:.200}` for both `{other}` and `{subject}`; give each schema its own URL"
                    );
                    mistakes.push(Invalid::new("references", reason));
                }
                Some(_) => {}
                None => {
                    open.extend(lookup(id).iter().flat_map(|it| it.definition.references.clone()));
                    known.insert(name, (subject, id));
                }
            }
        }
        mistakes
    }

    /// The names and texts of the direct and indirect references, nearest first. Only for Avro, a name can occur twice.
    fn imports(&self, lookup: Lookup<'_>) -> Result<Vec<(String, String)>, Error> {
        let mut imports = Vec::new();
        let mut seen = HashSet::new();
        let mut open = VecDeque::from(self.references.clone());
        while let Some(Reference { name, id, subject, .. }) = open.pop_front() {
            if !seen.insert((name.clone(), (self.format == FormatKind::Avro).then_some(id))) {
                continue;
            }
            let found = lookup(id).ok_or(Error::NoSchema(id))?;
            if found.definition.format != self.format {
                return Err(Invalid::new(
                    "references",
                    format!("the subject `{subject}` has another format"),
                )
                .into());
            }
            open.extend(found.definition.references.iter().cloned());
            imports.push((name, found.definition.text.clone()));
            if imports.len().max(self.references.len()) > FILES_MAX {
                let reason = format!("can lead to at most {FILES_MAX} schemas; merge some of them");
                return Err(Invalid::new("references", reason).into());
            }
        }
        Ok(imports)
    }
}

impl Schema {
    /// A schema whose id is derived from its hash, so that all clusters give it the same id.
    pub(crate) fn new(hash: String, definition: Definition) -> Self {
        Self { id: derived_id(&hash), hash, details: None, definition, codec: OnceLock::new() }
    }

    /// Validates a definition whose references have their ids.
    pub(crate) fn compile(mut definition: Definition, lookup: Lookup<'_>) -> Result<Self, Error> {
        if definition.metadata.as_ref().is_some_and(|it| it.to_string().len() > METADATA_BYTES_MAX)
        {
            return Err(Invalid::new(
                "metadata",
                format!("must have at most {METADATA_BYTES_MAX} bytes"),
            )
            .into());
        }
        let imports = definition.imports(lookup)?;
        let codec = Codec::with_references(definition.format, &definition.text, imports)?;
        definition.text = codec.text().to_owned();
        let identity = definition.plain_json().unwrap_or_else(|| {
            let Definition { format, references, metadata, .. } = &definition;
            let references = BTreeMap::from_iter(references.iter().map(|it| (&it.name, it)));
            json!([format, codec.canonical(), references, metadata]).into()
        });
        let mut schema = Self::new(exact_id(&identity), definition);

        let details = details_hash(&codec);
        if !details.is_empty() {
            schema.id = derived_id(&exact_id(&json!([schema.hash, details]).into()));
        }
        Ok(Self { details: Some(details), codec: Ok(Arc::new(codec)).into(), ..schema })
    }

    /// Whether two schemas differ at most in their layout.
    pub(crate) fn is_same(&self, other: &Self, lookup: Lookup<'_>) -> bool {
        self.hash == other.hash
            && (self.definition == other.definition
                || self.details(lookup) == other.details(lookup))
    }

    pub(crate) fn details(&self, lookup: Lookup<'_>) -> Option<String> {
        match self.definition.format {
            FormatKind::Json => Some(String::new()),
            _ => self.details.clone().or_else(|| Some(details_hash(self.codec(lookup).ok()?))),
        }
    }

    pub(crate) fn with_id(&self, id: u32) -> Arc<Self> {
        Arc::new(Self { id, ..self.clone() })
    }

    pub(crate) fn has_derived_id(&self) -> bool {
        self.id == derived_id(&self.hash)
    }

    /// The schema is compiled when it is first needed.
    pub(crate) fn codec(&self, lookup: Lookup<'_>) -> Result<&Arc<Codec>, Error> {
        let compiled = match self.codec.get() {
            Some(compiled) => compiled,
            None => {
                let Definition { format, text, .. } = &self.definition;
                let imports = self.definition.imports(lookup)?;
                self.codec
                    .get_or_init(|| Codec::with_references(*format, text, imports).map(Arc::new))
            }
        };
        compiled.as_ref().map_err(|it| it.clone().into())
    }
}

fn details_hash(codec: &Codec) -> String {
    let details = codec.details();
    if details.is_empty() { String::new() } else { exact_id(&json!(details).into()) }
}

fn derived_id(hash: &str) -> u32 {
    u32::from_str_radix(hash.get(..8).unwrap_or_default(), 16).unwrap_or_default() & ID_MAX
}
