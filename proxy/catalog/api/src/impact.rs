//! The route that tells which consumers and stored messages a new schema affects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::{Call, Error, Json, Missing, Result};
use catalog::consumer::ConsumerKind;
use catalog::view::{ChannelEntry, TypeEntry};
use catalog::viewer::Viewer as _;
use catalog::{Catalog, Channel};
use events::schema::{Checker, Fault};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::access::Access;
use crate::reader::{self, Stored};
use crate::state::{Catalogs, blocking};
use crate::types::CONSUMERS_MAX;

const MESSAGES: usize = 10_000;
const PATHS_MAX: usize = 20;

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImpactRequest {
    channel: Channel,
    #[serde(rename = "type")]
    name: String,
    /// The new JSON Schema.
    schema: Value,
}

/// The effect of a new schema.
#[derive(Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct SchemaImpact {
    /// The incompatibilities with the stored versions, under the stored compatibility mode.
    faults: Vec<Fault>,
    /// The first 1,000 groups, rules and flows that can receive the type, and that the caller may see.
    consumers: Vec<AffectedConsumer>,
    /// It includes the consumers that are not listed.
    consumer_count: usize,
    /// The services that are observed or declared to send or receive the type.
    services: Vec<AffectedService>,
    /// The newest messages that were validated; at most 10,000.
    examined: usize,
    /// The number of them that violate the new schema.
    misfits: usize,
    /// For the 20 most frequent paths, the messages that violate the schema there.
    paths: BTreeMap<String, usize>,
    missing: Vec<Missing>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct AffectedConsumer {
    kind: ConsumerKind,
    name: String,
    services: BTreeSet<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct AffectedService {
    name: String,
    sends: bool,
    receives: bool,
    owner: Option<String>,
    /// The contact of the owner.
    contact: Option<String>,
}

fn users(
    catalog: &Catalog,
    channel: &Channel,
    entry: &ChannelEntry,
    it: &TypeEntry,
    access: Access<'_>,
) -> SchemaImpact {
    let visible =
        entry.consumers_of(it).filter(|it| access.may_see(channel, it)).take(CONSUMERS_MAX);
    let consumers = visible.map(|it| AffectedConsumer {
        kind: it.kind,
        name: it.name.clone(),
        services: it.services().cloned().collect(),
    });
    let (senders, receivers): (BTreeSet<_>, BTreeSet<_>) =
        (it.senders().collect(), entry.consumers_of(it).flat_map(|it| it.services()).collect());
    let services = catalog.services.values().filter_map(|service| {
        let sends = senders.contains(&service.name)
            || service.sends.iter().any(|named| named.covers(channel, &it.name));
        let receives = receivers.contains(&service.name)
            || service.receives.iter().any(|named| named.covers(channel, &it.name));
        let team = service.owner.as_ref().and_then(|it| catalog.teams.get(it));
        (sends || receives).then(|| AffectedService {
            name: service.name.clone(),
            sends,
            receives,
            owner: service.owner.clone(),
            contact: team.map(|it| it.contact.clone()).filter(|it| !it.is_empty()),
        })
    });
    let consumer_count = entry.consumers_of(it).count();
    SchemaImpact {
        consumers: consumers.collect(),
        consumer_count,
        services: services.collect(),
        ..SchemaImpact::default()
    }
}

fn validate(checker: &Checker, messages: &[Stored], impact: &mut SchemaImpact) {
    let mut counts = BTreeMap::<String, usize>::new();
    for message in messages {
        let paths: BTreeSet<String> =
            checker.check(&message.event).into_iter().map(|it| it.path).collect();
        impact.misfits += usize::from(!paths.is_empty());
        paths.into_iter().for_each(|path| *counts.entry(path).or_default() += 1);
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|it| std::cmp::Reverse(it.1));
    (impact.examined, impact.paths) =
        (messages.len(), counts.into_iter().take(PATHS_MAX).collect());
}

pub(crate) async fn impact(
    catalogs: Arc<Catalogs>,
    call: Call<(), ImpactRequest>,
) -> Result<Json<SchemaImpact>> {
    let (view, access) = (catalogs.view().await?, Access(&call.caller));
    let channel = access.readable(&view.catalog, &call.body.channel)?;
    let checker =
        Checker::new(&call.body.schema).map_err(|invalid| Error::invalid(invalid.to_string()))?;
    let entry = view
        .catalog
        .channels
        .get(&channel)
        .ok_or_else(|| Error::no_such("channel", &channel.to_string()))?;
    // Rules and groups can select a type that has never been sent.
    let new = TypeEntry::new(&call.body.name, matches!(channel, Channel::Bus(_)));
    let it = entry.types.get(&call.body.name).unwrap_or(&new);
    let mut impact = SchemaImpact {
        missing: view.missing.clone(),
        ..users(&view.catalog, &channel, entry, it, access)
    };
    let messages = reader::newest(&catalogs, &entry.topic, it, MESSAGES).await?;
    let (stored, schema) = (it.schema.clone(), call.body.schema);
    blocking(move || {
        impact.faults = stored
            .and_then(|it| it.broken_by(it.compatibility, &schema))
            .map(|it| it.1)
            .unwrap_or_default();
        validate(&checker, &messages, &mut impact);
        Ok(Json(impact))
    })
    .await
}
