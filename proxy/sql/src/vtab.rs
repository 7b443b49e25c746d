//! The virtual table and its cursor, through which SQLite reads a source.

#![expect(unsafe_code, reason = "rusqlite's traits for virtual tables are unsafe")]

use std::borrow::Cow;
use std::cell::OnceCell;
use std::ffi::{CStr, CString, c_int};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::kafka::records::key_text;
use rusqlite::fallible_streaming_iterator::FallibleStreamingIterator as _;
use rusqlite::types::{Value as Owned, ValueRef};
use rusqlite::vtab::{
    Context, Filters, IndexConstraintOp, IndexInfo, Module, VTab, VTabConnection, VTabCursor,
};
use rusqlite::{Connection, Result, ffi};

use crate::error::Error;
use crate::message::as_text;
use crate::meter::Meter;
use crate::path;
use crate::plan::{Operator, Plan, Term, check_comparison};
use crate::rewrite::{self, JsonField};
use crate::row::Row;
use crate::source::{Body, Decoder, Order, Rows, Scan, Source};
use crate::tables::{Column, Field, Pushdown, TABLES, Table};
use crate::times;
use crate::value::Value;

/// The parts of a query that its tables share.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) source: Arc<dyn Source>,
    pub(crate) meter: Arc<Meter>,
    pub(crate) fields: Arc<[JsonField]>,
    pub(crate) has_pushdown: bool,
    /// The optional columns that the tables do not declare.
    pub(crate) omitted: Vec<&'static str>,
}

pub(crate) fn register(connection: &Connection, environment: &Environment) -> Result<()> {
    const MODULE: Module<VirtualTable> = Module::eponymous_only_module();
    for table in &TABLES {
        let aux = AssertUnwindSafe((table, environment.clone()));
        connection.create_module(table.name, &MODULE, Some(aux))?;
    }
    Ok(())
}

