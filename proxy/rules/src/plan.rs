//! The delivery plan, compiled from the configuration records: the rules of each bus, and the
//! readers of each topic.

pub(crate) mod compiled;
pub(crate) mod configuration;
pub(crate) mod standby;
pub(crate) mod tokens;
pub(crate) mod validator;

pub(crate) use configuration::Configuration;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::archives::Archive;
use connector::{CompiledTarget, Connector};
use definitions::keys::{ADDED_TARGETS, ARCHIVE, AUTHORS, AddedTargets, CLAIM, CONFIG, read};
use events::event::{Event, REPLAY};
use events::failure::Failure;
use events::filter::Filter;
use events::matcher::Matcher;
use events::rule::{Bus, DEFAULT_BUS, Destination, Invalid, Replay, Rule, State, optional_filter};
use events::standby::{HANDOVER, SOURCE, TAKEOVER};
use json::Exact;
use tracing::warn;

use crate::archives::definition::CompiledArchive;
use crate::names::{RETRY_TOPIC, Reader};
use crate::plan::compiled::CompiledRule;
use crate::plan::standby::Standby;
use crate::plan::tokens::SourceTokens;

/// The whole configuration in compiled form. It is updated one record at a time.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    connectors: &'static [Connector],
    buses: BTreeMap<String, BusEntry>,
    destinations: BTreeMap<String, Destination>,
    replays: BTreeMap<(String, String), CompiledReplay>,
    pub(crate) archives: BTreeMap<String, Arc<CompiledArchive>>,
    pub(crate) source_tokens: SourceTokens,
    pub(crate) standby: Standby,
    /// Whether retries may have outlived their rules.
    expects_retries: bool,
    /// Incremented on every change, so that callers can cache results derived from the plan.
    pub(crate) generation: u64,
}

