//! Reads the binlog as a sequence of transactions, and keeps track of the place behind the last one.

use std::collections::VecDeque;

use futures_util::FutureExt;
use mysql_async::binlog::events::{Event, GtidEvent};
use remoting::clock;

use super::capture::Capture;
use super::facts::{FIRST_OFFSET, Facts};
use super::link::{Link, is_intact};
use super::position::{Boundary, FileOffset, file_number};
use super::transaction::{Change, Content, Step};
use crate::binlog::cursor::{Cursor, Decoded};
use crate::binlog::ddl::Effect;
use crate::binlog::rows::RowEvent;
use crate::binlog::statement::Statement;
use crate::column::TableName;
use crate::session::Failure;

const QUERY: u8 = 2;
const ROTATE: u8 = 4;
const FORMAT_DESCRIPTION: u8 = 15;
const XID: u8 = 16;
const EXECUTE_LOAD: u8 = 18;
const TABLE_MAP: u8 = 19;
const INCIDENT: u8 = 26;
const HEARTBEAT: u8 = 27;
const GTID: u8 = 33;
const ANONYMOUS_GTID: u8 = 34;
const XA_PREPARE: u8 = 38;
const PARTIAL_UPDATE: u8 = 39;
const COMPRESSED_TRANSACTION: u8 = 40;
const HEARTBEAT_V2: u8 = 41;
const TAGGED_GTID: u8 = 42;
const MARIADB_GTID: u8 = 162;
const COMPRESSED_QUERY: u8 = 165;
/// These events change no rows by themselves: the stop of a server, the context and the data file of a statement,
/// comments, lists of GTIDs, group replication, checkpoints and encryption. The library unpacks the compressed
/// transaction (40), and its events follow.
const WITHOUT_EFFECT: &[u8] =
    &[3, 5, 9, 11, 13, 14, 17, 28, 29, 35, 36, 37, 40, 160, 161, 163, 164];
/// The events that a server writes between transactions: its stop, lists of GTIDs, checkpoints and encryption.
const BETWEEN_TRANSACTIONS: &[u8] = &[3, 35, 161, 163, 164];
const FLAG_IGNORABLE: u16 = 0x80;
/// A reader that waits for the server behind an event of this age counts as up to date.
const RECENT_MS: i64 = 2000;

#[derive(Debug)]
pub(super) enum Item {
    Begin(String),
    Step(Step),
    End(Outcome),
    TableMap(Box<Event>),
    Rows(Box<Event>),
    /// The boundary has moved without a transaction. One that has no end was cut off by a crash, and was never committed.
    Advanced,
    /// The next call waits for the server.
    Drained {
        is_recent: bool,
    },
    /// The server has sent everything.
    Heartbeat,
}

#[derive(Debug)]
pub(super) enum Outcome {
    Commit,
    Rollback,
    Prepare,
    /// These two end an earlier XA transaction.
    XaCommit(String),
    XaRollback(String),
}

/// The transaction that is being read.
struct Group {
    /// The origin and the number of MySQL's GTID.
    gtid: Option<(String, u64)>,
    /// The domain, the server and the number of MariaDB's GTID.
    domain: Option<(u32, (u32, u64))>,
    /// The GTID of either server as JSON.
    label: String,
    /// Without `BEGIN`, a transaction ends with its first statement.
    has_begun: bool,
}

pub(super) struct Log<'a> {
    /// The place behind the last complete transaction.
    pub boundary: Boundary,
    capture: &'a Capture,
    facts: &'a Facts,
    link: Link,
    /// The place behind the last event.
    pub file: FileOffset,
    /// The time of the last event.
    pub last_ms: i64,
    /// Whether the server that wrote the current file gives `YEAR` a bit of signedness.
    pub signs_years: bool,
    /// While MariaDB is read by GTIDs, it leaves out transactions up to this place, so that an offset is no position.
    skips_until: Option<FileOffset>,
    group: Option<Group>,
    items: VecDeque<Item>,
    is_drained: bool,
}

impl<'a> Log<'a> {
    /// Afterwards, [`Self::boundary`] has the creation time of the file that the server has sent.
    pub(super) async fn open(
        capture: &'a Capture,
        facts: &'a Facts,
        at: &Boundary,
    ) -> Result<Self, Failure> {
        let opened = Box::pin(Self::request(capture, facts, at)).await;
        opened.map_err(|failure| failure.during("cannot read the binlog"))
    }

