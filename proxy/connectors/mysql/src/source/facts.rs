//! Asks a server for its settings, and for the range of its binlog.

use std::collections::HashMap;
use std::time::Duration;

use connector::Finding;
use remoting::clock;

use super::position::{Boundary, FileOffset};
use crate::binlog::gtid::GtidSet;
use crate::binlog::table_map::Dialect;
use crate::session::{Failure, Session};

/// The offset of the first event in a binlog file.
pub(super) const FIRST_OFFSET: u64 = 4;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(20);
const SETTLE_PAUSE: Duration = Duration::from_millis(10);
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'binlog%' OR Variable_name IN \
    ('version', 'log_bin', 'gtid_mode', 'server_id', 'server_uuid', 'lower_case_table_names', \
    'log_slave_updates', 'log_replica_updates', 'expire_logs_days', 'read_only')";

#[derive(Debug)]
pub(super) struct Facts {
    pub dialect: Dialect,
    variables: HashMap<String, String>,
}

/// Changes that the server no longer has.
#[derive(Debug)]
pub(super) struct Gap {
    pub reason: String,
    /// The oldest place behind the gap. Without one, a flow that skips the gap continues at the end of the binlog.
    pub next: Option<Boundary>,
}

impl Facts {
    pub(super) async fn read(session: &mut Session) -> Result<Self, Failure> {
        let variables = session.select::<2>(VARIABLES, &[]).await?;
        let variables: HashMap<_, _> = variables.into_iter().map(|[a, b]| (a, b)).collect();
        let is_mariadb = variables.get("version").is_some_and(|it| it.contains("MariaDB"));
        // Since MariaDB 10.10, a collation can have one number for each character set.
        let has_shared = is_mariadb && session.conn.server_version() >= (10, 10, 0);
        let view = if has_shared { "COLLATION_CHARACTER_SET_APPLICABILITY" } else { "COLLATIONS" };
        let sql = format!("SELECT ID, CHARACTER_SET_NAME FROM information_schema.{view}");
        let charsets = session.select::<2>(&sql, &[]).await?.into_iter();
        let charsets = charsets.filter_map(|[id, name]| Some((id.parse().ok()?, name))).collect();
        Ok(Self { dialect: Dialect { is_mariadb, charsets }, variables })
    }

    /// A global variable, or an empty string if the server does not have it.
    pub(super) fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    fn identity(&self) -> &str {
        self.variable(if self.dialect.is_mariadb { "server_id" } else { "server_uuid" })
    }

    /// The advice for changing a variable, also across restarts.
    pub(super) fn setting(&self, name: &str, value: &str) -> String {
        match self.dialect.is_mariadb {
            true => format!("SET GLOBAL {name} = {value}; -- also in the server's option file"),
            false => format!("SET PERSIST {name} = {value};"),
        }
    }

