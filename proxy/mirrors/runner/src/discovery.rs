//! Finds the topics of a mirror at the source, prepares them at the target, and stores their queue maps.

mod catalog;
mod counts;
mod moves;
mod opposite;
mod target;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use mirror::definition::Definition;
use mirror::map::{self, KEY_PREFIX, Place, QueueMap, Retired, is_of_group};
use mirror::pattern;
use mirror::report::ProblemKind;
use protocol::body::mirrors::Relocation;
use protocol::internal::EVENT_RETRY_TOPIC;
use protocol::name::{self, DEAD_LETTER_PREFIX};
use protocol::namespace::{self, POP_SEPARATORS};
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::process::Shutdown;
use worker::Queue;

use crate::context::{Context, Link, Topic, Topics};
use crate::lost_copies;
use crate::site::Site;
use catalog::{Catalog, Stamp};
use opposite::Opposite;

const TASK: &str = "discovery";
const PERIOD: Duration = Duration::from_secs(10);
/// The pause after a round that could not begin.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// The number of topics that are prepared at the same time.
const CONCURRENCY: usize = 16;
/// Limit (Mirror copying): Known topics that each search for new queues checks, in turn. This
/// applies if the brokers of either side do not show their tables of topics.
///
/// Each topic then needs a request for its route.
const RECHECKS_MAX: usize = 200;
/// Limit (Mirror copying): Pop retry topics that are looked for by name if the source lists no
/// topics. Each pair of a group and a topic has two names.
const GUESSES_MAX: usize = 4000;

/// The number of rounds after which lost copies are looked for although the target's topics have not changed.
const LOSS_ROUNDS: u32 = 30;

/// A reason why topics are not mapped.
#[derive(Debug)]
struct Failure {
    kind: ProblemKind,
    /// The name of the topic without a namespace, if only one is affected.
    topic: Option<String>,
    message: String,
}

/// The knowledge that one round leaves for the next.
#[derive(Debug, Default)]
struct Discovery {
    source: Catalog,
    target: Catalog,
    opposite: Opposite,
    /// The topics whose last check has succeeded.
    checked: HashSet<String>,
    /// The inputs of the last round that has checked its topics.
    inputs: Option<Inputs>,
    /// The last topic that was checked again.
    turn: String,
    /// The warnings about lost copies by topic, the version of the target's topics at that time, and the rounds since.
    lost: BTreeMap<String, String>,
    lost_version: String,
    lost_rounds: u32,
}

/// The state on which the check of a plain topic depends.
#[derive(Debug, PartialEq, Eq)]
struct Inputs {
    source: Stamp,
    target: Stamp,
    topics: Arc<Topics>,
}

/// The stored maps with the offsets of their keys, by the names of their topics.
type Maps = BTreeMap<String, (i64, QueueMap)>;

/// Looks for new topics and queues until `stop`. One proxy runs this for each mirror.
pub(crate) async fn run(context: Arc<Context>, stop: Shutdown) {
    let rounds = async {
        let mut discovery = Discovery::default();
        let mut shown = HashSet::new();
        loop {
            let outcome = discovery.round(&context).await;
            let has_failed = outcome.is_err();
            let mut keys = HashSet::new();
            for Failure { kind, topic, message } in outcome.unwrap_or_else(|it| vec![it]) {
                // Several warnings can concern the whole mirror.
                let text = (kind == ProblemKind::Warning).then_some(&*message);
                let key =
                    format!("{TASK}/{kind:?}/{}", topic.as_deref().or(text).unwrap_or_default());
                context.problems.set(&key, kind, topic.as_deref(), message);
                keys.insert(key);
            }
            shown.difference(&keys).for_each(|key: &String| context.problems.clear(key));
            shown = keys;
            let pause =
                if has_failed { tokio::time::sleep(RETRY_DELAY) } else { clock::tick(PERIOD) };
            pause.await;
        }
    };
    stop.run_until_cancelled(Box::pin(rounds)).await;
}

