//! Saves and deletes rules and replays, and sets the consumer offsets at which their readers start.

use std::sync::Arc;

use api::{Error, Result};
use backend::Failed;
use connector::Connector;
use definitions::keys::{ADDED_TARGETS, AddedTargets, CLAIM, key, replay_details};
use definitions::{Diff, IfExists, WRITE_ATTEMPTS_MAX, authors, contended};
use events::rule::{Bus, Invalid, Progress, Replay, Rule, Start, State, Target, is_copy};
use events::secrets::HasSecrets as _;
use remoting::clock;
use worker::offsets;
use worker::topics::{self, Queue};

use crate::bus::past::queues_of;
use crate::bus::search;
use crate::control::Control;
use crate::control::references::References;
use crate::control::waiting::{self, IfWaiting};
use crate::names::{QUEUES, Reader};
use crate::plan::compiled::CompiledRule;
use crate::plan::configuration::no_rule;
use crate::plan::filter_of;

/// For this long, a target that is recorded as added may still be missing from its rule, because
/// another request is about to save it.
const SAVING_MS_MAX: i64 = 60_000;

impl Control {
    /// Creates or replaces a rule. The rule applies to every event published after this call returns.
    pub(crate) async fn save_rule(
        &self,
        rule: Rule,
        if_waiting: IfWaiting,
    ) -> Result<Arc<CompiledRule>> {
        check(self.configuration.connectors, &rule)?;
        self.write_rule(&rule.bus, &rule.name, if_waiting, &|_| Ok(rule.clone())).await
    }

    /// Like [`Self::save_rule`], but fails with a conflict if the rule exists.
    pub(crate) async fn create_rule(&self, rule: Rule) -> Result<Arc<CompiledRule>> {
        check(self.configuration.connectors, &rule)?;
        let created = |before: Option<Rule>| {
            IfExists::Fail.check(before.is_some(), "rule", &rule.name).map(|()| rule.clone())
        };
        self.write_rule(&rule.bus, &rule.name, IfWaiting::Refuse, &created).await
    }

    /// Modifies a rule without overwriting concurrent changes: after a conflict, `change` is applied again.
    pub(crate) async fn change_rule(
        &self,
        bus: &str,
        name: &str,
        if_waiting: IfWaiting,
        change: impl Fn(&mut Rule) -> Result<()> + Send + Sync,
    ) -> Result<Arc<CompiledRule>> {
        let changed = |before: Option<Rule>| {
            let mut rule = before.ok_or_else(|| no_rule(bus, name))?;
            change(&mut rule)?;
            check(self.configuration.connectors, &rule).map(|()| rule)
        };
        self.write_rule(bus, name, if_waiting, &changed).await
    }

    async fn write_rule(
        &self,
        bus: &str,
        name: &str,
        if_waiting: IfWaiting,
        wanted: &(dyn Fn(Option<Rule>) -> Result<Rule> + Sync),
    ) -> Result<Arc<CompiledRule>> {
        let bus = self.definitions.bus(bus)?;
        topics::ensure(&self.backend, bus.topic(), QUEUES).await?;
        let record = key("rule", &[&bus.name, name]);
        for _ in 0..WRITE_ATTEMPTS_MAX {
            let (before, revision) = self.definitions.get::<Rule>(&record)?;
            let after = successor(
                self.configuration.connectors,
                before.as_ref(),
                &wanted(before.clone())?,
                clock::now_ms(),
            )?;
            References::stored(&self.configuration).check_rule(&after)?;
            self.definitions.check_secrets(&record, &after)?;
            let table = self.configuration.connectors;
            let old = match before.map(|rule| CompiledRule::new(table, rule)) {
                // A stored rule that this release cannot run can still be disabled.
                Some(Err(_)) if after.state == State::Disabled => None,
                old => old.transpose()?,
            };
            let new = CompiledRule::new(table, after.clone())?;
            if let Some(old) = &old {
                if_waiting.check(&self.buses, old, Some(&new)).await?;
                self.record_added_targets(old, &new).await?;
            }
            self.set_start_offsets(&bus, old.as_ref(), &new).await?;
            if self.definitions.replace(&record, Some(after), revision).await? {
                return self.configuration.rule(&bus.name, name);
            }
        }
        Err(contended())
    }

