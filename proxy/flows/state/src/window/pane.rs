//! The content of one pane or session in the store: adds an event to it, and reads the values of a result.

use std::fmt::Debug;

use super::aggregate::{Aggregate, Function, Partial};
use crate::codec::{self, Reader, Writer};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, KEY_STATE_BYTES_MAX, Order};
use crate::payload::Sample;
use crate::store::Store;
use crate::value;

/// The fields or columns of a window.
pub const FIELDS_MAX: usize = 100;
/// The rows of a window that has no key.
const UNKEYED_ROWS_BYTES_MAX: usize = 16 << 20;

/// The data that a window keeps.
#[derive(Debug, Clone)]
pub enum Content {
    /// At most [`FIELDS_MAX`] aggregates.
    Fields(Vec<Aggregate>),
    /// One row for each event, with all values of its sample, for a [`Select`].
    Rows { has_key: bool },
}

/// A query over the rows of a window.
pub trait Select: Debug {
    /// Each row is a JSON array, and each result is a JSON object.
    fn run(&mut self, rows: &[&str]) -> Result<Vec<String>, Error>;
}

/// The part of a pane that every event changes.
#[derive(Debug)]
pub(super) struct Head<'a> {
    pub(super) events: u64,
    /// The size of the pane's items.
    pub(super) item_bytes: usize,
    /// The times of a session's first and last event, and the id of its first event. Panes leave them empty.
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    pub(super) first_id: &'a str,
    partials: Vec<Partial<'a>>,
}

impl<'a> Head<'a> {
    pub(super) fn new(first_ms: i64, first_id: &'a str) -> Self {
        Self {
            events: 0,
            item_bytes: 0,
            first_ms,
            last_ms: first_ms,
            first_id,
            partials: Vec::new(),
        }
    }

    pub(super) fn read(record: &'a [u8]) -> Result<Self, Error> {
        let reader = &mut Reader(record);
        let mut head = Self {
            events: reader.unsigned()?,
            item_bytes: reader.size()?,
            first_ms: reader.signed()?,
            last_ms: reader.signed()?,
            first_id: reader.text()?,
            partials: Vec::new(),
        };
        while !reader.0.is_empty() {
            head.partials.push(Partial::read(reader)?);
        }
        Ok(head)
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut record = Vec::with_capacity(64);
        record.unsigned(self.events);
        record.unsigned(self.item_bytes as u64);
        record.signed(self.first_ms);
        record.signed(self.last_ms);
        record.bytes(self.first_id.as_bytes());
        self.partials.iter().for_each(|partial| partial.write(&mut record));
        record
    }
}

/// The entries that add an event to a pane. They are computed first, so that a failing event changes nothing.
#[derive(Debug)]
pub(super) struct Addition {
    head: Vec<u8>,
    items: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Addition {
    pub(super) fn store(self, store: &mut Store, head_entry: &[u8]) {
        store.put(head_entry, &self.head);
        for (entry, value) in self.items {
            store.put(&entry, &value);
        }
    }
}

impl Content {
    pub(super) fn aggregates(&self) -> &[Aggregate] {
        match self {
            Self::Fields(aggregates) => aggregates,
            Self::Rows { .. } => &[],
        }
    }