/// Checks every topic now. After a success, each queue of the source has a map, except as the returned warnings say.
pub(crate) async fn once(context: &Context) -> worker::Result<Vec<String>> {
    let failures = Discovery::default().round(context).await.map_err(|it| it.message)?;
    let warnings = failures.iter().map(|it| it.message.clone()).collect();
    first_error(Ok(failures)).map(|()| warnings)
}

/// Stops reading these queues of a topic until their broker returns.
pub(crate) async fn remove(context: &Context, name: &str, links: &[Link]) -> worker::Result<()> {
    let Some(row) = context.home.read(&format!("{KEY_PREFIX}{name}")).await? else { return Ok(()) };
    let mut map = decode(name, &row.value)?;
    map.removed.extend(links.iter().map(|it| (it.source.broker.clone(), it.source.id)));
    store(context, name, Some(row.offset), &map).await
}

/// Stops reading the queues of a topic on a source group that is being retired.
pub(crate) async fn retire(
    context: &Context,
    name: &str,
    broker: &str,
    mut retired: Retired,
) -> worker::Result<()> {
    let Some(row) = context.home.read(&format!("{KEY_PREFIX}{name}")).await? else { return Ok(()) };
    let mut map = decode(name, &row.value)?;
    map.removed.extend(retired.queues.iter().map(|id| (broker.to_owned(), *id)));
    retired.queues.extend(map.retired.remove(broker).into_iter().flat_map(|it| it.queues));
    map.retired.insert(broker.to_owned(), retired);
    store(context, name, Some(row.offset), &map).await
}

/// Replaces the target queues on a retiring group with those that its retirement has prepared on `broker`.
pub(crate) async fn relocate(
    context: &Context,
    relocation: &Relocation,
    broker: &str,
) -> worker::Result<()> {
    for (name, (offset, mut map)) in read_maps(context).await? {
        let before = map.clone();
        let first = relocation.first.get(&map.target).copied();
        // The retirement knows each topic that has a checkpoint. The queues of others are mapped again.
        map.pairs.retain(|it| first.is_some() || it.1.0 != relocation.broker);
        for (_, place) in map.pairs.iter_mut().filter(|it| it.1.0 == relocation.broker) {
            *place = (broker.to_owned(), first.unwrap_or(0) + place.1);
        }
        let key = format!("{KEY_PREFIX}{name}");
        let value = serde_json::json!(map).to_string();
        if map != before
            && context.home.write(&key, Some(offset), value.as_bytes()).await?.is_none()
        {
            return Err(format!("the queue map of `{name}` has changed meanwhile").into());
        }
    }
    load(context).await
}

/// Maps the topics with these names now, if the source has them. The names have no namespace.
pub(crate) async fn named(context: &Context, names: &[String]) -> worker::Result<()> {
    let names = names.iter().filter(|name| map::is_copied(context.definition(), name));
    let names = names.map(|name| (name.clone(), context.source.full_name(name))).collect();
    first_error(Discovery::default().check_all(context, names).await)
}

/// Reads the stored maps into the context. It never asks the source.
pub(crate) async fn load(context: &Context) -> worker::Result<()> {
    let rows = context.home.scan_shared(KEY_PREFIX).await?;
    // Several tasks ask every second, also while the mirror is idle.
    let mut loaded = context.map_rows.lock();
    if Arc::ptr_eq(&loaded, &rows) {
        return Ok(());
    }

    let known = context.topics();
    let mut changed = Topics::new();
    for (key, row) in &*rows {
        let name = &key[KEY_PREFIX.len()..];
        let is_known = known.get(name).is_some_and(|topic| topic.stored == row.value);
        if !is_known && map::is_copied(context.definition(), name) {
            let map = decode(name, &row.value)?;
            let (links, mut removed) = links(&map);
            let stored = row.value.clone();
            let is_retired =
                |it: &mut Link| map.is_retired(&(it.source.broker.clone(), it.source.id));
            let retired = removed.extract_if(.., is_retired).collect();
            let retirements = map.retired;
            let is_static = map.is_static;
            let topic = Topic {
                name: name.to_owned(),
                links,
                removed,
                retired,
                retirements,
                is_static,
                stored,
            };
            changed.insert(name.to_owned(), Arc::new(topic));
        }
    }
    if !changed.is_empty() {
        context.topics.send_modify(|topics| Arc::make_mut(topics).extend(changed));
    }
    *loaded = rows;
    Ok(())
}

