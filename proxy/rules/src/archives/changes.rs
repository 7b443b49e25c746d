//! Saves and deletes archives, and finds the events that a change would drop.

use admin::archives::retention::{self, BrokerRetention};
use admin::text::counted;
use api::{Error, Result};
use api_types::archives::{Archive, Effect, HOUR_MS, Storage};
use backend::append::AppendError;
use backend::{Backend, Failed};
use definitions::keys::{ARCHIVE, CONFIG, archive_days, key};
use definitions::{Diff, WRITE_ATTEMPTS_MAX, contended};
use events::rule::{Bus, Progress};
use protocol::archives;
use protocol::body::TopicConfig;
use protocol::header::group::DeleteSubscriptionGroup;
use protocol::retention::{Retention, Time};
use remoting::clock;
use serde_json::Value;
use worker::topics;

use super::{brokers, status};
use crate::bus::Buses;
use crate::names::{QUEUES, Reader};

/// Limit (Archives): Archives with a retention.
///
/// Each has a task for every queue of its bus.
const RETAINING_MAX: usize = 1000;
/// The key prefix of the records with the `reserve.time` that a topic had before archives raised it.
const OWN_RETENTION: &str = "own-retention";
/// The same for `retention.ms`.
const OWN_LIMIT: &str = "own-limit";

/// Computes the requested definition from the stored one. It is called again after a conflict.
type Wanted<'a> = &'a (dyn Fn(Option<&Archive>) -> Result<Archive> + Sync);

fn stored(buses: &Buses, name: &str) -> Result<(Option<Archive>, Option<i64>)> {
    let (record, revision) = buses.definitions.get::<Value>(&key(ARCHIVE, &[name]))?;
    let malformed =
        |error| Error::conflict(format!("the stored archive `{name}` is malformed: {error}"));
    Ok((record.map(crate::migration::archive).transpose().map_err(malformed)?, revision))
}

/// Checks that an archive could be saved now. `new_bus` is its bus, if the same request saves that.
pub(crate) async fn try_save(
    buses: &Buses,
    archive: &Archive,
    new_bus: Option<&Bus>,
) -> Result<(Diff<Archive>, Effect)> {
    let before = stored(buses, &archive.name)?.0;
    let now_ms = clock::now_ms();
    let after = archive.clone().succeeding(before.as_ref(), now_ms)?;
    let bus = new_bus.cloned().map_or_else(|| buses.definitions.bus(&after.bus), Ok)?;
    check(buses, before.as_ref(), &after, &bus).await?;
    let mut effect = Effect::default();
    if let Some(before) = &before {
        let from_ms = before.oldest_ms(now_ms);
        let mut until_ms = after.oldest_ms(now_ms);
        let by_age = format!("that are more than {} old", counted(after.retention_days, "day"));
        let mut which = format!(" {by_age}");
        let mut is_exact = status::is_exact(before);
        // Only reading all events would show how many of them the new pattern leaves out.
        if before.copy_topic.is_none() && after.has_filter() && !has_same_filter(before, &after) {
            let or_by_age =
                if from_ms < until_ms { format!(" or {by_age}") } else { String::new() };
            which = format!(" that the new pattern does not match{or_by_age}");
            (until_ms, is_exact) = (i64::MAX, false);
        }
        effect
            .losses
            .extend(loss(buses, before, &bus, (from_ms, until_ms), is_exact, &which).await?);
        effect.warnings.extend(pattern_warning(before, &after));
        let which = " become visible again; a folder with an earlier export does not get them, so export to a new one";
        let period = (after.oldest_ms(now_ms), from_ms);
        effect.warnings.extend(loss(buses, before, &bus, period, is_exact, which).await?);
    }
    Ok((Diff { before, after }, effect))
}

