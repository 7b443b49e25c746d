//! Encodes JSON as a message: the reverse of decoding.
//!
//! Every recursion enters an object or an array, whose depth the JSON parser limits.

use std::collections::{HashMap, HashSet};

use json::{Json, Member, Value};
use prost_reflect::MessageDescriptor;
use protocol::varint;

use super::dialect::{Dialect, Time, expected, is_large_and_rounded, text};
use super::model::{Field, Kind, Label, Message, Model, WellKnown};
use super::wire::{DELIMITED, FIXED_32, FIXED_64, GROUP_END, GROUP_START, wire_type};
use crate::output::DEPTH_MAX;

const EMPTY: &str = "google.protobuf.Empty";

type Outcome = Result<(), String>;

/// Encodes JSON as one type of message, by Protobuf's JSON mapping.
#[derive(Debug)]
pub struct MessageEncoder {
    model: Model,
    message: usize,
    ignores_unknown: bool,
}

impl MessageEncoder {
    /// With `ignores_unknown`, fields and enum values that the schema lacks are left out.
    pub fn new(descriptor: &MessageDescriptor, ignores_unknown: bool) -> Self {
        let model = Model::standard(&descriptor.parent_file());
        let message = model.by_name[descriptor.full_name()];
        Self { model, message, ignores_unknown }
    }

    /// The error names the place in the JSON.
    pub fn encode(&self, json: &[u8]) -> Result<Vec<u8>, String> {
        let mut out = Vec::new();
        let mut encoder = Encoder::new(&self.model, Dialect::Standard, &mut out);
        encoder.ignores_unknown = self.ignores_unknown;

        encoder.document(self.message, json)?;
        Ok(out)
    }
}

/// Appends a message for the registry, which refuses a value that encoding would alter.
pub(super) fn from_json(model: &Model, message: usize, json: &str, out: &mut Vec<u8>) -> Outcome {
    Encoder::new(model, Dialect::Exact, out).document(message, json.as_bytes())
}

struct Encoder<'s> {
    model: &'s Model,
    dialect: Dialect,
    ignores_unknown: bool,
    out: &'s mut Vec<u8>,
    /// The steps to the current value, such as `.name` and `[0]`. An error leaves them in place.
    path: Vec<String>,
}

impl<'s> Encoder<'s> {
    fn new(model: &'s Model, dialect: Dialect, out: &'s mut Vec<u8>) -> Self {
        Self { model, dialect, ignores_unknown: false, out, path: Vec::new() }
    }

    fn document(mut self, message: usize, json: &[u8]) -> Outcome {
        let json = json::parse(json).map_err(|why| format!("the data is not JSON: {why}"))?;

        let result = self.message(&self.model.messages[message], &json.value);
        result.map_err(|why| format!("`data{:.200}` {why}", self.path.concat()))
    }

    fn is_exact(&self) -> bool {
        self.dialect == Dialect::Exact
    }

    /// Writes the value that is one step below the current one.
    fn at(&mut self, step: String, write: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        self.path.push(step);
        // Decoding would refuse a deeper message.
        if self.is_exact() && self.path.len() >= DEPTH_MAX {
            return Err(format!("reaches the limit of {DEPTH_MAX} levels"));
        }

        write(self)?;
        self.path.pop();
        Ok(())
    }

    fn message(&mut self, message: &Message, value: &Value<'_>) -> Outcome {
        let fields = &message.fields;
        match (message.well_known, value) {
            (None, _) => self.members(message, object(value)?.iter().collect()),
            (Some(WellKnown::Any), _) => self.any(fields, object(value)?),
            (Some(WellKnown::OneField), _) => self.field(&fields[0], value),
            (Some(WellKnown::Value), _) => self.untyped(fields, value),
            (Some(WellKnown::FieldMask), _) => {
                for path in self.dialect.paths(value)? {
                    self.tagged(&fields[0], &Value::Text(path))?;
                }
                Ok(())
            }
            // Decoding writes a time outside the valid range as an object.
            (_, Value::Object(members)) if self.is_exact() => {
                self.members(message, members.iter().collect())
            }
            (Some(WellKnown::Timestamp), _) => self.time(fields, self.dialect.timestamp(value)?),
            (Some(WellKnown::Duration), _) => self.time(fields, self.dialect.duration(value)?),
        }
    }

    /// Writes a `google.protobuf.Value`, which has a field for each of JSON's types.
    fn untyped(&mut self, fields: &[Field], value: &Value<'_>) -> Outcome {
        let index = match value {
            Value::Null => 0,
            // The schema does not show that the number becomes a double.
            Value::Number(digits) if !self.is_exact() && is_large_and_rounded(digits) => {
                return Err("would be rounded; send it as a string".to_owned());
            }
            Value::Number(_) => 1,
            Value::Text(_) => 2,
            Value::Bool(_) => 3,
            Value::Object(_) => 4,
            Value::Array(_) => 5,
        };
        self.field(&fields[index], value)
    }