/// A declared column.
enum Slot {
    /// The argument of the table-valued function.
    Name,
    /// The primary key, by which SQLite removes duplicates when it splits an `OR` into several scans.
    Identity,
    Column(&'static Column),
    Extracted(Field, JsonField),
}

impl Slot {
    fn is_of_content(&self) -> bool {
        match self {
            Self::Name | Self::Identity => false,
            Self::Column(column) => !matches!(
                column.field,
                Field::Broker | Field::Queue | Field::Offset | Field::StoredMs
            ),
            Self::Extracted(..) => true,
        }
    }
}

#[repr(C)]
struct VirtualTable {
    base: ffi::sqlite3_vtab,
    table: &'static Table,
    environment: Environment,
    slots: Vec<Slot>,
    /// SQLite passes the index of the chosen plan to the cursor.
    plans: Mutex<Vec<Plan>>,
}

// SAFETY: Only `base` is not `Send`. Its pointers belong to the connection, with which the table moves.
unsafe impl Send for VirtualTable {}

// SAFETY: The struct is `repr(C)` and begins with `sqlite3_vtab`.
unsafe impl VTab for VirtualTable {
    type Aux = AssertUnwindSafe<(&'static Table, Environment)>;
    type Cursor<'a> = Cursor<'a>;

    fn connect(
        _: &mut VTabConnection,
        aux: Option<&Self::Aux>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> Result<(Cow<'static, CStr>, Self)> {
        let (table, environment) = aux.expect("the module was registered with its table").0.clone();
        let mut slots = vec![Slot::Name, Slot::Identity];
        let mut schema = String::from("CREATE TABLE x(_name HIDDEN, _row TEXT HIDDEN");
        let is_omitted =
            |column: &Column| column.is_optional && environment.omitted.contains(&column.name);
        for column in table.columns().filter(|column| !is_omitted(column)) {
            let hidden = if column.is_hidden { " HIDDEN" } else { "" };
            schema += &format!(", \"{}\" {}{hidden}", column.name, column.kind.declared());
            if column.field == Field::Attribute("time") {
                schema += &format!(" COLLATE {}", times::COLLATION);
            }
            slots.push(Slot::Column(column));
        }
        for (index, field) in environment.fields.iter().enumerate() {
            let Some(column) = table.columns().find(|it| it.name == field.column) else { continue };
            schema += &format!(", {} HIDDEN", rewrite::column_name(index));
            slots.push(Slot::Extracted(column.field, field.clone()));
        }
        let schema = CString::new(schema + ", PRIMARY KEY(_row)) WITHOUT ROWID")?;
        let base = ffi::sqlite3_vtab::default();
        let plans = Mutex::default();
        Ok((schema.into(), Self { base, table, environment, slots, plans }))
    }

    /// `LIMIT` is ignored, because SQLite offers it even if it still has to filter or sort.
    fn best_index(&self, info: &mut IndexInfo) -> Result<bool> {
        let Some(name) = self.name_constraint(info)? else { return Ok(false) };
        info.constraint_usage(name).set_argv_index(1);
        info.constraint_usage(name).set_omit(true);
        let terms = self.terms(info)?;
        let order_bys: Vec<_> = info
            .order_bys()
            .map(|it| (self.pushdown(it.column()), it.is_order_by_desc()))
            .collect();
        let order = match order_bys[..] {
            _ if !self.environment.has_pushdown => Order::Any,
            [(Some(Pushdown::Time), false)] => Order::Ascending,
            [(Some(Pushdown::Time), true)] => Order::Descending,
            _ => Order::Any,
        };
        let key = (0..63).find(|index| self.pushdown(*index) == Some(Pushdown::Key));
        let has_key = key.is_some_and(|index| info.col_used() & (1 << index) != 0);
        // The last bit stands for all further columns.
        let needs_content = (0_u32..).zip(&self.slots).any(|(index, slot)| {
            slot.is_of_content() && info.col_used() & (1 << index.min(63)) != 0
        });
        let plan = Plan { terms, order, has_key, needs_content };
        info.set_order_by_consumed(order != Order::Any);
        info.set_estimated_cost(plan.rows());
        info.set_estimated_rows(plan.rows() as i64);
        let mut plans = self.plans.lock();
        let index = plans.iter().position(|it| *it == plan).unwrap_or_else(|| {
            plans.push(plan);
            plans.len() - 1
        });
        info.set_idx_num(index as c_int);
        Ok(true)
    }

    fn open(&self) -> Result<Cursor<'_>> {
        Ok(Cursor { base: ffi::sqlite3_vtab_cursor::default(), table: self, scan: None, row: None })
    }
}

impl VirtualTable {
    fn column(&self, index: c_int) -> Option<&'static Column> {
        match self.slots.get(usize::try_from(index).ok()?)? {
            Slot::Column(column) => Some(*column),
            _ => None,
        }
    }

    fn pushdown(&self, index: c_int) -> Option<Pushdown> {
        self.column(index)?.pushdown
    }

    /// SQLite keeps only the text of an error, so the meter carries it.
    fn fail(&self, error: Error) -> rusqlite::Error {
        rusqlite::Error::ModuleError(self.environment.meter.stop(error).message)
    }

    /// The index of the constraint that is the table's argument. A literal name is checked before the query begins.
    fn name_constraint(&self, info: &IndexInfo) -> Result<Option<usize>> {
        let index = info.constraints().position(|it| {
            it.column() == 0
                && it.is_usable()
                && it.operator() == IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_EQ
        });
        if let Some(index) = index
            && let Some(ValueRef::Text(name)) = info.rhs_value(index)?
        {
            let name = String::from_utf8_lossy(name);
            self.environment.source.check(self.table.kind, &name).map_err(|it| self.fail(it))?;
        }
        Ok(index)
    }

