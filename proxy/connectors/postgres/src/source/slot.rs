//! Creates, verifies and drops the replication slot and the publication of a flow.

use std::time::Duration;

use super::catalog::Candidate;
use super::config::{Config, Session};
use super::position::{Lsn, Position};
use crate::client::{Error, QUERY_TIMEOUT, Result};
use crate::sql::{identifier, list, literal};

/// A new slot waits this long for each transaction that was running when its creation began.
const CREATION_WAIT: Duration = Duration::from_secs(600);
pub(super) const SLOT_WAIT: &str = "the snapshot or the new replication slot waits until the running transactions \
    of all databases of the server have ended; see `backend_xid` in pg_stat_activity";
const DROP_ATTEMPTS: u32 = 20;
const DROP_PAUSE: Duration = Duration::from_millis(100);
const OBJECT_IN_USE: &str = "55006";

/// The state of a server before a source reads from it.
#[derive(Debug, Clone)]
pub(super) struct ServerState {
    pub(super) system: String,
    pub(super) timeline: u32,
    /// The place at which the server's history leaves the position's timeline, if that is not the current one. It is 0 if
    /// the history does not include that timeline.
    pub(super) fork: Option<Lsn>,
    /// The end of the log.
    pub(super) end: Lsn,
    pub(super) slot: Slot,
    pub(super) has_publication: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Slot {
    Missing,
    /// The server has removed log or catalog rows that the slot needs.
    Invalidated,
    /// The slot provides the transactions from this place on.
    Confirmed(Lsn),
}

impl ServerState {
    /// Needs a session for replication.
    pub(super) async fn read(
        session: &mut Session,
        config: &Config,
        position: &Position,
    ) -> Result<Self> {
        // A standby can be promoted during the session, and would then have another timeline than it has told.
        if session.client.query_one("SELECT pg_is_in_recovery()").await?.flag(0) {
            return Err(Error::new(
                "the server is a standby; promote it, or let the URL lead to the primary server",
            ));
        }
        let identity = session.client.query_one("IDENTIFY_SYSTEM").await?;
        let query =
            format!("SELECT FROM pg_publication WHERE pubname = {}", literal(&config.publication));
        let has_publication = !session.client.query(&query).await?.is_empty();
        let slot = find(session, config).await?;
        let system = identity.text(0);
        let timeline = identity.parsed::<u32>(1)?;
        let end = identity.parsed(2)?;
        let fork = match position.timeline.filter(|own| *own != timeline) {
            Some(own) if own < timeline => {
                let history = format!("TIMELINE_HISTORY {timeline}");
                Some(fork(&session.client.query_one(&history).await?.text(1), own))
            }
            other => other.map(|_| Lsn(0)),
        };
        Ok(Self { system, timeline, fork, end, slot, has_publication })
    }

    /// The reason why the server cannot provide all changes behind a position.
    pub(super) fn gap(&self, position: &Position, slot: &str) -> Option<String> {
        let lsn = position.lsn;
        // A snapshot can have rows from a later place than the stream.
        let read =
            position.tables.values().map(|since| (*since, 0)).fold((lsn, position.row), Ord::max);
        Some(match self.slot {
            _ if self.system != position.system => format!(
                "the URL leads to another server: its system identifier is {}, not {}",
                self.system, position.system
            ),
            _ if self.fork.is_some_and(|fork| (fork, 0) < read) => format!(
                "after a failover or a recovery, the server is on timeline {} and lacks the log after {} that the flow \
                 has read",
                self.timeline,
                self.fork.unwrap_or_default()
            ),
            Slot::Missing => format!("the replication slot {slot} no longer exists"),
            Slot::Invalidated => {
                format!(
                    "the server has invalidated the replication slot {slot}; see max_slot_wal_keep_size"
                )
            }
            Slot::Confirmed(confirmed) if confirmed > lsn => format!(
                "the replication slot {slot} is at {confirmed}, ahead of the flow; it was recreated, advanced or read \
                 by another client"
            ),
            _ if self.end < lsn => {
                format!(
                    "the server's log ends at {}, behind the flow; it was restored from a backup",
                    self.end
                )
            }
            _ if !self.has_publication => "the publication no longer exists".to_owned(),
            Slot::Confirmed(_) => return None,
        })
    }
}

/// Each line of a history has a timeline and the place at which the next one begins.
fn fork(history: &str, timeline: u32) -> Lsn {
    let end = history.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        (words.next()?.parse::<u32>() == Ok(timeline)).then(|| words.next()?.parse::<Lsn>().ok())?
    });
    end.unwrap_or_default()
}

