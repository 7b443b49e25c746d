//! A compiled schema of the registry, in any of the three formats.

use std::collections::BTreeMap;

use events::rule::Invalid;
use events::schema::{Checker, Compatibility, FAULTS_MAX, Fault};
use json::Exact;

use crate::avro::codec::AvroCodec;
use crate::format::{FormatKind, SCHEMA_BYTES_MAX};
use crate::json_schema::JsonCodec;
use crate::protobuf::codec::ProtobufCodec;

/// The size of a schema together with all that it refers to.
const TOTAL_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;

#[derive(Debug)]
pub struct Codec(Compiled);

#[derive(Debug)]
enum Compiled {
    Json(Box<JsonCodec>),
    Avro(Box<AvroCodec>),
    Protobuf(Box<ProtobufCodec>),
}

/// Evaluates the same expression for each format.
macro_rules! each {
    ($codec:expr, $it:ident => $value:expr) => {
        match &$codec.0 {
            Compiled::Json($it) => $value,
            Compiled::Avro($it) => $value,
            Compiled::Protobuf($it) => $value,
        }
    };
}

impl Codec {
    /// `imports` has the texts of all direct and indirect references, by name. A Protobuf schema can also be given as
    /// the Base64 of its file descriptor.
    pub fn new(
        kind: FormatKind,
        text: &str,
        imports: &BTreeMap<String, String>,
    ) -> Result<Self, Invalid> {
        check_size(text, imports)?;
        Ok(Self(match kind {
            FormatKind::Json => Compiled::Json(JsonCodec::new(text, imports)?.into()),
            FormatKind::Avro => Compiled::Avro(AvroCodec::new(text, imports)?.into()),
            FormatKind::Protobuf => Compiled::Protobuf(ProtobufCodec::new(text, imports)?.into()),
        }))
    }

    /// Like [`Self::new`], for references among which a name can occur with several texts. The first text counts, but
    /// an Avro body must give the same JSON with each text that can read it.
    pub fn with_references(
        kind: FormatKind,
        text: &str,
        references: Vec<(String, String)>,
    ) -> Result<Self, Invalid> {
        let mut imports = BTreeMap::new();
        let mut others = Vec::new();
        for it in references {
            if *imports.entry(it.0.clone()).or_insert_with(|| it.1.clone()) != it.1 {
                others.push(it);
            }
        }
        let mut codec = Self::new(kind, text, &imports)?;
        if let Compiled::Avro(it) = &mut codec.0 {
            it.add_other_versions(&imports, &others);
        }
        Ok(codec)
    }

    /// The reasons to refuse a new schema. An imported one only has to be readable, because messages depend on it.
    pub fn mistakes(&self) -> Vec<String> {
        if let Compiled::Avro(it) = &self.0 { it.mistakes() } else { Vec::new() }
    }

    pub fn kind(&self) -> FormatKind {
        match self.0 {
            Compiled::Json(_) => FormatKind::Json,
            Compiled::Avro(_) => FormatKind::Avro,
            Compiled::Protobuf(_) => FormatKind::Protobuf,
        }
    }

    /// The text to store and to show. It compiles to an equal codec.
    pub fn text(&self) -> &str {
        each!(self, it => it.text())
    }

    /// A text that is equal for schemas that differ only in their layout. Ids are derived from it.
    pub fn canonical(&self) -> String {
        each!(self, it => it.canonical())
    }

    /// The parts that [`Self::canonical`] lacks, such as custom options. Most schemas have none.
    pub fn details(&self) -> Vec<String> {
        match &self.0 {
            Compiled::Json(_) => Vec::new(),
            Compiled::Avro(it) => it.details(),
            Compiled::Protobuf(it) => it.details(),
        }
    }

    /// For Protobuf, the Base64 of the file descriptor, which Confluent's clients ask for with `format=serialized`.
    pub fn serialized(&self) -> Option<String> {
        if let Compiled::Protobuf(it) = &self.0 { Some(it.serialized()) } else { None }
    }

    /// The JSON of the bytes that follow the id in Confluent's prefix.
    pub fn decode(&self, bytes: &[u8]) -> Result<String, String> {
        each!(self, it => it.decode(bytes))
    }

    /// The JSON of a body without Confluent's prefix.
    pub fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        each!(self, it => it.decode_plain(body))
    }

    /// The reverse of decoding: a body with Confluent's prefix. It fails instead of dropping or rounding a value.
    /// `message` selects a Protobuf message other than the first.
    pub fn encode(&self, id: u32, json: &str, message: Option<&str>) -> Result<Vec<u8>, String> {
        let mut body = [&[0][..], &id.to_be_bytes()].concat();
        match &self.0 {
            Compiled::Json(it) => it.encode(json, &mut body)?,
            Compiled::Avro(it) => it.encode(json, &mut body)?,
            Compiled::Protobuf(it) => it.encode(json, message, &mut body)?,
        }
        Ok(body)
    }

    /// A self-contained JSON Schema of the decoded JSON.
    pub fn json_schema(&self, message: Option<&str>) -> Result<Exact, Invalid> {
        match &self.0 {
            Compiled::Json(it) => Ok(it.bundled().clone()),
            Compiled::Avro(it) => Ok(it.json_schema().into()),
            Compiled::Protobuf(it) => it.json_schema(message).map(Exact::from),
        }
    }

    /// The validator of a JSON Schema.
    pub fn checker(&self) -> Option<&Checker> {
        if let Compiled::Json(it) = &self.0 { Some(it.checker()) } else { None }
    }

    /// The places where decoded JSON violates the schema. For Avro and Protobuf, decoding has checked everything.
    pub fn violations(&self, json: &[u8]) -> Vec<Fault> {
        self.checker().map(|it| it.check_bytes(json)).unwrap_or_default()
    }

    /// The reasons why this schema cannot follow `old` under a compatibility level.
    pub fn incompatibilities(&self, level: Compatibility, old: &Self) -> Vec<Fault> {
        let new = (&self.0, "the new version");
        let old = (&old.0, "the old version");
        let directions = match level {
            Compatibility::None => &[][..],
            Compatibility::Backward | Compatibility::BackwardTransitive => &[(new, old)],
            Compatibility::Forward | Compatibility::ForwardTransitive => &[(old, new)],
            Compatibility::Full | Compatibility::FullTransitive => &[(new, old), (old, new)],
        };
        if let (Compiled::Json(new), Compiled::Json(old)) = (new.0, old.0) {
            return events::schema::incompatibilities(level, old.bundled(), new.bundled());
        }
        let mut faults = Vec::new();
        for &((reader, reader_name), (writer, writer_name)) in directions {
            faults.extend(match (reader, writer) {
                (Compiled::Avro(reader), Compiled::Avro(writer)) => {
                    reader.faults(writer, reader_name, writer_name)
                }
                (Compiled::Protobuf(reader), Compiled::Protobuf(writer)) => {
                    reader.faults(writer, reader_name, writer_name)
                }
                _ => {
                    return vec![Fault {
                        path: "data".to_owned(),
                        error: "has another format in the new version".to_owned(),
                    }];
                }
            });
        }
        faults.truncate(FAULTS_MAX);
        faults
    }
}

pub(crate) fn check_size(text: &str, imports: &BTreeMap<String, String>) -> Result<(), Invalid> {
    let bytes = text.len() + imports.values().map(String::len).sum::<usize>();
    if bytes > TOTAL_BYTES_MAX {
        let reason = format!(
            "has {bytes} bytes with its references, and the limit is {TOTAL_BYTES_MAX}; remove unused definitions"
        );
        return Err(Invalid::new("schema", reason));
    }
    Ok(())
}
