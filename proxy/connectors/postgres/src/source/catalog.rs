//! Finds the tables that match a source's patterns, and the reasons why some cannot be read.

use std::collections::{BTreeMap, HashMap};

use connector::{Finding, TableName};

use super::config::{Config, Session};
use super::position::Mark;
use crate::client::{Error, Record, Result};
use crate::definition::{Definition, is_merged};
use crate::sql::{identifier, list, literal};

/// The position lists all tables and has a size limit.
const TABLES_MAX: usize = 1500;

#[derive(Debug, Clone)]
pub(super) struct Candidate {
    pub(super) oid: u32,
    pub(super) name: TableName,
    /// The table under whose name the rows are read. That is this table, unless it is a child (`INHERITS`).
    pub(super) root: u32,
    pub(super) root_name: TableName,
    /// The OID and the file of each partition, and of each child that is read under this name.
    pub(super) parts: BTreeMap<u32, u32>,
    pub(super) mark: Mark,
    /// The sorted names of the key's columns.
    pub(super) key: Vec<String>,
    /// The columns of a deferrable primary key, which several rows can share during a transaction.
    pub(super) deferrable: Vec<String>,
    pub(super) has_full_identity: bool,
    /// Whether it is left out for lack of a key, unless the flow has read it before.
    pub(super) is_optional: bool,
    /// The name with its schema, quoted for SQL.
    pub(super) qualified: String,
    pub(super) is_published: bool,
    /// Whether `SET UNLOGGED` is possible. Only a publication that lists the table by name prevents it.
    pub(super) can_be_unlogged: bool,
    /// The reasons why its changes cannot be read, or why publishing it would make the application's statements fail.
    pub(super) defects: Vec<Finding>,
    /// The rights and settings that are needed to begin reading it, but not to continue.
    pub(super) prerequisites: Vec<Finding>,
}

/// An expression for the index that identifies the rows of the `pg_class` row with this alias, or null. With
/// `REPLICA IDENTITY FULL`, this is the primary key.
fn key_index(table: &str) -> String {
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

/// The tables that match the patterns, and their children, sorted by name. The search locks no table.
pub(super) async fn candidates(session: &mut Session, config: &Config) -> Result<Vec<Candidate>> {
    let all = "SELECT c.oid, nspname, relname, relispartition, relfilenode, inhparent
        FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace LEFT JOIN pg_inherits ON inhrelid = c.oid
        WHERE relkind IN ('r', 'p') AND relpersistence <> 't' AND c.oid >= 16384
          AND nspname <> 'information_schema' ORDER BY 1";
    let all = session.client.query(all).await?;
    let mut children: HashMap<u32, Vec<&Record>> = HashMap::new();
    for (parent, record) in all.iter().filter_map(|it| Some((it.parsed(5).ok()?, it))) {
        children.entry(parent).or_default().push(record);
    }
    let mut roots = BTreeMap::new();
    let mut parts = HashMap::<u32, BTreeMap<u32, u32>>::new();
    for record in all.iter().filter(|it| !it.flag(3)) {
        let root = record.parsed::<u32>(0)?;
        let name = TableName(record.text(1), record.text(2));
        if !config.patterns.matches(&name.0, &name.1) {
            continue;
        }
        let mut parents = vec![root];
        while let Some(parent) = parents.pop() {
            for child in children.get(&parent).into_iter().flatten() {
                let oid: u32 = child.parsed(0)?;
                if !child.flag(3) {
                    if !is_merged(&config.patterns, &child.text(1), &child.text(2)) {
                        continue;
                    }
                    roots.entry(oid).or_insert_with(|| (root, name.clone()));
                }
                parts.entry(root).or_default().insert(oid, child.parsed(4)?);
                parents.push(oid);
            }
        }
        roots.insert(root, (root, name));
    }
    if roots.len() > TABLES_MAX {
        return Err(Error::new(format!(
            "{} tables and children of tables match, but a source reads at most {TABLES_MAX}; divide them among \
             several flows, or list some in `exclude`",
            roots.len()
        )));
    }
    let query = details(&list(roots.keys().map(u32::to_string)), config, session.version);
    let mut tables = Vec::new();
    for record in session.client.query(&query).await? {
        let oid: u32 = record.parsed(0)?;
        let root = roots.remove(&oid).ok_or_else(Error::malformed)?;
        tables.push(candidate(&record, config, root, parts.remove(&oid).unwrap_or_default())?);
    }
    check_children(&mut tables);
    Ok(tables)
}

/// Divides tables into those that are read and those that are refused. A table that is `known` needs no prerequisites.
pub(super) fn divide(
    tables: Vec<Candidate>,
    is_known: impl Fn(&Candidate) -> bool,
) -> (Vec<Candidate>, Vec<Candidate>) {
    let is_readable = |table: &Candidate| {
        let can_begin = table.prerequisites.is_empty() && !table.is_optional;
        table.defects.is_empty() && (can_begin || is_known(table))
    };
    let (mut readable, refused): (Vec<_>, Vec<_>) = tables.into_iter().partition(is_readable);
    readable.retain(|child| !refused.iter().any(|it| it.oid == child.root));
    (readable, refused)
}

/// The first bytes of SHA-256. Positions store them.
pub(super) fn hash(text: &str) -> u32 {
    let hash = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    u32::from_be_bytes(*hash.as_ref().first_chunk().expect("32 bytes"))
}

pub(super) fn name_hash(name: &TableName, root: &TableName) -> u32 {
    hash(&[&*name.0, &name.1, &root.0, &root.1].join("\0"))
}

impl Candidate {
    pub(super) fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.defects.iter().chain(&self.prerequisites)
    }

    pub(super) fn is_child(&self) -> bool {
        self.root != self.oid
    }

    /// Whether it is left out, as far as that can be told without the position.
    pub(super) fn seems_left_out(&self, config: &Config) -> bool {
        self.is_optional && !(self.is_published && config.owns_publication)
    }

    /// The OIDs of the table and its parts.
    pub(super) fn members(&self) -> impl Iterator<Item = u32> {
        self.parts.keys().copied().chain([self.oid])
    }

    /// Returns `None` if the table has lost its name. A child has the columns of its root.
    pub(super) async fn define(
        &self,
        session: &mut Session,
        config: &Config,
    ) -> Result<Option<Definition>> {
        Ok(define_all(session, config, &[self]).await?.pop().flatten())
    }
}

