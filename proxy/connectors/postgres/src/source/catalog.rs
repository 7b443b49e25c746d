//! Finds the tables that match a source's patterns, and the reasons why some cannot be read.

use std::collections::BTreeSet;

use connector::Finding;

use super::config::{Config, Session};
use crate::client::{Error, Record, Result};
use crate::sql::{identifier, literal};

/// The position lists all tables and has a size limit.
const TABLES_MAX: usize = 1500;

#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// The name with its schema, quoted for SQL.
    pub(super) qualified: String,
    pub(super) is_published: bool,
    /// The reasons why its changes cannot be read, or why publishing it would make the application's statements fail.
    pub(super) defects: Vec<Finding>,
    /// The rights and settings that are needed to begin reading it, but not to continue.
    pub(super) prerequisites: Vec<Finding>,
}

/// An expression for the index that identifies the rows of the `pg_class` row with this alias, or null. With
/// `REPLICA IDENTITY FULL`, this is the primary key.
pub(super) fn key_index(table: &str) -> String {
    format!(
        "(SELECT indexrelid FROM pg_index WHERE indrelid = {table}.oid AND indisvalid AND indimmediate
            AND CASE {table}.relreplident WHEN 'i' THEN indisreplident WHEN 'n' THEN false ELSE indisprimary END)"
    )
}

/// An expression for the sorted names of the key's columns.
fn key_names(table: &str) -> String {
    format!(
        "ARRAY(SELECT attname FROM pg_index JOIN pg_attribute ON attrelid = indrelid
               WHERE indexrelid = {} AND attnum = ANY (indkey[0:indnkeyatts - 1]) ORDER BY 1)",
        key_index(table)
    )
}

/// The tables that match the patterns, sorted by name.
pub(super) async fn candidates(session: &mut Session, config: &Config) -> Result<Vec<Candidate>> {
    let all = "SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
        WHERE relkind IN ('r', 'p') AND NOT relispartition AND relpersistence <> 't' AND c.oid >= 16384
          AND nspname <> 'information_schema'";
    let mut oids = Vec::new();
    for record in session.client.query(all).await? {
        if config.patterns.matches(&record.text(1), &record.text(2)) {
            oids.push(record.parsed::<u32>(0)?.to_string());
        }
    }
    if oids.len() > TABLES_MAX {
        return Err(Error::new(format!(
            "{} tables match, but a source reads at most {TABLES_MAX}; divide them among several flows",
            oids.len()
        )));
    }
    let records = session.client.query(&details(&oids.join(","), config, session.version)).await?;
    records.iter().map(|record| candidate(record, config)).collect()
}

/// Divides tables into those that are read and the others. A table that is `known` needs no prerequisites.
pub(super) fn divide(
    tables: &[Candidate],
    is_known: impl Fn(u32) -> bool,
) -> (Vec<u32>, BTreeSet<u32>) {
    let is_readable = |it: &&Candidate| {
        it.defects.is_empty() && (it.prerequisites.is_empty() || is_known(it.oid))
    };
    let (readable, refused): (Vec<_>, Vec<_>) = tables.iter().partition(is_readable);
    (readable.iter().map(|it| it.oid).collect(), refused.iter().map(|it| it.oid).collect())
}

impl Candidate {
    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.defects.iter().chain(&self.prerequisites)
    }
}

fn details(oids: &str, config: &Config, version: u32) -> String {
    let (key, part_key, publication) =
        (key_names("c"), key_names("part"), literal(&config.publication));
    // From version 18 on, the publication includes stored generated columns, but never virtual ones.
    let (unpublished, rejects_full) = if version >= 18 { ("'v'", true) } else { ("'s'", false) };
    let is_filtered =
        if version >= 15 { "prqual IS NOT NULL OR prattrs IS NOT NULL" } else { "false" };
    // Unlike `pg_partition_tree`, the search for descendants locks no table.
    format!(
        "WITH RECURSIVE descendants(root, inhrelid) AS (
           SELECT inhparent, inhrelid FROM pg_inherits WHERE inhparent = ANY ('{{{oids}}}')
           UNION ALL SELECT root, i.inhrelid FROM descendants d JOIN pg_inherits i ON i.inhparent = d.inhrelid)
         SELECT c.oid, nspname, relname, c.oid::regclass, quote_ident(current_user), quote_ident(nspname),
           (nspname, relname) IN (SELECT schemaname, tablename FROM pg_publication_tables WHERE pubname = {publication}),
           relpersistence = 'u',
           relreplident = 'f' OR {key} <> '{{}}',
           (SELECT part.oid::regclass FROM pg_class part WHERE c.relkind = 'p' AND part.relkind = 'r'
              AND part.oid IN (SELECT inhrelid FROM descendants WHERE root = c.oid) AND part.relreplident <> 'f'
              AND ({key} = '{{}}' OR {part_key} <> {key}) LIMIT 1),
           (SELECT quote_ident(attname) FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped
              AND attgenerated = {unpublished}
              AND (attname = ANY ({key}) OR ({rejects_full} AND relreplident = 'f')) LIMIT 1),
           EXISTS (SELECT FROM pg_publication_rel JOIN pg_publication p ON p.oid = prpubid
                   WHERE prrelid = c.oid AND pubname = {publication} AND ({is_filtered})),
           pg_has_role(relowner, 'USAGE'), has_schema_privilege(n.oid, 'USAGE'),
           has_table_privilege(c.oid, 'SELECT'), row_security_active(c.oid),
           (SELECT part.oid::regclass FROM pg_class part WHERE c.relkind = 'p' AND c.relreplident = 'f'
              AND part.oid IN (SELECT inhrelid FROM descendants WHERE root = c.oid)
              AND part.relkind = 'r' AND part.relreplident <> 'f' AND {part_key} <> '{{}}' LIMIT 1)
         FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
         WHERE c.oid = ANY ('{{{oids}}}') ORDER BY nspname, relname"
    )
}

