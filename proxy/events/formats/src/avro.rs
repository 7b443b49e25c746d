//! Avro bodies: plain, with Confluent's prefix, or in the single-object encoding.

pub(crate) mod codec;
mod compatible;
mod decode;
mod describe;
mod details;
mod encode;
mod logical;
mod scalar;
mod schema;
mod versions;

use std::collections::BTreeMap;

use events::rule::Invalid;

use crate::input::{Framing, NO_PREFIX, split_prefix};
use schema::Schema;
pub use versions::one_reading;
use versions::readings;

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
            (Framing::None, _) => one_reading(readings(&self.schemas, body)),
            (Framing::Confluent, _) => {
                one_reading(readings(&self.schemas, prefixed.ok_or(NO_PREFIX)?))
            }
            (Framing::Auto, None) => self.decode_plain(body),
            // A plain value can begin with a zero too.
            (Framing::Auto, Some(rest)) => {
                let fits = |bytes| readings(&self.schemas, bytes).any(|it| it.is_ok());
                let is_plain = fits(body);
                if is_plain && fits(rest) {
                    return Err("the body can be read with and without Confluent's prefix; \
                                set the format's `framing` to `confluent` or `none`"
                        .to_owned());
                }
                one_reading(readings(&self.schemas, if is_plain { body } else { rest }))
            }
        }
    }

    pub(crate) fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        versions::plain(&self.schemas, body)
    }
}