/// Returns the topics of a source that a definition selects, without their namespace. The retry and dead-letter topics
/// are included if the source lists its topics. It changes nothing.
pub(crate) async fn matching(site: &Site, definition: &Definition) -> worker::Result<Vec<String>> {
    let mut catalog = Catalog::default();
    catalog.refresh(site).await?;
    let (names, failures) = candidates(site, definition, &catalog);
    first_error(Ok(failures))?;
    let mut found = Vec::new();
    for (name, full) in
        names.into_iter().filter(|it| catalog.is_listed() || definition.has_topic(&it.0))
    {
        let exists = catalog.is_listed()
            || catalog.find(site, &full).await.map_err(|it| site.describe(&it))?.is_some();
        found.extend(exists.then_some(name));
    }
    Ok(found)
}

/// Describes the entries of `topics` for which the mirror has found no topic.
pub(crate) fn unmatched(context: &Context) -> Option<String> {
    unmatched_except(context, &[], true)
}

/// The topics in `failures` may exist. Patterns can match only if the source lists its topics.
fn unmatched_except(context: &Context, failures: &[Failure], is_listed: bool) -> Option<String> {
    let definition = context.definition();
    let topics = context.topics();
    let found = topics.keys().chain(failures.iter().filter_map(|it| it.topic.as_ref()));
    let found = found.filter(|name| !is_of_group(name)).map(String::as_str).collect();
    let entries = definition.topics.iter().filter(|it| is_listed || pattern::is_literal(it));
    pattern::unmatched(pattern::Kind::Topic, entries, &definition.exclude_topics, &found)
}

impl Discovery {
    async fn round(&mut self, context: &Context) -> Result<Vec<Failure>, Failure> {
        let source = &context.source;
        let target = &context.target;
        let refreshed = tokio::join!(self.source.refresh(source), self.target.refresh(target));
        refreshed.0.map_err(|message| failure(ProblemKind::Source, message))?;
        refreshed.1.map_err(|message| failure(ProblemKind::Target, message))?;
        let (mut names, mut failures) = candidates(source, context.definition(), &self.source);
        if context.topics().contains_key(EVENT_RETRY_TOPIC) {
            names.insert(EVENT_RETRY_TOPIC.to_owned(), EVENT_RETRY_TOPIC.to_owned());
        }
        self.checked.retain(|name| names.contains_key(name));
        if !self.source.has_tables() || !self.target.has_tables() {
            let mut known: Vec<&String> = self.checked.iter().collect();
            known.sort_unstable_by_key(|name| (**name <= self.turn, *name));
            known.truncate(RECHECKS_MAX);
            let turn = known.last().map(|name| (*name).clone()).unwrap_or_default();
            names.retain(|name, _| !self.checked.contains(name) || known.contains(&name));
            self.turn = turn;
        }

        let stamps = self.source.stamp().zip(self.target.stamp());
        let inputs =
            stamps.map(|(source, target)| Inputs { source, target, topics: context.topics() });
        if let Some(same) = self.inputs.take().filter(|last| Some(last) == inputs.as_ref()) {
            names.retain(|name, full| {
                let is_plain = |topic: &Arc<Topic>| self.is_plain(topic, full);
                !self.checked.contains(name) || !same.topics.get(name).is_some_and(is_plain)
            });
        }
        if inputs.is_none() || !names.is_empty() {
            failures.extend(self.check_all(context, names).await?);
        }
        self.inputs = inputs;

        let unmatched = unmatched_except(context, &failures, self.source.is_listed());
        failures.extend(unmatched.map(|message| failure(ProblemKind::Warning, message)));
        Box::pin(self.find_lost_copies(context)).await;
        // Without a topic, they do not replace another warning about that topic. They come first, because a report may
        // omit the last warnings.
        let lost = self.lost.values().map(|it| failure(ProblemKind::Warning, it.as_str()));
        Ok(lost.chain(failures).collect())
    }

