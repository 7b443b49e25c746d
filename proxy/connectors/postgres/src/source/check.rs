//! Reports the settings and rights that a source lacks.

use connector::{Finding, Omission};

use super::catalog::{self, Candidate};
use super::config::{Config, Session};
use super::slot::{self, Slot};
use crate::client::Result;
use crate::sql::{identifier, literal};

/// Everything that `flow test --connections` reports.
pub(super) async fn all(config: &Config) -> Result<Vec<Finding>> {
    let mut session = config.connect().await?;
    let mut findings = server(&mut session, config).await?;
    // Hosted servers grant replication through roles of their own, so only an attempt shows whether the user has it.
    if let Err(error) = config.connect_for_replication().await {
        let user = session.client.query_one("SELECT quote_ident(current_user)").await?.text(0);
        let finding = Finding::error(format!("replication is not possible: {}", error.message));
        findings.push(match error.code.as_str() {
            "42501" => finding.fixed_by(format!("ALTER ROLE {user} REPLICATION;")),
            "53300" => finding.fixed_by(raise(&mut session, "max_wal_senders").await?),
            _ => finding,
        });
    }
    match slot::find(&mut session, config).await {
        Ok(Slot::Missing | Slot::Invalidated) if !config.owns_slot => findings.push(unusable_slot(config)),
        Ok(Slot::Confirmed(_)) if !config.owns_slot => findings.push(Finding::warning(format!(
            "the flow never drops the replication slot {}; drop it after you delete the flow, or it keeps the log",
            config.slot
        ))),
        Err(error) if !config.owns_slot => findings.push(Finding::error(error.message)),
        Ok(Slot::Invalidated) => findings.push(
            Finding::error(format!(
                "the server has invalidated the replication slot {}",
                config.slot
            ))
            .fixed_by(format!("ferromq flow reset {}", config.setup.flow)),
        ),
        Ok(_) => {}
        Err(error) => findings.push(Finding::warning(error.message)),
    }
    findings.extend(tables(config, &catalog::candidates(&mut session, config).await?));
    findings.extend(risks(&mut session, config).await?);
    Ok(findings)
}

pub(super) fn unusable_slot(config: &Config) -> Finding {
    Finding::error(format!(
        "`slot` names {}, but the database {} has no such replication slot, or the server has invalidated it; create \
         the slot, or remove `slot` and reset the flow",
        config.slot,
        config.endpoint.database()
    ))
}

/// The settings that matter only when the flow is paused or the server fails.
async fn risks(session: &mut Session, config: &Config) -> Result<Vec<Finding>> {
    let query = "SELECT current_setting('max_slot_wal_keep_size') = '-1',
        current_setting('synchronized_standby_slots', true) = '',
        (SELECT string_agg(slot_name, ',') FROM pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary)";
    let record = session.client.query_one(query).await?;
    let mut findings = Vec::new();
    if record.flag(0) {
        let problem = format!(
            "max_slot_wal_keep_size is unlimited, so the slot {} can fill the server's disk while the flow is paused \
             or waits",
            config.slot
        );
        let fix = "ALTER SYSTEM SET max_slot_wal_keep_size = '50GB'; SELECT pg_reload_conf(); -- choose a size that fits";
        findings.push(Finding::warning(problem).fixed_by(fix));
    }
    if record.flag(1) && !record.text(2).is_empty() {
        let problem = "synchronized_standby_slots is empty, so the flow can read changes that a standby lacks; after a \
                       failover to that standby, the flow stops at a gap";
        let slots = literal(&record.text(2));
        let fix = format!(
            "ALTER SYSTEM SET synchronized_standby_slots = {slots}; SELECT pg_reload_conf();"
        );
        findings.push(Finding::warning(problem).fixed_by(fix));
    }
    Ok(findings)
}

