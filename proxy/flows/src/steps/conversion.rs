//! The edits that convert one string, number or boolean: `mask`, `replace`, `cast`, `lower`, `upper` and `hash`.

use std::fmt::Write as _;

use json::edit::{Convert, mask};
use json::number::{self, LongDecimal};
use json::scan;
use regex::{Regex, RegexBuilder};
use ring::digest;

use crate::budget::{OUTPUT_BYTES_MAX, check_length};
use crate::field::{Checked, Field};

const REGEX_BYTES_MAX: usize = 4096;
const COMPILED_REGEX_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Clone)]
pub(super) enum Conversion {
    Mask { keep: usize },
    Replace { regex: Regex, with: String },
    Cast(Type),
    Lower,
    Upper,
    Hash { salt: String },
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Type {
    String,
    Number,
    Integer,
    Boolean,
}

impl Conversion {
    /// Returns `None` if `op` is not a conversion.
    pub(super) fn compile(op: &str, edit: &Field<'_>) -> Checked<Option<Self>> {
        let only = |own: &[&str]| edit.only(&[&["op", "path"][..], own].concat());
        Ok(Some(match op {
            "mask" => {
                only(&["keep"])?;
                let keep = edit.optional("keep", |keep| keep.integer(0..=1 << 20))?;
                Self::Mask { keep: keep.unwrap_or(0) as usize }
            }
            "replace" => {
                only(&["regex", "with"])?;
                let regex = compile_regex(&edit.required("regex")?)?;
                let with = replacement(&edit.required("with")?, &regex)?;
                Self::Replace { regex, with }
            }
            "cast" => {
                only(&["to"])?;
                Self::Cast(edit.required("to")?.choice(&[
                    ("string", Type::String),
                    ("number", Type::Number),
                    ("integer", Type::Integer),
                    ("boolean", Type::Boolean),
                ])?)
            }
            "lower" => only(&[]).map(|()| Self::Lower)?,
            "upper" => only(&[]).map(|()| Self::Upper)?,
            "hash" => {
                only(&["salt"])?;
                Self::Hash { salt: edit.optional("salt", Field::string)?.unwrap_or_default() }
            }
            _ => return Ok(None),
        }))
    }
}

impl Convert for Conversion {
    fn write(&self, json: &str, out: &mut String) -> Result<(), String> {
        let string = scan::string(json);
        let text = string.as_deref().unwrap_or(json);
        match self {
            Self::Lower | Self::Upper | Self::Replace { .. } if string.is_none() => {
                out.push_str(json)
            }
            Self::Lower => json::write_text(&text.to_lowercase(), out),
            Self::Upper => json::write_text(&text.to_uppercase(), out),
            Self::Replace { regex, with } => json::write_text(&replace(regex, with, text)?, out),
            Self::Mask { keep } => json::write_text(&mask(text, *keep), out),
            Self::Hash { salt } => {
                let mut context = digest::Context::new(&digest::SHA256);
                context.update(salt.as_bytes());
                context.update(text.as_bytes());
                out.push('"');
                for byte in context.finish().as_ref() {
                    let _ = write!(out, "{byte:02x}");
                }
                out.push('"');
            }
            Self::Cast(to) => cast(text, *to, out)?,
        }
        Ok(())
    }
}

pub(super) fn compile_regex(field: &Field<'_>) -> Checked<Regex> {
    let text = field.text()?;
    if text.len() > REGEX_BYTES_MAX {
        return Err(field.error(format!("must not be longer than {REGEX_BYTES_MAX} bytes")));
    }
    RegexBuilder::new(text).size_limit(COMPILED_REGEX_BYTES_MAX).build().map_err(|error| {
        // The other lines draw the expression with a marker below it.
        let message = error.to_string();
        let last = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        field.error(format!("invalid regular expression: {last}"))
    })
}

/// Reads the replacement of a match. A reference to an unknown group would silently insert nothing.
fn replacement(field: &Field<'_>, regex: &Regex) -> Checked<String> {
    let text = field.text()?;
    for reference in text.replace("$$", "").split('$').skip(1) {
        let mut words = reference
            .trim_start_matches('{')
            .split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
        let name = words.next().unwrap_or_default();
        let is_known = name.parse().is_ok_and(|index: usize| index < regex.captures_len())
            || regex.capture_names().any(|known| known == Some(name));
        if !is_known {
            return Err(field.error(format!(
                "the expression has no group `{name}`; write `${{1}}` or `${{name}}` for a group, and `$$` for a \
                 dollar sign"
            )));
        }
    }
    field.string()
}

fn replace(regex: &Regex, with: &str, text: &str) -> Result<String, String> {
    let (mut out, mut done) = (String::with_capacity(text.len()), 0);
    let references = with.matches('$').count();
    for captures in regex.captures_iter(text) {
        let Some(whole) = captures.get(0) else { continue };
        if whole.len().saturating_mul(references) > 16 * OUTPUT_BYTES_MAX {
            return Err("the replacement repeats a long match too often".to_owned());
        }
        out.push_str(&text[done..whole.start()]);
        captures.expand(with, &mut out);
        done = whole.end();
        check_length(&out).map_err(|failure| failure.reason)?;
    }
    Ok(out + &text[done..])
}

fn cast(text: &str, to: Type, out: &mut String) -> Result<(), String> {
    let trimmed = text.trim();
    let (result, wanted) = match to {
        Type::String => {
            json::write_text(text, out);
            return Ok(());
        }
        // An empty field of a CSV record has no value.
        _ if trimmed.is_empty() => (Some("null".to_owned()), ""),
        Type::Number => (number::to_json(trimmed), "a number"),
        Type::Integer => {
            let decimal = number::to_json(trimmed).and_then(|json| LongDecimal::parse(&json));
            (decimal.filter(LongDecimal::is_integer).and_then(|it| it.truncated(0)), "an integer")
        }
        Type::Boolean => {
            let truth = match trimmed.to_ascii_lowercase().as_str() {
                "true" | "1" => Some(true),
                "false" | "0" => Some(false),
                _ => None,
            };
            (truth.map(|truth| truth.to_string()), "a boolean")
        }
    };
    let shown = || text.chars().take(64).collect::<String>();
    out.push_str(&result.ok_or_else(|| format!("{:?} is not {wanted}", shown()))?);
    Ok(())
}
