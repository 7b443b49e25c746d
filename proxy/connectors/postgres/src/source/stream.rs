//! Reads the stream of changes from the slot, and confirms to the server what the flow has committed.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use connector::TableName;
use remoting::clock;
use tokio::time::MissedTickBehavior;

use super::catalog::{self, Candidate};
use super::config::{Config, Session};
use super::decoder::{Decoder, Place};
use super::incremental::Incremental;
use super::output::Output;
use super::pgoutput::{self, Output as Decoded, Relation, RowChange, Transaction};
use super::position::{Due, Lsn};
use super::selection;
use super::slot::{self, Slot};
use super::table::Table;
use crate::client::{Client, Error, Message, QUERY_TIMEOUT, Result, within};
use crate::sql::identifier;

/// The interval of status updates, which also keep the connection alive.
const TICK: Duration = Duration::from_secs(1);
/// The catalog is searched for new and changed tables after this many ticks.
const DISCOVERY_TICKS: u32 = 10;
/// The server is considered lost after this many ticks without a message.
const SILENT_TICKS_MAX: u32 = 300;
/// The number of reasons for waiting that are shown.
const REASONS_MAX: usize = 3;

struct Stream<'a> {
    config: &'a Config,
    output: &'a mut Output,
    /// A second session, for SQL.
    session: Session,
    decoder: Decoder,
    incremental: Incremental<'a>,
    /// The tables that are read, as of the last search of the catalog. The stream can be far behind that.
    selected: Vec<Candidate>,
    /// The last description of each table in the stream.
    relations: HashMap<u32, Relation>,
    /// The table that the last message has described. The description of a partition follows that of its table.
    last_relation: Option<u32>,
    /// The tables that have had a change since their description. Those that are not read have `None`.
    tables: HashMap<u32, Option<Table>>,
    transaction: Option<Transaction>,
    /// The number of changes that have arrived of the current transaction.
    row: u64,
    /// The end of the server's log when the catalog was last searched.
    horizon: Lsn,
    is_at_end: bool,
    /// Whether a change of the catalog requires a new stream.
    is_outdated: bool,
}

/// Reads until a change of the catalog requires a new stream. `client` must be connected for replication.
pub(super) async fn read(
    mut client: Client,
    config: &Config,
    selected: Vec<Candidate>,
    output: &mut Output,
) -> Result<()> {
    let mut session = config.connect().await?;
    session.limit_lock_waits().await?;
    let horizon = log_end(&mut session).await?;
    // After a first snapshot, this is a later connection than the one that has verified the position.
    let identity = client.query_one("IDENTIFY_SYSTEM").await?;
    if identity.text(0) != output.position.system
        || Some(identity.parsed(1)?) != output.position.timeline
    {
        return Err(Error::new("the server or its timeline has changed"));
    }
    // The grammar of replication commands has no escape strings.
    let publication = identifier(&config.publication).replace('\'', "''");
    let command = format!(
        "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names '{publication}')",
        identifier(&config.slot),
        output.position.lsn
    );
    client.start(&command).await?;
    let started = async {
        while client.receive().await?.tag != b'W' {}
        Ok(())
    };
    within(QUERY_TIMEOUT, started).await.map_err(|error| error.during("start replication"))?;
    // Only now is the slot locked. Another client could have moved it since it was verified.
    if !matches!(slot::find(&mut session, config).await?, Slot::Confirmed(lsn) if lsn <= output.position.lsn)
    {
        return Err(Error::new("another client has moved the replication slot"));
    }
    let decoder = Decoder::new(config, session.money_scale);
    output.is_unsettled = true;
    let mut stream = Stream {
        config,
        output,
        session,
        decoder,
        incremental: Incremental::new(config, &selected),
        selected,
        relations: HashMap::new(),
        last_relation: None,
        tables: HashMap::new(),
        is_outdated: false,
        transaction: None,
        row: 0,
        horizon,
        is_at_end: false,
    };
    stream.run(&mut client).await
}

