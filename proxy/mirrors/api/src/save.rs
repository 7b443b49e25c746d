//! Saves definitions. All definitions of a request are validated before the first one is stored.

use std::collections::HashSet;

use api::{Error, Result};
use mirror::definition::{Definition, Invalid};
use mirror::report::Phase;
use mirror_runner::{Identity, Runner};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

use crate::parse::invalid;
use crate::record::{Record, Store, refusal};

/// Limit (Mirror definitions): Mirrors in a cluster.
const MIRRORS_MAX: usize = 256;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Options<'a> {
    pub(crate) dry_run: bool,
    /// Refuses a name that exists.
    pub(crate) create_only: bool,
    /// `None` keeps an existing mirror as it is, and starts a new one.
    pub(crate) paused: Option<bool>,
    /// The connections that the same manifest saves after this dry run.
    pub(crate) new_connections: &'a [String],
}

/// The result of saving one mirror.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "MirrorChange")]
pub(crate) struct Outcome {
    pub(crate) name: String,
    change: Change,
    /// The phase after the change.
    phase: Phase,
    pub(crate) warnings: Vec<String>,
    /// The stored definition.
    #[serde(skip)]
    pub(crate) before: Option<Value>,
    /// The identity for a new mirror.
    #[serde(skip)]
    identity: Option<Identity>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "MirrorChangeKind")]
enum Change {
    Create,
    Update,
    None,
}

pub(crate) async fn save(
    store: &Store,
    runner: &Runner,
    definitions: &[Definition],
    options: Options<'_>,
) -> Result<Vec<Outcome>> {
    let active = active_afterwards(store, definitions)?;
    if let Some(feature) = definitions.iter().find_map(Definition::feature) {
        let backend = store.definitions.backend.clone();
        let level = Box::pin(backend.level()).await?;
        level.require(feature).map_err(|too_low| Error::conflict(too_low.to_string()))?;
    }

    let mut outcomes = Vec::new();
    for definition in definitions {
        let mut outcome = predict(store, runner, definition, options).await?;
        if !outcome.phase.has_ended() {
            outcome.warnings.extend(definition.warnings(&active));
        }
        outcomes.push(outcome);
    }
    for (definition, outcome) in definitions.iter().zip(&outcomes).filter(|_| !options.dry_run) {
        let name = &definition.name;
        let Some(identity) = outcome.identity.clone() else {
            store.update(name, |before| updated(before, definition, options)).await?;
            continue;
        };
        let slot = store.read(name)?;
        let record = Record::new(identity, definition, outcome.phase);
        if slot.record.is_none() && store.records.write(name, &slot, Some(&record)).await? {
            continue;
        }
        // Two runs of the same file may create the mirror at the same time.
        if options.create_only || store.get(name)?.definition != record.definition {
            return Err(store.records.contended(name));
        }
    }
    Ok(outcomes)
}

/// Checks the names and the number of mirrors. Returns all definitions that will not have ended after the change.
fn active_afterwards(store: &Store, definitions: &[Definition]) -> Result<Vec<Definition>> {
    let mut names = HashSet::new();
    if let Some(twice) = definitions.iter().find(|it| !names.insert(it.name.as_str())) {
        let reason = "an earlier mirror has the same name".to_owned();
        return Err(invalid(&twice.name, Invalid { field: "name".to_owned(), reason }));
    }
    let (replaced, kept): (Vec<_>, Vec<_>) =
        store.all().into_iter().partition(|(name, _)| names.contains(name.as_str()));
    let count = kept.len() + definitions.len();
    if count > MIRRORS_MAX && replaced.len() < definitions.len() {
        return Err(Error::conflict(format!(
            "the cluster would have {count} mirrors, and the limit is {MIRRORS_MAX}; one mirror can copy many topics"
        )));
    }
    let has_ended =
        |name: &str| replaced.iter().any(|(it, record)| it == name && record.phase.has_ended());
    let kept = kept.iter().filter(|(_, record)| !record.phase.has_ended());
    let kept = kept.filter_map(|(_, record)| Some(record.mirror().ok()?.definition));
    Ok(kept.chain(definitions.iter().filter(|it| !has_ended(&it.name)).cloned()).collect())
}