    /// Records the targets that this change adds, so that they get no retries of removed targets
    /// with the same names. It precedes the change, so a crash leaves only an unused entry.
    async fn record_added_targets(&self, old: &CompiledRule, new: &CompiledRule) -> Result<()> {
        let mut names = Vec::from_iter(new.rule.targets.iter().map(|target| &target.name));
        names.retain(|name| old.target(name).is_none());
        if names.is_empty() {
            return Ok(());
        }

        let now_ms = clock::now_ms();
        let add = |stored: Option<AddedTargets>| {
            let mut added = stored.unwrap_or_default();
            // The time must increase even if the clocks of the proxies differ.
            let latest_ms = added.values().copied().fold(old.rule.created_ms, i64::max);
            let added_ms = now_ms.max(latest_ms + 1);

            added.retain(|name, at_ms| {
                old.target(name).is_some() || now_ms - *at_ms < SAVING_MS_MAX
            });
            added.extend(names.iter().map(|&name| (name.clone(), added_ms)));
            Ok(Some(added))
        };
        self.definitions.update(&key(ADDED_TARGETS, &[&new.rule.bus, &new.rule.name]), add).await
    }

    /// Records that a user has saved a rule or one of its targets.
    pub(crate) async fn add_author(&self, user: Option<&str>, bus: &str, name: &str) -> Result<()> {
        authors::record(&self.definitions, user, &[key("rule", &[bus, name])]).await
    }

    /// Checks that a rule could be saved now. The bus need not exist yet.
    pub(crate) fn try_rule(&self, rule: &Rule, references: &References<'_>) -> Result<Diff<Rule>> {
        check(self.configuration.connectors, rule)?;
        let record = key("rule", &[&rule.bus, &rule.name]);
        let before = self.definitions.get(&record)?.0;
        let after =
            successor(self.configuration.connectors, before.as_ref(), rule, clock::now_ms())?;
        references.check_rule(&after)?;
        self.definitions.check_secrets(&record, &after)?;
        Ok(Diff { before, after })
    }

    /// Describes the waiting events that saving this result of [`Self::try_rule`] would drop.
    pub(crate) async fn losses(&self, after: &Rule) -> Result<Vec<String>> {
        let before = self.configuration.plan().rule(&after.bus, &after.name);
        let Some(before) = before else { return Ok(Vec::new()) };
        let after = CompiledRule::new(self.configuration.connectors, after.clone())?;
        Ok(waiting::dropped(&self.buses, &before, Some(&after)).await.losses)
    }

    /// Commits the start offsets of the readers that this change of a rule adds.
    async fn set_start_offsets(
        &self,
        bus: &Bus,
        old: Option<&CompiledRule>,
        new: &CompiledRule,
    ) -> Result<()> {
        let after = &new.rule;
        if after.state == State::Disabled {
            return Ok(());
        }
        let queues = queues_of(&self.backend, bus.topic()).await?;
        let active = old.filter(|old| old.rule.state != State::Disabled);
        for reader in new.readers() {
            let origin = match (&reader, active) {
                (Reader::Bus(name), _) => {
                    if self.configuration.plan().has_shared_reader(name) {
                        continue;
                    }
                    Origin::Start(Start::Latest)
                }
                // A rule that was created without targets starts at its `start` position once it gets its first target.
                (_, Some(active)) if active.rule.targets.is_empty() => Origin::Start(after.start),
                (_, Some(active)) if active.readers().contains(&reader) => continue,
                (Reader::Target { target, .. }, Some(active))
                    if active.rule.targets.iter().all(|known| known.name != *target) =>
                {
                    Origin::Start(Start::Latest)
                }
                // The new reader continues at the offsets of the rule's previous reader.
                (_, Some(active)) => match active.readers().into_iter().next() {
                    Some(before) => Origin::Of(before),
                    None => Origin::Start(Start::Latest),
                },
                // A re-enabled rule skips the events published while it was disabled, and has already read the earlier
                // ones.
                (_, None)
                    if old.is_some_and(|old| old.rule.start == after.start)
                        && self.has_read(&reader, &queues).await? =>
                {
                    Origin::Start(Start::Latest)
                }
                (_, None) => Origin::Start(after.start),
            };
            for queue in &queues {
                self.set_start(&reader, queue, &origin).await?;
            }
        }
        Ok(())
    }