    /// Chooses the constraints whose values the cursor receives after the name.
    fn terms(&self, info: &mut IndexInfo) -> Result<Vec<Term>> {
        let constraints: Vec<_> =
            info.constraints().map(|it| (it.column(), it.operator(), it.is_usable())).collect();
        let mut terms = Vec::new();
        for (index, (column, operator, is_usable)) in constraints.into_iter().enumerate() {
            let is_limit = matches!(
                operator,
                IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_LIMIT
                    | IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_OFFSET
            );
            let Some(column) = self.column(column).filter(|_| !is_limit) else { continue };
            let is_pattern = matches!(
                operator,
                IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_LIKE
                    | IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_GLOB
                    | IndexConstraintOp::SQLITE_INDEX_CONSTRAINT_REGEXP
            );
            if let Some(value) = info.rhs_value(index)?.filter(|_| !is_pattern) {
                check_comparison(column, value).map_err(|it| self.fail(it))?;
            }
            let Some(mut term) = Term::new(column, &operator) else { continue };
            if !is_usable || !info.collation(index)?.eq_ignore_ascii_case("BINARY") {
                continue;
            }
            if !self.environment.has_pushdown {
                continue;
            }
            if info.set_in_constraint(index, true)? {
                term.operator = Operator::In;
            }
            terms.push(term);
            info.constraint_usage(index).set_argv_index(terms.len() as c_int + 1);
        }
        Ok(terms)
    }

    fn scan(&self, plan: &Plan, arguments: &Filters<'_>) -> Result<Scan> {
        let ValueRef::Text(name) = arguments[0].get_raw() else {
            let Table { name, argument, .. } = self.table;
            let message =
                format!("the argument of {name}() must be the name of a {argument}, as text");
            return Err(self.fail(Error::invalid(message)));
        };
        let name = String::from_utf8_lossy(name).into_owned();
        let mut scan = Scan {
            order: plan.order,
            needs_content: plan.needs_content,
            ..Scan::all(self.table.kind, name)
        };
        for (index, term) in (1..).zip(&plan.terms) {
            let mut values = Vec::new();
            let column = self.table.columns().find(|it| it.pushdown == Some(term.pushdown));
            let mut add = |value: ValueRef<'_>| {
                values.push(owned(value));
                let checked = column.map_or(Ok(()), |column| check_comparison(column, value));
                checked.map_err(|it| self.fail(it))
            };
            if term.operator == Operator::In {
                let mut list = arguments.in_values(index)?;
                while let Some(value) = list.next()? {
                    add(value.get_raw())?;
                }
            } else {
                add(arguments[index].get_raw())?;
            }
            term.narrow(&mut scan, &values);
        }
        Ok(scan)
    }
}

fn owned(value: ValueRef<'_>) -> Owned {
    match value {
        ValueRef::Null => Owned::Null,
        ValueRef::Integer(integer) => Owned::Integer(integer),
        ValueRef::Real(float) => Owned::Real(float),
        ValueRef::Text(text) => Owned::Text(String::from_utf8_lossy(text).into_owned()),
        ValueRef::Blob(bytes) => Owned::Blob(bytes.to_vec()),
    }
}

#[repr(C)]
struct Cursor<'t> {
    base: ffi::sqlite3_vtab_cursor,
    table: &'t VirtualTable,
    scan: Option<OpenScan>,
    row: Option<CurrentRow>,
}

struct OpenScan {
    name: String,
    rows: Box<dyn Rows>,
    has_key: bool,
    decoder: Option<Arc<dyn Decoder>>,
}

impl OpenScan {
    /// The values of the column `key`. A Kafka record has at most one.
    fn keys(&self, row: &Row) -> Vec<String> {
        let Some(message) = row.message().filter(|message| message.is_record()) else {
            return row.keys();
        };
        let Some(key) = message.key() else { return Vec::new() };

        let decoder = self.decoder.as_ref().filter(|decoder| decoder.has_key_subject());
        let text = match decoder.and_then(|decoder| decoder.key_to_json(row, &key)) {
            // A string loses its quotes, so that it equals the text key with the same content.
            Some(Body::Json(json)) => serde_json::from_str(&json).unwrap_or(json),
            _ => as_text(&key).map_or_else(|| key_text(&key).into_owned(), str::to_owned),
        };
        vec![text]
    }

    fn key_json(&self, row: &Row) -> Option<String> {
        let key = row.message()?.key()?;
        match self.decoder.as_ref().and_then(|decoder| decoder.key_to_json(row, &key)) {
            Some(Body::Json(json)) => Some(json),
            Some(Body::Damaged) => None,
            None => as_text(&key).filter(|text| path::is_json(text)).map(str::to_owned),
        }
    }
}

struct CurrentRow {
    row: Row,
    /// The keys that have not been passed. The last one is current.
    keys: Vec<String>,
    /// The body if it is JSON. It is validated on first use.
    json: OnceCell<Option<Bytes>>,
}