    async fn request(
        capture: &'a Capture,
        facts: &'a Facts,
        at: &Boundary,
    ) -> Result<Self, Failure> {
        let mut boundary = at.clone();
        let mut skips_until = None;
        let mut file = facts.file("", FIRST_OFFSET);
        match &mut boundary {
            Boundary::File(at) if at.gtids.is_some() && at.server != facts.identity() => {
                at.server.clear();
                skips_until = Some(facts.written(&mut capture.session().await?).await?);
            }
            Boundary::File(at) => file = facts.file(&at.name, at.offset),
            Boundary::Gtids(_) => {}
        }
        let mut link = Link::open(capture, &boundary).await?;
        let description = loop {
            let event = link.receive().await?;
            match event.header().event_type_raw() {
                FORMAT_DESCRIPTION => break event,
                ROTATE if file.name.is_empty() => file.name = rotated_name(event.data()),
                _ => {}
            }
        };
        file.created = description.header().timestamp();
        let mut passed = if file.offset > u32::MAX.into() { FIRST_OFFSET } else { file.offset };
        while passed < file.offset {
            passed = end_offset(passed, link.receive().await?.header().log_pos());
        }
        let mut log = Self {
            boundary,
            capture,
            facts,
            link,
            file,
            last_ms: 0,
            signs_years: signs_years(description.data()),
            skips_until,
            group: None,
            items: VecDeque::new(),
            is_drained: false,
        };
        log.move_boundary();
        Ok(log)
    }

    /// Whether all items before [`Self::boundary`] have been returned, and none behind it.
    pub(super) fn is_between_transactions(&self) -> bool {
        self.group.is_none() && self.items.is_empty()
    }

    pub(super) async fn next(&mut self) -> Result<Item, Failure> {
        loop {
            if let Some(item) = self.items.pop_front() {
                return Ok(item);
            }
            let event = match self.link.receive().now_or_never() {
                Some(event) => event,
                None if self.is_drained => self.link.receive().await,
                None => {
                    self.is_drained = true;
                    return Ok(Item::Drained {
                        is_recent: clock::now_ms() - self.last_ms < RECENT_MS,
                    });
                }
            };
            self.is_drained = false;
            let read = event.and_then(|event| self.read(event));
            let place = |file: &FileOffset| {
                format!("cannot read the binlog at {}:{}", file.name, file.offset)
            };
            read.map_err(|failure| failure.during(&place(&self.file)))?;
        }
    }

    fn read(&mut self, event: Event) -> Result<(), Failure> {
        let header = event.header();
        let kind = header.event_type_raw();
        if let HEARTBEAT | HEARTBEAT_V2 = kind {
            self.items.push_back(Item::Heartbeat);
            return Ok(());
        }
        let has_rows = kind == COMPRESSED_TRANSACTION || RowEvent::of(kind).is_some();
        if (kind == TABLE_MAP || has_rows) && !is_intact(&event) {
            return Err(Failure::new("the checksum of an event is wrong"));
        }
        self.file.offset = end_offset(self.file.offset, header.log_pos());
        self.last_ms = i64::from(header.timestamp()) * 1000;
        match kind {
            TABLE_MAP => self.items.push_back(Item::TableMap(Box::new(event))),
            kind if kind == PARTIAL_UPDATE || RowEvent::of(kind).is_some() => {
                self.items.push_back(Item::Rows(Box::new(event)))
            }
            _ => self.interpret(&event).map_err(Failure::new)?,
        }
        Ok(())
    }

