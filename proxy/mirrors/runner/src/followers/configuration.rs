//! The configuration records of both sites, and the target's list of the source's rules and flows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use backend::Backend;
use events::rule::{Bus, Rule, State};
use events::standby::{self, Source, SourceRule};
use json::Exact;
use mirror::names;
use parking_lot::Mutex;
use protocol::internal::{EVENT_PROBE_PREFIX, RULES_MARKER_TOPIC};
use protocol::name::EVENT_RULES_TOPIC;
use remoting::clock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use worker::{ConfigNames, ConfigStore, PutError};

use crate::context::Context;
use crate::site::{Site, unless_denied};

const NAMES: ConfigNames = ConfigNames {
    topic: EVENT_RULES_TOPIC,
    marker_topic: RULES_MARKER_TOPIC,
    probe_prefix: EVENT_PROBE_PREFIX,
    group: names::GROUP,
};
const WRITE_ATTEMPTS_MAX: usize = 32;

/// One proxy's copies of the configurations of a mirror's two sites.
#[derive(Debug, Default)]
pub(crate) struct Configurations {
    source: Cached,
    target: Cached,
    /// The start and the outcome of the last listing. The lock lets concurrent callers share one.
    listing: tokio::sync::Mutex<Option<(Instant, worker::Result<()>)>>,
    /// The result of the last listing that has succeeded.
    listed: Mutex<Option<Arc<Source>>>,
    has_followers: AtomicBool,
}

/// A store, with the connections that it reads through.
#[derive(Debug, Default)]
struct Cached(Mutex<Option<(Arc<Backend>, Arc<ConfigStore>)>>);

impl Configurations {
    /// The records of the source as of the last listing; `None` if it has none, or does not show them.
    pub(crate) fn source(&self) -> Option<Arc<ConfigStore>> {
        self.source.0.lock().as_ref().map(|it| it.1.clone())
    }

    /// The rules and flows of the source as of the last listing.
    pub(crate) fn listed(&self) -> Option<Arc<Source>> {
        self.listed.lock().clone()
    }

    /// Whether the target had any rule or flow at the last listing.
    pub(super) fn has_followers(&self) -> bool {
        self.has_followers.load(Ordering::Relaxed)
    }
}

impl Cached {
    /// Reads a site's records to their end. Returns `None` if the site has none.
    async fn read(&self, site: &Site) -> Result<Option<Arc<ConfigStore>>, backend::Failed> {
        let backend = site.backend().map_err(crate::site::unusable)?;
        let known = self.0.lock().clone().filter(|it| Arc::ptr_eq(&it.0, &backend));
        let store =
            known.map_or_else(|| Arc::new(ConfigStore::new(backend.clone(), NAMES)), |it| it.1);
        let reading = async {
            if store.exists().await? {
                return store.read_all().await.map(|()| true);
            }
            match backend.route(RULES_MARKER_TOPIC).await? {
                None => Ok(false),
                Some(_) => Err(worker::topics::unavailable("the broker that stores them is down")),
            }
        };
        let outcome = reading.await;
        *self.0.lock() = matches!(outcome, Ok(true)).then(|| (backend, store.clone()));
        Ok(outcome?.then_some(store))
    }
}

/// Reads the records of the source; `None` if it has none.
pub(crate) async fn of_source(context: &Context) -> worker::Result<Option<Arc<ConfigStore>>> {
    let outcome = context.configurations.source.read(&context.source).await;
    outcome.map_err(|it| context.source.describe(&it))
}

/// Reads the records of the target; `None` if it has none, or if the mirror may not read them. Rules and flows have no
/// namespace, so a mirror with one has no followers.
pub(crate) async fn of_target(context: &Context) -> worker::Result<Option<Arc<ConfigStore>>> {
    if context.source.namespace().or(context.target.namespace()).is_some() {
        return Ok(None);
    }
    let outcome = unless_denied(context.configurations.target.read(&context.target).await);
    Ok(outcome.map_err(|it| context.target.describe(&it))?.flatten())
}

/// Returns the target's records with its list of the source's rules and flows, if it has one.
pub(crate) async fn announced(
    context: &Context,
) -> worker::Result<Option<(Arc<ConfigStore>, Source)>> {
    let target = of_target(context).await?;
    Ok(target.and_then(|it| get(&it, &key(standby::SOURCE, context)).map(|source| (it, source))))
}

/// Brings the target's list up to date before a queue is copied. It fails only if a rule or flow at the target would act
/// on copies without knowing whether it has a namesake, and the source may still tell.
pub(crate) async fn announce(context: &Context) -> worker::Result<()> {
    match list(context).await {
        Err(worker::Error::Unavailable(reason))
            if context.configurations.has_followers() && announced(context).await?.is_none() =>
        {
            Err(format!("cannot read the rules and flows of the source: {reason}").into())
        }
        _ => Ok(()),
    }
}

/// Stores the current rules and flows of the source in the target's configuration.
pub(super) async fn list(context: &Context) -> worker::Result<()> {
    let called = clock::instant();
    let mut last = context.configurations.listing.lock().await;
    if let Some((_, outcome)) = last.as_ref().filter(|it| it.0 > called) {
        return outcome.clone();
    }
    let started = clock::instant();
    let outcome = Box::pin(list_now(context)).await;
    *last = Some((started, outcome.clone()));
    outcome
}

