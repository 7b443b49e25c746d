//! Parses the messages of streaming replication and of the plugin `pgoutput`, protocol version 1.

use bytes::{BufMut, BytesMut};

use super::position::Lsn;
use crate::client::{Cursor, Error, Result};
use crate::values::Cell;

/// PostgreSQL counts time from the year 2000.
const EPOCH_MS: i64 = 946_684_800_000;

#[derive(Debug)]
pub(super) enum Output<'a> {
    /// The server has sent all transactions before this place.
    Keepalive(Lsn),
    Begin(Transaction),
    /// Has the end of the commit record.
    Commit(Lsn),
    Relation(Relation),
    /// The change is `None` if the message was cut.
    Row {
        relation: u32,
        lsn: Lsn,
        change: Option<RowChange<'a>>,
    },
    Truncate {
        relations: Vec<u32>,
        lsn: Lsn,
    },
    /// The origin of a transaction, or the name of a type.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Transaction {
    /// The start of the commit record.
    pub(super) commit: Lsn,
    pub(super) committed_ms: i64,
    pub(super) xid: u32,
}

/// A table as it was when the following changes were made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Relation {
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    pub(super) has_full_identity: bool,
    pub(super) columns: Vec<Attribute>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attribute {
    pub(super) name: String,
    pub(super) is_identity: bool,
    pub(super) type_oid: u32,
    pub(super) type_modifier: i32,
}

/// An insert has no old row, and a delete has no new row.
#[derive(Debug)]
pub(super) struct RowChange<'a> {
    pub(super) is_insert: bool,
    pub(super) old: Option<Tuple<'a>>,
    /// Whether `old` has all values. If not, the columns outside the key are null.
    pub(super) is_old_complete: bool,
    pub(super) new: Option<Tuple<'a>>,
}

/// The cells of a row, whose lengths have been checked.
#[derive(Debug, Clone)]
pub(super) struct Tuple<'a> {
    pub(super) count: usize,
    cells: Cursor<'a>,
}

/// Parses the contents of a `CopyData` message.
pub(super) fn parse(body: &[u8], is_cut: bool) -> Result<Output<'_>> {
    let mut cursor = Cursor(body);
    let kind = cursor.u8()?;
    let lsn = Lsn(cursor.u64()?);
    match kind {
        b'k' => return Ok(Output::Keepalive(lsn)),
        b'w' => cursor.take(16)?,
        _ => return Err(Error::malformed()),
    };
    Ok(match cursor.u8()? {
        b'B' => Output::Begin(Transaction {
            commit: Lsn(cursor.u64()?),
            committed_ms: cursor.u64()? as i64 / 1000 + EPOCH_MS,
            xid: cursor.u32()?,
        }),
        b'C' => {
            cursor.take(9)?;
            Output::Commit(Lsn(cursor.u64()?))
        }
        b'R' => Output::Relation(relation(cursor)?),
        tag @ (b'I' | b'U' | b'D') => {
            let relation = cursor.u32()?;
            let change = if is_cut { None } else { Some(row_change(tag, cursor)?) };
            Output::Row { relation, lsn, change }
        }
        b'T' => {
            let count = cursor.u32()?;
            let _options = cursor.u8()?;
            Output::Truncate {
                relations: (0..count).map(|_| cursor.u32()).collect::<Result<_>>()?,
                lsn,
            }
        }
        b'O' | b'Y' => Output::Other,
        _ => return Err(Error::malformed()),
    })
}

/// Appends a status update that confirms `lsn` and asks for a keepalive.
pub(super) fn write_status(lsn: Lsn, now_ms: i64, out: &mut BytesMut) {
    out.put_slice(b"d\0\0\0\x26r");
    for _written_flushed_and_applied in 0..3 {
        out.put_u64(lsn.0);
    }
    out.put_i64((now_ms - EPOCH_MS) * 1000);
    out.put_u8(1);
}

fn relation(mut cursor: Cursor<'_>) -> Result<Relation> {
    let oid = cursor.u32()?;
    let schema = cursor.string()?;
    let name = cursor.string()?;
    let has_full_identity = cursor.u8()? == b'f';
    let columns = (0..cursor.u16()?).map(|_| {
        Ok(Attribute {
            is_identity: cursor.u8()? & 1 == 1,
            name: cursor.string()?,
            type_oid: cursor.u32()?,
            type_modifier: cursor.u32()? as i32,
        })
    });
    Ok(Relation { oid, schema, name, has_full_identity, columns: columns.collect::<Result<_>>()? })
}

fn row_change(tag: u8, mut cursor: Cursor<'_>) -> Result<RowChange<'_>> {
    let kind = cursor.u8()?;
    let first = Some(tuple(&mut cursor)?);
    let (old, new) = match (tag, kind) {
        (b'I' | b'U', b'N') => (None, first),
        (b'D', b'K' | b'O') => (first, None),
        (b'U', b'K' | b'O') if cursor.u8()? == b'N' => (first, Some(tuple(&mut cursor)?)),
        _ => return Err(Error::malformed()),
    };
    Ok(RowChange { is_insert: tag == b'I', old, is_old_complete: kind == b'O', new })
}

fn tuple<'a>(cursor: &mut Cursor<'a>) -> Result<Tuple<'a>> {
    let tuple = Tuple { count: cursor.u16()?.into(), cells: *cursor };
    for _ in 0..tuple.count {
        cell(cursor)?;
    }
    Ok(tuple)
}

fn cell<'a>(cursor: &mut Cursor<'a>) -> Result<Cell<'a>> {
    match cursor.u8()? {
        b'n' => Ok(Cell::Null),
        b'u' => Ok(Cell::Unchanged),
        b't' => cursor.value()?.map(Cell::Text).ok_or_else(Error::malformed),
        _ => Err(Error::malformed()),
    }
}

impl<'a> Iterator for Tuple<'a> {
    type Item = Cell<'a>;

    fn next(&mut self) -> Option<Cell<'a>> {
        self.count = self.count.checked_sub(1)?;
        cell(&mut self.cells).ok()
    }
}

#[test]
fn an_update_is_parsed_and_every_shortened_one_is_an_error() {
    let update = b"U\0\0\x40\0K\0\x02t\0\0\0\x011nN\0\x02t\0\0\0\x012u";
    let body = [b"w".as_slice(), &[0; 24], update].concat();
    let Ok(Output::Row { relation: 16384, change: Some(change), .. }) = parse(&body, false) else {
        panic!("no change of a row");
    };
    assert_eq!(change.old.unwrap().collect::<Vec<_>>(), [Cell::Text(b"1"), Cell::Null]);
    assert_eq!(change.new.unwrap().collect::<Vec<_>>(), [Cell::Text(b"2"), Cell::Unchanged]);
    assert!((0..body.len()).all(|end| parse(&body[..end], false).is_err()));
}