/// A place behind all commits that a session can see. Unlike the flushed log, it includes asynchronous commits.
pub(super) async fn mark(session: &mut Session) -> Result<Lsn> {
    let mark = session.client.query_one("SELECT pg_current_wal_insert_lsn()").await?.parsed(0)?;
    flush_to(session, mark).await.map(|()| mark)
}

/// The stream has only the flushed log, and an idle server flushes only up to its last commit. A transaction that has an
/// id ends with a commit record, although it changes nothing and needs no rights.
pub(super) async fn flush_to(session: &mut Session, mark: Lsn) -> Result<()> {
    let query = format!("SELECT txid_current() WHERE pg_current_wal_flush_lsn() < '{mark}'");
    session.client.query(&query).await.map(drop)
}

pub(super) async fn find(session: &mut Session, config: &Config) -> Result<Slot> {
    let query = format!(
        "SELECT confirmed_flush_lsn, wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' IS NOT NULL,
           plugin
         FROM pg_replication_slots s WHERE slot_name = {} AND database = current_database()",
        literal(&config.slot)
    );
    let Some(record) = session.client.query(&query).await?.pop() else { return Ok(Slot::Missing) };
    if record.text(2) != "pgoutput" {
        let slot = &config.slot;
        let plugin = record.text(2);
        return Err(Error::new(format!(
            "the replication slot {slot} has the plugin `{plugin}`, but `slot` must name one of `pgoutput`"
        )));
    }
    if record.flag(1) {
        return Ok(Slot::Invalidated);
    }
    let waiting = "the replication slot is being created and waits for running transactions to end";
    record.parsed(0).map(Slot::Confirmed).map_err(|_| Error::new(waiting))
}

/// Creates the flow's slot and returns its first place.
pub(super) async fn create(session: &mut Session, config: &Config) -> Result<Lsn> {
    let options = if session.version >= 17 {
        "(SNAPSHOT 'nothing', FAILOVER true)"
    } else {
        "NOEXPORT_SNAPSHOT"
    };
    create_slot(session, &format!("{} LOGICAL pgoutput {options}", config.slot)).await
}

/// Begins a transaction that sees exactly the commits before the returned place. Only a new slot provides that; this
/// one ends with the session.
pub(super) async fn begin_snapshot(session: &mut Session, config: &Config) -> Result<Lsn> {
    let process: u32 = session.client.query_one("SELECT pg_backend_pid()").await?.parsed(0)?;
    session.client.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await?;
    create_slot(
        session,
        &format!("ferromq_{}_{process} TEMPORARY LOGICAL pgoutput USE_SNAPSHOT", config.setup.id),
    )
    .await
}

async fn create_slot(session: &mut Session, definition: &str) -> Result<Lsn> {
    let client = &mut session.client;
    client.query(&format!("SET lock_timeout = {}", CREATION_WAIT.as_millis())).await?;
    let command = format!("CREATE_REPLICATION_SLOT {definition}");
    let created = client.query_within(&command, CREATION_WAIT + QUERY_TIMEOUT).await;
    let created = created.map_err(|error| error.during("create a replication slot"))?;
    client.query("SET lock_timeout = '30s'").await?;
    created.first().ok_or_else(Error::malformed)?.parsed(1)
}

/// Drops the flow's slot if it exists, and ends a session that still uses it.
pub(super) async fn drop_slot(session: &mut Session, config: &Config) -> Result<()> {
    let slot = format!(
        "FROM pg_replication_slots WHERE slot_name = {} AND database = current_database()",
        literal(&config.slot)
    );
    let statements = format!(
        "SELECT pg_terminate_backend(active_pid) {slot}; SELECT pg_drop_replication_slot(slot_name) {slot}"
    );
    let mut attempts = 1;
    loop {
        match session.client.query(&statements).await {
            Err(error) if error.code == OBJECT_IN_USE && attempts < DROP_ATTEMPTS => attempts += 1,
            dropped => {
                return dropped
                    .map(drop)
                    .map_err(|it| it.during(&format!("drop the slot {}", config.slot)));
            }
        }
        tokio::time::sleep(DROP_PAUSE).await;
    }
}