    pub(super) fn add<'a>(
        &self,
        context: &Context<'_>,
        pane: i64,
        mut head: Head<'a>,
        sample: &Sample<'a>,
        order: &'a Order,
    ) -> Result<Addition, Error> {
        let mut items = Vec::new();
        let item = |list: usize, name: &[u8]| layout::item(context.key, pane, &[list as u8], name);
        head.events += 1;
        head.partials.resize(self.aggregates().len(), Partial::Empty);
        for (index, aggregate) in self.aggregates().iter().enumerate() {
            let function = aggregate.function;
            head.partials[index].merge(aggregate.partial(&sample.values, order)?, function);
            let Some(json) = aggregate.value(&sample.values) else { continue };
            if function == Function::Collect {
                head.item_bytes += json.len() + 1;
                items.push((item(index, order), json.into()));
            } else if function.has_items() {
                let json = value::normalized(json);
                let entry = item(index, json.as_bytes());
                if context.store.get(&entry).is_none() {
                    head.item_bytes += json.len() + 1;
                    items.push((entry, Vec::new()));
                }
            }
        }
        if let Self::Rows { .. } = self {
            let row = array(sample.values.iter().map(|value| value.unwrap_or("null")));
            head.item_bytes += row.len() + 1;
            items.push((item(0, order), row.into_bytes()));
        }
        let limit = match self {
            Self::Rows { has_key: false } => UNKEYED_ROWS_BYTES_MAX,
            _ => KEY_STATE_BYTES_MAX,
        };
        let record = head.to_bytes();
        match head.item_bytes + record.len() {
            bytes if bytes > limit => Err(Error::TooLarge { bytes, limit }),
            _ => Ok(Addition { head: record, items }),
        }
    }

    pub(super) fn remove(&self, context: &mut Context<'_>, pane: i64) {
        context.store.remove(&layout::head(context.key, pane));
        let has_items = |aggregate: &Aggregate| aggregate.function.has_items();
        if matches!(self, Self::Rows { .. }) || self.aggregates().iter().any(has_items) {
            context.store.remove_prefix(&layout::item(context.key, pane, &[], &[]));
        }
    }
}

/// Consecutive panes of one key, in order.
#[derive(Debug)]
pub(super) struct Panes<'a> {
    pub(super) store: &'a Store,
    pub(super) key: &'a str,
    pub(super) numbers: &'a [i64],
}

impl<'a> Panes<'a> {
    /// The aggregates as members of a JSON object, each after a comma. Lists and sets appear only `with_items`.
    pub(super) fn fields(
        &self,
        aggregates: &[Aggregate],
        with_items: bool,
    ) -> Result<String, Error> {
        let mut partials = vec![Partial::Empty; aggregates.len()];
        for pane in self.numbers {
            let head = self.store.get(&layout::head(self.key, *pane)).ok_or(Error::Damaged)?;
            let merged = partials.iter_mut().zip(aggregates);
            for ((merged, aggregate), partial) in merged.zip(Head::read(head)?.partials) {
                merged.merge(partial, aggregate.function);
            }
        }
        let mut members = String::new();
        let mut fields: Vec<_> = aggregates.iter().zip(partials).enumerate().collect();
        fields.sort_by_key(|(_, (aggregate, _))| aggregate.position);
        for (index, (aggregate, partial)) in fields {
            let json = match aggregate.function {
                function if function.has_items() && !with_items => continue,
                Function::Collect => array(self.list(index)?),
                Function::CountDistinct => self.set(index)?.len().to_string(),
                Function::Distinct => {
                    let mut values = self.set(index)?;
                    values.sort_by_cached_key(|json| value::rank(json));
                    array(values)
                }
                function => partial.to_json(function),
            };
            members.push(',');
            json::write_text(&aggregate.name, &mut members);
            members.push(':');
            members.push_str(&json);
        }
        Ok(members)
    }

    /// The collected values or rows, in the order of their events.
    pub(super) fn list(&self, list: usize) -> Result<Vec<&'a str>, Error> {
        self.items(list).map(|(_, json)| codec::text(json)).collect()
    }

    fn set(&self, list: usize) -> Result<Vec<&'a str>, Error> {
        let values = self.items(list).map(|(json, _)| codec::text(json));
        let mut values = values.collect::<Result<Vec<_>, _>>()?;
        values.sort_unstable();
        values.dedup();
        Ok(values)
    }

    fn items(&self, list: usize) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let Self { store, key, numbers } = *self;
        numbers
            .iter()
            .flat_map(move |pane| store.under(layout::item(key, *pane, &[list as u8], &[])))
    }
}

pub(super) fn array<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    let mut array = String::from('[');
    for (index, json) in values.into_iter().enumerate() {
        array.push_str(if index == 0 { "" } else { "," });
        array.push_str(json);
    }
    array + "]"
}