/// Computes the effects of saving a definition.
async fn predict(
    store: &Store,
    runner: &Runner,
    definition: &Definition,
    options: Options<'_>,
) -> Result<Outcome> {
    let name = &definition.name;
    let is_new = |connection: &str| options.new_connections.iter().any(|it| it == connection);
    let missing = definition
        .connections()
        .filter(|it| !is_new(it) && store.definitions.connection(it).is_err());
    let waits = |it| format!("The mirror waits until the connection `{it}` is created.");
    let mut outcome = Outcome {
        name: name.clone(),
        change: Change::Create,
        phase: if options.paused == Some(true) { Phase::Paused } else { Phase::Running },
        warnings: missing.map(waits).collect(),
        before: None,
        identity: None,
    };
    let of_mirror = |error| refusal(error).of("mirror", name);
    // The sites cannot be asked with credentials that are not stored yet.
    let can_ask = !definition.connections().any(is_new);
    if can_ask {
        runner.check_read_only(definition).await.map_err(of_mirror)?;
    }
    let Some(before) = store.read(name)?.record else {
        if can_ask {
            let (identity, warning) =
                tokio::join!(runner.create(definition), runner.find_earlier_copies(definition));
            outcome.identity = Some(identity.map_err(of_mirror)?);
            outcome.warnings.extend(warning);
        }
        return Ok(outcome);
    };
    if options.create_only {
        let error = Error::conflict(format!(
            "the mirror `{name}` already exists; to change it, use `ferromq apply`"
        ));
        return Err(error.code("alreadyExists").with("kind", "mirror").with("name", name.as_str()));
    }
    let after = updated(before.clone(), definition, options)?;
    let old = before.mirror()?.definition;
    if can_ask
        && (&old.from, &old.to) != (&definition.from, &definition.to)
        && let Err(error @ mirror_runner::Error::Invalid(_)) = runner.create(definition).await
    {
        return Err(of_mirror(error));
    }
    outcome.change = if after == before { Change::None } else { Change::Update };
    (outcome.phase, outcome.before) = (after.phase, Some(json!(old)));
    outcome.warnings.extend(phase_warning(name, after.phase, options));
    if definition.adds_topics_to(&old) && !after.phase.has_ended() {
        let warning = "The retries and dead letters that the added topics already have are copied behind the newer ones of \
                       their groups, so a group can repeat some of these retries after a switch.";
        outcome.warnings.push(warning.to_owned());
    }
    if old.start != definition.start {
        let warning =
            "`start` has changed, but the queues that are being copied keep their positions.";
        outcome.warnings.push(warning.to_owned());
    }
    Ok(outcome)
}

/// The record that replaces `before`. Once a switch has begun, saving never changes the phase, so that applying an old
/// file cannot start the mirror again.
fn updated(mut record: Record, definition: &Definition, options: Options<'_>) -> Result<Record> {
    let name = &definition.name;
    let old = record.mirror()?.definition;
    definition.check_change(&old).map_err(|mistake| Error {
        status: remoting::http::StatusCode::CONFLICT,
        ..invalid(name, mistake)
    })?;
    let with_old_sides =
        Definition { from: old.from.clone(), to: old.to.clone(), ..definition.clone() };
    if record.phase.is_switching() && with_old_sides != old {
        return Err(Error::conflict(format!(
            "mirror `{name}`: only the addresses and connections can be changed during a switch; wait until it ends"
        )));
    }
    if *definition != old {
        record.definition = json!(definition);
    }
    if let (Phase::Running | Phase::Paused, Some(paused)) = (record.phase, options.paused) {
        record.phase = if paused { Phase::Paused } else { Phase::Running };
    }
    Ok(record)
}

/// Explains why a saved mirror does not copy.
fn phase_warning(name: &str, phase: Phase, options: Options<'_>) -> Option<String> {
    let ended = format!(
        "and stays stopped. Keep it if the applications may return to its source; `ferromq mirror restart {name}` then \
         continues it."
    );
    match phase {
        Phase::Running => None,
        Phase::Paused => options
            .paused
            .is_none()
            .then(|| format!("The mirror is paused; `ferromq mirror resume {name}` continues it.")),
        Phase::Promoting | Phase::FailingOver => {
            Some("A switch is in progress, and the mirror stops when it ends.".to_owned())
        }
        Phase::Promoted => Some(format!("The mirror has been promoted {ended}")),
        Phase::FailedOver => Some(format!("The mirror has failed over {ended}")),
    }
}
