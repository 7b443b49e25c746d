//! Protobuf bodies, with or without Confluent's prefix.

pub(crate) mod compile;
mod decode;
mod imports;
mod model;
mod simplify;
mod wire;

use std::collections::BTreeMap;

use events::rule::Invalid;

use crate::input::{Damage, Framing, Input, NO_PREFIX, item, split_prefix};
use model::Model;

/// The name of the main file in errors.
const FILE_NAME: &str = "schema";

#[derive(Debug)]
pub(crate) struct Protobuf {
    model: Model,
    /// The top-level messages of the main file, in the order that Confluent's indexes refer to.
    top_level: Vec<usize>,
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
        let pool = compile::compile_proto(FILE_NAME, text, imports).map_err(|why| {
            let advice = if why.ends_with("not found") { "; add it to `imports`" } else { "" };
            Invalid::new("format.protobuf", why + advice)
        })?;
        let (model, file) = (Model::new(&pool), pool.get_file_by_name(FILE_NAME));
        let messages = Vec::from_iter(file.iter().flat_map(|it| it.messages()));
        let top_level = Vec::from_iter(messages.iter().map(|it| model.by_name[it.full_name()]));
        let package = file.as_ref().map_or("", |it| it.package_name());
        let named = |name: &str| {
            let name = name.trim_start_matches('.');
            let found = model.by_name.get(name);
            found.or_else(|| model.by_name.get(&format!("{package}.{name}"))).copied()
        };
        let usual = match (message, &top_level[..]) {
            (Some(name), _) => named(name),
            (None, []) => return Err(Invalid::new("format.protobuf", "defines no message")),
            (None, [first, rest @ ..]) => {
                (rest.is_empty() || framing == Framing::Confluent).then_some(*first)
            }
        };
        let Some(usual) = usual else {
            let names = Vec::from_iter(messages.iter().map(|it| it.full_name())).join(", ");
            let reason =
                format!("must name the message of the bodies; the file has: {names:.1000}");
            return Err(Invalid::new("format.message", reason));
        };
        Ok(Self { model, top_level, usual, framing })
    }

    pub(crate) fn decode(&self, body: &[u8]) -> Result<String, String> {
        // No field has the number 0, so the prefix cannot be the start of a message.
        let (message, bytes) = match (self.framing, split_prefix(body).map(|it| it.1)) {
            (Framing::Confluent, None) => return Err(NO_PREFIX.to_owned()),
            (Framing::None, _) | (_, None) => (self.usual, body),
            (_, Some(rest)) => self.indexed(Input(rest))?,
        };
        decode::to_json(&self.model, message, bytes)
    }

    /// Reads the path to a message of the main file. An empty path stands for its first message.
    fn indexed<'a>(&self, mut input: Input<'a>) -> Result<(usize, &'a [u8]), Damage> {
        const UNKNOWN: &str = "Confluent's prefix names a message that the schema does not have";
        let count = input.count()?;
        let first = if count == 0 { 0 } else { input.count()? };
        let mut message = *item(&self.top_level, first).ok_or(UNKNOWN)?;
        for _ in 1..count {
            message = *item(&self.model.messages[message].nested, input.count()?).ok_or(UNKNOWN)?;
        }
        Ok((message, input.0))
    }
}
