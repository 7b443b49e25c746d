//! The configuration records of both sites, and the target's list of the source's rules and flows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use backend::Failed;
use events::rule::{Bus, Parameter, Rule, State, Target};
use events::standby::{self, Source, SourceRule};
use json::Exact;
use protocol::header::offset::QueryConsumerOffset;
use protocol::internal::EVENT_RETRY_TOPIC;
use protocol::name::EVENT_RULES_TOPIC;
use protocol::reply::ReplyCode;
use remoting::clock;
use serde::Serialize;
use serde::de::DeserializeOwned;
use worker::{ConfigStore, PutError};

use super::cache::{ANY_TOPIC, Cached, Described, NAMES};
use crate::context::Context;
use crate::site::{Site, unless_denied};

const WRITE_ATTEMPTS_MAX: usize = 32;
/// A group and a topic that need the same permissions as the state of flows.
const FLOW_PROBE: (&str, &str) = ("FLOW_WORKERS", "FLOW_PULSE");

/// The consumer group that reads the due retries of all rules.
pub(super) fn retry_group() -> String {
    events::rule::reader_group(&["", "RETRY"])
}

/// Reads the records of the source; `None` if it has none.
pub(crate) async fn of_source(context: &Context) -> worker::Result<Option<Arc<ConfigStore>>> {
    let outcome = context.configurations.source.read(&context.source).await;
    outcome.map_err(|it| context.source.describe(&it))
}

/// Reads the records of the target; `None` if it has none, or if the mirror may not read them. Rules and flows have no
/// namespace, so a mirror with one has no followers.
pub(crate) async fn of_target(context: &Context) -> worker::Result<Option<Arc<ConfigStore>>> {
    if context.source.namespace().or_else(|| context.target.namespace()).is_some() {
        return Ok(None);
    }
    let outcome = unless_denied(context.configurations.target.read(&context.target).await);
    Ok(outcome.map_err(|it| context.target.describe(&it))?.flatten())
}

/// Names the rules and flows of the source whose namesakes cannot follow, because the target hides its records.
pub(super) async fn unfollowed(context: &Context) -> Option<String> {
    if context.source.namespace().or_else(|| context.target.namespace()).is_some() {
        return None;
    }
    let target = unless_denied(context.configurations.target.read(&context.target).await);
    target.ok()?.is_none().then_some(())?;
    let records = Cached::default().read(&context.source).await.ok()??;
    let source = describe(context, &records).0;
    let names: Vec<String> = source.rules.keys().chain(&source.flows).cloned().collect();
    (!names.is_empty()).then(|| {
        format!(
            "the mirror's user may not read the rules and flows of the target, so namesakes of {} there also process \
             the copies; allow `Pub`, `Sub` and `Get` for `Topic:EVENTBRIDGE*` and `Group:EVENTBRIDGE*`",
            crate::wording::list(&names)
        )
    })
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
    let target = match of_target(context).await? {
        Some(target) => Some(target),
        None => Box::pin(empty_target(context)).await?,
    };
    let Some(target) = target else {
        *own.source.0.lock() = None;
        return Ok(());
    };
    let has_followers = target.count("rule/") + target.count("flow/") > 0;
    own.has_followers.store(has_followers, Ordering::Relaxed);
    let records = match unless_denied(own.source.read(&context.source).await) {
        Ok(Some(Some(records))) => records,
        Ok(Some(None)) => return Ok(()),
        Ok(None) => return Err(denial(&format!("the topic `{EVENT_RULES_TOPIC}`"), "those")),
        Err(failed) => return Err(context.source.describe(&failed).as_str().into()),
    };
    // Each firing of a schedule changes a record, and compiling the list again would read all rules.
    let is_changed = records.changes().iter().any(|(key, _)| !key.starts_with("claim/"));
    let known = own.described.lock().clone().filter(|_| !is_changed);
    let described = known.unwrap_or_else(|| Arc::new(describe(context, &records)));
    *own.described.lock() = Some(described.clone());
    let mut listed = described.0.clone();
    let outcome = Box::pin(remove_denied(context, &target, &mut listed)).await;
    *own.listed.lock() = Some(listed.clone());
    Box::pin(store(context, &target, &listed)).await?;
    outcome
}