    /// Whether the mirror reads exactly the queues that the source has. The check of such a topic
    /// asks no broker, so it gives the same result until its [`Inputs`] change.
    fn is_plain(&self, topic: &Topic, full: &str) -> bool {
        topic.removed.is_empty()
            && topic.retired.is_empty()
            && topic.retirements.is_empty()
            && self.source.open_queues(full) == Some(topic.links.len())
    }

    async fn find_lost_copies(&mut self, context: &Context) {
        let version = self.target.version();
        self.lost_rounds = self.lost_rounds.saturating_add(1);
        let is_due = version != self.lost_version || self.lost_rounds >= LOSS_ROUNDS;
        // The copy tasks report a target that does not answer.
        if (is_due || !self.lost.is_empty())
            && let Ok(lost) = lost_copies::warnings(context).await
        {
            (self.lost, self.lost_version, self.lost_rounds) = (lost, version, 0);
        }
    }

    /// Checks the topics in `names`, which has the full name of each.
    async fn check_all(
        &mut self,
        context: &Context,
        names: BTreeMap<String, String>,
    ) -> Result<Vec<Failure>, Failure> {
        let at_home = |message| failure(ProblemKind::Target, message);
        let maps = read_maps(context).await.map_err(at_home)?;
        let mut taken: HashSet<String> = maps.values().map(|it| it.1.target.clone()).collect();
        // A source topic keeps its own name, so a renamed pop retry topic must not take that.
        taken.extend(names.keys().map(|name| context.target.full_name(name)));
        let checks: Vec<_> = names
            .iter()
            .map(|(name, full)| self.check(context, name, full, &maps, &taken))
            .collect();
        let outcomes: Vec<_> = stream::iter(checks).buffered(CONCURRENCY).collect().await;
        let mut failures = Vec::new();
        for (name, outcome) in names.into_keys().zip(outcomes) {
            if let Err(failure) = outcome {
                self.checked.remove(&name);
                failures.push(Failure { topic: Some(name), ..failure });
            } else {
                self.checked.insert(name);
            }
        }
        load(context).await.map_err(at_home)?;
        Ok(failures)
    }