// SAFETY: The struct is `repr(C)` and begins with `sqlite3_vtab_cursor`.
unsafe impl VTabCursor for Cursor<'_> {
    fn filter(&mut self, plan: c_int, _: Option<&CStr>, arguments: &Filters<'_>) -> Result<()> {
        (self.scan, self.row) = (None, None);
        let table = self.table;
        let source = &self.table.environment.source;
        let plan = table.plans.lock()[plan as usize].clone();
        let scan = table.scan(&plan, arguments)?;
        if scan.is_empty() {
            return source.check(scan.table, &scan.name).map_err(|it| table.fail(it));
        }
        let rows = source.scan(&scan).map_err(|it| table.fail(it))?;
        let decoder = source.decoder(scan.table, &scan.name);
        self.scan = Some(OpenScan { name: scan.name, rows, has_key: plan.has_key, decoder });
        self.next()
    }

    fn next(&mut self) -> Result<()> {
        if let Some(current) = self.row.as_mut().filter(|it| it.keys.len() > 1) {
            current.keys.pop();
            return Ok(());
        }
        self.row = None;
        let (table, Some(scan)) = (self.table, &mut self.scan) else { return Ok(()) };
        let row = table.environment.meter.check().and_then(|()| scan.rows.next());
        self.row = row.map_err(|it| table.fail(it))?.map(|row| {
            let keys = if scan.has_key { scan.keys(&row) } else { Vec::new() };
            CurrentRow { row, keys, json: OnceCell::new() }
        });
        Ok(())
    }

    fn eof(&self) -> bool {
        self.row.is_none()
    }

    fn column(&self, context: &mut Context, index: c_int) -> Result<()> {
        let (Some(scan), Some(current)) = (&self.scan, &self.row) else { return Ok(()) };
        let row = &current.row;
        let json = || self.json(scan, current);
        match &self.table.slots[index as usize] {
            Slot::Name => context.set_result(&scan.name),
            Slot::Identity => {
                let Row { broker, queue, offset, part, .. } = row;
                let name = &scan.name;
                let key = current.keys.len();
                context.set_result(format!("{name}:{broker}:{queue}:{offset}:{part}:{key}"))
            }
            Slot::Column(column) => match column.field {
                Field::Key => context.set_result(current.keys.last()),
                Field::KeyJson => context.set_result(scan.key_json(row)),
                Field::Partition => {
                    let partition = self.table.environment.source.partition(&scan.name, row);
                    context.set_result(partition.map_err(|error| self.table.fail(error))?)
                }
                Field::Body => context.set_result(json().map_or(ValueRef::Null, ValueRef::Text)),
                field => context.set_result(row.value(field)),
            },
            Slot::Extracted(Field::Body, part) => {
                context.set_result(json().map_or(Value::Null, |json| part.of(json)))
            }
            Slot::Extracted(Field::KeyJson, part) => {
                let json = scan.key_json(row);
                context
                    .set_result(json.as_ref().map_or(Value::Null, |json| part.of(json.as_bytes())))
            }
            Slot::Extracted(field, part) => match row.value(*field) {
                Value::Text(json) => context.set_result(part.of(json.as_bytes())),
                _ => context.set_result(Value::Null),
            },
        }
    }

    fn rowid(&self) -> Result<i64> {
        Err(rusqlite::Error::ModuleError("the table has no rowid".to_owned()))
    }
}

impl Cursor<'_> {
    fn json<'r>(&self, scan: &OpenScan, current: &'r CurrentRow) -> Option<&'r [u8]> {
        let json = current.json.get_or_init(|| {
            let body = match scan.decoder.as_ref().and_then(|it| it.to_json(&current.row)) {
                Some(Body::Json(json)) => return Some(json.into()),
                Some(Body::Damaged) => return None,
                None => current.row.body().cloned()?,
            };
            let is_json = std::str::from_utf8(&body).is_ok_and(path::is_json);
            if !is_json {
                self.table.environment.meter.count(|totals| totals.not_json += 1);
            }
            is_json.then_some(body)
        });
        json.as_deref()
    }
}