    fn interpret(&mut self, event: &Event) -> Decoded<()> {
        let header = event.header();
        let data = event.data();
        let dialect = &self.facts.dialect;
        match header.event_type_raw() {
            ROTATE => (self.file.name, self.file.offset) = (rotated_name(data), FIRST_OFFSET),
            FORMAT_DESCRIPTION => {
                (self.file.created, self.group) = (header.timestamp(), None);
                self.signs_years = signs_years(data);
                self.move_boundary();
                self.items.push_back(Item::Advanced);
            }
            kind if self.group.is_none() && BETWEEN_TRANSACTIONS.contains(&kind) => {
                self.move_boundary();
                self.items.push_back(Item::Advanced);
            }
            GTID | TAGGED_GTID => {
                let gtid = event.read_event::<GtidEvent>().map_err(|error| error.to_string())?;
                let tag = gtid.tag().map(|tag| format!(":{}", tag.as_str())).unwrap_or_default();
                let origin = crate::column::uuid(&gtid.sid()) + &tag;
                let number = gtid.gno();
                let label = format!("\"{origin}:{number}\"");
                self.begin(Group { gtid: Some((origin, number)), label, ..Group::anonymous() })?;
            }
            ANONYMOUS_GTID => self.begin(Group::anonymous())?,
            MARIADB_GTID => {
                let mut input = Cursor(data);
                let number = input.little(8)?;
                let domain = input.little(4)?;
                let flags = input.byte()?;
                let label = format!("\"{domain}-{}-{number}\"", header.server_id());
                let domain = Some((domain as u32, (header.server_id(), number)));
                self.begin(Group { gtid: None, domain, label, has_begun: flags & 1 == 0 })?;
            }
            XID => self.end(Outcome::Commit),
            XA_PREPARE if Cursor(data).byte()? == 0 => self.end(Outcome::Prepare),
            XA_PREPARE => self.end(Outcome::Commit),
            QUERY => self.statement(event, Statement::of_event(data, 0, false, dialect)?),
            COMPRESSED_QUERY => self.statement(event, Statement::of_event(data, 0, true, dialect)?),
            EXECUTE_LOAD => self.statement(event, Statement::of_event(data, 13, false, dialect)?),
            INCIDENT => {
                self.unreadable(event, "the server reports that it has failed to log changes");
                self.end_unless_begun();
            }
            kind if WITHOUT_EFFECT.contains(&kind) || header.flags_raw() & FLAG_IGNORABLE != 0 => {}
            kind => {
                self.unreadable(event, &format!("an event has the unknown type {kind}"));
                self.end_unless_begun();
            }
        }
        Ok(())
    }

    fn statement(&mut self, event: &Event, statement: Statement) {
        let capture = self.capture;
        let folds_case = self.facts.variable("lower_case_table_names") == "1";
        let fold = |name: &mut TableName| {
            if folds_case {
                (name.database, name.table) =
                    (name.database.to_lowercase(), name.table.to_lowercase());
            }
        };
        let captured = |mut name: TableName| {
            fold(&mut name);
            (name.table.is_empty() || capture.captures(&name)).then_some(name)
        };
        match statement {
            Statement::Begin => self.open_group().has_begun = true,
            Statement::Commit => return self.end(Outcome::Commit),
            Statement::Rollback => return self.end(Outcome::Rollback),
            Statement::XaCommit(xid) => return self.end(Outcome::XaCommit(xid)),
            Statement::XaRollback(xid) => return self.end(Outcome::XaRollback(xid)),
            Statement::XaEnd(xid) => self.step(Step::Xid(xid)),
            Statement::Savepoint(name) => self.step(Step::Savepoint(name)),
            Statement::RollbackTo(name) => self.step(Step::RollbackTo(name)),
            Statement::Truncate(name) => {
                let is_needed = capture.reports_truncation || capture.has_copies;
                if let Some(name) = captured(name).filter(|_| is_needed) {
                    self.change(event, Content::Truncate(name));
                }
            }
            Statement::Write(tables) => {
                let table = match tables {
                    Some(tables) => tables.into_iter().find_map(captured).map(|it| it.to_string()),
                    None => Some("any table".to_owned()),
                };
                if let Some(table) = table {
                    let cause = "because `binlog_format` was not ROW in its session";
                    self.unreadable(
                        event,
                        &format!("a statement that can change {table} has no rows, {cause}"),
                    );
                }
            }
            Statement::Define(effects) => {
                for (mut name, mut effect) in effects {
                    if let Effect::RenameTo(other) | Effect::RenameFrom(other) = &mut effect {
                        fold(other);
                    }
                    fold(&mut name);
                    // Any table can be the parent of a copied one, or have had a selected name.
                    let is_gone = matches!(effect, Effect::Drop | Effect::RenameTo(_));
                    if capture.has_copies || is_gone || captured(name.clone()).is_some() {
                        self.change(event, Content::Ddl(name, effect));
                    }
                }
            }
            Statement::Other => {}
        }
        self.end_unless_begun();
    }

    fn begin(&mut self, group: Group) -> Decoded<()> {
        // This is also the result if the library cannot unpack a compressed transaction, which it does not report.
        if self.group.is_some() {
            return Err("a transaction has no end".to_owned());
        }
        self.start(group);
        Ok(())
    }