    fn time(&mut self, fields: &[Field], time: Time) -> Outcome {
        self.field(&fields[0], &Value::Number(&time.seconds.to_string()))?;
        self.field(&fields[1], &Value::Number(&time.nanos.to_string()))
    }

    fn members(&mut self, message: &Message, members: Vec<&Member<'_>>) -> Outcome {
        // The position of the last value of each field.
        let mut last = HashMap::new();
        if !self.is_exact() {
            for (position, member) in members.iter().enumerate() {
                if let Some(index) = message.by_name.get(&*member.key)
                    && self.sets(&message.fields[*index], &member.value.value)
                {
                    last.insert(index, position);
                }
            }
        }

        let mut set = HashSet::new();
        let mut oneofs = HashSet::new();
        for (position, Member { key, value, .. }) in members.into_iter().enumerate() {
            self.at(format!(".{key}"), |this| {
                let Some(index) = message.by_name.get(&**key) else {
                    if this.ignores_unknown && message.full_name != EMPTY {
                        return Ok(());
                    }
                    return Err(format!("is not a field of {}", message.full_name));
                };
                let field = &message.fields[*index];
                if !this.sets(field, &value.value) {
                    return Ok(());
                }

                let is_repeated = !set.insert(index) && this.is_exact();
                if is_repeated || field.oneof.is_some_and(|oneof| !oneofs.insert(oneof)) {
                    return Err("is a second value for its field or its oneof".to_owned());
                }

                let start = this.out.len();
                this.field(field, &value.value)?;

                // A reader would merge two lists or two messages, so the earlier one is removed.
                if last.get(index).is_some_and(|last| *last != position) {
                    this.out.truncate(start);
                }
                Ok(())
            })?;
        }

        match message.required.iter().find(|index| !set.contains(index)) {
            Some(index) if self.is_exact() => {
                Err(format!("lacks the required field `{}`", message.fields[*index].name))
            }
            _ => Ok(()),
        }
    }

    /// Whether a value sets its field. Null does so only for the two types that can hold it.
    fn sets(&self, field: &Field, value: &Value<'_>) -> bool {
        if field.label == Label::List {
            return *value != Value::Null;
        }

        match (value, field.kind) {
            (Value::Null, Kind::Message(index)) => {
                self.model.messages[index].well_known == Some(WellKnown::Value)
            }
            (Value::Null, kind) => kind == Kind::Null,
            (_, kind) => !self.is_ignored(kind, value),
        }
    }

    /// Whether this is an unknown value of an enum that is to be left out.
    fn is_ignored(&self, kind: Kind, value: &Value<'_>) -> bool {
        self.ignores_unknown
            && match (kind, value) {
                (Kind::Enum(index), Value::Text(name)) => {
                    !self.model.enums[index].numbers.contains_key(&**name)
                }
                (Kind::Null, Value::Text(name)) => name != "NULL_VALUE",
                _ => false,
            }
    }

    fn field(&mut self, field: &Field, value: &Value<'_>) -> Outcome {
        match (field.label, field.kind, value) {
            (Label::Map, Kind::Message(pair), _) => {
                self.map(field, &self.model.messages[pair], object(value)?)
            }
            (Label::List, _, Value::Array(items)) if field.is_packed && !items.is_empty() => {
                self.delimited(field, |this| this.items(field, items))
            }
            (Label::List, _, Value::Array(items)) => self.items(field, items),
            (Label::List, ..) => Err(expected("an array", value)),
            (label, ..) => {
                let start = self.out.len();
                self.tagged(field, value)?;

                // A default value has only zeros after its tag, and is left out.
                let mut written = &self.out[start..];
                varint::get(&mut written);
                if label == Label::Implicit && written.iter().all(|byte| *byte == 0) {
                    self.out.truncate(start);
                }
                Ok(())
            }
        }
    }

