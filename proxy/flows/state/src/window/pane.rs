//! The content of one pane or session in the store: adds an event to it, and reads the values of a result.

use std::fmt::Debug;

use json::big_decimal::BigDecimal;

use super::aggregate::{Aggregate, Function, Partial, percentile};
use crate::codec::{self, Reader, Writer};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, Order};
use crate::number;
use crate::payload::Sample;
use crate::store::Store;
use crate::value;

/// Limit (Flow state): `fields` or `columns` of a window. The `columns` are those of the table
/// `events` in a query.
pub const FIELDS_MAX: usize = 100;
/// The member of a result that lists the fields which lack events, because they were added while the window was open.
pub const PARTIAL_FIELD: &str = "partial";
/// The pane of a running total.
pub(super) const TOTAL: i64 = 0;
/// In a head, this byte and the index of an incomplete aggregate follow the partial results.
const INCOMPLETE: u8 = 4;

/// The data that a window keeps.
#[derive(Debug, Clone)]
pub enum Content {
    /// At most [`FIELDS_MAX`] aggregates.
    Fields(Vec<Aggregate>),
    /// One row for each event, with all values of its sample, for a [`Select`].
    Rows,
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
    /// A bit for each aggregate that lacks some of the events.
    incomplete: u128,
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
            incomplete: 0,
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
            incomplete: 0,
        };
        while !reader.0.is_empty() {
            if let [INCOMPLETE, index @ ..128, rest @ ..] = reader.0 {
                (head.incomplete, reader.0) = (head.incomplete | 1 << index, rest);
            } else {
                head.partials.push(Partial::read(reader)?);
            }
        }
        Ok(head)
    }

    /// Whether an aggregate lacks some of the events of the pane.
    fn is_incomplete(&self, index: usize) -> bool {
        self.events > 0 && index >= self.partials.len() || self.incomplete >> index & 1 != 0
    }

    /// Whether the aggregates prove that a row was subtracted which had not been added.
    pub(super) fn is_impossible(&self) -> bool {
        let mut partials = self.partials.iter().enumerate();
        partials.any(|(index, partial)| partial.is_impossible() && !self.is_incomplete(index))
    }

    fn to_bytes(&self) -> Vec<u8> {
        let mut record = Vec::with_capacity(64);
        record.unsigned(self.events);
        record.unsigned(self.item_bytes as u64);
        record.signed(self.first_ms);
        record.signed(self.last_ms);
        record.bytes(self.first_id.as_bytes());
        self.partials.iter().for_each(|partial| partial.write(&mut record));
        for index in (0..self.partials.len()).filter(|index| self.is_incomplete(*index)) {
            record.extend([INCOMPLETE, index as u8]);
        }
        record
    }
}

/// The entries that add an event to a pane. They are computed first, so that a failing event changes nothing.
#[derive(Debug)]
pub(super) struct Addition {
    head: Vec<u8>,
    pub(super) is_impossible: bool,
    /// An item without a value is removed.
    items: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Addition {
    pub(super) fn store(self, store: &mut Store, head_entry: &[u8]) {
        store.put(head_entry, &self.head);
        for (entry, value) in self.items {
            match value {
                Some(value) => store.put(&entry, &value),
                None => _ = store.remove(&entry),
            }
        }
    }
}

impl Content {
    pub(super) fn aggregates(&self) -> &[Aggregate] {
        match self {
            Self::Fields(aggregates) => aggregates,
            Self::Rows => &[],
        }
    }

    /// `pane` is `None` for a running total.
    pub(super) fn add<'a>(
        &self,
        context: &Context<'_>,
        pane: Option<i64>,
        mut head: Head<'a>,
        sample: &Sample<'a>,
        order: &'a Order,
    ) -> Result<Addition, Error> {
        let mut items = Vec::new();
        let is_total = pane.is_none();
        let pane = pane.unwrap_or(TOTAL);
        let item = |list: usize, name: &[u8]| layout::item(context.key, pane, &[list as u8], name);
        for (index, aggregate) in self.aggregates().iter().enumerate() {
            // A sample from before the aggregate was added lacks its value.
            let is_unknown = aggregate.input.is_some_and(|input| input >= sample.values.len());
            head.incomplete |= u128::from(is_unknown || head.is_incomplete(index)) << index;
        }
        head.events += 1;
        head.partials.resize(self.aggregates().len(), Partial::Empty);
        for (index, aggregate) in self.aggregates().iter().enumerate() {
            let function = aggregate.function;
            let partial = aggregate.partial(&sample.values, order)?;
            let partial = if sample.subtracts { partial.negated() } else { partial };
            head.partials[index].merge(partial, function);
            let Some(json) = aggregate.value(&sample.values) else { continue };
            if function == Function::Collect {
                head.item_bytes += json.len() + 1;
                items.push((item(index, order), Some(json.into())));
            } else if function.has_items() {
                let written = value::normalized(json);
                // A total counts its members as they arrive, so equal numbers must share an entry. An entry that exists
                // in another spelling stays in use.
                let is_stored = || context.store.get(&item(index, written.as_bytes())).is_some();
                let plain = is_total.then(|| value::with_plain_numbers(&written));
                let plain = plain.filter(|plain| *plain != written && !is_stored());
                let json: &str = plain.as_deref().unwrap_or(&written);
                let entry = item(index, json.as_bytes());
                let old = context.store.get(&entry).map_or(Ok(0), occurrences)?;
                let new = match function {
                    _ if sample.subtracts => old.saturating_sub(1),
                    Function::Distinct | Function::CountDistinct if !is_total => 1,
                    _ => old + 1,
                };
                let change = i64::from(new > 0) - i64::from(old > 0);
                let bytes = change as isize * (json.len() + 1).cast_signed();
                head.item_bytes = head.item_bytes.saturating_add_signed(bytes);
                // A total has a result after each event, so it cannot count its set each time.
                if is_total && function == Function::CountDistinct {
                    head.partials[index].merge(Partial::Count(change), function);
                }
                let mut value = Vec::new();
                if new > 1 {
                    value.unsigned(new);
                }
                items.extend((new != old).then(|| (entry, (new > 0).then_some(value))));
            }
        }
        if let Self::Rows = self {
            let row = array(sample.values.iter().map(|value| value.unwrap_or("null")));
            head.item_bytes += row.len() + 1;
            items.push((item(0, order), Some(row.into_bytes())));
        }
        Ok(Addition {
            head: head.to_bytes(),
            is_impossible: is_total && head.is_impossible(),
            items,
        })
    }

