//! Validates, saves and deletes connections, which hold the credentials for other systems.

use std::sync::Arc;

use api::{Caller, Collection, Deletion, Error, Manifest, Needs, Plan, Resource, Result};
use events::rule::Connection;
use remoting::clock;
use serde_json::Value;

use crate::dependents;
use crate::diff::{Diff, IfExists};
use crate::keys::key;
use crate::kind::{Kind, Outline};
use crate::request::{entries, list, parse};
use crate::secret_fields;
use crate::store::Definitions;

/// The list of connections in a manifest.
pub const LIST: &str = "connections";

pub const KIND: Kind = Kind {
    name: "connection",
    list: Some(LIST),
    refers_to: &[],
    stored: |definitions| definitions.sealed_values("connection"),
    outline: |connection| Outline::named(api::Kind::Connection, connection),
};

/// The row of connections for the table of [`api::apply_route`].
pub fn resource(definitions: &Arc<Definitions>) -> Resource {
    let collection = Collection::<Definitions> {
        needs,
        stored: |definitions, caller| Box::pin(stored(definitions, caller)),
        delete: Some(|definitions, deletion| Box::pin(prune(definitions, deletion))),
        ..Collection::new(KIND.name, list::<Connection>(LIST))
    };
    Resource::new(definitions, vec![collection], plan_all, save_all)
}

fn needs(_: &Definitions, _: &Caller, entry: &[u8]) -> Result<Needs> {
    Ok(Some(vec![(api::Kind::Connection, parse::<Connection>(entry)?.name, api::SAVE)]))
}

async fn stored(definitions: &Definitions, caller: &Caller) -> Result<Vec<Value>> {
    Ok(visible(definitions, caller).iter().map(api::entry_of).collect())
}

async fn prune(definitions: &Definitions, deletion: Deletion<'_>) -> Result<Plan> {
    let Deletion { name, caller, dry_run } = deletion;
    caller.require(api::Kind::Connection, name, api::DELETE)?;
    if !dry_run {
        delete(definitions, name, Some(caller)).await?;
    }
    Ok(Plan::default())
}

/// The connections that the caller may list, with their secrets masked.
pub(crate) fn visible(definitions: &Definitions, caller: &Caller) -> Vec<Connection> {
    let mut all = definitions.connections();
    all.retain(|it| caller.may(api::Kind::Connection, &it.name, api::LIST));
    all.iter().map(|it| it.shown()).collect()
}

async fn plan_all(definitions: Arc<Definitions>, manifest: Arc<Manifest>) -> Result<Plan> {
    let mut plan = Plan::default();
    for given in entries::<Connection>(&manifest, LIST)? {
        let diff = validate(&definitions, &given).map_err(|it| it.of("connection", &given.name))?;
        plan.changes.push(diff.change("connection", given.name, Connection::shown));
    }
    Ok(plan)
}

async fn save_all(definitions: Arc<Definitions>, manifest: Arc<Manifest>) -> Result<()> {
    for connection in entries(&manifest, LIST)? {
        save(&definitions, connection, IfExists::Replace).await?;
    }
    Ok(())
}

/// Checks that a connection could be saved now, and gives it the stored secrets that the user left masked.
pub(crate) fn validate(
    definitions: &Definitions,
    connection: &Connection,
) -> Result<Diff<Connection>> {
    let before = definitions.connection_with_secrets(&connection.name);
    let before = before.ok().map(Arc::unwrap_or_clone);
    let mut after = connection.clone();
    if let Some(before) = &before {
        after.keep_secrets(&mut before.clone());
    }
    connector::check_connection(&after)?;
    let record = secret_fields::connection_record(&after);
    definitions.check_secrets(&key("connection", &[&after.name]), &record)?;
    Ok(Diff { before, after })
}

/// Returns the connection with its secrets masked.
pub async fn save(
    definitions: &Definitions,
    connection: Connection,
    if_exists: IfExists,
) -> Result<Connection> {
    let now_ms = clock::now_ms();
    let name = connection.name.clone();
    definitions
        .update(&key("connection", &[&name]), |before: Option<Value>| {
            if_exists.check(before.is_some(), "connection", &name)?;
            let mut after = Connection { created_ms: now_ms, ..connection.clone() };
            // If the stored connection cannot be decrypted, it is replaced completely.
            let before = before.and_then(|before| secret_fields::connection(before).ok());
            if let Some(mut before) = before {
                after.keep_secrets(&mut before);
                after.created_ms = before.created_ms;
            }
            connector::check_connection(&after)?;
            Ok(Some(secret_fields::connection_record(&after)))
        })
        .await?;
    definitions.connection(&name)
}

/// Deletes a connection that no definition uses. See [`dependents::find`] for `caller`.
pub async fn delete(definitions: &Definitions, name: &str, caller: Option<&Caller>) -> Result<()> {
    if definitions.contains(&key("connection", &[name])) {
        dependents::require_none(definitions, "connection", name, caller)?;
    }
    definitions
        .update(&key("connection", &[name]), |before: Option<Value>| match before {
            Some(_) => Ok(None),
            None => Err(Error::not_found(format!("there is no connection `{name}`"))),
        })
        .await
}
