//! Reports the tables, indexes and rights that a target lacks.

use cdc::Mode;
use connector::Finding;

use super::table::Table;
use crate::client::{Client, Result};
use crate::sql::{identifier, list, literal};

pub(super) async fn server(client: &mut Client) -> Result<Option<Finding>> {
    let is_read_only =
        client.query_one("SELECT current_setting('transaction_read_only')::bool").await?.flag(0);
    let problem = "the session is read-only; name the primary server in `url`, and check default_transaction_read_only";
    Ok(is_read_only.then(|| Finding::error(problem)))
}

/// The finding for a table whose columns cannot be read. It has a fix if the user may not use the table's schema.
pub(super) async fn unreadable(
    client: &mut Client,
    table: &str,
    problem: String,
) -> Result<Finding> {
    let query = format!(
        "SELECT (SELECT format('GRANT USAGE ON SCHEMA %I TO %I;', nspname, current_user)
                 FROM pg_namespace n, parse_ident({}) parts
                 WHERE cardinality(parts) = 2 AND nspname = parts[1] AND NOT has_schema_privilege(n.oid, 'USAGE'))",
        literal(table)
    );
    let (record, finding) = (client.query_one(&query).await?, Finding::error(problem));
    let fix = record.text(0);
    Ok(if fix.is_empty() { finding } else { finding.fixed_by(fix) })
}

pub(super) async fn table(client: &mut Client, table: &Table, mode: Mode) -> Result<Vec<Finding>> {
    let (name, key) = (&table.destination.name, &table.destination.key);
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
            WHERE adrelid = c.oid AND CASE s.relkind WHEN 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE') END),
           EXISTS (SELECT FROM pg_constraint WHERE conrelid = c.oid AND contype = 'f')
             AND current_setting('session_replication_role') <> 'replica'
         FROM pg_class c, (SELECT ARRAY[{}]::text[] AS key) k WHERE c.oid = {}::regclass",
        list(key.iter().map(|name| literal(name))),
        literal(name),
    );
    let record = client.query_one(&query).await?;
    let (user, missing, sequences) = (record.text(0), record.text(1), record.text(3));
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
    if mode == Mode::Cdc && record.flag(4) {
        let finding = Finding::warning(format!(
            "the table {name} has foreign keys, so a row that arrives before the row it refers to becomes a dead letter"
        ));
        findings.push(
            finding.fixed_by(format!("ALTER ROLE {user} SET session_replication_role = replica;")),
        );
    }
    Ok(findings)
}
