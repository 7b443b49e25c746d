//! Notices the statements that make a copy differ, although they cause no events and leave its table's mark as it is.

use std::collections::{BTreeMap, BTreeSet};

use super::catalog::{self, Candidate};
use super::config::{Config, Session};
use super::output::Output;
use super::position::Due;
use crate::client::{Error, Result};
use crate::sql::{identifier, list, literal};

/// Gives a snapshot to each table whose changes the publication has omitted for a time.
pub(super) async fn follow_publication(
    session: &mut Session,
    config: &Config,
    known: &[&Candidate],
    output: &mut Output,
) -> Result<()> {
    let query = format!(
        "SELECT pubinsert AND pubupdate AND pubdelete AND (pubtruncate OR NOT {}), coalesce(max(r.oid), 1),
           json_agg(prrelid::bigint) FILTER (WHERE r.oid > '{}')
         FROM pg_publication p LEFT JOIN pg_publication_rel r ON prpubid = p.oid WHERE pubname = {} GROUP BY 1",
        config.reports_truncations,
        output.position.published.unwrap_or(u32::MAX),
        literal(&config.publication),
    );
    let Some(record) = session.client.query(&query).await?.pop() else { return Ok(()) };
    if !record.flag(0) {
        output.position.published = Some(0);
        output.problems.push(format!(
            "the publication omits some kinds of change; the copies get a snapshot after you run: \
             ALTER PUBLICATION {} SET (publish = 'insert, update, delete, truncate');",
            identifier(&config.publication)
        ));
        return Ok(());
    }
    let has_omitted = output.position.published.replace(record.parsed(1)?) == Some(0);
    let added: BTreeSet<u32> = serde_json::from_str(&record.text(2)).unwrap_or_default();
    for table in known.iter().filter(|it| has_omitted || added.contains(&it.oid)) {
        output.renew(table.root, Due::Stale);
    }
    Ok(())
}

/// Gives a snapshot to each table that depends on a changed or removed entry of the catalog. New entries change no rows.
pub(super) async fn follow_entries(
    session: &mut Session,
    tables: &[Candidate],
    output: &mut Output,
) -> Result<()> {
    let records = session.client.query(&entries_query(tables)).await?;
    let mut before = std::mem::take(&mut output.position.entries);
    let earlier = std::mem::take(&mut output.entries);
    // The comparison of the table's parts has taken care of those that are gone.
    let has_only_lost_parts = |owner: u32, kept: &BTreeMap<u32, String>| {
        let is_gone = |id: &u32| !tables.iter().any(|table| table.parts.contains_key(id));
        earlier.get(&owner).is_some_and(|earlier| {
            let last = earlier.last_key_value().map_or(0, |(id, _)| *id);
            let left = earlier.iter().filter(|(id, text)| text.is_empty() || !is_gone(id));
            left.eq(kept.range(..=last))
        })
    };

    let mut changed = BTreeSet::<u32>::new();
    for record in records {
        let owner = record.parsed::<u32>(0)?;
        let users = record.text(2);
        let entries: BTreeMap<u32, String> =
            serde_json::from_str(&record.text(1)).map_err(Error::new)?;
        let hash = |last: u32| {
            catalog::hash(&list(entries.range(..=last).map(|(id, text)| format!("{id}:{text}"))))
        };
        if before.remove(&owner).is_some_and(|(last, known)| hash(last) != known)
            && !(users.is_empty() && has_only_lost_parts(owner, &entries))
        {
            changed.extend(serde_json::from_str(&users).unwrap_or_else(|_| vec![owner]));
        }
        let last = entries.last_key_value().map_or(0, |it| *it.0);
        output.position.entries.insert(owner, (last, hash(last)));
        output.entries.insert(owner, entries);
    }
    changed
        .extend(before.into_keys().filter(|owner| !has_only_lost_parts(*owner, &BTreeMap::new())));
    for table in tables.iter().filter(|it| it.members().any(|oid| changed.contains(&oid))) {
        output.renew(table.root, Due::Stale);
    }
    Ok(())
}

/// Each row has a type or a table, its entries by number, and for a type the tables that use it. The entries are the
/// labels of an enum, the attributes of a composite type, and the generated columns and attached parts of a table.
fn entries_query(tables: &[Candidate]) -> String {
    let oids = list(tables.iter().map(|it| it.oid.to_string()));
    let parts = list(tables.iter().flat_map(|it| it.parts.keys()).map(u32::to_string));
    format!(
        "WITH RECURSIVE uses(relation, owner) AS (
           SELECT attrelid, atttypid FROM pg_attribute WHERE attrelid = ANY ('{{{oids}}}') AND atttypid >= 16384
           UNION SELECT relation, nested FROM uses JOIN pg_type y ON y.oid = owner, LATERAL (
             SELECT typbasetype UNION ALL SELECT typelem
             UNION ALL SELECT atttypid FROM pg_attribute WHERE attrelid = typrelid) n(nested) WHERE nested >= 16384),
         types AS (SELECT owner, json_agg(relation::bigint)::text AS users FROM uses GROUP BY 1),
         entries(owner, id, entry, users) AS (
           SELECT owner, e.oid::bigint, enumlabel::text, users FROM types JOIN pg_enum e ON enumtypid = owner
           UNION ALL SELECT owner, 0, ARRAY(SELECT attnum FROM pg_attribute WHERE attrelid = typrelid AND attnum > 0
                                              AND NOT attisdropped ORDER BY 1)::text, users
             FROM types JOIN pg_type y ON y.oid = owner WHERE typrelid <> 0
           UNION ALL SELECT attrelid, attnum, '', NULL FROM pg_attribute
             WHERE attrelid = ANY ('{{{oids}}}') AND attgenerated <> ''
           UNION ALL SELECT inhparent, inhrelid::bigint, xmin::text, NULL FROM pg_inherits
             WHERE inhrelid = ANY ('{{{parts}}}'))
         SELECT owner, json_object_agg(id, entry), users FROM entries GROUP BY 1, 3"
    )
}