    pub(super) fn remove(&self, context: &mut Context<'_>, pane: i64) {
        context.store.remove(&layout::head(context.key, pane));
        let has_items = |aggregate: &Aggregate| aggregate.function.has_items();
        if matches!(self, Self::Rows) || self.aggregates().iter().any(has_items) {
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
        let mut is_incomplete = vec![false; aggregates.len()];
        for pane in self.numbers {
            let head = self.store.get(&layout::head(self.key, *pane)).ok_or(Error::Damaged)?;
            let head = Head::read(head)?;
            let merged = partials.iter_mut().zip(aggregates);
            (0..).zip(&mut is_incomplete).for_each(|(index, it)| *it |= head.is_incomplete(index));
            for ((merged, aggregate), partial) in merged.zip(head.partials) {
                merged.merge(partial, aggregate.function);
            }
        }
        let mut members = String::with_capacity(32 * aggregates.len());
        let mut incomplete = Vec::new();
        let mut fields: Vec<_> = aggregates.iter().zip(partials).enumerate().collect();
        fields.sort_by_key(|(_, (aggregate, _))| aggregate.position);
        for (index, (aggregate, partial)) in fields {
            let json = match aggregate.function {
                Function::CountDistinct if !matches!(partial, Partial::Empty) => {
                    partial.to_json(Function::CountDistinct)
                }
                function if function.has_items() && !with_items => continue,
                Function::Percentile(percent) => percentile(self.numbers(index)?, percent)
                    .map_or_else(|| "null".to_owned(), |number| number.to_string()),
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
            incomplete.extend(is_incomplete[index].then(|| json::quoted(&aggregate.name)));
        }
        if !incomplete.is_empty() {
            members += &format!(r#","{PARTIAL_FIELD}":[{}]"#, incomplete.join(","));
        }
        Ok(members)
    }

    /// The collected values or rows, in the order of their events.
    pub(super) fn list(&self, list: usize) -> Result<Vec<&'a str>, Error> {
        self.items(list).map(|(_, json)| codec::text(json)).collect()
    }

    /// Equal numbers are one member, as they are one key. It has the shortest of their spellings.
    fn set(&self, list: usize) -> Result<Vec<&'a str>, Error> {
        let member = |json: &'a str| (value::with_plain_numbers(json), json.len(), json);
        let members = self.items(list).map(|(json, _)| codec::text(json).map(member));
        let mut members = members.collect::<Result<Vec<_>, _>>()?;
        members.sort_unstable();
        members.dedup_by(|a, b| a.0 == b.0);
        Ok(members.into_iter().map(|(.., json)| json).collect())
    }

    fn numbers(&self, list: usize) -> Result<Vec<(BigDecimal, u64)>, Error> {
        let number = |(json, count)| {
            Ok((number::parse(codec::text(json)?).ok_or(Error::Damaged)?, occurrences(count)?))
        };
        self.items(list).map(number).collect()
    }

    fn items(&self, list: usize) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let Self { store, key, numbers } = *self;
        numbers
            .iter()
            .flat_map(move |pane| store.under(layout::item(key, *pane, &[list as u8], &[])))
    }
}

/// How often a member of a set has occurred. An empty value stands for once.
fn occurrences(value: &[u8]) -> Result<u64, Error> {
    if value.is_empty() { Ok(1) } else { Reader(value).unsigned() }
}

pub(super) fn array<'a>(values: impl IntoIterator<Item = &'a str>) -> String {
    let mut array = String::from('[');
    for (index, json) in values.into_iter().enumerate() {
        array.push_str(if index == 0 { "" } else { "," });
        array.push_str(json);
    }
    array + "]"
}