/// [`Candidate::define`] for each of these tables, with one query.
pub(super) async fn define_all(
    session: &mut Session,
    config: &Config,
    tables: &[&Candidate],
) -> Result<Vec<Option<Definition>>> {
    let names: Vec<&TableName> = tables.iter().map(|table| &table.root_name).collect();
    let mut all = Definition::load_all(&mut session.client, &names, Some(&config.patterns)).await?;
    for (table, found) in tables.iter().zip(&mut all) {
        *found = found.take().filter(|it| it.oid == table.root);
        if let Some(definition) = found.as_mut().filter(|_| table.is_child()) {
            definition.restrict(&table.name);
        }
    }
    Ok(all)
}

fn check_children(tables: &mut [Candidate]) {
    let keys: HashMap<_, _> = tables.iter().map(|it| (it.oid, it.key.clone())).collect();
    for child in tables.iter_mut().filter(|it| it.is_child() && it.defects.is_empty()) {
        let table = &child.qualified;
        let root = &child.root_name;
        child.defects.extend(finding(
            !child.has_full_identity && keys.get(&child.root) != Some(&child.key),
            format!("the table {table} inherits from {root}, but has another key"),
            format!("ALTER TABLE {table} REPLICA IDENTITY FULL;"),
        ));
    }
}