    /// The settings with which the source cannot work.
    pub(super) fn wrong_settings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        if self.variable("log_bin") != "ON" {
            let fix = "add `log_bin` to the section [mysqld] of the server's option file, and restart the server";
            findings.push(Finding::error("the binlog is off").fixed_by(fix));
        }
        if self.variable("binlog_row_metadata").is_empty() {
            let version = self.variable("version");
            let problem = format!(
                "the server has the version {version}; the source needs MySQL 8.0 or MariaDB 10.5"
            );
            return vec![Finding::error(problem)];
        }
        let required = [
            ("binlog_format", "ROW"),
            ("binlog_row_image", "FULL"),
            ("binlog_row_metadata", "FULL"),
            ("binlog_row_value_options", ""),
        ];
        for (name, wanted) in required.into_iter().filter(|(name, it)| self.variable(name) != *it) {
            let problem = format!("`{name}` is '{}', but must be '{wanted}'", self.variable(name));
            findings
                .push(Finding::error(problem).fixed_by(self.setting(name, &format!("'{wanted}'"))));
        }
        findings
    }

    /// The end of the binlog.
    pub(super) async fn end(&self, session: &mut Session) -> Result<Boundary, Failure> {
        if self.variable("gtid_mode") == "ON" {
            return Ok(Boundary::Gtids(
                gtids(session, "SELECT @@GLOBAL.gtid_executed", &[]).await?,
            ));
        }
        let (name, offset) = self.file_end(session).await?;
        Ok(Boundary::File(FileOffset { server: self.identity().into(), name, created: 0, offset }))
    }

    async fn file_end(&self, session: &mut Session) -> Result<(String, u64), Failure> {
        let (name, offset) = if self.dialect.is_mariadb {
            // This position is behind the last transaction that other sessions can see.
            session.run("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ").await?;
            session.run("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
            let rows = session.select::<2>("SHOW STATUS LIKE 'binlog_snapshot_%'", &[]).await?;
            session.run("COMMIT").await?;
            let value =
                |end| rows.iter().find(|[name, _]| name.ends_with(end)).map(|it| it[1].clone());
            (value("file").unwrap_or_default(), value("position").unwrap_or_default())
        } else {
            let [name, offset, ..] = self.status(session).await?;
            (name, offset)
        };
        Ok((name, offset.parse().map_err(|_| Failure::malformed())?))
    }

    /// The file and the offset at which the server writes, and the databases that it logs and does not log.
    pub(super) async fn status(&self, session: &mut Session) -> Result<[String; 4], Failure> {
        let is_renamed = !self.dialect.is_mariadb && session.conn.server_version() >= (8, 2, 0);
        session
            .one(if is_renamed { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" }, &[])
            .await
    }

    /// Finds out whether the server has everything behind `at`.
    pub(super) async fn gap(
        &self,
        session: &mut Session,
        at: &Boundary,
    ) -> Result<Option<Gap>, Failure> {
        let other = |detail: String| {
            let reason = format!("this is another server, or its binlog was reset: {detail}");
            Ok(Some(Gap { reason, next: None }))
        };
        let file = match at {
            Boundary::File(file) => file,
            Boundary::Gtids(_) if self.variable("gtid_mode") != "ON" => {
                return other("the flow has read GTIDs, but `gtid_mode` is not ON".into());
            }
            Boundary::Gtids(read) => {
                let text = read.to_string();
                let sql = "SELECT GTID_SUBTRACT(?, @@GLOBAL.gtid_executed)";
                let unknown = gtids(session, sql, &[&text]).await?;
                if unknown != GtidSet::default() {
                    return other(format!(
                        "it lacks the transactions {unknown}, which the flow has read"
                    ));
                }
                let sql = "SELECT GTID_SUBTRACT(@@GLOBAL.gtid_purged, ?)";
                let mut purged = gtids(session, sql, &[&text]).await?;
                if purged == GtidSet::default() {
                    return Ok(None);
                }
                let reason = format!("the server has purged the unread transactions {purged}");
                purged.extend(read);
                return Ok(Some(Gap { reason, next: Some(Boundary::Gtids(purged)) }));
            }
        };
        if file.server != self.identity() {
            return other(format!("its id is {} instead of {}", self.identity(), file.server));
        }
        let files = session.select::<2>("SHOW BINARY LOGS", &[]).await?;
        let is_there = |[name, size]: &[String; 2]| {
            *name == file.name && size.parse().is_ok_and(|size: u64| size >= file.offset)
        };
        match files.first() {
            _ if files.iter().any(is_there) => Ok(None),
            Some([oldest, _]) if file_number(oldest) > file_number(&file.name) => {
                let reason =
                    format!("the server has purged the binlog from {at} to the start of {oldest}");
                let next = FileOffset {
                    name: oldest.clone(),
                    created: 0,
                    offset: FIRST_OFFSET,
                    ..file.clone()
                };
                Ok(Some(Gap { reason, next: Some(Boundary::File(next)) }))
            }
            _ => other(format!("it has no position {at}")),
        }
    }

    /// Waits until a `SELECT` sees every transaction before `at`. A server writes a transaction to the binlog before it
    /// commits it, and an XA transaction even when it is prepared. A snapshot in between would miss the transaction.
    pub(super) async fn settle(&self, session: &mut Session, at: &Boundary) -> Result<(), Failure> {
        let started = clock::instant();
        let pause = move |what: &'static str| async move {
            if started.elapsed() > SETTLE_TIMEOUT {
                return Err(Failure::new(format!("the snapshot waits for {what}")));
            }
            tokio::time::sleep(SETTLE_PAUSE).await;
            Ok(())
        };
        while !self.is_visible(session, at).await? {
            pause("transactions that are in the binlog but not committed; on a busy MySQL server, run FLUSH BINARY LOGS")
                .await?;
        }
        let mut prepared = prepared_transactions(session).await?;
        while !prepared.is_empty() {
            pause("prepared XA transactions to end; XA RECOVER lists them").await?;
            let remaining = prepared_transactions(session).await?;
            prepared.retain(|it| remaining.contains(it));
        }
        Ok(())
    }

    async fn is_visible(&self, session: &mut Session, at: &Boundary) -> Result<bool, Failure> {
        // A GTID enters `gtid_executed` after the commit, and `gap` has compared the position with that set.
        let Boundary::File(file) = at else { return Ok(true) };
        let (name, offset) = self.file_end(session).await?;
        if self.dialect.is_mariadb {
            return Ok((file_number(&name), offset) >= (file_number(&file.name), file.offset));
        }
        // MySQL begins a new file only after it has committed all transactions of the previous one.
        if name != file.name {
            return Ok(true);
        }
        let sql = "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'";
        let [_, anonymous] = session.one(sql, &[]).await?;
        let [owned] = session.one("SELECT @@GLOBAL.gtid_owned", &[]).await?;
        Ok(anonymous == "0" && owned.is_empty())
    }
}

/// An account without `XA_RECOVER_ADMIN` sees none, and `flow check` warns about that.
async fn prepared_transactions(session: &mut Session) -> Result<Vec<[String; 4]>, Failure> {
    match session.select("XA RECOVER", &[]).await {
        Err(failure) if failure.code.is_some() => Ok(Vec::new()),
        result => result,
    }
}

async fn gtids(session: &mut Session, sql: &str, values: &[&str]) -> Result<GtidSet, Failure> {
    let [text] = session.one(sql, values).await?;
    GtidSet::parse(&text).map_err(Failure::new)
}

pub(super) fn file_number(name: &str) -> Option<u64> {
    name.rsplit_once('.')?.1.parse().ok()
}
