//! Asks a server for its settings, and for the range of its binlog.

use std::collections::HashMap;
use std::time::Duration;

use connector::Finding;
use remoting::clock;

use super::position::{Boundary, FileOffset, file_number};
use crate::binlog::gtid::{Domains, GtidSet};
use crate::binlog::table_map::Dialect;
use crate::session::{Failure, Session};

/// The offset of the first event in a binlog file.
pub(super) const FIRST_OFFSET: u64 = 4;
const SETTLE_PAUSE: Duration = Duration::from_millis(2);
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE Variable_name LIKE 'binlog%' OR Variable_name IN \
    ('version', 'log_bin', 'gtid_mode', 'server_id', 'server_uuid', 'lower_case_table_names', \
    'log_slave_updates', 'log_replica_updates', 'expire_logs_days', 'read_only')";

#[derive(Debug)]
pub(super) struct Facts {
    pub dialect: Dialect,
    version: (u16, u16, u16),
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
        let version = session.conn.server_version();
        let has_shared = is_mariadb && version >= (10, 10, 0);
        let view = if has_shared { "COLLATION_CHARACTER_SET_APPLICABILITY" } else { "COLLATIONS" };
        let sql = format!("SELECT ID, CHARACTER_SET_NAME FROM information_schema.{view}");
        let charsets = session.select::<2>(&sql, &[]).await?.into_iter();
        let charsets = charsets.filter_map(|[id, name]| Some((id.parse().ok()?, name))).collect();
        Ok(Self { dialect: Dialect { is_mariadb, charsets }, version, variables })
    }

    /// A global variable, or an empty string if the server does not have it.
    pub(super) fn variable(&self, name: &str) -> &str {
        self.variables.get(name).map_or("", String::as_str)
    }

    /// Whether the server uses MySQL's GTIDs.
    pub(super) fn has_gtids(&self) -> bool {
        self.variable("gtid_mode") == "ON"
    }

    /// The time after which the server deletes a file of the binlog, if it does so.
    pub(super) fn retention_seconds(&self) -> Option<u64> {
        let days =
            self.variable("expire_logs_days").parse::<f64>().map_or(0, |it| (it * 86_400.0) as u64);
        let seconds = self.variable("binlog_expire_logs_seconds").parse().ok().filter(|it| *it > 0);
        Some(seconds.unwrap_or(days))
            .filter(|it| *it > 0 && self.variable("binlog_expire_logs_auto_purge") != "OFF")
    }

    /// A place in the files of this server.
    pub(super) fn file(&self, name: &str, offset: u64) -> FileOffset {
        FileOffset {
            server: self.identity().into(),
            name: name.into(),
            offset,
            ..FileOffset::default()
        }
    }

    pub(super) fn identity(&self) -> &str {
        self.variable(if self.dialect.is_mariadb { "server_id" } else { "server_uuid" })
    }

    /// The advice for changing a variable, also across restarts.
    pub(super) fn setting(&self, name: &str, value: &str) -> String {
        match self.dialect.is_mariadb || self.version < (8, 0, 0) {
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
        if self.version < if self.dialect.is_mariadb { (10, 5, 0) } else { (5, 7, 0) } {
            let version = self.variable("version");
            let problem = format!(
                "the server has the version {version}; the source needs MySQL 5.7 or MariaDB 10.5"
            );
            return vec![Finding::error(problem)];
        }
        let required = [
            ("binlog_format", "ROW"),
            ("binlog_row_image", "FULL"),
            ("binlog_row_value_options", ""),
        ];
        for (name, wanted) in required.into_iter().filter(|(name, it)| self.variable(name) != *it) {
            let problem = format!("`{name}` is '{}', but must be '{wanted}'", self.variable(name));
            findings
                .push(Finding::error(problem).fixed_by(self.setting(name, &format!("'{wanted}'"))));
        }
        findings
    }

    /// The place behind the last transaction that a new flow does not read from the binlog.
    pub(super) async fn end(&self, session: &mut Session) -> Result<Boundary, Failure> {
        if self.has_gtids() {
            return Ok(Boundary::Gtids(
                gtids(session, "SELECT @@GLOBAL.gtid_executed", &[]).await?,
            ));
        }
        self.file_end(session).await.map(Boundary::File)
    }

    /// The end of the binlog, in a form that can be compared with `like`.
    pub(super) async fn mark(
        &self,
        session: &mut Session,
        like: &Boundary,
    ) -> Result<Boundary, Failure> {
        match like {
            Boundary::Gtids(_) => self.end(session).await,
            Boundary::File(_) => self.written(session).await.map(Boundary::File),
        }
    }

    /// The place at which the server writes.
    pub(super) async fn written(&self, session: &mut Session) -> Result<FileOffset, Failure> {
        let [name, offset, ..] = self.status(session).await?;
        let mut file = self.file(&name, offset.parse().map_err(|_| Failure::malformed())?);
        if self.dialect.is_mariadb {
            file.gtids =
                Domains::parse(&session.one::<1>("SELECT @@GLOBAL.gtid_binlog_pos", &[]).await?[0]);
        }
        Ok(file)
    }

    /// The names and the sizes of the binlog's files, oldest first.
    pub(super) async fn files(&self, session: &mut Session) -> Result<Vec<(String, u64)>, Failure> {
        let files = session.select::<2>("SHOW BINARY LOGS", &[]).await?.into_iter();
        Ok(files.map(|[name, size]| (name, size.parse().unwrap_or(0))).collect())
    }

    /// MariaDB's GTIDs at a place in its files, if it can tell them.
    pub(super) async fn domains(
        &self,
        session: &mut Session,
        file: &FileOffset,
    ) -> Result<Option<Domains>, Failure> {
        let Ok(offset) = u32::try_from(file.offset) else { return Ok(None) };
        match session
            .one(&format!("SELECT IFNULL(BINLOG_GTID_POS(?, {offset}), '-')"), &[&file.name])
            .await
        {
            Err(failure) if failure.code.is_some() => Ok(None),
            result => result.map(|[text]| Domains::parse(&text)),
        }
    }

    async fn file_end(&self, session: &mut Session) -> Result<FileOffset, Failure> {
        if !self.dialect.is_mariadb {
            return self.written(session).await;
        }
        // This position is behind the last transaction that other sessions can see.
        session.run("START TRANSACTION WITH CONSISTENT SNAPSHOT").await?;
        let rows = session.select::<2>("SHOW STATUS LIKE 'binlog_snapshot_%'", &[]).await?;
        session.run("COMMIT").await?;
        let value = |end| rows.iter().find(|[name, _]| name.ends_with(end)).map_or("", |it| &it[1]);
        Ok(self.file(value("file"), value("position").parse().map_err(|_| Failure::malformed())?))
    }

    /// The file and the offset at which the server writes, and the databases that it logs and does not log.
    pub(super) async fn status(&self, session: &mut Session) -> Result<[String; 4], Failure> {
        let is_renamed = !self.dialect.is_mariadb && self.version >= (8, 2, 0);
        session
            .one(if is_renamed { "SHOW BINARY LOG STATUS" } else { "SHOW MASTER STATUS" }, &[])
            .await
    }

    /// Finds out whether the server has everything behind `at`, and the transactions behind it that are `partly_read`.
    pub(super) async fn gap(
        &self,
        session: &mut Session,
        at: &Boundary,
        partly_read: &[String],
    ) -> Result<Option<Gap>, Failure> {
        let other = |detail: String| {
            let reason = format!("this is another server, or its binlog was reset: {detail}");
            Ok(Some(Gap { reason, next: None }))
        };
        let file = match at {
            Boundary::File(file) => file,
            Boundary::Gtids(_) if !self.has_gtids() => {
                return other("the flow has read GTIDs, but `gtid_mode` is not ON".into());
            }
            Boundary::Gtids(read) => {
                let text = read.to_string();
                let sql = "SELECT GTID_SUBTRACT(?, @@GLOBAL.gtid_executed)";
                let mut begun = GtidSet::parse(&partly_read.join(",")).unwrap_or_default();
                begun.extend(read);
                let unknown = gtids(session, sql, &[&begun.to_string()]).await?;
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
            let Some(read) = file.gtids.as_ref().filter(|_| self.dialect.is_mariadb) else {
                return other(format!("its id is {} instead of {}", self.identity(), file.server));
            };
            let mut needed = Domains::list(&partly_read.join(",")).unwrap_or_default();
            needed.extend(read.0.clone());
            return match missing_gtid(session, &needed).await? {
                Some(gtid) => {
                    other(format!("it lacks the transaction {gtid}, which the flow has read"))
                }
                None => Ok(None),
            };
        }
        let files = self.files(session).await?;
        let is_there = |(name, size): &(String, u64)| *name == file.name && *size >= file.offset;
        match files.first() {
            _ if files.iter().any(is_there) => Ok(None),
            Some((oldest, _)) if file_number(oldest) > file_number(&file.name) => {
                let reason =
                    format!("the server has purged the binlog from {at} to the start of {oldest}");
                let next = self.file(oldest, FIRST_OFFSET);
                Ok(Some(Gap { reason, next: Some(Boundary::File(next)) }))
            }
            _ => other(format!("it has no position {at}")),
        }
    }

    /// Waits until a `SELECT` sees every transaction before `at`. A server writes a transaction to the binlog before it
    /// commits it, and an XA transaction even when it is prepared. A snapshot in between would miss the transaction.
    pub(super) async fn settle(
        &self,
        session: &mut Session,
        at: &Boundary,
        timeout: Duration,
    ) -> Result<(), Failure> {
        let started = clock::instant();
        let pause = move |what: &'static str| async move {
            if started.elapsed() > timeout {
                return Err(Failure::new(what));
            }
            tokio::time::sleep(SETTLE_PAUSE).await;
            Ok(())
        };
        while !self.is_visible(session, at).await? {
            pause("some transactions are in the binlog but not committed; a busy MySQL server needs GTIDs or FLUSH BINARY LOGS")
                .await?;
        }
        let mut prepared = prepared_transactions(session).await?;
        while !prepared.is_empty() {
            pause("prepared XA transactions must end first; XA RECOVER lists them").await?;
            let remaining = prepared_transactions(session).await?;
            prepared.retain(|it| remaining.contains(it));
        }
        Ok(())
    }

    async fn is_visible(&self, session: &mut Session, at: &Boundary) -> Result<bool, Failure> {
        // A GTID enters `gtid_executed` after the commit.
        let Boundary::File(file) = at else { return Ok(self.end(session).await?.covers(at)) };
        let end = self.file_end(session).await?;
        if self.dialect.is_mariadb {
            return Ok(end.order() >= file.order());
        }
        // MySQL begins a new file only after it has committed all transactions of the previous one.
        if end.name != file.name {
            return Ok(true);
        }
        let sql = "SHOW GLOBAL STATUS LIKE 'Ongoing_anonymous_transaction_count'";
        let [_, anonymous] = session.one(sql, &[]).await?;
        let [owned] = session.one("SELECT @@GLOBAL.gtid_owned", &[]).await?;
        Ok(anonymous == "0" && owned.is_empty())
    }
}

/// The first of these GTIDs that a MariaDB server has neither logged nor replicated last.
async fn missing_gtid(
    session: &mut Session,
    needed: &[(u32, (u32, u64))],
) -> Result<Option<Domains>, Failure> {
    let lists =
        session.one::<2>("SELECT @@GLOBAL.gtid_binlog_state, @@GLOBAL.gtid_slave_pos", &[]).await?;
    let [logged, replicated] = lists.map(|it| Domains::list(&it).unwrap_or_default());
    let is_known = |gtid: &&(u32, (u32, u64))| {
        let (domain, (server, number)) = **gtid;
        replicated.contains(gtid)
            || logged.iter().any(|it| it.0 == domain && it.1.0 == server && it.1.1 >= number)
    };
    Ok(needed.iter().find(|it| !is_known(it)).map(|it| Domains([*it].into())))
}

/// An account without `XA_RECOVER_ADMIN` sees none, and `flow test --connections` warns about that.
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
