//! Finds the privileges and settings that a source lacks.

use std::collections::BTreeSet;

use connector::{Database as _, Finding, Omission, OmissionCause, Shape};

use super::capture::Capture;
use super::facts::Facts;
use super::layout::{KEYLESS, Layout, versioned_tables};
use super::log::Log;
use crate::column::TableName;
use crate::session::{Failure, Session, quote, quote_account};

/// The definitions of further tables are examined only when the flow reads them.
const EXAMINED_TABLES_MAX: usize = 200;
const RETENTION_SECONDS_MIN: u64 = 86_400;

struct Check<'a> {
    capture: &'a Capture,
    facts: &'a Facts,
    session: Session,
    account: String,
    findings: Vec<Finding>,
}

pub(super) async fn check(capture: &Capture) -> Result<Vec<Finding>, Failure> {
    let mut session = capture.session().await?;
    let facts = Facts::read(&mut session).await?;
    let [account] = session.one("SELECT CURRENT_USER()", &[]).await?;
    let account = quote_account(&account);
    let findings = facts.wrong_settings();
    let mut check = Check { capture, facts: &facts, session, account, findings };
    check.findings.extend(misspelled(capture, &facts));
    let (tables, unmatched) = capture.list_tables(&mut check.session).await?;
    if facts.variable("log_bin") == "ON" {
        check.binlog(&tables).await?;
        check.risky_settings().await;
    }
    unmatched.iter().for_each(|pattern| check.unmatched(pattern));
    for table in versioned_tables(&mut check.session).await?.iter().filter(|it| tables.contains(it))
    {
        let cause = OmissionCause::Versioned { was_read: false };
        let finding = Finding::error(Omission { table: table.into(), cause });
        let is_warning = !capture.patterns.names(&table.database, &table.table);
        check.findings.push(Finding { is_warning, ..finding });
    }
    for table in tables.iter().take(EXAMINED_TABLES_MAX) {
        check.table(table).await?;
        check.cascades(table).await;
    }
    if capture.start.is_some()
        && let Err(failure) = Box::pin(check.start()).await
    {
        // A flow that has a position no longer needs this place.
        check
            .findings
            .push(Finding::warning(format!("a new flow cannot begin: {}", failure.message)));
    }
    Ok(check.findings)
}

/// The patterns that cannot match, because the server converts names to lowercase. A flow must not run while it would
/// pass on a column that the user has excluded.
pub(super) fn misspelled(capture: &Capture, facts: &Facts) -> Vec<Finding> {
    if facts.variable("lower_case_table_names") != "1" {
        return Vec::new();
    }
    let finding = |(key, table): (&str, String)| {
        let problem = format!(
            "`{table}` in `{key}` matches no table, because the server stores names in lowercase"
        );
        let finding = Finding::error(problem).fixed_by(format!("write `{}`", table.to_lowercase()));
        Finding { is_warning: key != cdc::COLUMNS_EXCLUDED.name, ..finding }
    };
    capture.patterns.with_uppercase().into_iter().map(finding).collect()
}