pub(super) fn tables(config: &Config, tables: &[Candidate]) -> Vec<Finding> {
    let names: Vec<_> = tables.iter().map(|it| (it.name.0.as_str(), it.name.1.as_str())).collect();
    let unmatched = config.patterns.unmatched(&names).into_iter().map(|pattern| Finding {
        is_warning: !tables.is_empty(),
        ..Finding::error(format!(
            "no table matches `{pattern}`; a pattern has the form SCHEMA.TABLE, and does not match views or partitions"
        ))
    });
    let mut findings: Vec<Finding> = unmatched.collect();

    let left_out: Vec<&Candidate> =
        tables.iter().filter(|table| table.seems_left_out(config)).collect();
    let others = tables.iter().filter(|table| left_out.iter().all(|root| root.oid != table.root));
    findings.extend(others.flat_map(Candidate::findings).cloned());

    for table in left_out {
        let warning = Finding::warning(Omission::keyless(table.name.clone()));
        if config.setup.has_copies {
            findings.push(warning);
            continue;
        }

        findings.push(
            warning.fixed_by(format!("ALTER TABLE {} REPLICA IDENTITY FULL;", table.qualified)),
        );
        let needed = table.prerequisites.iter().cloned();
        findings.extend(needed.map(|finding| Finding { is_warning: true, ..finding }));
    }
    findings
}

pub(super) async fn server(session: &mut Session, config: &Config) -> Result<Vec<Finding>> {
    let query = format!(
        "SELECT current_setting('wal_level'), pg_is_in_recovery(), has_database_privilege(current_database(), 'CREATE'),
           quote_ident(current_database()), quote_ident(current_user),
           (SELECT pubinsert AND pubupdate AND pubdelete AND (pubtruncate OR NOT {})
            FROM pg_publication WHERE pubname = {}),
           (SELECT current_setting('max_replication_slots')::int - count(*) FILTER (WHERE NOT starts_with(slot_name, {}))
            FROM pg_replication_slots),
           (SELECT pid FROM pg_stat_activity
            WHERE backend_xid IS NOT NULL AND xact_start < now() - interval '1 minute' ORDER BY xact_start LIMIT 1)",
        config.reports_truncations,
        literal(&config.publication),
        literal(&config.slot),
    );
    let record = session.client.query_one(&query).await?;
    let database = record.text(3);
    let user = record.text(4);
    let publication = identifier(&config.publication);
    let mut findings = Vec::new();
    let mut report =
        |problem: String, fix: String| findings.push(Finding::error(problem).fixed_by(fix));
    if record.text(0) != "logical" {
        let fix = "ALTER SYSTEM SET wal_level = logical; -- then restart the server";
        report(
            format!("wal_level is `{}`, but the source needs `logical`", record.text(0)),
            fix.to_owned(),
        );
    }
    if record.flag(1) {
        report("the server is a standby".to_owned(), "name the primary server in `url`".to_owned());
    }
    match record.text(5).as_str() {
        "" if !config.owns_publication => report(
            format!("the publication {publication} does not exist"),
            format!("CREATE PUBLICATION {publication} WITH (publish_via_partition_root = true);"),
        ),
        "" if !record.flag(2) => report(
            format!(
                "the user {user} may not create a publication; alternatively, set `publication`"
            ),
            format!("GRANT CREATE ON DATABASE {database} TO {user};"),
        ),
        "f" => report(
            format!("the publication {publication} omits some kinds of change"),
            format!(
                "ALTER PUBLICATION {publication} SET (publish = 'insert, update, delete, truncate');"
            ),
        ),
        _ => {}
    }
    let free = record.parsed::<i64>(6)?;
    let needed = 1 + i64::from(config.takes_snapshots && config.owns_slot);
    if free < needed {
        let problem = format!(
            "the source needs {needed} replication slots, but the server has room for {free}"
        );
        report(problem, raise(session, "max_replication_slots").await?);
    }
    if let Ok(process) = record.parsed::<u32>(7) {
        findings.push(Finding::warning(format!(
            "the transaction of process {process} has run for more than a minute; a new slot or the first snapshot waits for it"
        )));
    }
    Ok(findings)
}

/// The statement that gives a limit room for a slot and a snapshot.
async fn raise(session: &mut Session, setting: &str) -> Result<String> {
    let value =
        session.client.query_one(&format!("SELECT current_setting('{setting}')::int + 2")).await?;
    Ok(format!(
        "ALTER SYSTEM SET {setting} = {}; -- then restart the server",
        value.parsed::<u32>(0)?
    ))
}
