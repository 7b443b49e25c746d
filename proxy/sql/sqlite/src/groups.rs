//! A hash table that keeps rows away from SQLite's sorter. [`crate::grouping`] joins it to the tables of a query.
//!
//! The table passes on the first row of each group, and each row that may change a minimum or a maximum. It adds the
//! other rows to the totals of their group, which the aggregates fetch at their end. When it is full, it passes on all
//! rows of further groups. SQLite still forms the groups of the result, so keys with different bytes may be equal there.

#![expect(unsafe_code, reason = "rusqlite's traits for virtual tables are unsafe")]

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::ffi::{CStr, CString, c_int};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rusqlite::functions::{self, Aggregate};
use rusqlite::types::{Value, ValueRef};
use rusqlite::vtab::{Context, Filters, IndexInfo, Module, VTab, VTabConnection, VTabCursor};
use rusqlite::{Connection, Result, ffi};

use crate::budget;
use crate::exact::{Number, SharedNumbers};
use crate::functions::FLAGS;
use crate::sum::{KINDS, Kind, Total};

pub(crate) const TABLE: &str = "ferromq_groups";
/// The column with the index of a group's first state. It is NULL except in the first row of the group.
pub(crate) const GROUP: &str = "ferromq_group";
/// SQLite would compare further arguments with the columns of the table.
pub(crate) const ARGUMENTS_MAX: usize = 16;

/// Beyond this memory, the rows of further groups are sorted.
const TABLE_BYTES_MAX: usize = 32 << 20;
/// The rows with a longer key are sorted.
const KEY_BYTES_MAX: usize = 4096;
/// A longer minimum or maximum is not remembered.
const EXTREME_BYTES_MAX: usize = 128;
/// About the memory of an entry without its key, and of a state, with the spare room of their collections.
const ENTRY_BYTES: usize = 80;
const STATE_BYTES: usize = 192;

/// The arguments of the table: first the keys, and then a value for each role.
pub(crate) struct Layout {
    pub(crate) keys: usize,
    pub(crate) roles: Vec<Role>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Total(Kind),
    /// A value with this order replaces the present one.
    Extreme(Ordering),
}

/// Registers the table, and an aggregate such as `ferromq_sum(value, group, index of the role)` for each kind of total.
pub(crate) fn register(
    connection: &Connection,
    numbers: &SharedNumbers,
    layout: Layout,
) -> Result<()> {
    const MODULE: Module<Table> = Module::eponymous_only_module();

    let groups = Groups {
        layout,
        numbers: numbers.clone(),
        starts: HashMap::new(),
        states: Vec::new(),
        key: Vec::new(),
        bytes: 0,
    };
    let groups = SharedGroups(Arc::new(Mutex::new(groups)));
    for (name, kind) in KINDS {
        let name = format!("ferromq_{name}");
        let merge = Merge { kind, numbers: numbers.clone(), groups: groups.clone() };
        connection.create_aggregate_function(name.as_str(), 3, FLAGS, merge)?;
    }
    connection.create_module(TABLE, &MODULE, Some(groups))
}

struct Groups {
    layout: Layout,
    numbers: SharedNumbers,
    /// The index of the first state for each key. A group has one state for each role.
    starts: HashMap<Box<[u8]>, usize>,
    states: Vec<State>,
    /// The key of the current row.
    key: Vec<u8>,
    bytes: usize,
}

enum State {
    /// The rows that were not passed on.
    Total(Kind, Total),
    /// The value of a row that was passed on, or NULL.
    Extreme(Ordering, Value),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Absorbed,
    Passed,
    /// The row is passed on, and begins the group whose first state has this index.
    First(usize),
}

