//! Splits a row event into its row images.

use std::borrow::Cow;

use super::cursor::{Cursor, Decoded};
use super::table_map::TableMap;

/// The visible values of a row, as the snapshot's `SELECT` gets them.
pub(crate) type Image<'a> = Vec<Option<Cow<'a, [u8]>>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Insert,
    Update,
    Delete,
}

/// The meaning of the type of a row event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RowEvent {
    pub operation: Operation,
    has_extra_data: bool,
    is_compressed: bool,
}

impl RowEvent {
    pub(crate) fn of(event_type: u8) -> Option<Self> {
        let (first, has_extra_data, is_compressed) = match event_type {
            23..=25 => (23, false, false),
            30..=32 => (30, true, false),
            166..=168 => (166, false, true),
            169..=171 => (169, true, true),
            _ => return None,
        };
        let operations = [Operation::Insert, Operation::Update, Operation::Delete];
        let operation = operations[usize::from(event_type - first)];
        Some(Self { operation, has_extra_data, is_compressed })
    }

    /// Returns the bytes of the event's images. An update has two images for each row.
    pub(crate) fn images<'a>(self, event: &'a [u8], map: &TableMap) -> Decoded<Cow<'a, [u8]>> {
        let mut input = Cursor(event);
        input.take(8)?;
        if self.has_extra_data {
            let length = input.little(2)? as usize;
            input.take(length.saturating_sub(2))?;
        }
        let count = input.count()?;
        if count != map.layouts.len() {
            return Err(format!("a row has {count} columns instead of {}", map.layouts.len()));
        }
        for _ in 0..if self.operation == Operation::Update { 2 } else { 1 } {
            let present = input.take(count.div_ceil(8))?;
            if !(0..count).all(|index| is_set(present, index)) {
                return Err("a row lacks columns, because `binlog_row_image` was not FULL".into());
            }
        }
        input.rest(self.is_compressed)
    }
}

/// Reads the next image from the result of [`RowEvent::images`].
pub(crate) fn image<'a>(input: &mut Cursor<'a>, map: &'a TableMap) -> Decoded<Image<'a>> {
    let nulls = input.take(map.layouts.len().div_ceil(8))?;
    let mut values = Vec::with_capacity(map.columns.len());
    for (index, (layout, is_visible)) in map.layouts.iter().enumerate() {
        match (is_set(nulls, index), is_visible) {
            (true, _) => values.extend(is_visible.then_some(None)),
            (false, true) => values.push(Some(layout.read(input)?)),
            (false, false) => layout.skip(input)?,
        }
    }
    Ok(values)
}

fn is_set(bits: &[u8], index: usize) -> bool {
    bits[index / 8] >> (index % 8) & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::binlog::table_map::{Dialect, Hints, head};

    /// MariaDB 10.11 wrote these events for a table with UUID, INET6, INET4, YEAR, BIT, POINT, ENUM, INT UNSIGNED, a
    /// VARCHAR in GBK, and a TEXT with a unique key.
    const MAP: &str = "1200000000000100016400017400\
        0d03fefefefe0d10fffe030ffc0810fe10fe10fe10fe04030004f701060002fe1f01017002053f051c060807010104280269\
        64017501760169016a0179016201670165016e01730274780d44425f524f575f484153485f310a010806050201610162080100";
    const ROWS: &str = "12000000000001000dff1f00e0010000000e123e4567e89b12d3a45642665544\
        10123e4567e89b42d3a4564266554400010f00000000000000000000ffff010203020102650519000000\
        000000000101000000000000000000f03f000000000000004002070000000161010078b902000000000000";

    fn bytes(hex: &str) -> Vec<u8> {
        const_hex::decode(hex).expect("valid hex")
    }

    fn decode(map: &[u8], rows: &[u8]) -> Decoded<Vec<(String, Vec<u8>)>> {
        let charsets = [(63, "binary"), (28, "gbk"), (8, "latin1")];
        let charsets = charsets.into_iter().map(|(id, name)| (id, name.to_owned())).collect();
        let map =
            TableMap::parse(head(map)?.2, &Dialect { is_mariadb: true, charsets }, &Hints::NONE)?;
        let images = RowEvent::of(23).expect("a row event").images(rows, &map)?;
        let values = image(&mut Cursor(&images), &map)?;
        let values = values.into_iter().map(|it| it.unwrap_or_default().into_owned());
        Ok(map.columns.iter().map(|it| it.name.clone()).zip(values).collect())
    }

    #[test]
    fn recorded_events_are_decoded_without_the_hidden_column() {
        let row = decode(&bytes(MAP), &bytes(ROWS)).unwrap();
        let names: Vec<&str> = row.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["id", "u", "v", "i", "j", "y", "b", "g", "e", "n", "s", "tx"]);
        assert_eq!(row[1].1, bytes("123e4567e89b12d3a456426655440000"));
        for (index, text) in [(0, "1"), (5, "2001"), (6, "5"), (8, "b"), (9, "7"), (11, "x")] {
            assert_eq!(row[index].1, text.as_bytes());
        }
    }

    #[test]
    fn no_damaged_byte_causes_a_panic_and_a_cut_row_is_an_error() {
        let map = bytes(MAP);
        let rows = bytes(ROWS);
        for value in 0..=255 {
            for index in 0..map.len() + rows.len() {
                let mut both = [&map[..], &rows].concat();
                both[index] = value;
                let _ = decode(&both[..map.len()], &both[map.len()..]);
            }
        }
        assert!((0..rows.len()).all(|end| decode(&map, &rows[..end]).is_err()));
    }

    #[test]
    fn a_key_cannot_have_more_parts_than_the_table_has_columns() {
        let with_key = |parts: u8| {
            let map = [bytes(MAP), vec![8, parts], vec![0; usize::from(parts)]].concat();
            decode(&map, &bytes(ROWS))
        };
        assert!(with_key(12).is_ok() && with_key(13).is_err());
    }
}