/// Removes the rules or the flows from a list if the mirror may not read their positions, and then fails with the reason.
async fn remove_denied(
    context: &Context,
    target: &ConfigStore,
    listed: &mut Arc<Source>,
) -> worker::Result<()> {
    let [of_rules, at_source, at_target] = &context.configurations.permitted;
    let mut outcome = Ok(());
    let retries = retry_group();
    for (site, known) in [(&context.source, at_source), (&context.target, at_target)] {
        if !listed.flows.is_empty() && !may_read(site, FLOW_PROBE, known).await {
            Arc::make_mut(listed).flows.clear();
            if target.count("flow/") == 0 && context.definition().flows.is_empty() {
                break;
            }
            outcome = Err(worker::Error::Invalid(format!(
                "the mirror's user may not read the state of the flows at the site `{}`, so the flows of the target \
                 also process the copies; give it the permissions for `Topic:FLOW_*` and `Group:FLOW_*`",
                site.name()
            )));
        }
    }
    let probe = (retries.as_str(), EVENT_RETRY_TOPIC);
    if !listed.rules.is_empty() && !may_read(&context.source, probe, of_rules).await {
        Arc::make_mut(listed).rules.clear();
        outcome = Err(denial("the offsets of the rules", "the rules"));
    }
    outcome
}

fn denial(subject: &str, followers: &str) -> worker::Error {
    worker::Error::Invalid(format!(
        "the mirror's user may not read {subject} there, so {followers} of the target also process the copies; allow \
         `Sub` and `Get` for `Topic:EVENTBRIDGE*` and `Group:EVENTBRIDGE*`"
    ))
}

/// The store of a FerroMQ target that has no records yet. The first write creates its topic.
async fn empty_target(context: &Context) -> worker::Result<Option<Arc<ConfigStore>>> {
    let source = &context.source;
    let target = &context.target;
    if source.namespace().or_else(|| target.namespace()).is_some()
        || context.configurations.is_target_closed.load(Ordering::Relaxed)
        || target.capable_brokers().await.unwrap_or_default().is_empty()
    {
        return Ok(None);
    }
    let store = Arc::new(ConfigStore::new(target.backend()?, NAMES));
    Ok(matches!(store.exists().await, Ok(false)).then_some(store))
}

/// Whether the mirror may read a topic as a group. Only a refusal makes the answer false. `known` remembers a success.
async fn may_read(site: &Site, (group, topic): (&str, &str), known: &AtomicBool) -> bool {
    if known.load(Ordering::Relaxed) {
        return true;
    }
    let route = site.route_data(EVENT_RULES_TOPIC).await.ok().flatten();
    let Some(holder) = route.as_ref().and_then(|it| it.queue_datas.first()) else { return true };
    let request = QueryConsumerOffset {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        queue_id: 0,
        set_zero_if_not_found: Some(false),
    };
    match unless_denied(site.ask(&holder.broker_name, &request).await) {
        Ok(None) => return false,
        Ok(Some(_)) | Err(Failed::Refused { .. }) => known.store(true, Ordering::Relaxed),
        Err(_) => {}
    }
    true
}