async fn list_now(context: &Context) -> worker::Result<()> {
    let own = &context.configurations;
    let Some(target) = of_target(context).await? else { return Ok(()) };
    let has_followers = target.count("rule/") + target.count("flow/") > 0;
    own.has_followers.store(has_followers, Ordering::Relaxed);
    let records = match unless_denied(own.source.read(&context.source).await) {
        Ok(Some(Some(records))) => records,
        Ok(Some(None)) => return Ok(()),
        Ok(None) => {
            return Err(worker::Error::Invalid(format!(
                "the mirror's user may not read the topic `{EVENT_RULES_TOPIC}` there, so those of the target also \
                 process the copies; allow `Sub` and `Get` for `Topic:EVENTBRIDGE*` and `Group:EVENTBRIDGE*`"
            )));
        }
        Err(failed) => return Err(context.source.describe(&failed).as_str().into()),
    };
    // Each firing of a schedule changes a record, and compiling the list again would read all rules.
    let is_changed = records.changes().iter().any(|(key, _)| !key.starts_with("claim/"));
    let known = own.listed().filter(|_| !is_changed);
    let listed = known.unwrap_or_else(|| Arc::new(describe(context, &records)));
    *own.listed.lock() = Some(listed.clone());
    let switches = context.mirror.restarts + 1;
    let update = |stored: &mut Source| {
        let is_empty = listed.rules.is_empty() && listed.flows.is_empty();
        // A task that has not heard of the switch yet must not undo it.
        if stored.switches < switches && !(is_empty && stored.site.is_empty()) {
            *stored = Source { switches: stored.switches, ..Source::clone(&listed) };
        }
    };
    change_source(context, &target, &update).await
}

fn describe(context: &Context, records: &ConfigStore) -> Source {
    let definition = context.definition();
    let mut rules = BTreeMap::new();
    for (path, value) in records.entries_under("rule/") {
        let bus = path.split_once('/').map_or("", |it| it.0);
        let bus = get(records, &format!("bus/{bus}")).unwrap_or_else(|| Bus::named(bus));
        if !definition.has_topic(bus.topic()) {
            continue;
        }
        let readers = match value.read::<Rule>() {
            Ok(rule) if rule.state == State::Disabled || !rule.sees_events() => BTreeMap::new(),
            Ok(rule) => rule.targets.iter().map(|it| (it.name.clone(), rule.group(it))).collect(),
            // A later release has saved the rule. Most rules use the reader of their bus.
            Err(_) => [(String::new(), events::rule::reader_group(&[&bus.name]))].into(),
        };
        rules.insert(path, SourceRule { topic: bus.topic().to_owned(), readers });
    }
    let (from, to) = (&definition.from.site, &definition.to.site);
    let theirs = records.under(&format!("{}/", standby::SOURCE));
    let mut theirs = theirs.iter().filter_map(|it| it.read::<Source>().ok());
    Source {
        mirror: definition.name.clone(),
        site: from.clone(),
        rules,
        flows: records.entries_under("flow/").into_iter().map(|it| it.0).collect(),
        is_following: true,
        leads: to < from && theirs.any(|it| it.site == *to && it.is_following),
        switches: 0,
    }
}

/// The key of the record of this kind that belongs to the mirror.
pub(super) fn key(kind: &str, context: &Context) -> String {
    format!("{kind}/{}", context.id())
}

pub(crate) fn get<T: DeserializeOwned>(records: &ConfigStore, key: &str) -> Option<T> {
    records.get(key)?.value.read().ok()
}

pub(super) async fn change_source(
    context: &Context,
    target: &ConfigStore,
    edit: &(dyn Fn(&mut Source) + Sync),
) -> worker::Result<()> {
    let outcome = change(target, &key(standby::SOURCE, context), edit).await;
    outcome.map_err(|it| context.target.describe(&it))
}

/// Edits a record, beginning with the default if it is missing. An unchanged value is not written.
pub(super) async fn change<T: Serialize + DeserializeOwned + Default + Clone + PartialEq>(
    records: &ConfigStore,
    key: &str,
    edit: &(dyn Fn(&mut T) + Sync),
) -> Result<(), backend::Failed> {
    let unreadable = |error: serde_json::Error| backend::Failed::Unreadable(error.to_string());
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let stored = records.get(key);
        let value = {
            let before = stored.as_ref().map(|it| it.value.read::<T>());
            let before = before.transpose().map_err(unreadable)?.unwrap_or_default();
            let mut after = before.clone();
            edit(&mut after);
            if after == before {
                return Ok(());
            }
            Exact::of(&after).map_err(unreadable)?
        };
        match records.put(key, Some(value), stored.map(|it| it.revision)).await {
            Ok(_) => return Ok(()),
            Err(PutError::Conflict) => {}
            Err(PutError::Failed(failed)) => return Err(failed),
        }
    }
    Err(worker::topics::unavailable(&format!("other requests keep changing the record `{key}`")))
}