fn details(oids: &str, config: &Config, version: u32) -> String {
    let key = key_names("c");
    let part_key = key_names("part");
    let publication = literal(&config.publication);
    // From version 18 on, the publication includes stored generated columns, but never virtual ones.
    let (unpublished, rejects_full) = if version >= 18 { ("'v'", true) } else { ("'s'", false) };
    let is_filtered =
        if version >= 15 { "prqual IS NOT NULL OR prattrs IS NOT NULL" } else { "false" };
    let has_schema = match version {
        15.. => {
            "EXISTS (SELECT FROM pg_publication_namespace WHERE pnpubid = p.oid AND pnnspid = n.oid)"
        }
        _ => "false",
    };
    // `pg_partition_tree` and `pg_publication_tables` would wait for locked tables.
    format!(
        "WITH RECURSIVE descendants(root, inhrelid) AS (
           SELECT inhparent, inhrelid FROM pg_inherits WHERE inhparent = ANY ('{{{oids}}}')
           UNION ALL SELECT root, i.inhrelid FROM descendants d JOIN pg_inherits i ON i.inhparent = d.inhrelid)
         SELECT c.oid, nspname, relname, c.oid::regclass, quote_ident(current_user), quote_ident(nspname),
           EXISTS (SELECT FROM pg_publication p WHERE pubname = {publication} AND (pubviaroot OR c.relkind = 'r')
                     AND (puballtables OR {has_schema}
                          OR EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = p.oid AND prrelid = c.oid))),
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
              AND part.relkind = 'r' AND part.relreplident <> 'f' AND {part_key} <> '{{}}' LIMIT 1),
           to_json({key}), relreplident = 'f', relfilenode, a.names, a.versions, a.dropped % 256, relnatts % 256,
           (SELECT json_agg(attname) FROM pg_index JOIN pg_attribute ON attrelid = indrelid
            WHERE indrelid = c.oid AND indisprimary AND NOT indimmediate AND attnum = ANY (indkey[0:indnkeyatts - 1])),
           NOT EXISTS (SELECT FROM pg_publication_rel WHERE prrelid = c.oid)
         FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace, LATERAL (
           SELECT json_agg(attname ORDER BY attnum) AS names, string_agg(xmin::text, ',' ORDER BY attnum) AS versions,
             count(*) FILTER (WHERE attisdropped) AS dropped
           FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) a
         WHERE c.oid = ANY ('{{{oids}}}') ORDER BY nspname, relname"
    )
}

fn candidate(
    record: &Record,
    config: &Config,
    (root, root_name): (u32, TableName),
    parts: BTreeMap<u32, u32>,
) -> Result<Candidate> {
    let names = |at| serde_json::from_str::<Vec<String>>(&record.text(at)).unwrap_or_default();
    let name = TableName(record.text(1), record.text(2));
    let key = names(17);
    let mut excluded = names(20);
    excluded.retain(|it| config.patterns.excludes_column(&root_name.0, &root_name.1, it));
    let mut defects = defects(record, config);
    defects.extend(key.iter().find(|it| excluded.contains(it)).map(|column| {
        Finding::error(format!(
            "`excludeColumns` matches `{column}`, which belongs to the key of {name}; change the pattern"
        ))
    }));
    // A change of the excluded columns counts as a rewrite, because copies lack their values.
    let half = |at| hash(&format!("{}\0{}", record.text(at), excluded.join("\0"))).to_be_bytes();
    let [a, b, c, d] = name_hash(&name, &root_name).to_be_bytes();
    let [e, f, ..] = half(19);
    let [g, h, ..] = half(21);

    let oid = record.parsed(0)?;
    let deferrable = names(24);
    let has_full_identity = record.flag(18);
    // With a full identity, the changes can be read, but a copy cannot apply them.
    let needs_key = config.setup.has_copies || !has_full_identity;
    let is_optional = needs_key
        && key.is_empty()
        && deferrable.is_empty()
        && oid == root
        && !config.patterns.names(&name.0, &name.1);

    Ok(Candidate {
        oid,
        name,
        root,
        root_name,
        parts,
        mark: Mark([a, b, c, d, e, f, g, h, record.parsed(22)?, record.parsed(23)?]),
        key,
        deferrable,
        has_full_identity,
        is_optional,
        qualified: record.text(3),
        is_published: record.flag(6),
        can_be_unlogged: record.flag(25),
        defects,
        prerequisites: prerequisites(record, config),
    })
}

fn finding(applies: bool, problem: String, fix: String) -> Option<Finding> {
    applies.then(|| Finding::error(problem).fixed_by(fix))
}

fn defects(record: &Record, config: &Config) -> Vec<Finding> {
    let table = record.text(3);
    let partition = record.text(9);
    let generated = record.text(10);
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
    let table = record.text(3);
    let user = record.text(4);
    let is_published = record.flag(6);
    let publication = identifier(&config.publication);
    let partition = record.text(16);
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
