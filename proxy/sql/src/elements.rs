//! The table that replaces `json_each` for JSON that is known to be valid. It walks through the text, whereas SQLite
//! would convert the whole document, print each element, and parse that again for each field.

#![expect(unsafe_code, reason = "rusqlite's traits for virtual tables are unsafe")]

use std::borrow::Cow;
use std::ffi::{CStr, CString, c_int};
use std::ops::Range;

use json::scan::{next_token, value_end};
use rusqlite::types::ValueRef;
use rusqlite::vtab::{
    Context, Filters, IndexConstraintOp, IndexInfo, Module, VTab, VTabConnection, VTabCursor,
};
use rusqlite::{Connection, Result, ffi};

use crate::path::Path;
use crate::rewrite::{self, ATOM, ELEMENT, ELEMENTS, JsonField};
use crate::value::Value;

/// The indexes of the columns. The first is the argument, and the two for atoms precede the fields.
const KEY: usize = 1;
const VALUE: usize = 2;
const FIRST_FIELD: usize = 5;

/// The table gets a hidden column for each field of an element.
pub(crate) fn register(connection: &Connection, fields: &[JsonField]) -> Result<()> {
    const MODULE: Module<Table> = Module::eponymous_only_module();
    connection.create_module(ELEMENTS, &MODULE, Some(fields.to_vec()))
}

#[repr(C)]
struct Table {
    base: ffi::sqlite3_vtab,
    paths: Vec<Path>,
}

// SAFETY: Only `base` is not `Send`. Its pointers belong to the connection, with which the table moves.
unsafe impl Send for Table {}

// SAFETY: The struct is `repr(C)` and begins with `sqlite3_vtab`.
unsafe impl VTab for Table {
    type Aux = Vec<JsonField>;
    type Cursor<'a> = Cursor<'a>;

    fn connect(
        _: &mut VTabConnection,
        aux: Option<&Self::Aux>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> Result<(Cow<'static, CStr>, Self)> {
        let fields = aux.expect("the module was registered with its fields");
        let mut schema = format!("CREATE TABLE x(_json HIDDEN, key, value, atom, {ATOM} HIDDEN");
        let mut paths = Vec::new();
        for (index, field) in fields.iter().enumerate().filter(|(_, it)| it.column == ELEMENT) {
            schema += &format!(", {} HIDDEN", rewrite::column_name(index));
            paths.push(field.path.clone());
        }
        let schema = CString::new(schema + ")")?;
        Ok((schema.into(), Self { base: ffi::sqlite3_vtab::default(), paths }))
    }

    fn best_index(&self, info: &mut IndexInfo) -> Result<bool> {
        let argument = info.constraints().position(|it| {
            it.column() == 0
                && it.is_usable()
                && it.operator() == IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ
        });
        let Some(argument) = argument else { return Ok(false) };
        info.constraint_usage(argument).set_argv_index(1);
        info.constraint_usage(argument).set_omit(true);
        info.set_estimated_cost(1.0);
        Ok(true)
    }

    fn open(&self) -> Result<Cursor<'_>> {
        let base = ffi::sqlite3_vtab_cursor::default();
        Ok(Cursor { base, paths: &self.paths, json: Vec::new(), index: 0, key: 0..0, value: 0..0 })
    }
}

#[repr(C)]
struct Cursor<'t> {
    base: ffi::sqlite3_vtab_cursor,
    paths: &'t [Path],
    /// The argument, without white space before it. A scalar is its own only element.
    json: Vec<u8>,
    index: i64,
    /// The places of the current element in `json`. The value is empty at the end.
    key: Range<usize>,
    value: Range<usize>,
}

impl Cursor<'_> {
    /// Moves to the first element after this position.
    fn advance(&mut self, position: usize) {
        let json = self.json.as_slice();
        let mut start = next_token(json, position);
        if matches!(json.get(start), None | Some(b'}' | b']')) {
            self.value = 0..0;
            return;
        }
        if json.starts_with(b"{") {
            self.key = start..value_end(json, start);
            start = next_token(json, self.key.end);
        }
        self.value = start..value_end(json, start);
    }

    fn part(&self, range: &Range<usize>) -> &[u8] {
        self.json.get(range.clone()).unwrap_or_default()
    }
}

// SAFETY: The struct is `repr(C)` and begins with `sqlite3_vtab_cursor`.
unsafe impl VTabCursor for Cursor<'_> {
    fn filter(&mut self, _: c_int, _: Option<&CStr>, arguments: &Filters<'_>) -> Result<()> {
        self.json.clear();
        if let ValueRef::Text(json) = arguments[0].get_raw() {
            self.json.extend_from_slice(json);
        }
        self.index = 0;
        self.advance(usize::from(is_nested(&self.json)));
        Ok(())
    }

    fn next(&mut self) -> Result<()> {
        self.index += 1;
        self.advance(self.value.end);
        Ok(())
    }

    fn eof(&self) -> bool {
        self.value.is_empty()
    }

    fn column(&self, context: &mut Context, index: c_int) -> Result<()> {
        let element = self.part(&self.value);
        context.set_result(match index as usize {
            KEY if self.json.starts_with(b"{") => value_of(self.part(&self.key)),
            KEY if self.json.starts_with(b"[") => Value::Integer(self.index),
            0 | KEY => Value::Null,
            VALUE => value_of(element),
            column if column >= FIRST_FIELD && is_nested(element) => {
                self.paths[column - FIRST_FIELD].extract(element)
            }
            column if column >= FIRST_FIELD || is_nested(element) => Value::Null,
            _ => value_of(element),
        })
    }

    fn rowid(&self) -> Result<i64> {
        Ok(self.index)
    }
}

fn is_nested(json: &[u8]) -> bool {
    matches!(json.first(), Some(b'{' | b'['))
}

fn value_of(json: &[u8]) -> Value<'_> {
    Value::of_json(str::from_utf8(json).unwrap_or_default())
}
