//! The tables in which the SQL targets of a flow keep copies of the tables of its source.

use std::sync::Arc;
use std::time::Duration;

use connector::{Asked, Copies, Database, Selection, Sink, SourceError, TableName, Tables};
use events::event::Event;
use remoting::clock;
use tokio::sync::Mutex;

use crate::backlog::Backlog;
use crate::outside::{self, INSPECTION_TIMEOUT};
use crate::shared::Instance;

/// A snapshot reads on while at most this many events wait for a copy, because every change must wait behind them.
const BACKLOG_EVENTS_MAX: i64 = 2048;
/// The source's changes wait meanwhile, so it gives up after this time and asks again later.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(1);
const POLL_PERIOD: Duration = Duration::from_millis(10);

/// The copy of one table at one target.
#[derive(Debug)]
pub(crate) struct Copy {
    pub(crate) target: String,
    pub(crate) table: TableName,
    /// Another table of the source, or another flow, whose rows go to the same table.
    pub(crate) shared_with: Option<String>,
    pub(crate) session: Box<dyn Tables>,
}

/// Gives a source the keys of the copies, so that its snapshots can remove rows.
#[derive(Debug)]
pub(crate) struct TargetCopies {
    instance: Arc<Instance>,
    /// The table that was asked for last, and its copies, each with the names that the key's columns have there.
    opened: Mutex<Option<(TableName, Vec<Keyed>)>>,
    /// The backlog of all copies, and that which must be delivered before the first keys of a copy are read.
    backlog: Mutex<Option<Backlog>>,
    earlier: Mutex<Option<Backlog>>,
}

type Keyed = (Copy, Vec<String>);

impl TargetCopies {
    pub(crate) fn new(instance: Arc<Instance>) -> Self {
        Self {
            instance,
            opened: Mutex::default(),
            backlog: Mutex::default(),
            earlier: Mutex::default(),
        }
    }

    /// Waits for room behind the events of the copies, or with `is_whole` until those that wait now are delivered.
    async fn await_backlog(&self, is_whole: bool) -> worker::Result<()> {
        let (mut slot, started) =
            (if is_whole { &self.earlier } else { &self.backlog }.lock().await, clock::instant());
        let mut backlog = match slot.take() {
            Some(backlog) => backlog,
            None => Backlog::of(&self.instance, None).await,
        };
        let room = BACKLOG_EVENTS_MAX * self.instance.flow.plan.targets().len() as i64;
        while !if is_whole {
            backlog.has_passed_first_ends().await?
        } else {
            backlog.length().await? <= room
        } {
            if started.elapsed() > BACKLOG_TIMEOUT {
                *slot = Some(backlog);
                return Err("a target has yet to write earlier events".into());
            }
            tokio::time::sleep(POLL_PERIOD).await;
        }
        *slot = Some(backlog).filter(|_| !is_whole);
        Ok(())
    }

    async fn open(&self, table: &TableName, key: &[String]) -> worker::Result<Vec<Keyed>> {
        let mut keyed = Vec::new();
        for mut copy in find(&self.instance, table).await? {
            let shape = copy.session.shape(&copy.table).await.map_err(|it| it.0)?;
            let names: Vec<String> =
                shape.into_iter().flat_map(|it| it.columns).map(|it| it.name).collect();
            let key: Option<_> = key.iter().map(|it| counterpart(&names, it).cloned()).collect();
            keyed.extend(key.filter(|_| copy.shared_with.is_none()).map(|key| (copy, key)));
        }
        Ok(keyed)
    }
}

impl Copies for TargetCopies {
    fn await_room(&self) -> Asked<'_, ()> {
        Box::pin(async { self.await_backlog(false).await.map_err(SourceError::new) })
    }

    fn targets<'a>(&'a self, table: &'a TableName, key: &'a [String]) -> Asked<'a, Vec<String>> {
        Box::pin(async move {
            let mut opened = self.opened.lock().await;
            let copies = match opened.take().filter(|(name, _)| name == table) {
                Some((_, copies)) => copies,
                None => {
                    let opening = outside::limited(INSPECTION_TIMEOUT, self.open(table, key)).await;
                    opening.and_then(|it| it).map_err(SourceError::new)?
                }
            };
            let names = copies.iter().map(|(copy, _)| copy.target.clone()).collect();
            // Reading the last keys closes the copies. Without any, the next snapshot must look for them again.
            *opened = Some((table.clone(), copies)).filter(|(_, copies)| !copies.is_empty());
            Ok(names)
        })
    }

    fn keys<'a>(
        &'a self,
        target: &'a str,
        table: &'a TableName,
        key: &'a [String],
        after: Option<&'a str>,
        count: usize,
    ) -> Asked<'a, Vec<String>> {
        Box::pin(async move {
            if after.is_none() {
                // An event that still waits can add a row that the source no longer has.
                self.await_backlog(true).await.map_err(SourceError::new)?;
            }
            let mut slot = self.opened.lock().await;
            // The sessions are kept only if they have answered, and have more to tell.
            let Some((name, mut copies)) = slot.take().filter(|(name, _)| name == table) else {
                return Err(SourceError::new(format!("the copies of {table} are not open")));
            };
            let Some((copy, own)) = copies.iter_mut().find(|(copy, _)| copy.target == target)
            else {
                return Ok(Vec::new());
            };
            let after = after.map(|after| renamed(after, own));
            let selection = Selection { table: &copy.table, key: own, columns: own };
            let paging = copy.session.page(selection, after.as_deref(), count);
            let page =
                outside::limited(INSPECTION_TIMEOUT, paging).await.map_err(SourceError::new)?;
            let page = page.map_err(|it| SourceError(format!("the target `{target}`: {it}")))?;
            *slot = (!page.is_empty()).then_some((name, copies));
            Ok(page.iter().map(|it| renamed(it, key)).collect())
        })
    }
}