/// Creates or changes an archive.
pub(crate) async fn save(
    buses: &Buses,
    name: &str,
    wanted: Wanted<'_>,
) -> Result<(Archive, Effect)> {
    let Buses { backend, configuration, .. } = buses;
    for _ in 0..WRITE_ATTEMPTS_MAX {
        let (before, revision) = stored(buses, name)?;
        let after = wanted(before.as_ref())?.succeeding(before.as_ref(), clock::now_ms())?;
        let bus = configuration.definitions.bus(&after.bus)?;
        check(buses, before.as_ref(), &after, &bus).await?;
        let days_before = before.as_ref().map_or(0, |it| it.retention_days);
        let (managed, others) = hours_on(buses, bus.topic(), name);
        let needed = others.max(Some(after.retention_hours()));
        if after.retention_days > days_before {
            topics::ensure(backend, bus.topic(), QUEUES).await?;
            // The tasks of a saved archive raise the attribute too, and its previous value would then be unknown.
            if after.storage() == Storage::Bus {
                set_bus_retention(buses, bus.topic(), managed, needed).await?;
            }
        }
        if !configuration
            .definitions
            .replace(&key(ARCHIVE, &[name]), Some(&after), revision)
            .await?
        {
            continue;
        }
        let mut effect = Effect::default();
        effect.warnings.extend(before.and_then(|before| pattern_warning(&before, &after)));
        let mut adjusted = match after.storage() {
            Storage::Bus if after.retention_days < days_before => {
                set_bus_retention(buses, bus.topic(), managed, needed).await
            }
            Storage::Copies if after.retention_days != days_before => {
                prepare_all(backend, &after, &bus).await
            }
            _ => Ok(()),
        };
        for part in after.moved.iter().filter(|_| after.retention_days != days_before) {
            let retained = brokers::retain_part(backend, part, after.retention_hours()).await;
            adjusted = adjusted.and_then(|()| retained.map_err(Error::from));
        }
        if let Err(Error { message, .. }) = adjusted {
            effect.warnings.push(format!(
                "the archive is saved, but not every broker has its new retention: {message}"
            ));
        }
        return Ok((after, effect));
    }
    Err(contended())
}

async fn prepare_all(backend: &Backend, archive: &Archive, bus: &Bus) -> Result<()> {
    for (broker, config) in brokers::holders(backend, bus.topic()).await? {
        brokers::prepare(backend, &broker, archive, &config).await?;
    }
    Ok(())
}

/// Refuses a longer retention that the brokers of the bus cannot give.
async fn check(buses: &Buses, before: Option<&Archive>, after: &Archive, bus: &Bus) -> Result<()> {
    let backend = &buses.backend;
    let days_before = before.map_or(0, |it| it.retention_days);
    if after.retention_days <= days_before {
        return Ok(());
    }
    if days_before == 0 && buses.configuration.plan().retaining_archives().count() >= RETAINING_MAX
    {
        let message = format!(
            "the cluster has the limit of {RETAINING_MAX} archives with a retention; delete one"
        );
        return Err(Error::invalid(message));
    }
    if backend.route(bus.topic()).await?.is_some_and(|route| route.is_static) {
        return Err(Error::invalid(
            "bus: a bus on a static topic cannot have an archive with a retention",
        ));
    }
    let holders = brokers::holders(backend, bus.topic()).await?;
    for (_, config) in &holders {
        let refusal = brokers::check_bytes(after, config);
        refusal.map_err(|reason| Error::invalid(format!("retentionDays: {reason}")))?;
    }

    let names = if holders.is_empty() {
        backend.brokers().await?
    } else {
        holders.into_iter().map(|it| it.0).collect()
    };
    for broker in &names {
        let refusal =
            brokers::retention(backend, broker).await?.check(broker, after.retention_hours());
        refusal.map_err(|reason| Error::invalid(format!("retentionDays: {reason}")))?;
        // Any request for a key shows whether the broker has conditional appends.
        if after.copy_topic.is_some()
            && backend.read_key(broker, CONFIG.topic, ARCHIVE).await
                == Err(AppendError::Unsupported)
        {
            return Err(Error::invalid(format!(
                "the broker `{broker}` cannot store the copies of an archive, which need a current FerroMQ broker; \
                 upgrade it, or leave out the pattern"
            )));
        }
    }
    Ok(())
}

fn has_same_filter(before: &Archive, after: &Archive) -> bool {
    before.expr == after.expr
        && before.pattern == after.pattern
        && (before.dialect == after.dialect || after.pattern.is_none())
}

fn pattern_warning(before: &Archive, after: &Archive) -> Option<String> {
    let effect = match before.storage() {
        _ if has_same_filter(before, after) => return None,
        Storage::None => return None,
        Storage::Bus if !after.has_filter() => return None,
        Storage::Bus => "also applies to earlier events, and hides those that it does not match",
        Storage::Copies => "applies only to events that have not been examined yet",
    };
    Some(format!("the new pattern of the archive `{}` {effect}", after.name))
}