    fn items(&mut self, field: &Field, items: &[Json<'_>]) -> Outcome {
        for (index, item) in items.iter().enumerate() {
            if self.is_ignored(field.kind, &item.value) {
                continue;
            }

            self.at(format!("[{index}]"), |this| {
                if field.is_packed {
                    this.value(field.kind, &item.value)
                } else {
                    this.tagged(field, &item.value)
                }
            })?;
        }
        Ok(())
    }

    fn map(&mut self, field: &Field, pair: &Message, members: &[Member<'_>]) -> Outcome {
        let [key, value] = &pair.fields[..] else {
            return Err("is an invalid map in the schema".to_owned());
        };

        let mut keys = HashSet::new();
        for member in members {
            if self.is_ignored(value.kind, &member.value.value) {
                continue;
            }

            let name = match (key.kind, member.key.parse()) {
                (Kind::Bool, Ok(boolean)) => Value::Bool(boolean),
                _ => Value::Text(member.key.clone()),
            };
            let write = |this: &mut Self| {
                let start = this.out.len();
                this.tagged(key, &name)?;
                // In the standard dialect, the reader takes the last entry of a key.
                if this.is_exact() && !keys.insert(this.out[start..].to_vec()) {
                    return Err("is a second value for its key".to_owned());
                }
                this.tagged(value, &member.value.value)
            };
            self.at(format!(".{}", member.key), |this| this.delimited(field, write))?;
        }
        Ok(())
    }

    /// The fields of the packed message stand beside `@type`. A built-in message is in `value`.
    fn any(&mut self, fields: &[Field], members: &[Member<'_>]) -> Outcome {
        let (urls, mut rest): (Vec<_>, Vec<_>) =
            members.iter().partition(|member| member.key == "@type");
        let url = match urls[..] {
            [url] => &url.value.value,
            [url, ..] if self.ignores_unknown => &url.value.value,
            _ if members.is_empty() && self.is_exact() => return Ok(()),
            _ => return Err("must name its message in `@type`".to_owned()),
        };
        self.at(".@type".to_owned(), |this| this.field(&fields[0], url))?;

        let url = text(url)?;
        let index = url.rsplit('/').next().and_then(|name| self.model.by_name.get(name));
        let message = index.map(|index| &self.model.messages[*index]);
        if !self.is_exact() && (message.is_none() || !url.contains('/')) {
            return Err("must have the URL of a message of the schema in `@type`".to_owned());
        }

        if let Some(message) = message
            && message.well_known.is_none()
            && (self.is_exact() || message.full_name != EMPTY)
        {
            return self.delimited(&fields[1], |this| this.members(message, rest));
        }

        if self.ignores_unknown {
            rest = Vec::from_iter(rest.into_iter().find(|member| member.key == "value"));
        }
        let value = match rest[..] {
            [member] if member.key == "value" => &member.value.value,
            _ => {
                return Err("must have only `@type` and `value`, because its message is built in \
                            or not in the schema"
                    .to_owned());
            }
        };
        self.at(".value".to_owned(), |this| match message {
            Some(message) => this.delimited(&fields[1], |this| this.message(message, value)),
            None => this.field(&fields[1], value),
        })
    }

    fn tag(&mut self, field: &Field, wire_type: u64) {
        varint::put(self.out, u64::from(field.number) << 3 | wire_type);
    }

    /// Writes a tag, a length, and the bytes that `write` appends.
    fn delimited(&mut self, field: &Field, write: impl FnOnce(&mut Self) -> Outcome) -> Outcome {
        self.tag(field, DELIMITED);
        let start = self.out.len();
        write(self)?;

        // The length is known only now. It is appended, and then moved before the content.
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
        let dialect = self.dialect;
        let bits = match (kind, value) {
            (Kind::Message(index), _) => return self.message(&self.model.messages[index], value),
            (Kind::String, _) => {
                return dialect.string(value).map(|text| self.out.extend(text.as_bytes()));
            }
            (Kind::Bytes, _) => return dialect.bytes(value, self.out),
            (Kind::Double, _) => dialect.double(value)?.to_bits(),
            (Kind::Float, _) => dialect.float(value)?.to_bits().into(),
            (Kind::Bool, Value::Bool(boolean)) => u64::from(*boolean),
            (Kind::Bool, _) => return Err(expected("a boolean", value)),
            (Kind::Null, Value::Null) => 0,
            (Kind::Null, Value::Text(name)) if name == "NULL_VALUE" && !self.is_exact() => 0,
            (Kind::Null, _) => return Err(expected("null", value)),
            (Kind::Enum(index), Value::Text(name)) => {
                let known = &self.model.enums[index];
                let number = known.numbers.get(&**name);
                *number.ok_or_else(|| format!("is not a value of {}", known.full_name))? as u64
            }
            (Kind::Sint32 | Kind::Sint64, _) => {
                varint::to_zigzag(dialect.integer(kind, value)? as i64)
            }
            _ => dialect.integer(kind, value)? as u64,
        };

        match wire_type(kind) {
            FIXED_64 => self.out.extend(bits.to_le_bytes()),
            FIXED_32 => self.out.extend((bits as u32).to_le_bytes()),
            _ => varint::put(self.out, bits),
        }
        Ok(())
    }
}

fn object<'v>(value: &'v Value<'_>) -> Result<&'v [Member<'v>], String> {
    if let Value::Object(members) = value { Ok(members) } else { Err(expected("an object", value)) }
}