impl Groups {
    fn add(&mut self, arguments: &Filters<'_>) -> Outcome {
        let keys = self.layout.keys;
        self.key.clear();
        if !arguments.iter().take(keys).all(|value| append(value, &mut self.key)) {
            return Outcome::Passed;
        }
        let known = self.starts.get(self.key.as_slice()).copied();
        let Some(start) = known.or_else(|| self.insert()) else { return Outcome::Passed };

        let states = &mut self.states[start..start + self.layout.roles.len()];
        let mut is_needed = false;
        for (index, state) in (keys..).zip(states.iter_mut()) {
            if let State::Extreme(order, extreme) = state {
                is_needed |= may_replace(extreme, *order, arguments[index].get_raw());
            }
        }
        match known {
            None => return Outcome::First(start),
            Some(_) if is_needed => return Outcome::Passed,
            Some(_) => {}
        }

        for (index, state) in (keys..).zip(states) {
            if let State::Total(kind, total) = state {
                total.add(*kind, arguments[index].get_raw(), 1, &self.numbers);
            }
        }
        Outcome::Absorbed
    }

    /// Begins a group for the current key, unless the table is full.
    fn insert(&mut self) -> Option<usize> {
        let bytes = ENTRY_BYTES + self.key.len() + STATE_BYTES * self.layout.roles.len();
        if self.bytes + bytes > TABLE_BYTES_MAX || !budget::grant(bytes) {
            return None;
        }
        self.bytes += bytes;

        let start = self.states.len();
        self.starts.insert(self.key.as_slice().into(), start);
        self.states.extend(self.layout.roles.iter().map(|role| match *role {
            Role::Total(kind) => State::Total(kind, Total::default()),
            Role::Extreme(order) => State::Extreme(order, Value::Null),
        }));
        Some(start)
    }
}

/// Appends a value with its type and its length. Returns false if the key would be too long.
fn append(value: ValueRef<'_>, key: &mut Vec<u8>) -> bool {
    let (kind, word, bytes): (u8, u64, &[u8]) = match value {
        ValueRef::Null => (0, 0, &[]),
        ValueRef::Integer(integer) => (1, integer.cast_unsigned(), &[]),
        ValueRef::Real(float) => (2, float.to_bits(), &[]),
        ValueRef::Text(text) => (3, text.len() as u64, text),
        ValueRef::Blob(blob) => (4, blob.len() as u64, blob),
    };
    if key.len() + bytes.len() > KEY_BYTES_MAX {
        return false;
    }
    key.push(kind);
    key.extend_from_slice(&word.to_le_bytes());
    key.extend_from_slice(bytes);
    true
}

/// Returns false if `min` or `max` would ignore the value, and otherwise remembers it. The order of texts depends on a
/// collation, but [`crate::ranking`] turns most values into blobs.
fn may_replace(extreme: &mut Value, order: Ordering, value: ValueRef<'_>) -> bool {
    let is_ignored = match (value, &*extreme) {
        (ValueRef::Integer(new), Value::Integer(old)) => new.cmp(old) != order,
        (ValueRef::Blob(new), Value::Blob(old)) => new.cmp(old.as_slice()) != order,
        (ValueRef::Null, old) => !matches!(old, Value::Null),
        _ => false,
    };
    match value {
        _ if is_ignored => return false,
        ValueRef::Integer(new) => *extreme = Value::Integer(new),
        ValueRef::Blob(new) if new.len() <= EXTREME_BYTES_MAX => *extreme = Value::Blob(new.into()),
        _ => {}
    }
    true
}

/// SQL functions must be `Send`, although only one thread uses the lock.
#[derive(Clone)]
struct SharedGroups(Arc<Mutex<Groups>>);

impl SharedGroups {
    fn lock(&self) -> MutexGuard<'_, Groups> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An aggregate over the rows that were passed on, and over the totals of their groups.
struct Merge {
    kind: Kind,
    numbers: SharedNumbers,
    groups: SharedGroups,
}

#[derive(Default)]
struct Parts {
    passed: Total,
    /// The indexes of states. They are read at the end, because SQLite does not sort rows that arrive in order.
    states: Vec<usize>,
}

impl Aggregate<Parts, Option<Number>> for Merge {
    fn init(&self, _: &mut functions::Context<'_>) -> Result<Parts> {
        Ok(Parts::default())
    }