    /// Gives each queue of one topic a target queue.
    async fn check(
        &self,
        context: &Context,
        name: &str,
        full: &str,
        maps: &Maps,
        taken: &HashSet<String>,
    ) -> Result<(), Failure> {
        let found = self.source.find(&context.source, full).await.map_err(|failed| {
            // The user may have no permission for a retry or dead-letter topic that does not even exist.
            let is_optional = is_of_group(name) && failed.has_code(ReplyCode::NoPermission);
            let kind = if is_optional { ProblemKind::Warning } else { ProblemKind::Source };
            failure(kind, format!("cannot look up `{full}`: {}", context.source.describe(&failed)))
        })?;
        let Some(found) = found else { return Ok(()) };
        if name.starts_with(DEAD_LETTER_PREFIX) && !found.is_readable() {
            let message = format!(
                "the dead letters in `{full}` are not copied, because the topic is not readable; set its permission to 6"
            );
            return Err(failure(ProblemKind::Warning, message));
        }
        let (offset, mut map) = match maps.get(name) {
            Some((offset, map)) => (Some(*offset), map.clone()),
            None => {
                let own = context.target.full_name(name);
                let is_taken = |target: &str| target != own && taken.contains(target);
                let target = map::target_name(context.definition(), name, full, is_taken);
                (None, QueueMap { source: full.to_owned(), target, ..QueueMap::default() })
            }
        };
        let before = map.clone();
        let removed = map.removed.clone();
        let readable = Box::pin(moves::follow(context, &found, &mut map)).await;
        let readable = readable.map_err(|message| failure(ProblemKind::Source, message))?;
        let is_same =
            |one: &Place, other: &Place| one == other || found.is_static() && one.1 == other.1;
        // A group that has only slaves is still in the route, but has not returned.
        let brokers =
            readable.iter().filter(|_| !removed.is_empty()).map(|it| it.0.as_str()).collect();
        let masterless = context.source.masterless(brokers).await;
        let is_back = |place: &Place| {
            readable.iter().any(|it| is_same(it, place) && !masterless.contains(&it.0))
        };
        map.removed.retain(|place| !is_back(place));
        let closed = counts::closed(&found, &map);
        map.removed.extend(closed.into_iter().filter(|place| !removed.contains(place)));
        Box::pin(self.pair_as_opposite(context, name, &mut map, &readable)).await?;
        let unmapped = map.unmapped(&readable, found.is_static());
        let unused = target::prepare(context, &self.target, &found, &mut map, unmapped.len()).await;
        let unused = unused.map_err(|message| failure(ProblemKind::Target, message))?;
        if !unmapped.is_empty() || map != before {
            let mut pairs = match offset.is_none() && self.target.lists(&map.target) {
                true => Box::pin(moves::pair(context, full, unmapped, unused)).await,
                false => unmapped.into_iter().zip(unused).collect(),
            };
            if found.is_static() {
                let named = Box::pin(moves::name_sources(context, full, &mut pairs)).await;
                named.map_err(|message| failure(ProblemKind::Source, message))?;
            }
            map.pairs.extend(pairs);
            let stored = store(context, name, offset, &map).await;
            stored.map_err(|message| failure(ProblemKind::Target, message))?;
        }
        let warning = Box::pin(counts::warning(context, &found, &map)).await;
        let warning = warning.or_else(|| counts::partition_warning(&found, &map));
        warning.map_or(Ok(()), |message| Err(failure(ProblemKind::Warning, message)))
    }

    async fn pair_as_opposite(
        &self,
        context: &Context,
        name: &str,
        map: &mut QueueMap,
        readable: &[Place],
    ) -> Result<(), Failure> {
        let unmapped = map.unmapped(readable, map.is_static);
        if unmapped.is_empty() {
            return Ok(());
        }

        let site = &context.target;
        let found = self.target.find(site, &map.target).await;
        let found = found.map_err(|failed| failure(ProblemKind::Target, site.describe(&failed)))?;
        let Some(target) = found else { return Ok(()) };

        let paired = self.opposite.pair(context, name, map, &unmapped, &target).await;
        paired.map_err(|message| failure(ProblemKind::Source, message))
    }
}

/// Returns the short and the full name of each topic that the mirror copies if it exists.
fn candidates(
    site: &Site,
    definition: &Definition,
    catalog: &Catalog,
) -> (BTreeMap<String, String>, Vec<Failure>) {
    let (full_names, failures) = match catalog.names() {
        Some(listed) => (listed, Vec::new()),
        None => literal_names(site, definition, &catalog.refusal),
    };
    let names = full_names.into_iter().filter_map(|full| Some((site.short_name(&full)?, full)));
    // A follower adds this topic with `Standby::add_topic`, once it needs the retries.
    let names = names.filter(|(name, _)| name != EVENT_RETRY_TOPIC);
    (names.filter(|(name, _)| map::is_copied(definition, name)).collect(), failures)
}