pub(super) async fn create_publication(session: &mut Session, config: &Config) -> Result<()> {
    let generated = if session.version >= 18 { ", publish_generated_columns = stored" } else { "" };
    let name = identifier(&config.publication);
    let statement =
        format!("CREATE PUBLICATION {name} WITH (publish_via_partition_root = true{generated})");
    session
        .client
        .query(&statement)
        .await
        .map(drop)
        .map_err(|it| it.during("create the publication"))
}

/// Makes the flow's publication contain exactly these tables. Returns the errors of single tables, such as locked ones.
pub(super) async fn publish(
    session: &mut Session,
    config: &Config,
    tables: &[Candidate],
) -> Result<Vec<(String, Error)>> {
    let name = identifier(&config.publication);
    let query = format!(
        "SELECT prrelid::regclass FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
         WHERE pubname = {} AND prrelid <> ALL ('{{{}}}')",
        literal(&config.publication),
        list(tables.iter().map(|table| table.oid.to_string()))
    );
    let removed = session.client.query(&query).await?;
    let removed = removed.iter().map(|record| ("DROP", record.text(0)));
    let added = tables.iter().filter(|it| !it.is_published).map(|it| ("ADD", it.qualified.clone()));
    // Each table has its own transaction, so that no lock is held while another is awaited.
    let mut failures = Vec::new();
    for (action, table) in removed.chain(added).collect::<Vec<_>>() {
        let statement = format!("ALTER PUBLICATION {name} {action} TABLE ONLY {table}");
        if let Err(error) = session.client.query(&statement).await {
            let error = error.during(&format!("change the publication of {table}"));
            if error.code.is_empty() {
                return Err(error);
            }
            failures.push((table, error));
        }
    }
    Ok(failures)
}

/// Makes the stream look up again which tables are published. Some minor releases of PostgreSQL can go on omitting a table
/// that a transaction was changing while it was published.
pub(super) async fn refresh_publication(session: &mut Session, config: &Config) -> Result<()> {
    let name = identifier(&config.publication);
    let statement = format!(
        "SET LOCAL synchronous_commit = off; ALTER PUBLICATION {name} SET (publish = 'insert, update, delete, truncate')"
    );
    session.client.query(&statement).await.map(drop)
}

pub(super) async fn drop_publication(session: &mut Session, config: &Config) -> Result<()> {
    let statement = format!("DROP PUBLICATION IF EXISTS {}", identifier(&config.publication));
    session.client.query(&statement).await.map(drop).map_err(|it| it.during("drop the publication"))
}

#[test]
fn only_a_slot_at_or_before_the_position_of_the_same_server_has_no_gap() {
    let position = Position { system: "7".into(), lsn: Lsn(50), ..Position::default() };
    let good = ServerState {
        system: "7".into(),
        timeline: 3,
        fork: Some(fork("1\t0/10\tno recovery target specified\n\n2\t0/32\tbefore 2026", 2)),
        end: Lsn(50),
        slot: Slot::Confirmed(Lsn(50)),
        has_publication: true,
    };
    assert_eq!(good.gap(&position, "s"), None);
    for (state, reason) in [
        (ServerState { system: "8".into(), ..good.clone() }, "another server"),
        (ServerState { fork: Some(Lsn(49)), ..good.clone() }, "timeline 3"),
        (ServerState { slot: Slot::Missing, ..good.clone() }, "slot s no longer exists"),
        (ServerState { slot: Slot::Invalidated, ..good.clone() }, "invalidated"),
        (ServerState { slot: Slot::Confirmed(Lsn(51)), ..good.clone() }, "ahead"),
        (ServerState { end: Lsn(49), ..good.clone() }, "restored"),
        (ServerState { has_publication: false, ..good }, "publication"),
    ] {
        assert!(state.gap(&position, "s").unwrap().contains(reason), "{reason}");
    }
}
