//! Encodes JSON as a message: the reverse of decoding. Every recursion enters an object or an array, whose depth is limited.

use std::collections::HashSet;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::civil::datetime;
use jiff::fmt::temporal::Pieces;
use json::number::{LongDecimal, is_json};
use json::{Member, Value};
use protocol::varint;

use super::model::{Field, Kind, Label, Message, Model, WellKnown};
use super::wire::{DELIMITED, FIXED_32, FIXED_64, GROUP_END, GROUP_START, wire_type};
use crate::output::{DEPTH_MAX, date_time};

type Outcome = Result<(), String>;

struct Encoder<'s> {
    model: &'s Model,
    out: &'s mut Vec<u8>,
    /// The steps to the current value, such as `.name` and `[0]`. After an error, they name its place.
    path: Vec<String>,
}

pub(super) fn from_json(model: &Model, message: usize, json: &str, out: &mut Vec<u8>) -> Outcome {
    let json =
        json::parse(json.as_bytes()).map_err(|why| format!("the data is not JSON: {why}"))?;
    let mut encoder = Encoder { model, out, path: Vec::new() };
    let result = encoder.message(&model.messages[message], &json.value);
    result.map_err(|why| format!("`data{:.200}` {why}", encoder.path.concat()))
}

impl Encoder<'_> {
    fn at(&mut self, step: String, write: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        self.path.push(step);
        if self.path.len() >= DEPTH_MAX {
            return Err(format!("reaches the limit of {DEPTH_MAX} levels"));
        }
        write(self).map(|()| drop(self.path.pop()))
    }

    fn message(&mut self, message: &Message, value: &Value<'_>) -> Outcome {
        let fields = &message.fields;
        let time = match (message.well_known, value) {
            (Some(WellKnown::Any), _) => return self.any(fields, object(value)?),
            (Some(WellKnown::OneField), _) => return self.field(&fields[0], value),
            (Some(WellKnown::Value), _) => {
                let member = match value {
                    Value::Null => 0,
                    Value::Number(_) => 1,
                    Value::Text(_) => 2,
                    Value::Bool(_) => 3,
                    Value::Object(_) => 4,
                    Value::Array(_) => 5,
                };
                return self.field(&fields[member], value);
            }
            (Some(WellKnown::FieldMask), _) => {
                let mut paths = text(value)?.split_terminator(',');
                return paths.try_for_each(|it| self.tagged(&fields[0], &Value::Text(it.into())));
            }
            (None, _) | (_, Value::Object(_)) => {
                return self.members(message, object(value)?.iter().collect());
            }
            (Some(WellKnown::Timestamp), _) => {
                timestamp(text(value)?).ok_or("2026-12-28T09:30:00.250Z")
            }
            (Some(WellKnown::Duration), _) => duration(text(value)?).ok_or("1.500s"),
        };
        let time =
            time.map_err(|it| format!("must have the form `{it}`, with at most 9 decimals"))?;
        fields
            .iter()
            .zip(time)
            .try_for_each(|(field, it)| self.field(field, &Value::Number(&it.to_string())))
    }

    fn members(&mut self, message: &Message, members: Vec<&Member<'_>>) -> Outcome {
        let mut set = HashSet::new();
        let mut oneofs = HashSet::new();
        for Member { key, value, .. } in members {
            self.at(format!(".{key}"), |this| {
                let index = message
                    .by_name
                    .get(&**key)
                    .ok_or_else(|| format!("is not a field of {}", message.full_name))?;
                let field = &message.fields[*index];
                let holds_null = match field.kind {
                    Kind::Message(it) => {
                        this.model.messages[it].well_known == Some(WellKnown::Value)
                    }
                    kind => kind == Kind::Null,
                };
                if value.value == Value::Null && (!holds_null || field.label == Label::List) {
                    return Ok(());
                }
                if !set.insert(index) || field.oneof.is_some_and(|it| !oneofs.insert(it)) {
                    return Err("is a second value for its field or its oneof".to_owned());
                }
                this.field(field, &value.value)
            })?;
        }
        let missing = message.required.iter().find(|it| !set.contains(it));
        missing.map_or(Ok(()), |it| {
            Err(format!("lacks the required field `{}`", message.fields[*it].name))
        })
    }

    fn field(&mut self, field: &Field, value: &Value<'_>) -> Outcome {
        match (field.label, field.kind, value) {
            (Label::Map, Kind::Message(pair), _) => {
                self.map(field, &self.model.messages[pair], object(value)?)
            }
            (Label::List, kind, Value::Array(items)) => {
                let write = |this: &mut Self| {
                    items.iter().enumerate().try_for_each(|(index, item)| {
                        this.at(format!("[{index}]"), |this| {
                            if field.is_packed {
                                this.value(kind, &item.value)
                            } else {
                                this.tagged(field, &item.value)
                            }
                        })
                    })
                };
                if field.is_packed && !items.is_empty() {
                    self.delimited(field, write)
                } else {
                    write(self)
                }
            }
            (Label::List, ..) => Err(expected("an array", value)),
            (label, ..) => {
                let start = self.out.len();
                self.tagged(field, value)?;
                // A default value has only zeros after its tag, and is left out.
                let mut bytes = self.out[start..].iter().skip_while(|it| **it >= 0x80).skip(1);
                if label == Label::Implicit && bytes.all(|it| *it == 0) {
                    self.out.truncate(start);
                }
                Ok(())
            }
        }
    }

    fn map(&mut self, field: &Field, pair: &Message, members: &[Member<'_>]) -> Outcome {
        let [key, value] = &pair.fields[..] else {
            return Err("is an invalid map in the schema".to_owned());
        };
        let mut keys = HashSet::new();
        for member in members {
            let name = match (key.kind, member.key.parse()) {
                (Kind::Bool, Ok(it)) => Value::Bool(it),
                _ => Value::Text(member.key.clone()),
            };
            let write = |this: &mut Self| {
                let start = this.out.len();
                this.tagged(key, &name)?;
                if !keys.insert(this.out[start..].to_vec()) {
                    return Err("is a second value for its key".to_owned());
                }
                this.tagged(value, &member.value.value)
            };
            self.at(format!(".{}", member.key), |this| this.delimited(field, write))?;
        }
        Ok(())
    }

    fn any(&mut self, fields: &[Field], members: &[Member<'_>]) -> Outcome {
        let (urls, rest): (Vec<_>, Vec<_>) = members.iter().partition(|it| it.key == "@type");
        let url = match urls[..] {
            [url] => &url.value.value,
            _ if members.is_empty() => return Ok(()),
            _ => return Err("must name its message in `@type`".to_owned()),
        };
        self.at(".@type".to_owned(), |this| this.field(&fields[0], url))?;
        let index = text(url)?.rsplit('/').next().and_then(|name| self.model.by_name.get(name));
        match (index.map(|it| &self.model.messages[*it]), &rest[..]) {
            (Some(message), _) if message.well_known.is_none() => self.delimited(&fields[1], |this| this.members(message, rest)),
            (message, [Member { key, value, .. }]) if key == "value" => self.at(".value".to_owned(), |this| match message {
                Some(message) => this.delimited(&fields[1], |this| this.message(message, &value.value)),
                None => this.field(&fields[1], &value.value),
            }),
            _ => Err("must have only `@type` and `value`, because its message is built in or not in the schema".to_owned()),
        }
    }

    fn tag(&mut self, field: &Field, wire_type: u64) {
        varint::put(self.out, u64::from(field.number) << 3 | wire_type);
    }

    fn delimited(&mut self, field: &Field, write: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        self.tag(field, DELIMITED);
        let start = self.out.len();
        write(self)?;
        let length = self.out.len() - start;
        varint::put(self.out, length as u64);
        self.out[start..].rotate_left(length);
        Ok(())
    }

    fn tagged(&mut self, field: &Field, value: &Value<'_>) -> Outcome {
        match wire_type(field.kind) {
            _ if field.is_group => {
                self.tag(field, GROUP_START);
                self.value(field.kind, value).map(|()| self.tag(field, GROUP_END))
            }
            DELIMITED => self.delimited(field, |this| this.value(field.kind, value)),
            other => {
                self.tag(field, other);
                self.value(field.kind, value)
            }
        }
    }

    /// Writes a value without its tag and its length.
    fn value(&mut self, kind: Kind, value: &Value<'_>) -> Outcome {
        let bits = match (kind, value) {
            (Kind::Message(it), _) => return self.message(&self.model.messages[it], value),
            (Kind::String, _) => return text(value).map(|it| self.out.extend(it.as_bytes())),
            (Kind::Bytes, _) => {
                return BASE64_STANDARD
                    .decode_vec(text(value)?, self.out)
                    .map_err(|_| "must be Base64".to_owned());
            }
            (Kind::Double, _) => float::<f64>(value)?.to_bits(),
            (Kind::Float, _) => float::<f32>(value)?.to_bits().into(),
            (Kind::Bool, Value::Bool(it)) => u64::from(*it),
            (Kind::Bool, _) => return Err(expected("a boolean", value)),
            (Kind::Null, Value::Null) => 0,
            (Kind::Null, _) => return Err(expected("null", value)),
            (Kind::Enum(it), Value::Text(name)) => {
                let known = &self.model.enums[it];
                *known
                    .numbers
                    .get(&**name)
                    .ok_or_else(|| format!("is not a value of {}", known.full_name))?
                    as u64
            }
            (Kind::Sint32 | Kind::Sint64, _) => varint::to_zigzag(integer(kind, value)? as i64),
            _ => integer(kind, value)? as u64,
        };
        match wire_type(kind) {
            FIXED_64 => self.out.extend(bits.to_le_bytes()),
            FIXED_32 => self.out.extend((bits as u32).to_le_bytes()),
            _ => varint::put(self.out, bits),
        }
        Ok(())
    }
}

fn expected(kind: &str, value: &Value<'_>) -> String {
    format!("must be {kind}, but is {}", value.kind())
}

fn text<'v>(value: &'v Value<'_>) -> Result<&'v str, String> {
    if let Value::Text(text) = value { Ok(text) } else { Err(expected("a string", value)) }
}

fn object<'v>(value: &'v Value<'_>) -> Result<&'v [Member<'v>], String> {
    if let Value::Object(members) = value { Ok(members) } else { Err(expected("an object", value)) }
}

/// Protobuf's own JSON has long integers and the keys of maps as strings.
fn integer(kind: Kind, value: &Value<'_>) -> Result<i128, String> {
    let (min, max) = kind.range().unwrap_or_default();
    let number = match value {
        Value::Number(text) => LongDecimal::parse(text),
        Value::Text(text) if is_json(text) => LongDecimal::parse(text),
        _ => None,
    };
    let number =
        number.filter(LongDecimal::is_integer).and_then(|it| it.truncated(0)?.parse().ok());
    number
        .filter(|it| (i128::from(min)..=max.into()).contains(it))
        .ok_or_else(|| format!("must be an integer from {min} to {max}"))
}

/// The float must give back all digits of the number.
fn float<F: std::str::FromStr + std::fmt::LowerExp>(value: &Value<'_>) -> Result<F, String> {
    let text = match value {
        Value::Number(text) => *text,
        Value::Text(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => text,
        _ => return Err(expected("a number", value)),
    };
    let digits = text.split(['e', 'E']).next().unwrap_or_default().replace(['-', '.'], "");
    let decimals = digits.trim_matches('0').len().clamp(1, 800) - 1;
    let is_equal = |printed: String| LongDecimal::parse(&printed) == LongDecimal::parse(text);
    let is_exact = |it: &F| {
        !is_json(text) || is_equal(format!("{it:e}")) || is_equal(format!("{it:.decimals$e}"))
    };
    text.parse()
        .ok()
        .filter(is_exact)
        .ok_or_else(|| "would be rounded; round it first, or use a wider type".to_owned())
}

/// The seconds and the nanoseconds. The parser would turn a leap second into the second before it.
fn timestamp(text: &str) -> Option<[i64; 2]> {
    let pieces = Pieces::parse(text).ok().filter(|_| !text.contains(":60"))?;
    let local =
        pieces.date().to_datetime(pieces.time()?).duration_since(datetime(1970, 1, 1, 0, 0, 0, 0));
    let seconds = local.as_nanos().div_euclid(1_000_000_000) as i64
        - i64::from(pieces.to_numeric_offset()?.seconds());
    date_time(seconds).and(Some([seconds, pieces.time()?.subsec_nanosecond().into()]))
}

fn duration(text: &str) -> Option<[i64; 2]> {
    let number = Some(format!("{}e9", text.strip_suffix('s')?)).filter(|it| is_json(it))?;
    let nanos: i128 =
        LongDecimal::parse(&number).filter(LongDecimal::is_integer)?.truncated(0)?.parse().ok()?;
    Some([(nanos / 1_000_000_000).try_into().ok()?, (nanos % 1_000_000_000) as i64])
}