    async fn has_read(&self, reader: &Reader, queues: &[Queue]) -> Result<bool, Failed> {
        let Some(queue) = queues.first() else { return Ok(false) };
        Ok(offsets::committed(&self.backend, &reader.group(), queue).await?.is_some())
    }

    async fn set_start(
        &self,
        reader: &Reader,
        queue: &Queue,
        origin: &Origin,
    ) -> Result<(), Failed> {
        let backend = &self.backend;
        let offset = match origin {
            Origin::Start(Start::Latest) => offsets::max(backend, queue).await?,
            Origin::Start(Start::Earliest) => offsets::min(backend, queue).await?,
            Origin::Start(Start::Timestamp(at_ms)) => {
                search::offset_at(backend, queue, *at_ms).await?
            }
            Origin::Of(other) => match offsets::committed(backend, &other.group(), queue).await? {
                Some(offset) => offset,
                None => offsets::min(backend, queue).await?,
            },
        };
        offsets::commit(backend, &reader.group(), queue, offset).await
    }

    pub(crate) async fn delete_rule(
        &self,
        bus: &str,
        name: &str,
        if_waiting: IfWaiting,
    ) -> Result<()> {
        let compiled = self.configuration.rule(bus, name)?;
        if_waiting.check(&self.buses, &compiled, None).await?;
        self.definitions.delete(&key("rule", &[bus, name])).await?;
        self.definitions.delete(&key(ADDED_TARGETS, &[bus, name])).await?;
        authors::forget(&self.definitions, &key("rule", &[bus, name])).await?;
        self.definitions.delete(&key(CLAIM, &[bus, name])).await
    }

    /// Enables, pauses or disables a rule. A resumed rule continues where it stopped, or with new events only if `skip`
    /// is set.
    pub(crate) async fn set_state(
        &self,
        bus: &str,
        name: &str,
        state: State,
        skip: bool,
        if_waiting: IfWaiting,
    ) -> Result<Arc<CompiledRule>> {
        let compiled = self.configuration.rule(bus, name)?;
        if skip {
            let queues = queues_of(&self.backend, self.definitions.bus(bus)?.topic()).await?;
            for reader in
                compiled.readers().iter().filter(|reader| !matches!(reader, Reader::Bus(_)))
            {
                for queue in &queues {
                    self.set_start(reader, queue, &Origin::Start(Start::Latest)).await?;
                }
            }
        }
        let set = |rule: &mut Rule| {
            rule.state = state;
            Ok(())
        };
        self.change_rule(bus, name, if_waiting, set).await
    }

    /// Checks that a replay could start now, and returns the topic that it reads.
    pub(crate) fn try_replay(&self, replay: &Replay) -> Result<String> {
        replay.check()?;
        filter_of(replay)?;
        self.definitions.bus(&replay.bus)?;
        let topic = self.configuration.plan().replay_topic(replay).ok_or_else(|| {
            let bus = &replay.bus;
            let archive = replay.archive.as_deref().unwrap_or_default();
            Error::not_found(format!("the bus `{bus}` has no archive `{archive}`"))
        })?;
        for rule in &replay.rules {
            self.configuration.rule(&replay.bus, rule)?;
        }
        let exists = self.definitions.contains(&key("replay", &[&replay.bus, &replay.name]));
        IfExists::Fail.check(exists, "replay", &replay.name).map(|()| topic)
    }

    /// Starts a replay, which delivers stored events again.
    pub(crate) async fn start_replay(&self, mut replay: Replay) -> Result<Replay> {
        let topic = self.try_replay(&replay)?;
        let archive = replay.archive.as_deref().map(|name| self.configuration.archive(name));
        replay.moved = archive.transpose()?.map(|it| it.archive.moved.clone()).unwrap_or_default();
        self.backend.refresh_route(&topic).await;
        let mut queues = queues_of(&self.backend, &topic).await?;
        // The reader of a part that cannot be reached now finds its start itself.
        for part in &replay.moved {
            let config = worker::topics::config(&self.backend, &part.holder, &part.topic).await;
            if config.is_ok_and(|it| it.is_some()) {
                queues.extend(crate::archives::brokers::queues_of_part(part));
            }
        }
        let reader = Reader::Replay { bus: replay.bus.clone(), replay: replay.name.clone() };
        let record = key("replay", &[&replay.bus, &replay.name]);
        let start = Origin::Start(Start::Timestamp(replay.stored_ms().start));
        for queue in queues {
            self.set_start(&reader, &queue, &start).await?;
        }
        self.definitions
            .update(&record, |before: Option<Replay>| {
                IfExists::Fail.check(before.is_some(), "replay", &replay.name)?;
                let created_ms = clock::now_ms();
                let state = Progress::Running;
                Ok(Some(Replay { created_ms, state, warning: None, ..replay.clone() }))
            })
            .await?;
        self.configuration.replay(&replay.bus, &replay.name)
    }