fn candidate(record: &Record, config: &Config) -> Result<Candidate> {
    Ok(Candidate {
        oid: record.parsed(0)?,
        schema: record.text(1),
        name: record.text(2),
        qualified: record.text(3),
        is_published: record.flag(6),
        defects: defects(record, config),
        prerequisites: prerequisites(record, config),
    })
}

fn finding(applies: bool, problem: String, fix: String) -> Option<Finding> {
    applies.then(|| Finding::error(problem).fixed_by(fix))
}

fn defects(record: &Record, config: &Config) -> Vec<Finding> {
    let (table, partition, generated) = (record.text(3), record.text(9), record.text(10));
    let publication = identifier(&config.publication);
    let defects = [
        finding(record.flag(7), format!("the table {table} is unlogged"), format!("ALTER TABLE {table} SET LOGGED;")),
        finding(
            !record.flag(8),
            format!(
                "the table {table} has no primary key or replica identity, so publishing it would make its updates \
                 and deletes fail; add a primary key, or list it in `exclude`"
            ),
            format!("ALTER TABLE {table} REPLICA IDENTITY FULL;"),
        ),
        finding(
            record.flag(8) && !partition.is_empty(),
            format!("the partition {partition} does not have the replica identity of {table}"),
            format!("ALTER TABLE {partition} REPLICA IDENTITY FULL;"),
        ),
        (!generated.is_empty()).then(|| {
            Finding::error(format!(
                "the replica identity of {table} includes the generated column {generated}, which the server does not \
                 send; choose another index with ALTER TABLE {table} REPLICA IDENTITY USING INDEX"
            ))
        }),
        finding(
            record.flag(11),
            format!("the publication {publication} has a row filter or a column list for {table}"),
            format!("ALTER PUBLICATION {publication} DROP TABLE {table}; ALTER PUBLICATION {publication} ADD TABLE {table};"),
        ),
    ];
    defects.into_iter().flatten().collect()
}

fn prerequisites(record: &Record, config: &Config) -> Vec<Finding> {
    let (table, user, is_published) = (record.text(3), record.text(4), record.flag(6));
    let (publication, partition) = (identifier(&config.publication), record.text(16));
    let prerequisites = [
        finding(
            !is_published && !config.owns_publication,
            format!(
                "the table {table} is not in the publication {publication}, or it is partitioned and the \
                 publication lacks publish_via_partition_root"
            ),
            format!("ALTER PUBLICATION {publication} ADD TABLE {table};"),
        ),
        finding(
            !is_published && config.owns_publication && !record.flag(12),
            format!("only the owner of {table} can publish it; alternatively, set `publication`"),
            format!("ALTER TABLE {table} OWNER TO {user};"),
        ),
        finding(
            !record.flag(13),
            format!("the user {user} may not use the schema of {table}"),
            format!("GRANT USAGE ON SCHEMA {} TO {user};", record.text(5)),
        ),
        finding(
            !record.flag(14),
            format!("the user {user} may not read {table}"),
            format!("GRANT SELECT ON {table} TO {user};"),
        ),
        finding(
            record.flag(15),
            format!("row-level security can hide rows of {table} from the user {user}"),
            format!("ALTER ROLE {user} BYPASSRLS;"),
        ),
        // A new partition does not inherit the identity. Its changes are still read, because it has the key.
        finding(
            !partition.is_empty(),
            format!(
                "the partition {partition} does not have the replica identity of {table}, so its old rows have nulls \
                 outside the key"
            ),
            format!("ALTER TABLE {partition} REPLICA IDENTITY FULL;"),
        ),
    ];
    prerequisites.into_iter().flatten().collect()
}