/// The reason why a record cannot be compiled.
#[derive(Debug, thiserror::Error)]
enum InvalidRecord {
    #[error(transparent)]
    Malformed(#[from] serde_json::Error),
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// A replay with its parsed filter. Without a filter, all events are replayed.
#[derive(Debug)]
struct CompiledReplay {
    replay: Replay,
    filter: Option<Filter>,
}

#[derive(Debug, Default)]
struct BusEntry {
    bus: Option<Bus>,
    rules: BTreeMap<String, Arc<CompiledRule>>,
    /// By the name of the rule.
    added_targets: BTreeMap<String, AddedTargets>,
    /// Matches an event against all rules that share the reader of this bus.
    matcher: Matcher<String>,
    /// The number of enabled rules that use each bus reader. Keeping the count avoids a scan of all
    /// rules on each change.
    readers: BTreeMap<Reader, usize>,
    /// The enabled rules that have a schedule.
    scheduled: BTreeSet<String>,
}

impl BusEntry {
    fn add(&mut self, name: &str, compiled: CompiledRule) {
        if compiled.uses_shared_reader() {
            self.matcher.insert(name.to_owned(), &compiled.filter);
        }
        if compiled.rule.state == State::Enabled {
            for reader in compiled.readers() {
                *self.readers.entry(reader).or_default() += 1;
            }
            if compiled.schedule.is_some() {
                self.scheduled.insert(name.to_owned());
            }
        }
        self.rules.insert(name.to_owned(), Arc::new(compiled));
    }

    fn remove(&mut self, name: &str) {
        self.matcher.remove(&name.to_owned());
        self.scheduled.remove(name);
        let enabled =
            self.rules.remove(name).filter(|compiled| compiled.rule.state == State::Enabled);
        for reader in enabled.iter().flat_map(|compiled| compiled.readers()) {
            if let Some(rules @ 2..) = self.readers.remove(&reader) {
                self.readers.insert(reader, rules - 1);
            }
        }
    }
}

impl Plan {
    pub(crate) fn new(connectors: &'static [Connector]) -> Self {
        Self { connectors, ..Self::default() }
    }

    /// Applies one changed record (`None` if it was deleted). Returns the targets that were created
    /// or changed.
    pub(crate) fn change(&mut self, key: &str, value: Option<Exact>) -> Vec<Arc<CompiledTarget>> {
        let parts: Vec<&str> = key.split('/').collect();
        // The time at which a schedule last fired does not affect the plan, and neither do authors.
        if matches!(parts[0], CLAIM | AUTHORS) {
            return Vec::new();
        }

        self.generation += 1;
        if let Err(error) = self.compile(key, &parts, value) {
            warn!(key, %error, "ignoring an invalid record in the event bridge's configuration");
        }

        match parts[..] {
            ["destination", name] => {
                let rules = self.buses.values().flat_map(|entry| entry.rules.values());
                let rules = rules.filter(|compiled| compiled.refers_to(name));
                let targets = rules.flat_map(|compiled| compiled.targets.iter());
                targets
                    .filter(|compiled| compiled.target.destination.as_deref() == Some(name))
                    .cloned()
                    .collect()
            }
            ["rule", ..] => self.targets_of(key),
            _ => Vec::new(),
        }
    }

    fn compile(
        &mut self,
        key: &str,
        parts: &[&str],
        value: Option<Exact>,
    ) -> Result<(), InvalidRecord> {
        match *parts {
            ["bus", name] => self.change_bus(name, read(value)?),
            ["rule", bus, name] => self.change_rule(bus, name, read(value)?)?,
            [ADDED_TARGETS, bus, rule] => self.change_added_targets(bus, rule, read(value)?),
            ["destination", name] => self.change_destination(name, read(value)?),
            ["replay", bus, name] => self.change_replay(bus, name, read(value)?)?,
            [ARCHIVE, name] => self.change_archive(name, value)?,
            [SOURCE | TAKEOVER | HANDOVER, _] => self.standby.change(key, value)?,
            ["source", _, _] => self.source_tokens.change(key, value.as_deref()),
            // Other keys belong to other kinds, to the Amazon or Apache API, or to a newer release.
            _ => {}
        }
        Ok(())
    }

    /// The targets of the rule that the record `key` describes; empty for other kinds of records.
    pub(crate) fn targets_of(&self, key: &str) -> Vec<Arc<CompiledTarget>> {
        let names = key.split_once('/').filter(|(kind, _)| matches!(*kind, "rule" | ADDED_TARGETS));
        let names = names.and_then(|(_, names)| names.split_once('/'));
        let compiled = names.and_then(|(bus, name)| self.rule(bus, name));
        compiled.map(|compiled| compiled.targets.clone()).unwrap_or_default()
    }

    fn change_archive(&mut self, name: &str, value: Option<Exact>) -> Result<(), InvalidRecord> {
        self.archives.remove(name);
        let Some(value) = value else { return Ok(()) };
        let archive = crate::migration::archive(value.rounded)?;
        let compiled = CompiledArchive::new(archive)?;
        self.archives.insert(name.to_owned(), Arc::new(compiled));
        Ok(())
    }

    fn change_replay(
        &mut self,
        bus: &str,
        name: &str,
        replay: Option<Replay>,
    ) -> Result<(), Invalid> {
        let key = (bus.to_owned(), name.to_owned());
        let Some(replay) = replay else {
            self.replays.remove(&key);
            return Ok(());
        };

        let filter = filter_of(&replay)?;
        self.replays.insert(key, CompiledReplay { replay, filter });
        Ok(())
    }

    fn change_destination(&mut self, name: &str, destination: Option<Destination>) {
        match destination {
            Some(new) => self.destinations.insert(name.to_owned(), new),
            None => self.destinations.remove(name),
        };
        let rules = self.buses.values_mut().flat_map(|entry| entry.rules.values_mut());
        for compiled in rules.filter(|compiled| compiled.refers_to(name)) {
            Arc::make_mut(compiled).complete(&self.destinations);
        }
    }

    fn change_bus(&mut self, name: &str, bus: Option<Bus>) {
        let entry = self.buses.entry(name.to_owned()).or_default();
        entry.bus = bus;
        if entry.bus.is_none() && entry.rules.is_empty() {
            self.buses.remove(name);
        }
    }

    fn change_rule(&mut self, bus: &str, name: &str, rule: Option<Rule>) -> Result<(), Invalid> {
        let entry = self.buses.entry(bus.to_owned()).or_default();
        self.expects_retries |= rule.is_none() && entry.rules.contains_key(name);
        entry.remove(name);
        let Some(rule) = rule else { return Ok(()) };
        let mut compiled = CompiledRule::new(self.connectors, rule)?;
        compiled.complete(&self.destinations);
        entry.add(name, compiled);
        Ok(())
    }

    fn change_added_targets(&mut self, bus: &str, rule: &str, added: Option<AddedTargets>) {
        if let Some(added) = added {
            let entry = self.buses.entry(bus.to_owned()).or_default();
            entry.added_targets.insert(rule.to_owned(), added);
        } else if let Some(entry) = self.buses.get_mut(bus) {
            entry.added_targets.remove(rule);
        }
    }

    /// Looks up a bus by name. The default bus always exists.
    pub(crate) fn bus(&self, name: &str) -> Option<Bus> {
        let known = self.buses.get(name).and_then(|entry| entry.bus.clone());
        known.or_else(|| (name == DEFAULT_BUS).then(|| Bus::named(name)))
    }

    /// The buses that have a record, and the default bus.
    pub(crate) fn buses(&self) -> Vec<Bus> {
        let default = (!self.buses.contains_key(DEFAULT_BUS)).then_some(DEFAULT_BUS);
        let names = default.into_iter().chain(self.buses.keys().map(String::as_str));
        names.filter_map(|name| self.bus(name)).collect()
    }

    pub(crate) fn rule(&self, bus: &str, name: &str) -> Option<Arc<CompiledRule>> {
        self.buses.get(bus)?.rules.get(name).cloned()
    }

    pub(crate) fn rules(&self, bus: &str) -> Vec<Arc<CompiledRule>> {
        self.buses.get(bus).map(|entry| entry.rules.values().cloned().collect()).unwrap_or_default()
    }

    pub(crate) fn all_rules(&self) -> Vec<Arc<CompiledRule>> {
        self.buses.values().flat_map(|entry| entry.rules.values().cloned()).collect()
    }

    pub(crate) fn replay(&self, bus: &str, name: &str) -> Option<&Replay> {
        self.replays.get(&(bus.to_owned(), name.to_owned())).map(|compiled| &compiled.replay)
    }

    pub(crate) fn replays(&self, bus: &str) -> Vec<Replay> {
        let replays = self.replays.values().map(|compiled| &compiled.replay);
        replays.filter(|replay| replay.bus == bus).cloned().collect()
    }

    /// The archives that have a retention.
    pub(crate) fn retaining_archives(&self) -> impl Iterator<Item = &Archive> {
        self.archives
            .values()
            .map(|compiled| &compiled.archive)
            .filter(|archive| archive.retention_days > 0)
    }

    /// The topic that stores the events of an archive; `None` if its bus has been deleted.
    pub(crate) fn archive_topic(&self, archive: &Archive) -> Option<String> {
        let bus = self.bus(&archive.bus)?;
        Some(archive.copy_topic.clone().unwrap_or_else(|| bus.topic().to_owned()))
    }

    /// The topic that a replay reads; `None` if its bus or its archive has been deleted.
    pub(crate) fn replay_topic(&self, replay: &Replay) -> Option<String> {
        let Some(name) = &replay.archive else {
            return self.bus(&replay.bus).map(|bus| bus.topic().to_owned());
        };
        let compiled =
            self.archives.get(name).filter(|compiled| compiled.archive.bus == replay.bus)?;
        self.archive_topic(&compiled.archive)
    }

    /// Keeps the reader of the retries running while no rule exists. It turns the retries of deleted
    /// rules into dead letters.
    pub(crate) fn expect_retries(&mut self) {
        self.expects_retries = true;
        self.generation += 1;
    }

    /// Whether rules exist, or may have left retries.
    pub(crate) fn reads_retries(&self) -> bool {
        self.expects_retries || self.buses.values().any(|entry| !entry.rules.is_empty())
    }

    /// Whether any enabled rule uses the shared reader of a bus.
    pub(crate) fn has_shared_reader(&self, bus: &str) -> bool {
        self.is_wanted(&Reader::Bus(bus.to_owned()))
    }

    /// Whether any enabled rule or running replay still needs this reader.
    pub(crate) fn is_wanted(&self, reader: &Reader) -> bool {
        match reader {
            Reader::Bus(bus) | Reader::Rule { bus, .. } | Reader::Target { bus, .. } => {
                self.buses.get(bus).is_some_and(|entry| entry.readers.contains_key(reader))
            }
            Reader::Replay { bus, replay } => {
                self.replay(bus, replay).is_some_and(|replay| !replay.ended())
            }
            Reader::Archive { archive, copy_topic } => self
                .archives
                .get(archive)
                .is_some_and(|compiled| compiled.archive.copy_topic == *copy_topic),
            Reader::Retries | Reader::Schedules => true,
        }
    }

    /// The enabled rules whose schedule this cluster fires.
    pub(crate) fn scheduled(&self) -> impl Iterator<Item = &Arc<CompiledRule>> {
        let buses = self.buses.values();
        let all =
            buses.flat_map(|entry| entry.scheduled.iter().filter_map(|name| entry.rules.get(name)));
        all.filter(|compiled| self.standby.firing_site(&compiled.rule).is_none())
    }

    /// All readers that should be running, each with the topic that it reads.
    pub(crate) fn readers(&self) -> BTreeMap<Reader, String> {
        let mut readers = BTreeMap::new();
        let topic = |bus: &str| self.bus(bus).map(|bus| bus.topic().to_owned());
        for (name, entry) in &self.buses {
            let Some(topic) = topic(name) else { continue };
            readers.extend(entry.readers.keys().map(|reader| (reader.clone(), topic.clone())));
        }

        for ((bus, name), compiled) in &self.replays {
            let topic = self.replay_topic(&compiled.replay);
            let Some(topic) = topic.filter(|_| !compiled.replay.ended()) else { continue };
            readers.insert(Reader::Replay { bus: bus.clone(), replay: name.clone() }, topic);
        }

        if !readers.is_empty() || self.reads_retries() {
            readers.insert(Reader::Retries, RETRY_TOPIC.to_owned());
        }

        for Archive { name, bus, copy_topic, .. } in self.retaining_archives() {
            let reader = Reader::Archive { archive: name.clone(), copy_topic: copy_topic.clone() };
            readers.extend(topic(bus).map(|topic| (reader, topic)));
        }

        if self.scheduled().next().is_some() {
            readers.insert(Reader::Schedules, CONFIG.topic.to_owned());
        }

        readers.retain(|reader, _| !self.standby.stops(reader));
        readers
    }

    /// The readers of running replays, each with the topic of a moved part of its archive.
    pub(crate) fn readers_of_parts(&self) -> Vec<(Reader, String)> {
        let mut readers = Vec::new();
        for ((bus, name), compiled) in
            self.replays.iter().filter(|(_, compiled)| !compiled.replay.ended())
        {
            let reader = Reader::Replay { bus: bus.clone(), replay: name.clone() };
            let parts = compiled.replay.moved.iter();
            readers.extend(parts.map(|part| (reader.clone(), part.topic.clone())));
        }
        readers
    }

    /// The rule of a target.
    pub(crate) fn rule_of(&self, target: &CompiledTarget) -> Option<&Rule> {
        Some(&self.buses.get(&target.bus)?.rules.get(&target.rule)?.rule)
    }

    /// The time at which a rule got a target. Edits do not change it, so it distinguishes the
    /// target from an earlier one with the same path.
    pub(crate) fn added_ms(&self, rule: &Rule, target: &str) -> i64 {
        let added = self.buses.get(&rule.bus).and_then(|entry| entry.added_targets.get(&rule.name));
        let added_ms = added.and_then(|added| added.get(target));
        added_ms.map_or(rule.created_ms, |added_ms| rule.created_ms.max(*added_ms))
    }

    /// [`Self::added_ms`] for a compiled target, or 0 if its rule does not exist.
    pub(crate) fn added_ms_of(&self, target: &CompiledTarget) -> i64 {
        self.rule_of(target).map_or(0, |rule| self.added_ms(rule, &target.target.name))
    }

    /// The reason why the `expr` of a target's rule, or of the replay that `reader` runs, fails for
    /// an event. Such an event is among the matches, and must become a dead letter. `replay` is the
    /// name with which the target would get it.
    pub(crate) fn failure(
        &self,
        reader: &Reader,
        target: &CompiledTarget,
        event: &Event,
        replay: Option<&str>,
    ) -> Option<Failure> {
        if let Reader::Replay { bus, replay } = reader
            && let Some(compiled) = self.replays.get(&(bus.clone(), replay.clone()))
            && let Some(failure) = compiled.filter.as_ref().and_then(|filter| filter.failure(event))
        {
            return Some(failure);
        }
        if !target.has_expr {
            return None;
        }

        let compiled =
            self.rule(&target.bus, &target.rule).filter(|compiled| !compiled.has_fired(event))?;
        let marked = replay.map(|replay| replayed(event, replay));
        compiled.filter.failure(marked.as_ref().unwrap_or(event))
    }

    /// The targets to which `reader` must deliver an event.
    pub(crate) fn matching(&self, reader: &Reader, event: &Event) -> Vec<Arc<CompiledTarget>> {
        match reader {
            Reader::Bus(bus) => {
                let Some(entry) = self.buses.get(bus) else { return Vec::new() };
                let names = entry.matcher.matches(event);
                let rules = names.iter().filter_map(|name| entry.rules.get(name));
                let targets = rules.flat_map(|compiled| &compiled.targets);
                targets.filter(|compiled| !compiled.target.has_own_reader()).cloned().collect()
            }
            Reader::Rule { bus, rule } => {
                let compiled =
                    self.rule(bus, rule).filter(|compiled| compiled.matches_for_own_reader(event));
                let targets = compiled.iter().flat_map(|compiled| &compiled.targets);
                targets.filter(|compiled| !compiled.target.has_own_reader()).cloned().collect()
            }
            Reader::Target { bus, rule, target } => {
                let compiled =
                    self.rule(bus, rule).filter(|compiled| compiled.matches_for_own_reader(event));
                let targets = compiled.iter().flat_map(|compiled| &compiled.targets);
                targets.filter(|compiled| compiled.target.name == *target).cloned().collect()
            }
            Reader::Replay { bus, replay } => {
                let compiled = self.replays.get(&(bus.clone(), replay.clone()));
                let wanted = |compiled: &&CompiledReplay| {
                    compiled.filter.as_ref().is_none_or(|filter| filter.matches(event))
                };
                let Some(CompiledReplay { replay, .. }) = compiled.filter(wanted) else {
                    return Vec::new();
                };

                let wanted = |compiled: &&Arc<CompiledRule>| {
                    compiled.rule.state == State::Enabled
                        && (replay.rules.is_empty() || replay.rules.contains(&compiled.rule.name))
                };

                let rules = self.rules(bus);
                let event = replayed(event, &replay.name);
                let rules = rules.iter().filter(wanted).filter(|compiled| compiled.matches(&event));
                rules.flat_map(|compiled| &compiled.targets).cloned().collect()
            }
            Reader::Archive { .. } | Reader::Retries | Reader::Schedules => Vec::new(),
        }
    }
}

/// A copy of an event with the name of a replay. Rules are matched against this copy, because
/// targets receive it.
pub(crate) fn replayed(event: &Event, replay: &str) -> Event {
    let mut event = event.clone();
    event.unset(REPLAY);
    event.extensions.push((REPLAY.to_owned(), replay.to_owned()));
    event
}

/// Parses the optional filter of a replay.
pub(crate) fn filter_of(replay: &Replay) -> Result<Option<Filter>, Invalid> {
    optional_filter(replay.pattern.as_ref(), replay.dialect, replay.expr.as_deref())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use definitions::keys::key;

    fn plan(rules: &[Value]) -> Plan {
        let mut plan = Plan::new(connector::CONNECTORS);
        for rule in rules {
            let name = rule["name"].as_str().unwrap();
            plan.change(&key("rule", &["default", name]), Some(rule.clone().into()));
        }
        plan
    }

    fn rule(name: &str, more: Value) -> Value {
        let mut rule = json!({"name": name, "pattern": {"type": ["a"]},
            "targets": [{"name": "t", "type": "stdout"}]});
        rule.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        rule
    }

    #[test]
    fn rules_share_a_reader_unless_they_may_have_to_wait() {
        let in_order = json!([{"name": "t", "type": "stdout"}, {"name": "o.1", "type": "stdout", "order": "key"}]);
        let plan = plan(&[
            rule("one", json!({})),
            rule("two", json!({ "targets": in_order })),
            rule("own", json!({"ownPosition": true})),
            rule("paused", json!({"state": "paused", "ownPosition": true})),
            rule("off", json!({"state": "disabled"})),
        ]);
        let groups: Vec<String> = plan.readers().keys().map(Reader::group).collect();
        let expected = [
            "EVENTBRIDGE%default",
            "EVENTBRIDGE%default%own",
            "EVENTBRIDGE%default%two%o|1",
            "EVENTBRIDGE%%RETRY",
        ];
        assert_eq!(groups, expected);
        assert!(groups.iter().all(|group| protocol::name::check_group(group).is_ok()));
        let event = Event::new("1", "/s", "a");
        let paths = |reader: &Reader| {
            let mut paths: Vec<String> =
                plan.matching(reader, &event).iter().map(|it| it.path.clone()).collect();
            paths.sort();
            paths
        };
        let bus = Reader::Bus("default".to_owned());
        assert_eq!(paths(&bus), ["default/one/t", "default/two/t"]);
        let readers = plan.readers();
        let all: Vec<String> = readers.keys().flat_map(paths).collect();
        assert_eq!(all.len(), 4, "each target has one reader: {all:?}");
        assert!(plan.matching(&bus, &Event::new("1", "/s", "b")).is_empty());
    }

    #[test]
    fn a_rule_with_its_own_reader_follows_its_current_filter() {
        let reader = Reader::Rule { bus: "default".to_owned(), rule: "own".to_owned() };
        let data = r#"{"items": [{"sku": "a", "count": 1}, {"sku": "b", "count": 2}]}"#;
        let event = Event { data: Some(data.into()), ..Event::new("1", "/s", "a") };
        let mut plan = plan(&[]);
        for (mut settings, targets) in [
            (json!({"pattern": {"data": {"items": {"sku": ["b"], "count": [2]}}}}), 1),
            (json!({"pattern": {"data": {"items": {"sku": ["b"], "count": [1]}}}}), 0),
            (json!({"pattern": null, "tags": "a"}), 1),
            (json!({"pattern": null, "tags": "b"}), 0),
        ] {
            settings["ownPosition"] = true.into();
            plan.change("rule/default/own", Some(rule("own", settings.clone()).into()));
            assert_eq!(plan.rules("default").len(), 1, "{settings}");
            assert_eq!(plan.matching(&reader, &event).len(), targets, "{settings}");
        }
    }

    #[test]
    fn a_rule_with_a_schedule_alone_sees_no_events_but_its_own() {
        let plan = plan(&[
            rule("both", json!({"schedule": "rate(1 day)"})),
            rule("alone", json!({"schedule": "rate(1 day)", "pattern": null})),
        ]);
        let readers: Vec<Reader> = plan.readers().into_keys().collect();
        assert_eq!(
            readers,
            [Reader::Bus("default".to_owned()), Reader::Retries, Reader::Schedules]
        );
        let matching = plan.matching(&readers[0], &Event::new("1", "/s", "a"));
        assert_eq!(
            matching.iter().map(|it| it.path.clone()).collect::<Vec<_>>(),
            ["default/both/t"]
        );
        let alone = plan.rule("default", "alone").unwrap();
        let fired = events::schedule::event(&alone.rule, 86_400_000);
        assert!(
            alone.has_fired(&fired) && !plan.rule("default", "both").unwrap().has_fired(&fired)
        );
        assert!(
            alone.explain(&fired).matched && !alone.explain(&Event::new("1", "/s", "a")).matched
        );
    }

    #[test]
    fn a_target_follows_its_destination() {
        let target =
            json!([{"name": "t", "type": "http", "destination": "crm", "ratePerSecond": 7}]);
        let mut plan = plan(&[rule("one", json!({ "targets": target })), rule("two", json!({}))]);
        let event = Event::new("1", "/s", "a");
        let url = |compiled_targets: &[Arc<CompiledTarget>]| {
            let urls = compiled_targets.iter().map(|it| it.parameter("url", &event).unwrap());
            urls.map(|url| url.map(|url| url.text)).collect::<Vec<_>>()
        };
        let crm =
            |url: &str| json!({"name": "crm", "url": url, "connection": "c", "ratePerSecond": 9});
        let changed = plan.change("destination/crm", Some(crm("http://a/").into()));
        assert_eq!(url(&changed), [Some("http://a/".to_owned())]);
        assert_eq!(changed[0].target.connection.as_deref(), Some("c"));
        assert_eq!(
            changed[0].target.rate_per_second,
            Some(7),
            "the target's own rate takes precedence"
        );
        assert_eq!(
            url(&plan.change("destination/crm", Some(crm("http://b/").into()))),
            [Some("http://b/".to_owned())]
        );
        assert_eq!(url(&plan.change("destination/crm", None)), [None::<String>]);
    }

    #[test]
    fn names_of_groups_are_never_too_long() {
        let long = "x".repeat(64);
        let reader = |end: &str| Reader::Target {
            bus: long.clone(),
            rule: long.clone(),
            target: format!("{}{end}", &long[1..]),
        };
        let one = reader("1").group();
        let other = reader("2").group();
        assert_eq!((one.len(), one == other), (protocol::name::GROUP_BYTES_MAX, false));
    }

    #[test]
    fn a_replay_may_be_about_some_events_only() {
        let mut plan = plan(&[rule("one", json!({"pattern": null}))]);
        let replay =
            json!({"name": "again", "fromMs": 0, "untilMs": 9, "pattern": {"type": ["a"]}});
        plan.change("replay/default/again", Some(replay.into()));
        let reader = Reader::Replay { bus: "default".to_owned(), replay: "again".to_owned() };
        let count = |kind: &str| plan.matching(&reader, &Event::new("1", "/s", kind)).len();
        assert_eq!((count("a"), count("b")), (1, 0));
    }

    #[test]
    fn a_rule_that_is_gone_matches_nothing() {
        let mut plan = plan(&[rule("one", json!({}))]);
        assert!(plan.has_shared_reader("default"));
        plan.change("rule/default/one", None);
        assert!(!plan.has_shared_reader("default"));
        assert_eq!(Vec::from_iter(plan.readers().into_keys()), [Reader::Retries]);
        plan.change("rule/default/bad", Some(json!({"name": "bad", "pattern": "{"}).into()));
        assert!(plan.rules("default").is_empty(), "an invalid rule is skipped");
    }
}
