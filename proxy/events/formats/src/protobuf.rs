//! Protobuf bodies, with or without Confluent's prefix.

pub(crate) mod codec;
mod compatible;
pub(crate) mod compile;
mod decode;
mod dialect;
pub(crate) mod encode;
mod imports;
mod indexes;
mod json_schema;
mod literal;
mod model;
mod options;
mod print;
mod simplify;
mod wire;

use std::collections::BTreeMap;

use events::rule::Invalid;

use crate::input::{Framing, NO_PREFIX, split_prefix};
use model::Model;

#[derive(Debug)]
pub(crate) struct Protobuf {
    model: Model,
    /// The message of bodies without a prefix.
    usual: usize,
    framing: Framing,
}

impl Protobuf {
    pub(crate) fn new(
        text: &str,
        imports: &BTreeMap<String, String>,
        message: Option<&str>,
        framing: Framing,
    ) -> Result<Self, Invalid> {
        let file = compile::compile_main(text, imports, "imports");
        let model = Model::new(&file.map_err(|why| Invalid::new("format.protobuf", why))?);
        let usual = match (message, &model.top_level[..]) {
            (Some(name), _) => model.named(name),
            (None, []) => return Err(Invalid::new("format.protobuf", "defines no message")),
            (None, [first, rest @ ..]) => {
                (rest.is_empty() || framing == Framing::Confluent).then_some(*first)
            }
        };
        let Some(usual) = usual else {
            let names = model.names(&model.top_level);
            let reason = format!("must name the message of the bodies; the file has: {names}");
            return Err(Invalid::new("format.message", reason));
        };
        Ok(Self { model, usual, framing })
    }

    pub(crate) fn decode(&self, body: &[u8]) -> Result<String, String> {
        // No field has the number 0, so the prefix cannot be the start of a message.
        match (self.framing, split_prefix(body).map(|it| it.1)) {
            (Framing::Confluent, None) => Err(NO_PREFIX.to_owned()),
            (Framing::None, _) | (_, None) => self.decode_plain(body),
            (_, Some(rest)) => indexes::decode(&self.model, rest, Some(self.usual)),
        }
    }

    pub(crate) fn decode_plain(&self, body: &[u8]) -> Result<String, String> {
        decode::to_json(&self.model, self.usual, body)
    }
}
