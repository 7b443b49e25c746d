//! Avro bodies: plain, with Confluent's prefix, or in the single-object encoding.

mod decode;
mod logical;
mod schema;

use std::collections::BTreeMap;

use events::rule::Invalid;

use crate::input::{Framing, NO_PREFIX, split_prefix};
use schema::Schema;

const SINGLE_OBJECT_MARKER: [u8; 2] = [0xc3, 0x01];

#[derive(Debug)]
pub(crate) struct Avro {
    /// The newest is first.
    schemas: Vec<Schema>,
    framing: Framing,
}

impl Avro {
    pub(crate) fn new(
        text: &str,
        earlier: &[String],
        imports: &BTreeMap<String, String>,
        framing: Framing,
    ) -> Result<Self, Invalid> {
        let parse = |field: &str, text: &str| {
            Schema::parse(text, imports).map_err(|why| Invalid::new(field, why))
        };
        let mut schemas = vec![parse("format.avro", text)?];
        for (index, text) in earlier.iter().enumerate() {
            schemas.push(parse(&format!("format.earlier[{index}]"), text)?);
        }
        Ok(Self { schemas, framing })
    }

    pub(crate) fn decode(&self, body: &[u8]) -> Result<String, String> {
        let prefixed = split_prefix(body).map(|it| it.1);
        match (self.framing, prefixed) {
            (Framing::None, _) => self.first_fit(body),
            (Framing::Confluent, _) => self.first_fit(prefixed.ok_or(NO_PREFIX)?),
            (Framing::Auto, None) => self.single_object(body),
            // A plain value can begin with a zero too.
            (Framing::Auto, Some(rest)) => match (self.first_fit(rest), self.first_fit(body)) {
                (Ok(_), Ok(_)) => Err("the body can be read with and without Confluent's prefix; \
                                       set the format's `framing` to `confluent` or `none`"
                    .to_owned()),
                (Ok(json), _) | (_, Ok(json)) => Ok(json),
                // Schema ids are small, so a real prefix has a second zero.
                (prefixed, plain) => {
                    if body[1] == 0 {
                        prefixed
                    } else {
                        plain
                    }
                }
            },
        }
    }

    /// Decodes a body with the schema whose fingerprint it has, or else as a plain value.
    fn single_object(&self, body: &[u8]) -> Result<String, String> {
        let header = body.strip_prefix(&SINGLE_OBJECT_MARKER).and_then(<[u8]>::split_first_chunk);
        let Some((fingerprint, rest)) = header else { return self.first_fit(body) };
        let fingerprint = u64::from_le_bytes(*fingerprint);
        match self.schemas.iter().find(|it| it.fingerprint == fingerprint) {
            Some(schema) => decode::to_json(schema, rest),
            None => self.first_fit(body).map_err(|_| {
                "the body has the fingerprint of another schema; add that schema to the format's `earlier`"
                    .to_owned()
            }),
        }
    }

    /// The result of the first schema that reads exactly these bytes, or else the error of the newest.
    fn first_fit(&self, bytes: &[u8]) -> Result<String, String> {
        decode::to_json(&self.schemas[0], bytes).or_else(|error| {
            self.schemas[1..].iter().find_map(|it| decode::to_json(it, bytes).ok()).ok_or(error)
        })
    }
}