/// Describes the events of an archive between two original store times, unless there are none.
async fn loss(
    buses: &Buses,
    archive: &Archive,
    bus: &Bus,
    (from_ms, until_ms): (i64, i64),
    is_exact: bool,
    which: &str,
) -> Result<Option<String>, Failed> {
    if from_ms >= until_ms {
        return Ok(None);
    }
    let topic = archive.copy_topic.as_deref().unwrap_or_else(|| bus.topic());
    let count = status::count(&buses.backend, archive, topic, from_ms..until_ms).await?;
    let bound = if is_exact { "" } else { "up to " };
    let events = counted(count, "event");
    Ok((count > 0).then(|| format!("{bound}{events} of the archive `{}`{which}", archive.name)))
}

/// The hours for which archives keep the topic of a bus: all of them, and all except the one with this name.
fn hours_on(buses: &Buses, topic: &str, name: &str) -> (Option<i64>, Option<i64>) {
    let plan = buses.configuration.plan();
    let is_on_topic = |it: &&Archive| plan.archive_topic(it).is_some_and(|it| it == topic);
    let all: Vec<&Archive> = plan.retaining_archives().filter(is_on_topic).collect();
    let others = all.iter().filter(|it| it.name != name);
    (all.iter().map(|it| it.retention_hours()).max(), others.map(|it| it.retention_hours()).max())
}

/// The topic of a bus on one broker.
struct Holder {
    broker: String,
    config: TopicConfig,
    retention: BrokerRetention,
    /// The retention that the topic would have without archives.
    own: Time,
}

async fn bus_holders(buses: &Buses, topic: &str, managed: Option<i64>) -> Result<Vec<Holder>> {
    let hours: Option<i64> = buses.definitions.get(&key(OWN_RETENTION, &[topic]))?.0;
    let limit_ms: Option<i64> = buses.definitions.get(&key(OWN_LIMIT, &[topic]))?.0;
    let reserved = hours.map(|hours| Time::AtLeast(hours.saturating_mul(HOUR_MS)));
    let recorded = limit_ms.map(Time::Limited).or(reserved).unwrap_or_default();

    let mut holders = Vec::new();
    for (broker, config) in brokers::holders(&buses.backend, topic).await? {
        let own = retention::own(Retention::of(&config.attributes).time, managed, recorded);
        let retention = brokers::retention(&buses.backend, &broker).await?;
        holders.push(Holder { broker, config, retention, own });
    }
    Ok(holders)
}

/// Changes the retention of a bus's topic, for which archives needed `managed` hours and now need `needed`.
async fn set_bus_retention(
    buses: &Buses,
    topic: &str,
    managed: Option<i64>,
    needed: Option<i64>,
) -> Result<()> {
    let holders = bus_holders(buses, topic, managed).await?;
    let longest = holders.iter().max_by_key(|holder| holder.retention.time_ms(holder.own));
    let (hours, limit_ms) = match longest.filter(|_| needed.is_some()).map(|holder| holder.own) {
        Some(Time::AtLeast(time_ms)) => (Some(time_ms / HOUR_MS), None),
        Some(Time::Limited(time_ms)) => (None, Some(time_ms)),
        _ => (None, None),
    };
    for (prefix, value) in [(OWN_RETENTION, hours), (OWN_LIMIT, limit_ms)] {
        buses.definitions.update(&key(prefix, &[topic]), |_| Ok(value)).await?;
    }

    for Holder { broker, config, retention, own } in holders {
        brokers::retain_bus(&buses.backend, &broker, &config, retention.raised(own, needed))
            .await?;
    }
    Ok(())
}

