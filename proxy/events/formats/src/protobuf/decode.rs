//! Writes an encoded message as JSON. Every recursion opens an object or an array, whose depth is limited.

use std::collections::BTreeMap;

use protocol::varint::from_zigzag;

use super::model::{Field, Kind, Label, Message, Model, WellKnown};
use super::wire::{Entry, is_packable, last, of_field, split};
use crate::input::{Damage, Input, utf8};
use crate::output::{Output, date_time};

const NANOS_MAX: u32 = 999_999_999;

struct Writer<'s> {
    model: &'s Model,
    out: Output<'s>,
}

pub(super) fn to_json(model: &Model, message: usize, body: &[u8]) -> Result<String, String> {
    let mut writer = Writer { model, out: Output::new(body) };
    let result = writer.message(&model.messages[message], &[Entry::of(body)]);
    writer.out.finish(result)
}

impl<'s> Writer<'s> {
    /// The parts of a message are merged.
    fn message(&mut self, message: &'s Message, parts: &[Entry<'_>]) -> Result<(), Damage> {
        let entries = split(message, parts, &mut self.out)?;
        let time = || (last(&entries, 0).number as i64, last(&entries, 1).number as i32);
        let text = match message.well_known {
            None => None,
            Some(WellKnown::Any) => return self.any(&entries),
            Some(WellKnown::OneField) => return self.field(&message.fields[0], &entries),
            Some(WellKnown::Value) => {
                let Some(set) = entries.first() else { return self.out.literal(&"null") };
                return self.field(&message.fields[set.field], &entries);
            }
            Some(WellKnown::FieldMask) => {
                let paths = entries.iter().map(|it| utf8(it.content()));
                Some(paths.collect::<Result<Vec<_>, _>>()?.join(","))
            }
            Some(WellKnown::Timestamp) => timestamp(time()),
            Some(WellKnown::Duration) => duration(time()),
        };
        if let Some(text) = text {
            return self.out.string(&text);
        }
        self.out.open('{')?;
        self.members(message, &entries).map(|()| self.out.close('}'))
    }

    fn members(&mut self, message: &'s Message, entries: &[Entry<'_>]) -> Result<(), Damage> {
        for (index, field) in message.fields.iter().enumerate() {
            let entries = of_field(entries, index);
            if field.label != Label::Optional || !entries.is_empty() {
                self.out.path.push(&field.name);
                self.out.key(&field.name)?;
                self.field(field, entries)?;
                self.out.path.pop();
            }
        }
        Ok(())
    }

    fn field(&mut self, field: &Field, entries: &[Entry<'_>]) -> Result<(), Damage> {
        match (field.label, field.kind) {
            (Label::Map, Kind::Message(pair)) => self.map(&self.model.messages[pair], entries),
            (Label::List, kind) => self.list(kind, entries),
            (_, kind) => self.single(kind, entries),
        }
    }

    fn list(&mut self, kind: Kind, entries: &[Entry<'_>]) -> Result<(), Damage> {
        self.out.open('[')?;
        for entry in entries {
            let Some(mut packed) = entry.bytes.filter(|_| is_packable(kind)).map(Input) else {
                self.single(kind, &[*entry])?;
                continue;
            };
            while !packed.0.is_empty() {
                self.single(kind, &[Entry::packed(kind, &mut packed)?])?;
            }
        }
        self.out.close(']');
        Ok(())
    }

    /// The keys are sorted as text. Of equal keys, the last counts.
    fn map(&mut self, pair: &'s Message, entries: &[Entry<'_>]) -> Result<(), Damage> {
        let [key, value] = &pair.fields[..] else { return Err("the schema has an invalid map") };
        let mut pairs = BTreeMap::new();
        for entry in entries {
            let found = last(&split(pair, &[*entry], &mut self.out)?, 0);
            let text = match key.kind {
                Kind::String => utf8(found.content())?.to_owned(),
                Kind::Bool => (found.number != 0).to_string(),
                kind => integer(kind, found.number).to_string(),
            };
            pairs.insert(text, *entry);
        }
        self.out.open('{')?;
        for (text, entry) in pairs {
            let parts = split(pair, &[entry], &mut self.out)?;
            self.out.key(&text)?;
            self.single(value.kind, of_field(&parts, 1))?;
        }
        self.out.close('}');
        Ok(())
    }

    /// Without entries, it writes the default value.
    fn single(&mut self, kind: Kind, entries: &[Entry<'_>]) -> Result<(), Damage> {
        let entry = entries.last().copied().unwrap_or_default();
        let out = &mut self.out;
        match kind {
            Kind::Message(index) => self.message(&self.model.messages[index], entries),
            Kind::Double => out.float(f64::from_bits(entry.number)),
            Kind::Float => out.float(f32::from_bits(entry.number as u32)),
            Kind::Bool => out.literal(&(entry.number != 0)),
            Kind::String => out.string(utf8(entry.content())?),
            Kind::Bytes => out.base64(entry.content()),
            Kind::Null => out.literal(&"null"),
            Kind::Enum(index) => match self.model.enums[index].names.get(&(entry.number as i32)) {
                Some(name) => out.string(name),
                None => out.literal(&(entry.number as i32)),
            },
            _ => out.literal(&integer(kind, entry.number)),
        }
    }

    /// A message that the schema does not have stays Base64.
    fn any(&mut self, entries: &[Entry<'_>]) -> Result<(), Damage> {
        let url = utf8(last(entries, 0).content())?;
        let value = last(entries, 1);
        let index = url.rsplit('/').next().and_then(|name| self.model.by_name.get(name));
        self.out.open('{')?;
        if !entries.is_empty() {
            self.out.key("@type")?;
            self.out.string(url)?;
            match index.map(|it| &self.model.messages[*it]) {
                Some(message) if message.well_known.is_none() => {
                    let inner = split(message, &[value], &mut self.out)?;
                    self.members(message, &inner)?;
                }
                Some(message) => {
                    self.out.key("value")?;
                    self.message(message, &[value])?;
                }
                None => {
                    self.out.key("value")?;
                    self.out.base64(value.content())?;
                }
            }
        }
        self.out.close('}');
        Ok(())
    }
}

fn integer(kind: Kind, bits: u64) -> i128 {
    match kind {
        Kind::Int32 | Kind::Sfixed32 => (bits as i32).into(),
        Kind::Int64 | Kind::Sfixed64 => (bits as i64).into(),
        Kind::Uint32 | Kind::Fixed32 => (bits as u32).into(),
        Kind::Sint32 => from_zigzag((bits as u32).into()).into(),
        Kind::Sint64 => from_zigzag(bits).into(),
        _ => bits.into(),
    }
}

/// `None` stands for a value outside the valid range, which is then written as an object.
fn timestamp((seconds, nanos): (i64, i32)) -> Option<String> {
    Some(format!("{}{}Z", date_time(seconds)?, fraction(u32::try_from(nanos).ok()?)?))
}

fn duration((seconds, nanos): (i64, i32)) -> Option<String> {
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    let has_one_sign = seconds.signum() * i64::from(nanos.signum()) >= 0;
    let fraction = fraction(nanos.unsigned_abs()).filter(|_| has_one_sign)?;
    Some(format!("{sign}{}{fraction}s", seconds.unsigned_abs()))
}

/// A fraction of a second with 0, 3, 6 or 9 digits.
fn fraction(nanos: u32) -> Option<String> {
    let digits = format!(".{nanos:09}");
    let digits = if nanos == 0 { "" } else { digits.trim_end_matches("000") };
    (nanos <= NANOS_MAX).then(|| digits.to_owned())
}