async fn log_end(session: &mut Session) -> Result<Lsn> {
    session.client.query_one("SELECT pg_current_wal_flush_lsn()").await?.parsed(0)
}

impl Stream<'_> {
    async fn run(&mut self, client: &mut Client) -> Result<()> {
        let mut ticks = tokio::time::interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut tick_count = 0_u32;
        let mut silent_ticks = 0;
        // What the flow last heard, and whether it needs a chunk even if there are no events.
        let mut sent_lsn = self.output.position.lsn;
        let mut sent_at_end = false;
        let mut is_due = true;
        // A tick takes the turn in which changes are passed on, and these must not wait for more work.
        let mut has_ticked = false;
        while !self.is_outdated {
            if !std::mem::take(&mut has_ticked) && self.can_work() {
                let work = self.incremental.work(&mut self.session, &self.selected, self.output);
                is_due |= Box::pin(work).await?;
            }
            while self.can_read()
                && let Some(message) = client.buffered()?
            {
                silent_ticks = 0;
                self.handle(&message).await?;
                if self.can_work() {
                    break;
                }
            }
            let page = self.output.pages[0];
            let is_behind = self.output.commits.latest() < page;
            let can_read = self.can_read();
            let can_work = self.can_work();
            let is_at_end = self.is_at_end && !self.incremental.is_busy(self.output);
            let has_news = is_due
                || self.output.has_page
                || self.output.is_full()
                || self.output.count() > 0
                || (is_at_end && !sent_at_end);
            tokio::select! {
                biased;
                _ = ticks.tick() => {
                    pgoutput::write_status(self.output.committed(), clock::now_ms(), &mut client.output);
                    within(QUERY_TIMEOUT, client.flush()).await?;
                    // Committing the place of a keepalive lets the server free the log of other tables and databases.
                    is_due |= self.output.position.lsn != sent_lsn;
                    silent_ticks += u32::from(can_read);
                    if silent_ticks > SILENT_TICKS_MAX {
                        return Err(Error::new(format!("PostgreSQL has sent nothing for {SILENT_TICKS_MAX} s")));
                    }
                    tick_count = tick_count.wrapping_add(1);
                    if tick_count.is_multiple_of(DISCOVERY_TICKS) && !self.incremental.pauses_stream() {
                        Box::pin(self.search()).await?;
                        is_due = true;
                    }
                    self.tick();
                    has_ticked = true;
                }
                filled = client.fill(), if can_read && !can_work => filled?,
                () = self.output.outlet.ready(), if has_news => {
                    (sent_lsn, sent_at_end, is_due) = (self.output.position.lsn, is_at_end, false);
                    self.output.chunk.is_at_end = is_at_end;
                    self.output.send().await;
                }
                _ = self.output.commits.reach(page), if is_behind => {}
                () = std::future::ready(()), if can_work => {}
            }
        }
        Ok(())
    }

    fn can_read(&self) -> bool {
        !self.output.is_full() && !self.incremental.pauses_stream() && !self.is_outdated
    }

    fn can_work(&self) -> bool {
        let is_free =
            self.transaction.is_none() && self.incremental.has_work() && self.output.takes_page();
        (is_free || self.incremental.pauses_stream()) && !self.output.is_full()
    }

    fn tick(&mut self) {
        let waits = self.incremental.tick();
        let reasons: Vec<_> =
            self.output.problems.iter().cloned().chain(waits).take(REASONS_MAX).collect();
        self.output.outlet.set_waiting((!reasons.is_empty()).then(|| reasons.join("; ")));
    }

    async fn handle(&mut self, message: &Message) -> Result<()> {
        match message.tag {
            b'd' => {}
            b'c' | b'C' => return Err(Error::new("PostgreSQL has ended the replication stream")),
            _ => return Ok(()),
        }
        match pgoutput::parse(&message.body, message.is_cut)? {
            Decoded::Keepalive(lsn) if self.transaction.is_none() => {
                self.is_at_end |= lsn >= self.horizon;
                self.advance(lsn)?;
            }
            Decoded::Begin(transaction) => {
                (self.transaction, self.row, self.is_at_end) = (Some(transaction), 0, false);
                self.incremental.unseen.push(transaction.xid);
                self.advance(transaction.commit)?;
            }
            Decoded::Commit(end) => {
                self.transaction = None;
                self.advance(end)?;
            }
            Decoded::Relation(relation) => {
                let oid = relation.oid;
                self.tables.remove(&oid);
                self.relations.insert(oid, relation);
                if let Some(root) = self.last_relation.replace(oid) {
                    Box::pin(self.check_partition(root, oid)).await?;
                }
            }
            Decoded::Row { relation, lsn, change } => {
                if let Some(place) = self.next_place(lsn)? {
                    self.change(relation, change, place).await?;
                }
            }
            Decoded::Truncate { relations, lsn } => {
                if let Some(place) = self.next_place(lsn)? {
                    Box::pin(self.truncate(&relations, place)).await?;
                }
            }
            Decoded::Keepalive(_) | Decoded::Other => {}
        }
        Ok(())
    }

    fn advance(&mut self, lsn: Lsn) -> Result<()> {
        self.output.position.advance(lsn);
        self.incremental.arrive(self.output)
    }

    async fn change(
        &mut self,
        oid: u32,
        change: Option<RowChange<'_>>,
        place: Place,
    ) -> Result<()> {
        let is_deferred = self.incremental.defers(oid, place.transaction.xid);
        if !self.is_wanted(oid, place, is_deferred).await? {
            return Ok(());
        }
        let Some(Some(table)) = self.tables.get_mut(&oid) else { return Ok(()) };
        let count = self.output.chunk.events.len();
        match change {
            Some(it) => {
                self.decoder.change(&mut self.session, table, it, place, self.output).await?
            }
            None => {
                self.output.reject_large_row(self.config, place.id(""), &table.name.to_string())
            }
        }
        if is_deferred {
            self.incremental.defer(self.output.chunk.events.split_off(count), self.output);
        }
        Ok(())
    }

    async fn truncate(&mut self, oids: &[u32], place: Place) -> Result<()> {
        for oid in oids {
            if !self.is_wanted(*oid, place, false).await? {
                continue;
            }
            let Some(Some(table)) = self.tables.get_mut(oid) else { continue };
            let mut family = self.selected.iter().filter(|it| it.root == table.root);
            // An event would also remove the rows of the children that were not truncated.
            let is_whole = family.all(|it| oids.contains(&it.oid));
            if is_whole && self.config.reports_truncations {
                if *oid == table.root {
                    self.decoder.truncation(table, place, self.output);
                }
            } else if self.config.setup.has_copies {
                self.output.snapshots.note_loss(&table.name);
                self.output.shrink(table.root, &table.name);
            } else {
                self.output.snapshots.discard();
            }
        }
        Ok(())
    }

    /// Counts a change and moves the position behind it. Returns `None` if it was read before.
    fn next_place(&mut self, lsn: Lsn) -> Result<Option<Place>> {
        let transaction = self.transaction.ok_or_else(Error::malformed)?;
        let position = &mut self.output.position;
        (self.row, self.last_relation) = (self.row + 1, None);
        if (transaction.commit, self.row) <= (position.lsn, position.row) {
            return Ok(None);
        }
        (position.lsn, position.row) = (transaction.commit, self.row);
        Ok(Some(Place { transaction, row: self.row, lsn }))
    }

    /// Whether a table is read and no snapshot includes its change. The table's definition precedes its first change.
    async fn is_wanted(&mut self, oid: u32, place: Place, is_deferred: bool) -> Result<bool> {
        let position = &self.output.position;
        if position.tables.get(&oid).is_some_and(|since| place.transaction.commit < *since) {
            return Ok(false);
        }
        if !self.tables.contains_key(&oid) {
            Box::pin(self.resolve(oid)).await?;
        }
        let Some(Some(table)) = self.tables.get_mut(&oid) else { return Ok(false) };
        let is_left_out =
            |oid: &u32| self.output.position.due.get(oid).is_some_and(|it| *it != Due::Stale);
        if is_deferred || table.is_selected && [oid, table.root].iter().any(is_left_out) {
            return Ok(is_deferred);
        }
        if !std::mem::replace(&mut table.is_described, true) {
            if let Some(current) = &table.definition {
                self.output.snapshots.recall(&table.name, &current.shape);
            }
            self.output.introduce(table, place.transaction.committed_ms);
            self.incremental.describe_again(table.root);
        }
        Ok(true)
    }

    /// Decides whether the changes of a table are read, by the name that it had when they were made.
    async fn resolve(&mut self, oid: u32) -> Result<()> {
        let relation = self.relations.get(&oid).ok_or_else(Error::malformed)?.clone();
        let name = TableName(relation.schema.clone(), relation.name.clone());
        let matches = self.config.patterns.matches(&name.0, &name.1);
        let is_news = match self.selected.iter().find(|it| it.oid == oid) {
            Some(known) => known.name != name,
            None => matches && !self.output.position.refused.contains(&oid),
        };
        if is_news {
            self.search().await?;
        }
        let own = self.selected.iter().find(|it| it.oid == oid);
        if own.is_none_or(|it| it.name != name && !it.is_child()) {
            if self.config.setup.has_copies {
                // The copy under the table's present name lacks these changes.
                self.output.renew(oid, Due::Stale);
            }
            if !matches || self.output.position.refused.contains(&oid) {
                self.tables.insert(oid, None);
                return Ok(());
            }
            match self.selected.iter().find(|it| it.name == name) {
                Some(successor) => self.output.renew(successor.oid, Due::Replaced),
                None => self.output.position.remember(catalog::name_hash(&name, &name), oid),
            }
        }
        let table = Table::of(&mut self.session, self.config, &relation, own).await?;
        self.tables.insert(oid, Some(table));
        Ok(())
    }

    /// A partition that was created and removed between two searches of the catalog leaves its rows in the copies.
    async fn check_partition(&mut self, root: u32, oid: u32) -> Result<()> {
        let is_unknown = |selected: &[Candidate]| {
            selected.iter().any(|it| it.oid == root)
                && !selected.iter().any(|it| it.oid == oid || it.parts.contains_key(&oid))
        };
        if self.config.setup.has_copies && is_unknown(&self.selected) {
            self.search().await?;
            if is_unknown(&self.selected)
                && let Some(table) = self.selected.iter().find(|table| table.oid == root)
            {
                self.output.shrink(table.root, &table.root_name);
            }
        }
        Ok(())
    }

    /// Searches the catalog for new, changed and removed tables.
    async fn search(&mut self) -> Result<()> {
        let session = &mut self.session;
        let config = self.config;
        self.horizon = log_end(session).await?;
        self.incremental.forget_visible(session).await?;
        let tables = catalog::candidates(session, config).await?;
        if tables.iter().any(|it| selection::is_lost(it, &self.output.position)) {
            self.is_outdated = true;
            return Ok(());
        }
        let tables = selection::select(session, config, self.output, tables, false).await?;
        let mut before: HashMap<_, _> = self.selected.drain(..).map(|it| (it.oid, it)).collect();
        let mut changed = HashSet::new();
        for table in &tables {
            let old = before.remove(&table.oid);
            // Not every release describes a table again when its schema is renamed.
            self.is_outdated |= old.as_ref().is_some_and(|it| it.name.0 != table.name.0);
            if old.is_none_or(|it| (it.mark, &it.key) != (table.mark, &table.key)) {
                changed.insert(table.oid);
                self.incremental.undescribed.insert(table.root);
            }
        }
        self.tables.retain(|oid, _| !changed.contains(oid) && !before.contains_key(oid));
        self.selected = tables;
        Ok(())
    }
}