    fn step(&self, context: &mut functions::Context<'_>, parts: &mut Parts) -> Result<()> {
        parts.passed.add(self.kind, context.get_raw(0), 1, &self.numbers);
        if let (ValueRef::Integer(start), ValueRef::Integer(role)) =
            (context.get_raw(1), context.get_raw(2))
        {
            parts.states.push((start + role) as usize);
        }
        Ok(())
    }

    fn finalize(
        &self,
        _: &mut functions::Context<'_>,
        parts: Option<Parts>,
    ) -> Result<Option<Number>> {
        let Parts { passed: mut total, states } = parts.unwrap_or_default();
        let groups = self.groups.lock();
        for index in states {
            if let Some(State::Total(_, absorbed)) = groups.states.get(index) {
                total.merge(absorbed);
            }
        }
        Ok(total.result(self.kind, &self.numbers))
    }
}

#[repr(C)]
struct Table {
    base: ffi::sqlite3_vtab,
    groups: SharedGroups,
}

// SAFETY: Only `base` is not `Send`. Its pointers belong to the connection, with which the table moves.
unsafe impl Send for Table {}

// SAFETY: The struct is `repr(C)` and begins with `sqlite3_vtab`.
unsafe impl VTab for Table {
    type Aux = SharedGroups;
    type Cursor<'a> = Cursor<'a>;

    fn connect(
        _: &mut VTabConnection,
        aux: Option<&Self::Aux>,
        _: &str,
        _: &str,
        _: &str,
        _: &[&str],
    ) -> Result<(Cow<'static, CStr>, Self)> {
        let groups = aux.expect("the module was registered with its groups").clone();
        let mut schema = String::from("CREATE TABLE x(");
        for index in 0..ARGUMENTS_MAX {
            schema += &format!("ferromq_{index} HIDDEN, ");
        }
        // A rowid would hide an alias such as `oid`.
        schema += &format!("{GROUP} HIDDEN, PRIMARY KEY({GROUP})) WITHOUT ROWID");
        Ok((CString::new(schema)?.into(), Self { base: ffi::sqlite3_vtab::default(), groups }))
    }

    /// The only constraints are the arguments.
    fn best_index(&self, info: &mut IndexInfo) -> Result<bool> {
        if !info.constraints().all(|constraint| constraint.is_usable()) {
            return Ok(false);
        }
        for (constraint, mut usage) in info.constraints_and_usages() {
            usage.set_argv_index(constraint.column() + 1);
            usage.set_omit(true);
        }
        info.set_estimated_cost(1.0);
        info.set_estimated_rows(1);
        Ok(true)
    }

    fn open(&self) -> Result<Cursor<'_>> {
        let base = ffi::sqlite3_vtab_cursor::default();
        Ok(Cursor { base, groups: &self.groups, outcome: Outcome::Absorbed })
    }
}

/// It has one row, unless the arguments were absorbed.
#[repr(C)]
struct Cursor<'t> {
    base: ffi::sqlite3_vtab_cursor,
    groups: &'t SharedGroups,
    outcome: Outcome,
}

// SAFETY: The struct is `repr(C)` and begins with `sqlite3_vtab_cursor`.
unsafe impl VTabCursor for Cursor<'_> {
    fn filter(&mut self, _: c_int, _: Option<&CStr>, arguments: &Filters<'_>) -> Result<()> {
        self.outcome = self.groups.lock().add(arguments);
        Ok(())
    }

    fn next(&mut self) -> Result<()> {
        self.outcome = Outcome::Absorbed;
        Ok(())
    }

    fn eof(&self) -> bool {
        self.outcome == Outcome::Absorbed
    }

    fn column(&self, context: &mut Context, _: c_int) -> Result<()> {
        match self.outcome {
            Outcome::First(start) => context.set_result(start as i64),
            Outcome::Absorbed | Outcome::Passed => context.set_result(ValueRef::Null),
        }
    }

    fn rowid(&self) -> Result<i64> {
        Err(rusqlite::Error::ModuleError("the table has no rowid".to_owned()))
    }
}