/// The effect of deleting an archive now.
pub(crate) async fn try_delete(buses: &Buses, archive: &Archive) -> Result<Effect> {
    let mut effect = Effect::default();
    let now_ms = clock::now_ms();
    let cancelled = |replay| format!("the running replay `{replay}` will be cancelled");
    effect.warnings.extend(running_replays(buses, archive).into_iter().map(cancelled));
    if archive.storage() == Storage::None {
        return Ok(effect);
    }
    let bus = buses.definitions.bus(&archive.bus)?;
    let mut until_ms = i64::MAX;
    let mut which = String::new();
    if archive.storage() == Storage::Bus {
        let (managed, others) = hours_on(buses, bus.topic(), &archive.name);
        let holders = bus_holders(buses, bus.topic(), managed).await?;
        let kept = |it: &Holder| it.retention.time_ms(it.retention.raised(it.own, others));
        let kept_ms = holders.iter().map(kept).min().unwrap_or(0);
        until_ms = now_ms.saturating_sub(kept_ms);
        let time = match kept_ms {
            i64::MAX => "an unlimited time".to_owned(),
            _ => retention::describe(kept_ms),
        };
        which = format!(
            " whose age exceeds the {time} for which the bus `{}` then keeps events",
            bus.name
        );
        effect.warnings.extend((!holders.is_empty()).then(|| format!(
            "the archive `{}` has no copies; after its deletion, the bus `{}` keeps its events for {time}",
            archive.name, bus.name
        )));
    }
    let times = (archive.oldest_ms(now_ms), until_ms);
    effect
        .losses
        .extend(loss(buses, archive, &bus, times, status::is_exact(archive), &which).await?);
    // The bus does not keep the moved events, however new they are.
    let newer = until_ms.max(times.0)..i64::MAX;
    if let count @ 1.. = status::count_moved(&buses.backend, archive, newer).await? {
        let bound = if status::is_exact(archive) { "" } else { "up to " };
        let name = &archive.name;
        let events = counted(count, "event");
        effect
            .losses
            .push(format!("{bound}{events} of the archive `{name}` that a retirement has moved"));
    }
    Ok(effect)
}

fn running_replays(buses: &Buses, archive: &Archive) -> Vec<String> {
    let replays = buses.configuration.plan().replays(&archive.bus).into_iter();
    replays
        .filter(|it| !it.ended() && it.archive.as_ref() == Some(&archive.name))
        .map(|it| it.name)
        .collect()
}

/// Deletes an archive with its copies. The warnings name what remains on the brokers.
pub(crate) async fn delete(buses: &Buses, name: &str) -> Result<Effect> {
    let Buses { backend, configuration, .. } = buses;
    let archive = &configuration.archive(name)?.archive;
    for replay in running_replays(buses, archive) {
        configuration.end_replay(&archive.bus, &replay, Progress::Cancelled, None).await?;
    }
    let topic = configuration.plan().archive_topic(archive).unwrap_or_default();
    let (managed, others) = hours_on(buses, &topic, name);
    configuration.definitions.delete(&archive_days(name)).await?;
    configuration.definitions.delete(&key(ARCHIVE, &[name])).await?;
    let cleaned = match archive.storage() {
        Storage::None => Ok(()),
        Storage::Bus => set_bus_retention(buses, &topic, managed, others).await,
        Storage::Copies => delete_copies(backend, name, &topic).await,
    };
    let warning = |topic: &str, Error { message, .. }| {
        format!(
            "the archive is deleted, but a broker keeps its events in the topic `{topic}` until they expire: {message}"
        )
    };
    let mut warnings = Vec::from_iter(cleaned.err().map(|error| warning(&topic, error)));
    for part in &archive.moved {
        let deleted = topics::delete(backend, &[&part.holder], &part.topic).await;
        warnings.extend(deleted.err().map(|failed| warning(&part.topic, failed.into())));
    }
    Ok(Effect { losses: Vec::new(), warnings })
}

async fn delete_copies(backend: &Backend, name: &str, topic: &str) -> Result<()> {
    let group_name = Reader::Archive { archive: name.to_owned(), copy_topic: None }.group();
    let group = DeleteSubscriptionGroup { group_name, clean_offset: true };
    let brokers = backend.brokers().await?;
    // Without the checkpoints, a task that is still running can store nothing more.
    for broker in &brokers {
        topics::delete(backend, &[broker], &archives::checkpoint_topic(topic, broker)).await?;
    }
    topics::delete(backend, &brokers, topic).await?;
    for broker in &brokers {
        backend.ask(broker, &group, Vec::new()).await?;
    }
    Ok(topics::delete(backend, &brokers, &protocol::name::retry_topic(&group.group_name)).await?)
}
