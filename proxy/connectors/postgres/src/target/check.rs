//! Reports the tables, indexes and rights that a target lacks.

use cdc::{Mode, TargetOptions};
use connector::Finding;

use super::copying::grant;
use super::table::{Table, TableName};
use crate::client::{Client, Result};
use crate::sql::{identifier, list, literal};

pub(super) async fn server(client: &mut Client) -> Result<Option<Finding>> {
    let is_read_only =
        client.query_one("SELECT current_setting('transaction_read_only')::bool").await?.flag(0);
    let problem = "the session is read-only; name the primary server in `url`, and check default_transaction_read_only";
    Ok(is_read_only.then(|| Finding::error(problem)))
}

/// Returns the table if it can be read, and what keeps the target from writing to it.
pub(super) async fn table(
    client: &mut Client,
    name: &TableName,
    options: &TargetOptions,
) -> Result<(Option<Table>, Vec<Finding>)> {
    let finding = match Table::find(client, name, &options.key).await {
        Ok(Some(table)) => {
            let mut findings = rights_and_key(client, &table, options.mode).await?;
            if options.mode == Mode::Cdc {
                findings.extend(copy(client, &table, options.evolves).await?);
                findings.extend(triggers(client, &table.destination.name).await?);
            }
            return Ok((Some(table), findings));
        }
        Ok(None) if options.evolves => creation(client, name).await?,
        Ok(None) => Some(Finding::error(name.missing(options))),
        Err(error) => Some(unreadable(client, &name.quoted(), error.message).await?),
    };
    Ok((None, Vec::from_iter(finding)))
}

async fn creation(client: &mut Client, name: &TableName) -> Result<Option<Finding>> {
    let query = format!(
        "SELECT CASE
           WHEN NOT has_schema_privilege(n.oid, 'CREATE') THEN format('GRANT CREATE ON SCHEMA %I TO %I;', nspname, current_user)
           WHEN n.oid IS NULL AND NOT has_database_privilege(current_database(), 'CREATE')
             THEN format('GRANT CREATE ON DATABASE %I TO %I;', current_database(), current_user) END
         FROM (SELECT) one LEFT JOIN pg_namespace n ON nspname = {}",
        name.schema.as_deref().map_or_else(|| "current_schema()".to_owned(), literal)
    );
    let fix = client.query_one(&query).await?.text(0);
    Ok((!fix.is_empty()).then(|| {
        Finding::error(format!("the user may not create {}", name.quoted())).fixed_by(fix)
    }))
}

/// The findings about foreign keys, and about the right to alter the table.
async fn copy(client: &mut Client, table: &Table, evolves: bool) -> Result<Vec<Finding>> {
    let name = &table.destination.name;
    let user = &table.user;
    let query = format!(
        "SELECT EXISTS (SELECT FROM pg_constraint WHERE c.oid IN (conrelid, confrelid) AND contype = 'f'),
           current_setting('session_replication_role') = 'replica',
           EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND NOT tgisinternal AND tgenabled = 'O'),
           EXISTS (SELECT FROM pg_constraint WHERE confrelid = c.oid AND confdeltype::text || confupdtype::text ~ '[cnd]'),
           pg_has_role(relowner, 'USAGE')
         FROM pg_class c WHERE c.oid = {}::regclass",
        literal(name)
    );
    let record = client.query_one(&query).await?;
    let mut findings = Vec::new();
    let is_linked = record.flag(0);
    let is_replica = record.flag(1);
    // The setting ends with the statement's transaction.
    if is_linked
        && !is_replica
        && client
            .query("SELECT set_config('session_replication_role', 'replica', true)")
            .await
            .is_err()
    {
        let problem = format!(
            "the table {name} has foreign keys, so the flow waits when a row arrives before the row that it refers to"
        );
        findings.push(Finding::warning(problem).fixed_by(grant(user)));
    }
    if is_linked && !is_replica && record.flag(2) {
        findings.push(Finding::warning(format!(
            "the triggers of {name} do not fire for changes that its foreign keys would refuse; use ENABLE ALWAYS \
             TRIGGER for those that must"
        )));
    }
    if is_replica && record.flag(3) {
        findings.push(Finding::warning(format!(
            "the user {user} always has session_replication_role = replica, so the foreign keys that refer to {name} \
             do not cascade; a MySQL source has no events for cascades"
        )));
    }
    if evolves && !record.flag(4) {
        let finding = Finding::warning(format!("the user {user} may not alter {name}"));
        findings.push(finding.fixed_by(format!("ALTER TABLE {name} OWNER TO {user};")));
    }
    Ok(findings)
}