    fn start(&mut self, group: Group) {
        let FileOffset { name, created, offset, .. } = &self.file;
        // With GTIDs, a transaction has the same id on every server.
        let has_domains = matches!(&self.boundary, Boundary::File(file) if file.gtids.is_some());
        self.items.push_back(Item::Begin(
            match group.gtid.is_some() || has_domains && group.domain.is_some() {
                true => group.label.trim_matches('"').to_owned(),
                false => format!("{created}:{name}:{offset}"),
            },
        ));
        self.group = Some(group);
    }

    /// Some events, such as an incident of MariaDB, follow no GTID event.
    fn open_group(&mut self) -> &mut Group {
        if self.group.is_none() {
            self.start(Group::anonymous());
        }
        self.group.get_or_insert_with(Group::anonymous)
    }

    fn step(&mut self, step: Step) {
        self.open_group();
        self.items.push_back(Item::Step(step));
    }

    pub(super) fn change(&mut self, event: &Event, content: Content) {
        let mut log = format!(",\"server_id\":{},\"gtid\":", event.header().server_id());
        log.push_str(&self.open_group().label);
        log.push_str(",\"file\":");
        json::write_text(&self.file.name, &mut log);
        log.push_str(&format!(",\"pos\":{}", self.start_offset(event)));
        self.step(Step::Change(Change { content, changed_ms: self.last_ms, log }));
    }

    pub(super) fn unreadable(&mut self, event: &Event, reason: &str) {
        let reason = format!("at {}:{}, {reason}", self.file.name, self.start_offset(event));
        self.change(event, Content::Unreadable(reason));
    }

    fn start_offset(&self, event: &Event) -> u64 {
        let size = if event.header().log_pos() == 0 { 0 } else { event.header().event_size() };
        self.file.offset.saturating_sub(size.into())
    }

    fn end_unless_begun(&mut self) {
        if !self.open_group().has_begun {
            self.end(Outcome::Commit);
        }
    }

    fn end(&mut self, outcome: Outcome) {
        self.open_group();
        match (&mut self.boundary, self.group.take()) {
            (Boundary::Gtids(set), Some(Group { gtid: Some((origin, number)), .. })) => {
                set.add(&origin, number, number)
            }
            (Boundary::File(FileOffset { gtids: Some(gtids), .. }), Some(group)) => {
                gtids.0.extend(group.domain)
            }
            _ => {}
        }
        self.move_boundary();
        self.items.push_back(Item::End(outcome));
    }

    fn move_boundary(&mut self) {
        let Boundary::File(at) = &mut self.boundary else { return };
        at.name.clone_from(&self.file.name);
        (at.created, at.offset) = (self.file.created, self.file.offset);
        if let Some(end) = self.skips_until.take_if(|end| at.order() >= end.order()) {
            at.server = end.server;
        }
    }
}

impl Group {
    fn anonymous() -> Self {
        Self { gtid: None, domain: None, label: "null".to_owned(), has_begun: false }
    }
}

/// Reads the version of the server in the description of a file.
fn signs_years(description: &[u8]) -> bool {
    let version = String::from_utf8_lossy(description.get(2..52).unwrap_or_default());
    let patch = version
        .strip_prefix("8.0.")
        .and_then(|it| it.split(|it: char| !it.is_ascii_digit()).next());
    !patch.is_some_and(|it| it.parse().is_ok_and(|it: u32| it < 22))
}

/// An event has only the lowest 32 bits of the offset behind it, or 0 if it is artificial or part of another event.
fn end_offset(previous: u64, lowest_bits: u32) -> u64 {
    match lowest_bits {
        0 => previous,
        _ if previous <= u64::from(lowest_bits) => lowest_bits.into(),
        _ => previous + u64::from(lowest_bits.wrapping_sub(previous as u32)),
    }
}

/// The library removes the checksum only after it has seen the description of a file.
fn rotated_name(event: &[u8]) -> String {
    let name = event.get(8..).unwrap_or_default();
    let has_checksum = file_number(&String::from_utf8_lossy(name)).is_none();
    let length = name.len().saturating_sub(if has_checksum { 4 } else { 0 });
    String::from_utf8_lossy(&name[..length]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_continue_beyond_four_gibibytes() {
        let limit = 1 << 32;
        assert_eq!([end_offset(4, 120), end_offset(120, 0)], [120, 120]);
        assert_eq!([end_offset(limit - 9, 7), end_offset(limit + 7, 30)], [limit + 7, limit + 30]);
    }
}
