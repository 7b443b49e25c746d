//! Splits an encoded message into the values of its fields.

use super::model::{Field, Kind, Label, Message};
use crate::input::{Damage, Input};
use crate::output::{DEPTH_MAX, Output, TOO_DEEP};

const VARINT: u64 = 0;
pub(super) const FIXED_64: u64 = 1;
pub(super) const DELIMITED: u64 = 2;
pub(super) const GROUP_START: u64 = 3;
pub(super) const GROUP_END: u64 = 4;
pub(super) const FIXED_32: u64 = 5;

/// The steps that a field costs. They bound the memory of the entries to about a million.
const FIELD_STEPS: usize = 16;

/// One occurrence of a field. The default stands for a field's default value.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Entry<'a> {
    /// The index in the fields of the message.
    pub(super) field: usize,
    pub(super) number: u64,
    /// The content of a string, a message, a group or a packed list.
    pub(super) bytes: Option<&'a [u8]>,
}

impl<'a> Entry<'a> {
    pub(super) fn of(bytes: &'a [u8]) -> Self {
        Self { bytes: Some(bytes), ..Self::default() }
    }

    /// Reads one item of a packed list.
    pub(super) fn packed(kind: Kind, input: &mut Input<'a>) -> Result<Self, Damage> {
        value(wire_type(kind), input, 0)
    }

    pub(super) fn content(&self) -> &'a [u8] {
        self.bytes.unwrap_or_default()
    }
}

/// The known fields in all `parts` of a message, in the order of their numbers. A `oneof` keeps only its last member.
pub(super) fn split<'a, 's>(
    message: &'s Message,
    parts: &[Entry<'a>],
    out: &mut Output<'s>,
) -> Result<Vec<Entry<'a>>, Damage> {
    out.spend(message.fields.len())?;
    // For each `oneof`, its last member and the first entry that counts.
    let mut entries = Vec::new();
    let mut members = vec![(usize::MAX, 0); message.oneofs.len()];
    for part in parts {
        let mut input = Input(part.content());
        while !input.0.is_empty() {
            out.spend(FIELD_STEPS)?;
            let tag = input.varint()?;
            let known = message.fields.binary_search_by_key(&(tag >> 3), |it| it.number.into());
            let Ok(index) = known else {
                tagged(tag, &mut input, 0)?;
                continue;
            };
            let field = &message.fields[index];
            out.path.push(&field.name);
            check_wire_type(field, tag & 7)?;
            let entry = Entry { field: index, ..tagged(tag, &mut input, 0)? };
            out.path.pop();
            if let Some(member) = field.oneof.map(|it| &mut members[it]).filter(|it| it.0 != index)
            {
                *member = (index, entries.len());
            }
            entries.push(entry);
        }
    }
    let mut position = 0;
    entries.retain(|entry| {
        position += 1;
        message.fields[entry.field].oneof.is_none_or(|it| position > members[it].1)
    });
    entries.sort_by_key(|entry| entry.field);
    Ok(entries)
}

/// The entries of one field in the result of [`split`].
pub(super) fn of_field<'e, 'a>(entries: &'e [Entry<'a>], field: usize) -> &'e [Entry<'a>] {
    let rest = &entries[entries.partition_point(|it| it.field < field)..];
    &rest[..rest.partition_point(|it| it.field == field)]
}

/// The last value of one field in the result of [`split`].
pub(super) fn last<'a>(entries: &[Entry<'a>], field: usize) -> Entry<'a> {
    of_field(entries, field).last().copied().unwrap_or_default()
}

pub(super) fn is_packable(kind: Kind) -> bool {
    wire_type(kind) != DELIMITED
}

pub(super) fn wire_type(kind: Kind) -> u64 {
    match kind {
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => FIXED_64,
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => FIXED_32,
        Kind::String | Kind::Bytes | Kind::Message(_) => DELIMITED,
        _ => VARINT,
    }
}

/// Google's libraries skip a field of another type. A wrong schema would then show default values as if they were data.
fn check_wire_type(field: &Field, found: u64) -> Result<(), Damage> {
    let fits = found == wire_type(field.kind)
        || found == DELIMITED && field.label == Label::List
        || found == GROUP_START && matches!(field.kind, Kind::Message(_));
    if fits { Ok(()) } else { Err("a field has another type than in the schema") }
}

fn tagged<'a>(tag: u64, input: &mut Input<'a>, depth: usize) -> Result<Entry<'a>, Damage> {
    if tag < 8 || tag > u32::MAX.into() {
        return Err("a field has an invalid number");
    }
    value(tag, input, depth)
}

fn value<'a>(tag: u64, input: &mut Input<'a>, depth: usize) -> Result<Entry<'a>, Damage> {
    let number = match tag & 7 {
        VARINT => input.varint()?,
        FIXED_64 => u64::from_le_bytes(input.array()?),
        FIXED_32 => u32::from_le_bytes(input.array()?).into(),
        DELIMITED => {
            let length = input.varint()?;
            return input.take(length).map(Entry::of);
        }
        GROUP_START if depth == DEPTH_MAX => return Err(TOO_DEEP),
        GROUP_START => {
            let start = input.0;
            loop {
                let length = start.len() - input.0.len();
                let inner = input.varint()?;
                if inner == (tag & !7) | GROUP_END {
                    return Ok(Entry::of(&start[..length]));
                }
                tagged(inner, input, depth + 1)?;
            }
        }
        _ => return Err("a field has an invalid wire type"),
    };
    Ok(Entry { number, ..Entry::default() })
}