/// The full names that a definition spells out, for a source that does not list its topics.
fn literal_names(
    site: &Site,
    definition: &Definition,
    refusal: &str,
) -> (BTreeSet<String>, Vec<Failure>) {
    let split = |kind: pattern::Kind, all: &[String]| {
        let (names, patterns): (Vec<_>, Vec<_>) =
            all.iter().cloned().partition(|it| pattern::is_literal(it));
        (kind.all_stored(&names), patterns)
    };
    let (topics, topic_patterns) = split(pattern::Kind::Topic, &definition.topics);
    let (groups, group_patterns) = split(pattern::Kind::Group, &definition.groups);
    let mut names: BTreeSet<String> = topics.iter().map(|it| site.full_name(it)).collect();
    for group in &groups {
        let of_group = [name::retry_topic(group), name::dead_letter_topic(group)];
        names.extend(of_group.map(|topic| site.full_name(&topic)));
    }
    let pairs = groups.iter().flat_map(|group| topics.iter().map(move |topic| (group, topic)));
    let of_pops = pairs.flat_map(|(group, topic)| {
        POP_SEPARATORS.map(|it| namespace::pop_retry_topic(site.namespace(), group, it, topic))
    });
    names.extend(of_pops.take(GUESSES_MAX));
    let reason = format!("the site `{}` does not list its topics ({refusal})", site.name());
    let of_topics = topic_patterns.first().map(|pattern| {
        let message = format!("{reason}, so `{pattern}` finds none; write their names in `topics`");
        failure(ProblemKind::Stopped, message)
    });
    let of_groups = group_patterns.first().map(|pattern| {
        let message = format!(
            "{reason}, so the retries and dead letters of the groups `{pattern}` are not copied; write the names of \
             the groups in `groups`"
        );
        failure(ProblemKind::Warning, message)
    });
    (names, of_topics.into_iter().chain(of_groups).collect())
}

async fn read_maps(context: &Context) -> worker::Result<Maps> {
    let rows = context.home.scan(KEY_PREFIX).await?;
    let maps = rows.into_iter().map(|(key, row)| {
        let name = &key[KEY_PREFIX.len()..];
        Ok((name.to_owned(), (row.offset, decode(name, &row.value)?)))
    });
    maps.collect()
}

async fn store(
    context: &Context,
    name: &str,
    expected: Option<i64>,
    map: &QueueMap,
) -> worker::Result<()> {
    let key = format!("{KEY_PREFIX}{name}");
    let value = serde_json::to_vec(map).expect("a map consists of numbers and strings");
    if context.home.write(&key, expected, &value).await?.is_some() {
        return Ok(());
    }
    // Another task has written first, normally the same map.
    let other = context.home.read(&key).await?.map(|row| decode(name, &row.value)).transpose()?;
    if other.is_some_and(|other| {
        other.pairs.len() >= map.pairs.len()
            && other.removed == map.removed
            && other.retired == map.retired
    }) {
        return Ok(());
    }
    Err(format!("the queue map of `{name}` has changed meanwhile").into())
}

fn decode(name: &str, value: &[u8]) -> worker::Result<QueueMap> {
    serde_json::from_slice(value)
        .map_err(|it| format!("the queue map of `{name}` is invalid: {it}").into())
}

/// Returns the queues that are read, and the removed ones.
fn links(map: &QueueMap) -> (Vec<Link>, Vec<Link>) {
    let queue = |topic: &str, (broker, id): &Place| Queue {
        topic: topic.to_owned(),
        broker: broker.clone(),
        id: *id,
    };
    let link = |(from, to): &(Place, Place)| Link {
        source: queue(&map.source, from),
        target: queue(&map.target, to),
    };
    let is_read = |it: &Link| !map.removed.contains(&(it.source.broker.clone(), it.source.id));
    map.pairs.iter().map(link).partition(is_read)
}

fn failure(kind: ProblemKind, message: impl Into<String>) -> Failure {
    Failure { kind, topic: None, message: message.into() }
}

fn first_error(outcome: Result<Vec<Failure>, Failure>) -> worker::Result<()> {
    let mut failures = outcome.unwrap_or_else(|it| vec![it]).into_iter();
    failures.find(|it| it.kind != ProblemKind::Warning).map_or(Ok(()), |it| Err(it.message.into()))
}