/// Triggers with `ENABLE ALWAYS` or `ENABLE REPLICA` are meant for copied changes.
async fn triggers(client: &mut Client, table: &str) -> Result<Vec<Finding>> {
    let query = format!(
        "SELECT quote_ident(tgname) FROM pg_trigger WHERE tgrelid = {}::regclass AND NOT tgisinternal
           AND tgenabled = 'O' AND current_setting('session_replication_role') <> 'replica' ORDER BY 1",
        literal(table)
    );
    let warning = |name: String| {
        cdc::trigger_warning(table, &name)
            .fixed_by(format!("ALTER TABLE {table} DISABLE TRIGGER {name};"))
    };
    Ok(client.query(&query).await?.iter().map(|it| warning(it.text(0))).collect())
}

/// The finding for a table whose columns cannot be read. It has a fix if the user may not use the table's schema.
async fn unreadable(client: &mut Client, table: &str, problem: String) -> Result<Finding> {
    let query = format!(
        "SELECT (SELECT format('GRANT USAGE ON SCHEMA %I TO %I;', nspname, current_user)
                 FROM pg_namespace n, parse_ident({}) parts
                 WHERE cardinality(parts) = 2 AND nspname = parts[1] AND NOT has_schema_privilege(n.oid, 'USAGE'))",
        literal(table)
    );
    let record = client.query_one(&query).await?;
    let finding = Finding::error(problem);
    let fix = record.text(0);
    Ok(if fix.is_empty() { finding } else { finding.fixed_by(fix) })
}

async fn rights_and_key(client: &mut Client, table: &Table, mode: Mode) -> Result<Vec<Finding>> {
    let name = &table.destination.name;
    let key = &table.destination.key;
    let privileges = match mode {
        Mode::Insert => "INSERT",
        Mode::Upsert => "SELECT,INSERT,UPDATE",
        Mode::Cdc => "SELECT,INSERT,UPDATE,DELETE",
    };
    let query = format!(
        "SELECT quote_ident(current_user),
           (SELECT string_agg(privilege, ', ') FROM unnest('{{{privileges}}}'::text[]) privilege
            WHERE NOT has_table_privilege(c.oid, privilege)),
           relkind = 'v' OR EXISTS (
             SELECT FROM pg_index, LATERAL (SELECT array_agg(attname::text) AS names FROM pg_attribute
                                            WHERE attrelid = indrelid AND attnum = ANY (indkey[0:indnkeyatts - 1])) i
             WHERE indrelid = c.oid AND indisunique AND indisvalid AND indimmediate AND indpred IS NULL
               AND indexprs IS NULL AND names @> key AND names <@ key),
           (SELECT string_agg(s.oid::regclass::text, ', ')
            FROM pg_attrdef d JOIN pg_depend ON classid = 'pg_attrdef'::regclass AND objid = d.oid
              JOIN pg_class s ON refclassid = 'pg_class'::regclass AND s.oid = refobjid
            WHERE adrelid = c.oid AND CASE s.relkind WHEN 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE') END)
         FROM pg_class c, (SELECT ARRAY[{}]::text[] AS key) k WHERE c.oid = {}::regclass",
        list(key.iter().map(|name| literal(name))),
        literal(name),
    );
    let record = client.query_one(&query).await?;
    let user = record.text(0);
    let missing = record.text(1);
    let sequences = record.text(3);
    let mut findings = Vec::new();
    if !missing.is_empty() {
        let finding = Finding::error(format!("the user {user} lacks {missing} on {name}"));
        findings.push(finding.fixed_by(format!("GRANT {missing} ON {name} TO {user};")));
    }
    if mode != Mode::Insert && key.is_empty() {
        findings.push(Finding::error(format!(
            "the table {name} has no primary key; add one, or name the columns of a unique index in `key`"
        )));
    } else if mode != Mode::Insert && !record.flag(2) {
        let columns = list(key.iter().map(|name| identifier(name)));
        let finding =
            Finding::error(format!("the table {name} has no unique index on exactly {columns}"));
        findings.push(finding.fixed_by(format!("CREATE UNIQUE INDEX ON {name} ({columns});")));
    }
    if !sequences.is_empty() {
        let finding = Finding::warning(format!(
            "the user {user} may not use {sequences} for the defaults of {name}"
        ));
        findings.push(finding.fixed_by(format!("GRANT USAGE ON SEQUENCE {sequences} TO {user};")));
    }
    Ok(findings)
}