impl Check<'_> {
    fn grant(&self, privilege: &str, object: &str) -> String {
        format!("GRANT {privilege} ON {object} TO {};", self.account)
    }

    async fn start(&mut self) -> Result<(), Failure> {
        let position = super::start::position(self.capture, self.facts, &mut self.session).await?;
        let gap = self.facts.gap(&mut self.session, &position.at, &[]).await?;
        gap.map_or(Ok(()), |gap| Err(Failure::new(gap.reason)))
    }

    async fn binlog(&mut self, tables: &[TableName]) -> Result<(), Failure> {
        let end = match self.facts.status(&mut self.session).await {
            Ok([_, _, logged, ignored]) => {
                self.filters(tables, &logged, &ignored);
                self.facts.end(&mut self.session).await?
            }
            Err(failure) if failure.is_denial() => {
                // Without the position, the second privilege cannot be tested.
                let fix = self.grant("REPLICATION CLIENT, REPLICATION SLAVE", "*.*");
                self.findings.push(
                    Finding::error("the account cannot list the binlog's files").fixed_by(fix),
                );
                return Ok(());
            }
            Err(failure) => return Err(failure),
        };
        match Log::open(self.capture, self.facts, &end).await {
            Err(failure) if failure.is_denial() => {
                let fix = self.grant("REPLICATION SLAVE", "*.*");
                self.findings
                    .push(Finding::error("the account cannot read the binlog").fixed_by(fix));
                Ok(())
            }
            opened => opened.map(drop),
        }
    }

    fn filters(&mut self, tables: &[TableName], logged: &str, ignored: &str) {
        let has = |list: &str, name: &TableName| list.split(',').any(|it| it == name.database);
        let is_left_out = |name: &&TableName| {
            if logged.is_empty() { has(ignored, name) } else { !has(logged, name) }
        };
        if let Some(table) = tables.iter().find(is_left_out) {
            let fix = "change `binlog_do_db` or `binlog_ignore_db` in the server's option file, and restart the server";
            let problem =
                format!("the server does not log the changes of the database {}", table.database);
            self.findings.push(Finding::error(problem).fixed_by(fix));
        }
    }

    async fn risky_settings(&mut self) {
        let facts = self.facts;
        let mut warn = |problem: &str, fix: String| {
            self.findings.push(Finding::warning(problem).fixed_by(fix))
        };
        if let Some(retention) = facts.retention_seconds().filter(|it| *it < RETENTION_SECONDS_MIN)
        {
            let problem = format!(
                "the server purges its binlog after {retention} s, so a longer outage causes a gap"
            );
            warn(&problem, facts.setting("binlog_expire_logs_seconds", "604800"));
        }
        if !matches!(facts.variable("binlog_row_metadata"), "" | "FULL") {
            let problem = "the binlog has no column names, so changes cannot be read if their table is altered before the flow has reached them";
            warn(problem, facts.setting("binlog_row_metadata", "'FULL'"));
        }
        if facts.variable("binlog_transaction_compression") == "ON" {
            let problem = "the server compresses transactions, so the proxy needs memory for a whole transaction";
            warn(problem, facts.setting("binlog_transaction_compression", "OFF"));
        }
        if facts.variable("read_only") == "ON" && facts.variable("log_slave_updates") == "OFF" {
            let fix = "add `log_slave_updates` to the server's option file, and restart the server";
            warn(
                "the server seems to be a replica, and does not log the changes that it replicates",
                fix.into(),
            );
        }
        if self.capture.takes_snapshot && self.session.run("XA RECOVER").await.is_err() {
            let problem =
                "a snapshot can miss an XA transaction that is prepared when the snapshot begins";
            let fix = self.grant("XA_RECOVER_ADMIN", "*.*");
            self.findings.push(Finding::warning(problem).fixed_by(fix));
        }
    }

    fn unmatched(&mut self, pattern: &str) {
        let part = |name: &str| if name.contains('*') { "*".to_owned() } else { quote(name) };
        let object = match pattern.split_once('.') {
            Some((database, table)) if !database.contains('*') => {
                format!("{}.{}", quote(database), part(table))
            }
            _ => "*.*".to_owned(),
        };
        let finding =
            Finding::error(format!("no table that the account can see matches `{pattern}`"));
        let finding = finding.fixed_by(self.grant("SELECT", &object));
        self.findings.push(Finding { is_warning: !self.capture.takes_snapshot, ..finding });
    }

    async fn table(&mut self, table: &TableName) -> Result<(), Failure> {
        let layout = Layout::begin(self.capture, self.facts, &mut self.session, table).await;
        let finding = match layout.map(|it| it.is_none_or(|it| !it.shape.key.is_empty())) {
            Ok(true) => return self.session.run("COMMIT").await,
            Ok(false) if self.capture.leaves_out(&table.into(), &Shape::default()) => {
                Finding::warning(Omission::keyless(table.into()))
            }
            Ok(false) => {
                let finding = match self.capture.takes_snapshot && self.capture.start.is_none() {
                    true => Finding::error(format!("{table}: {KEYLESS}")),
                    false => Finding::warning(format!(
                        "{table} has no primary key, so all its events have one key"
                    )),
                };
                finding.fixed_by(format!("ALTER TABLE {} ADD PRIMARY KEY (…);", table.quoted()))
            }
            Err(failure) if failure.is_denial() => {
                Finding::error(format!("the account cannot read {table}"))
                    .fixed_by(self.grant("SELECT", &table.quoted()))
            }
            Err(failure) if self.session.conn.is_disconnected() => return Err(failure),
            Err(failure) => Finding::error(format!("{table}: {}", failure.message)),
        };
        self.findings.push(finding);
        self.session.run("COMMIT").await
    }

    async fn cascades(&mut self, table: &TableName) {
        let rules = match crate::schema::cascades(&mut self.session, table).await {
            Ok(rules) => rules,
            Err(failure) => {
                let problem =
                    format!("the foreign keys of {table} were not checked: {}", failure.message);
                return self.findings.push(Finding::warning(problem));
            }
        };
        for parent in BTreeSet::from_iter(rules.iter().map(|it| TableName::from(&it.parent))) {
            let sql = format!("SHOW CREATE TABLE {}", parent.quoted());
            if self.session.one::<2>(&sql, &[]).await.is_err_and(|it| it.is_denial()) {
                self.findings.push(Finding::warning(format!(
                    "the account cannot read {parent}, so copies of {table} miss the cascades that pass through that \
                     table; grant SELECT on it"
                )));
            }
        }
        if !rules.is_empty() {
            self.findings.push(Finding::warning(format!(
                "{table} has a cascading foreign key, and the binlog lacks the rows that a cascade deletes or updates; \
                 give its copies the same foreign key, or each cascade causes a snapshot of the table"
            )));
        }
    }
}
