//! The entry points of the fuzz targets. Each function returns `None` or `false` unless the input was decoded.

use cdc::{Envelope, Row};

use crate::binlog::cursor::Cursor;
use crate::binlog::gtid::GtidSet;
use crate::binlog::rows::{RowEvent, image};
use crate::binlog::statement::Statement;
use crate::binlog::table_map::{Dialect, Hints, TableMap, head};

/// One collation for each way in which text is decoded.
const COLLATIONS: [(usize, &str); 7] = [
    (4, "cp850"),
    (8, "latin1"),
    (28, "gbk"),
    (45, "utf8mb4"),
    (54, "utf16"),
    (60, "utf32"),
    (63, "binary"),
];

/// Reads a table map and a row event, and passes the JSON of each value to `check`.
pub fn rows(
    is_mariadb: bool,
    map: &[u8],
    event_type: u8,
    event: &[u8],
    check: fn(&str),
) -> Option<()> {
    let charsets = COLLATIONS.into_iter().map(|(id, name)| (id, name.to_owned())).collect();
    let map =
        TableMap::parse(head(map).ok()?.2, &Dialect { is_mariadb, charsets }, &Hints::NONE).ok()?;
    let images = RowEvent::of(event_type)?.images(event, &map).ok()?;
    let mut input = Cursor(&images);
    let mut row = Row::new(Envelope::Debezium);
    while !input.is_empty() {
        for (column, value) in map.columns.iter().zip(image(&mut input, &map).ok()?) {
            let Some(value) = value else { continue };
            row.clear();
            column.kind.write(&value, &mut row)?;
            check(row.get(0).unwrap_or_default());
        }
    }
    Some(())
}

/// The text of a document in binary JSON.
pub fn json(document: &[u8]) -> Option<String> {
    crate::binlog::json::text(document).ok()
}

/// Classifies the statement of a query event.
pub fn statement(event: &[u8], is_compressed: bool) -> bool {
    Statement::of_event(event, 0, is_compressed, &Dialect::default()).is_ok()
}

/// The normal form of a set of GTIDs.
pub fn gtids(text: &str) -> Option<String> {
    GtidSet::parse(text).ok().map(String::from)
}