    pub(crate) async fn delete_replay(&self, bus: &str, name: &str) -> Result<()> {
        self.configuration.replay(bus, name)?;
        self.definitions.delete(&replay_details(bus, name)).await?;
        self.definitions.delete(&key("replay", &[bus, name])).await
    }
}

fn check(table: &'static [Connector], rule: &Rule) -> Result<()> {
    CompiledRule::new(table, rule.clone())?;
    let bytes = serde_json::to_vec(rule).map_or(0, |text| text.len());
    let max = events::rule::RULE_BYTES_MAX;
    if bytes > max {
        return Err(Error::invalid(format!(
            "the rule has {bytes} bytes; the limit is {max} bytes"
        )));
    }
    Ok(())
}

/// Builds the rule to store from the requested rule and the stored version, if there is one.
fn successor(table: &[Connector], before: Option<&Rule>, rule: &Rule, now_ms: i64) -> Result<Rule> {
    let mut after = rule.clone();
    after.keep_secrets(before)?;
    after.modified_ms = now_ms;
    after.created_ms = before.map_or(now_ms, |before| before.created_ms);
    // A rule that has its own bus reader keeps that reader, which may lag behind the reader that other rules share.
    let own = before.map_or(after.start != Start::Latest, |before| before.own_position);
    after.own_position = own || after.state == State::Paused;
    for (at, target) in after.targets.iter_mut().enumerate() {
        let old = before.iter().flat_map(|rule| &rule.targets).find(|old| old.name == target.name);
        connector::check_changes(table, target, old).map_err(|invalid| invalid.in_target(at))?;
        refuse_new_copy(target, old).map_err(|invalid| invalid.in_target(at))?;
        target.update_own_position(old, Connector::find(table, &target.kind)?.batch);
    }
    after.scheduled_ms = 0;
    if after.schedule.is_some() {
        let timing = |rule: &Rule| (rule.schedule.clone(), rule.time_zone.clone());
        let unchanged = before
            .filter(|before| before.state != State::Disabled && timing(before) == timing(rule));
        // Round down to a whole second, because Amazon EventBridge events have no finer timestamps.
        after.scheduled_ms = unchanged.map_or(now_ms - now_ms % 1000, |before| before.scheduled_ms);
        let will_fire = after.schedule()?.is_some_and(|schedule| schedule.next(now_ms).is_some());
        if unchanged.is_none() && after.state != State::Disabled && !will_fire {
            return Err(Error::invalid("schedule: all scheduled times are in the past"));
        }
    }
    Ok(after)
}

/// A stored copy gets no deliveries but stays valid, so that users can still edit its rule.
fn refuse_new_copy(target: &Target, stored: Option<&Target>) -> std::result::Result<(), Invalid> {
    match crate::migration::refusal_of(target) {
        Some(reason) if !stored.is_some_and(is_copy) => Err(Invalid::new("config.mode", reason)),
        _ => Ok(()),
    }
}

/// The position at which a new reader starts.
enum Origin {
    Start(Start),
    /// The new reader starts at the committed offsets of this other reader.
    Of(Reader),
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_stored_target_may_have_the_mode_cdc() {
        let target = |mode: &str| -> Target {
            let target = json!({"name": "t", "type": "postgres", "config": {"mode": mode}});
            serde_json::from_value(target).unwrap()
        };
        for (mode, stored, is_accepted) in [
            ("upsert", None, true),
            ("cdc", None, false),
            ("cdc", Some("upsert"), false),
            ("cdc", Some("cdc"), true),
        ] {
            let result = refuse_new_copy(&target(mode), stored.map(target).as_ref());
            assert_eq!(result.is_ok(), is_accepted, "{mode} after {stored:?}");
        }
    }
}