/// The source of a flow, if it captures the changes of a database.
pub(crate) fn database(instance: &Instance) -> worker::Result<&dyn Database> {
    let outside =
        instance.outside.as_ref().map(|it| it.as_ref().map_err(Clone::clone)).transpose()?;
    outside.and_then(|it| it.source.database()).ok_or_else(|| {
        let name = instance.flow.plan.name();
        worker::Error::Invalid(format!("the source of the flow `{name}` is not a database"))
    })
}

fn open_sink(instance: &Instance, index: usize) -> worker::Result<Box<dyn Sink>> {
    let target = Arc::new(instance.compile_target(index)?);
    let sink = (target.connector.open)(target.clone(), instance.shared.context.clone());
    Ok(sink.map_err(|it| {
        format!("the target `{}` is unavailable: {}", target.target.name, it.reason)
    })?)
}

/// Opens the existing copies of a table.
pub(crate) async fn find(instance: &Instance, table: &TableName) -> worker::Result<Vec<Copy>> {
    let mut copies = Vec::new();
    for (index, target) in instance.flow.plan.targets().iter().enumerate() {
        if flow::is_copy(&target.target) {
            copies.extend(at_target(instance, index, table).await?);
        }
    }
    Ok(copies)
}

/// Opens the copy of a table at the target with this index, if it has one.
pub(crate) async fn at_target(
    instance: &Instance,
    index: usize,
    table: &TableName,
) -> worker::Result<Option<Copy>> {
    let (database, plan) = (database(instance)?, &instance.flow.plan);
    let names = database.tables().await.map_err(|it| it.0)?;
    let (names, probes): (Vec<&TableName>, Vec<Event>) = names
        .iter()
        .map(|name| (name, database.probe(name)))
        .filter(|(_, probe)| plan.may_select(index, probe))
        .unzip();
    let Some(own) = names.iter().position(|it| *it == table) else { return Ok(None) };
    let (sink, target) = (open_sink(instance, index)?, plan.targets()[index].target.name.clone());
    let opened = sink.tables(&probes).await.map_err(|it| format!("the target `{target}`: {it}"))?;
    let Some((tables, session)) = opened else { return Ok(None) };
    let Some(copy) = tables.get(own).cloned().flatten() else { return Ok(None) };
    let other =
        names.iter().zip(&tables).find(|(name, it)| **name != table && it.as_ref() == Some(&copy));
    let mut shared_with = other.map(|(name, _)| name.to_string());
    if shared_with.is_none() {
        // The flow can have taken over from its namesake at another site.
        let ids = [instance.flow.identity.id.as_str(), instance.flow.identity.lineage().0];
        let is_shared = sink.is_shared(&probes[own], &ids).await;
        let is_shared = is_shared.map_err(|it| format!("the target `{target}`: {it}"))?;
        shared_with = is_shared.then(|| "another flow".to_owned());
    }
    Ok(Some(Copy { target, table: copy, shared_with, session }))
}

/// The column to which a target writes a field. If no name is equal, the case of ASCII letters is ignored.
pub(crate) fn counterpart<'c>(columns: &'c [String], name: &str) -> Option<&'c String> {
    let exact = columns.iter().find(|it| *it == name);
    exact.or_else(|| columns.iter().find(|it| it.eq_ignore_ascii_case(name)))
}

/// The first members of a row, with these names.
pub(crate) fn renamed(row: &str, names: &[String]) -> String {
    let mut out = String::from("{");
    if let Ok(json::Value::Object(members)) = json::parse(row.as_bytes()).map(|it| it.value) {
        for (name, member) in names.iter().zip(&members) {
            if out.len() > 1 {
                out.push(',');
            }
            json::write_text(name, &mut out);
            out.push(':');
            out.push_str(&row[member.value.at..member.value.end]);
        }
    }
    out + "}"
}
