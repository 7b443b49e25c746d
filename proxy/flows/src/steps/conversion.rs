//! The edits that convert one string, number or boolean: `mask`, `replace`, `cast`, `lower`, `upper` and `hash`.

use json::edit::{Convert, mask};
use json::number::{self, LongDecimal};
use json::scan;
use regex::Regex;
use ring::digest;

use crate::field::{Checked, Field};
use crate::regexes;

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
                let with = edit.required("with")?;
                regexes::check_replacement(&regex, with.text()?).map_err(|why| with.error(why))?;
                Self::Replace { regex, with: with.string()? }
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
            Self::Replace { regex, with } => {
                json::write_text(&regexes::replace(regex, with, text)?, out)
            }
            Self::Mask { keep } => json::write_text(&mask(text, *keep), out),
            Self::Hash { salt } => {
                let mut context = digest::Context::new(&digest::SHA256);
                context.update(salt.as_bytes());
                context.update(text.as_bytes());
                json::write_text(&const_hex::encode(context.finish()), out);
            }
            Self::Cast(to) => cast(text, *to, out)?,
        }
        Ok(())
    }
}

pub(super) fn compile_regex(field: &Field<'_>) -> Checked<Regex> {
    regexes::compile(field.text()?).map_err(|reason| field.error(reason))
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