/// Writes the list. A copied definition stays in it until the mirror has deleted it at the target, so that it neither
/// acts on copies nor is copied back meanwhile.
async fn store(context: &Context, target: &ConfigStore, listed: &Source) -> worker::Result<()> {
    let key = key(standby::SOURCE, context);
    let Source { mut rules, mut flows, .. } = get(target, &key).unwrap_or_default();
    rules.retain(|path, _| !listed.rules.contains_key(path));
    flows.retain(|name| !listed.flows.contains(name));
    if !rules.is_empty() || !flows.is_empty() {
        let doomed = super::definitions::doomed(context, target).await?;
        rules.retain(|path, _| doomed.contains(&format!("rule/{path}")));
        rules.values_mut().for_each(|it| it.readers.clear());
        flows.retain(|name| doomed.contains(&format!("flow/{name}")));
    }
    let switches = context.mirror.restarts + 1;
    let update = |stored: &mut Source| {
        let is_empty = listed.rules.is_empty() && listed.flows.is_empty();
        // A task that has not heard of the switch yet must not undo it.
        if stored.switches < switches && !(is_empty && stored.site.is_empty()) {
            *stored = Source { switches: stored.switches, ..listed.clone() };
            stored.rules.extend(rules.clone());
            stored.flows.extend(flows.iter().cloned());
        }
    };
    let outcome = change(target, &key, &update).await;
    let is_closed = outcome.as_ref().is_err_and(|it| it.has_code(ReplyCode::NoPermission));
    context.configurations.is_target_closed.fetch_or(is_closed, Ordering::Relaxed);
    outcome.map_err(|it| context.target.describe(&it))
}

fn describe(context: &Context, records: &ConfigStore) -> Described {
    let definition = context.definition();
    let mut rules = BTreeMap::new();
    let mut outputs = BTreeSet::new();
    for (path, value) in records.entries_under("rule/") {
        let topic = bus_topic(records, path.split_once('/').map_or("", |it| it.0));
        if !definition.has_topic(&topic) {
            continue;
        }
        let readers = match value.read::<Rule>() {
            Ok(rule) if rule.state == State::Disabled => BTreeMap::new(),
            Ok(rule) => {
                outputs.extend(rule.targets.iter().filter_map(|it| output(records, it)));
                let targets = rule.targets.iter().filter(|_| rule.sees_events());
                targets.map(|it| (it.name.clone(), rule.group(it))).collect()
            }
            // A later release has saved the rule. Most rules use the reader of their bus.
            Err(_) => {
                let bus = path.split('/').next().unwrap_or_default();
                [(String::new(), events::rule::reader_group(&[bus]))].into()
            }
        };
        rules.insert(path, SourceRule { topic, readers });
    }
    let from = &definition.from.site;
    let to = &definition.to.site;
    let source = Source {
        mirror: definition.name.clone(),
        site: from.clone(),
        rules,
        flows: records.entries_under("flow/").into_iter().map(|it| it.0).collect(),
        is_following: true,
        leads: to < from && !lists_of_target(context, records).is_empty(),
        switches: 0,
    };
    (Arc::new(source), outputs)
}

/// The lists that running mirrors in the other direction keep in the source's `records`.
pub(super) fn lists_of_target(context: &Context, records: &ConfigStore) -> Vec<Source> {
    let all = records.under(&format!("{}/", standby::SOURCE));
    let all = all.iter().filter_map(|it| it.read::<Source>().ok());
    all.filter(|it| it.site == context.definition().to.site && it.is_following).collect()
}

pub(crate) fn bus_topic(records: &ConfigStore, bus: &str) -> String {
    let stored = get::<Bus>(records, &format!("bus/{bus}"));
    stored.map_or_else(|| bus.to_owned(), |it| it.topic().to_owned())
}

/// The topic of its own cluster that a target writes, if any.
fn output(records: &ConfigStore, target: &Target) -> Option<String> {
    let constant = |key: &str| target.config.get(key).and_then(Parameter::constant);
    let topic = match target.kind.as_str() {
        "bus" => constant("bus").map(|bus| bus_topic(records, &bus)),
        "rocketmq" if !target.config.contains_key("nameserver") => {
            target.topic().map(protocol::naming::Name::into_stored)
        }
        _ => return None,
    };
    Some(topic.unwrap_or_else(|| ANY_TOPIC.to_owned()))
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
) -> Result<(), Failed> {
    let unreadable = |error: serde_json::Error| Failed::Unreadable(error.to_string());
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
