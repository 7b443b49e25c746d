//! The permissions, the stored entries and the deletions of the catalogue's lists in manifests.

use std::sync::Arc;

use api::{Caller, Collection, Deletion, Error, List, Manifest, Needs, Plan, Result, UPDATE};
use catalog::Channel;
use catalog::declaration::{ChannelDeclaration, Declaration, Service, Team, TypeDeclaration};
use registry::name::Scope;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::access::{Access, kind_of};
use crate::state::Catalogs;
use crate::{format, save};

/// Only a super user may change a team or a service.
#[rustfmt::skip]
pub(crate) fn all() -> Vec<Collection<Catalogs>> {
    vec![
        Collection::<Catalogs> {
            delete: Some(|catalogs, deletion| Box::pin(prune_named::<Team>(catalogs, deletion))),
            ..collection::<Team>("teams", "Declarations of the catalogue, as for `PUT /v1/catalog/teams`.")
        },
        Collection::<Catalogs> {
            delete: Some(|catalogs, deletion| Box::pin(prune_named::<Service>(catalogs, deletion))),
            ..collection::<Service>("services", "Declarations of the catalogue, as for `PUT /v1/catalog/services`.")
        },
        Collection::<Catalogs> {
            name_of: channel_of,
            needs: update_channel,
            delete: Some(|catalogs, deletion| Box::pin(prune_channel(catalogs, deletion))),
            kept: |catalogs, manifest| with_listed_subjects(catalogs, manifest, false),
            ..collection::<ChannelDeclaration>("channels", "Declarations of the catalogue, as for `PUT /v1/catalog/channels`.")
        },
        Collection::<Catalogs> {
            name_of: |entry| format!("{}/{}", channel_of(entry), api::text_of(&entry["type"])),
            needs: update_channel,
            optional_fields: &["compatibility", "schema"],
            delete: Some(|catalogs, deletion| Box::pin(prune_type(catalogs, deletion))),
            kept: |catalogs, manifest| with_listed_subjects(catalogs, manifest, true),
            ..collection::<TypeDeclaration>("types", "Declarations of the catalogue, as for `PUT /v1/catalog/types`.")
        },
    ]
}

fn collection<D: Declaration + JsonSchema>(
    name: &'static str,
    description: &'static str,
) -> Collection<Catalogs> {
    let list =
        List { check_fields: events::unknown::check::<D>, ..List::unchecked(name, description) };
    Collection {
        stored: |catalogs, caller| Box::pin(stored(catalogs, caller, D::KIND)),
        ..Collection::new(D::KIND, list)
    }
}

/// The channel with the stored name of its topic.
fn channel_of(entry: &Value) -> String {
    let written = api::text_of(&entry["channel"]);
    written.parse::<Channel>().map_or(written, |channel| channel.to_string())
}

fn update_channel(_: &Catalogs, _: &Caller, entry: &[u8]) -> Result<Needs> {
    #[derive(Deserialize)]
    struct Named {
        channel: Channel,
    }
    let named = serde_json::from_slice::<Named>(entry).ok();
    Ok(named.map(|Named { channel }| vec![(kind_of(&channel), channel.name().to_owned(), UPDATE)]))
}

/// An unreadable record has only its name, so that it can be pruned.
async fn stored(catalogs: &Arc<Catalogs>, caller: &Caller, kind: &str) -> Result<Vec<Value>> {
    let save::StoredDeclarations { readable, unreadable } = save::visible(catalogs, caller).await?;
    let mut entries: Vec<Value> = match kind {
        Team::KIND => readable.teams.iter().map(api::entry_of).collect(),
        Service::KIND => readable.services.iter().map(api::entry_of).collect(),
        ChannelDeclaration::KIND => readable.channels.iter().map(api::entry_of).collect(),
        _ => readable.types.iter().map(api::entry_of).collect(),
    };
    for record in unreadable.iter().filter(|record| record.kind == kind) {
        let (channel, name) = record.name.split_once('/').unwrap_or((&record.name, ""));
        entries.push(json!({"name": record.name, "channel": channel, "type": name}));
    }
    Ok(entries)
}

/// The types or the channels whose deletion would delete versions of a subject that the manifest lists.
fn with_listed_subjects(catalogs: &Catalogs, manifest: &Manifest, of_types: bool) -> Vec<String> {
    let Some(store) = &catalogs.store else { return Vec::new() };
    let name = |scope: Scope| {
        let has_format = store.definitions.format(&scope).is_some();
        match &scope.kind {
            // The type of a topic also owns its JSON Schema.
            Some(kind) => (of_types && (has_format || scope.topic().is_some()))
                .then(|| format!("{}/{kind}", scope.channel)),
            None => (!of_types && has_format).then_some(scope.channel),
        }
    };
    format::scopes_of_subjects(manifest, |_| true).into_iter().filter_map(name).collect()
}

async fn prune_named<D: Declaration>(catalogs: &Catalogs, deletion: Deletion<'_>) -> Result<Plan> {
    deletion.caller.require_super()?;
    let named = save::bare::<D>("name", deletion.name)?;
    save::delete(catalogs, named, false, deletion.dry_run).await.map(|_| Plan::default())
}

async fn prune_channel(catalogs: &Catalogs, deletion: Deletion<'_>) -> Result<Plan> {
    let named = save::bare::<ChannelDeclaration>("channel", deletion.name)?;
    Access(deletion.caller).require(&named.channel, UPDATE)?;
    save::delete(catalogs, named, false, deletion.dry_run).await.map(|_| Plan::default())
}

async fn prune_type(catalogs: &Catalogs, deletion: Deletion<'_>) -> Result<Plan> {
    let Deletion { name, caller, dry_run } = deletion;
    let (channel, name) = name.split_once('/').unwrap_or_default();
    let channel = channel.parse::<Channel>().map_err(Error::invalid)?;
    let named = TypeDeclaration::new(channel, name.to_owned());
    save::delete_named_type(catalogs, named, caller, dry_run).await.map(|_| Plan::default())
}
