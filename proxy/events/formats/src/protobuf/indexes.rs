//! The message indexes in Confluent's prefix: the path to a message of the main file.
//!
//! Each map has a hidden nested message for its entries. The clients for Python and Go count these, the one for
//! JavaScript does not, and the one for Java does either. The text that Go registers also moves them. An index of a nested
//! message can therefore stand for several messages.

use protocol::varint;

use super::decode::to_json;
use super::model::Model;
use crate::input::{Input, item};

const CANDIDATES_MAX: usize = 16;
const UNKNOWN: &str = "Confluent's prefix names a message that the schema does not have";

/// Decodes indexes and a message. Among several candidates, `declared` decides; otherwise all readings must be equal.
pub(super) fn decode(
    model: &Model,
    bytes: &[u8],
    declared: Option<usize>,
) -> Result<String, String> {
    let mut input = Input(bytes);
    let mut messages = candidates(model, &mut input)?;
    if let Some(declared) = declared.filter(|it| messages.contains(it)) {
        messages = vec![declared];
    }
    let mut found = to_json(model, messages[0], input.0);
    for message in &messages[1..] {
        match (&found, to_json(model, *message, input.0)) {
            (Ok(one), Ok(other)) if *one != other => return Err(ambiguous(model, &messages)),
            (Err(_), other) => found = other,
            _ => {}
        }
    }
    found
}

pub(super) fn encode(model: &Model, message: usize, out: &mut Vec<u8>) -> Result<(), String> {
    let name = &model.messages[message].full_name;
    let start = out.len();
    let encloses = |it: &(usize, usize)| {
        let rest = name.strip_prefix(&model.messages[it.1].full_name);
        rest.is_some_and(|it| it.is_empty() || it.starts_with('.'))
    };
    let mut path = Vec::new();
    let mut step = model.top_level.iter().copied().enumerate().find(encloses);
    loop {
        let (index, at) = step.ok_or_else(|| {
            format!("the schema itself does not define `{name}`; use the subject that does")
        })?;
        path.push(index);
        if at == message {
            break;
        }
        step = model.messages[at].nested.iter().copied().find(encloses);
    }
    if path != [0] {
        path.insert(0, path.len());
    }
    for index in path {
        varint::put_signed(out, index as i64);
    }

    let messages = candidates(model, &mut Input(&out[start..]))?;
    if messages == [message] { Ok(()) } else { Err(ambiguous(model, &messages)) }
}

/// Returns at least one message. An empty path stands for the first message.
fn candidates(model: &Model, input: &mut Input<'_>) -> Result<Vec<usize>, String> {
    let count = input.count()?;
    let first = if count == 0 { 0 } else { input.count()? };
    let mut messages = vec![*item(&model.top_level, first).ok_or(UNKNOWN)?];
    for _ in 1..count {
        let index = usize::try_from(input.count()?).map_err(|_| UNKNOWN)?;
        let nested = messages.iter().map(|it| &model.messages[*it]).flat_map(|it| {
            it.nested
                .iter()
                .take(index.saturating_add(1))
                .skip(index.saturating_sub(it.map_entries))
        });
        messages = nested.map(|it| it.1).collect();
        match messages.len() {
            0 => return Err(UNKNOWN.to_owned()),
            1..=CANDIDATES_MAX => {}
            _ => return Err(ambiguous(model, &messages)),
        }
    }
    Ok(messages)
}

fn ambiguous(model: &Model, messages: &[usize]) -> String {
    format!(
        "Confluent's prefix can mean any of {}, because clients number the nested messages beside a map \
         differently; move the message to the top level of its file",
        model.names(messages)
    )
}
