//! Plans the retention of an import for each master, because the masters of a topic can store different attributes.

use std::collections::{BTreeMap, BTreeSet};

use protocol::attributes::{Changes, RESERVE_TIME, RETENTION_MS, reserved_ms};
use protocol::retention::{self, Retention, Time};

use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::retention::{Attributes, KEYS, RetentionTime, after};
use crate::setup::{Setup, Topic};
use crate::update::additions;
use crate::validate;

/// The edits of the attributes that concern the retention.
#[derive(Debug, Default)]
pub(crate) struct RetentionEdits {
    /// By topic and broker group.
    edits: BTreeMap<String, BTreeMap<String, Changes>>,
    /// The topics whose `retention` or `retentionBytes` differs from the file on any master.
    pub(super) differing: BTreeSet<String>,
    /// The topics for which the file only repeats a `reserve.time` that stands alone. It must not become a limit.
    pub(super) copies: BTreeSet<String>,
}

impl RetentionEdits {
    /// Also rewrites the retention in `desired` as an export would show it afterwards, so that both can be compared.
    pub(super) async fn plan(
        cluster: &Cluster,
        masters: &[Master],
        desired: &mut Setup,
        current: &Setup,
    ) -> Result<Self, Error> {
        let mut plan = Self::default();
        let is_concerned = |(name, entry): &(&String, &mut Topic)| {
            entry.has_retention() || current.topics.get(*name).is_some_and(Topic::has_retention)
        };
        let entries: Vec<_> = desired.topics.iter_mut().filter(is_concerned).collect();
        if entries.is_empty() {
            return Ok(plan);
        }

        let mut brokers = Vec::new();
        for Master { name, address } in masters {
            let mut configs = cluster.topic_configs(address).await?.topic_config_table;
            let stored = entries.iter().filter_map(|(topic, _)| configs.remove_entry(*topic));
            let topics = stored.map(|(topic, config)| (topic, config.attributes)).collect();
            brokers.push(Broker { name, topics });
        }

        for (name, entry) in entries {
            let result = plan.add(name, entry, &brokers).map_err(|reason| {
                validate::refusal(format!("topic `{name}`: {reason}; nothing was changed"))
            })?;
            *entry = entry.clone().with_attributes(result);
        }
        Ok(plan)
    }

    /// The edits for a topic on a broker group.
    pub(crate) fn of(&self, topic: &str, broker: &str) -> Changes {
        self.edits.get(topic).and_then(|edits| edits.get(broker)).cloned().unwrap_or_default()
    }

    /// Returns the attributes that the topic will have on its first master.
    fn add(
        &mut self,
        name: &str,
        entry: &mut Topic,
        brokers: &[Broker<'_>],
    ) -> Result<Attributes, String> {
        let is_export = entry.attributes.contains_key(RESERVE_TIME)
            && entry.retention.take_if(|time| *time == RetentionTime::Default).is_some();
        let first = brokers.iter().find_map(|broker| broker.topics.get(name));
        let mut old = entry.other_attributes();
        old.extend(first.map(limits).unwrap_or_default());
        choose_spelling(entry, &old)?;

        let is_copy = is_copy(entry, &old, is_export);
        self.copies.extend(is_copy.then(|| name.to_owned()));
        let first_edits = entry.retention_edits(&old);
        let result = after(&old, &first_edits, is_copy)?;
        retention::check(&result)?;

        for broker in brokers {
            let stored = broker.topics.get(name);
            if stored.is_some_and(|stored| !entry.retention_change().edits(stored).is_empty()) {
                self.differing.insert(name.to_owned());
            }

            let edits = match stored {
                Some(stored) => entry.retention_edits(stored),
                None if first.is_some() => additions(&limits(&result)),
                None => first_edits.clone(),
            };
            self.edits.entry(name.to_owned()).or_default().insert(broker.name.to_owned(), edits);
        }
        Ok(result)
    }
}

#[derive(Debug)]
struct Broker<'a> {
    name: &'a str,
    topics: BTreeMap<String, Attributes>,
}

/// Refuses an entry that gives a limit twice, unless it is an export in which at most `reserve.time` was changed.
fn choose_spelling(entry: &mut Topic, stored: &Attributes) -> Result<(), String> {
    let given_ms = reserved_ms(&entry.attributes);
    let exported = reserved_ms(stored).map(RetentionTime::Limited);
    if given_ms.is_some() && given_ms != reserved_ms(stored) && entry.retention == exported {
        entry.retention = None;
    }

    let agrees = given_ms.map(RetentionTime::Limited) == entry.retention;
    let others = entry.attributes.keys().filter(|key| !(agrees && *key == RESERVE_TIME));
    entry.retention_change().check_alone(others)
}

/// Whether an entry has a `reserve.time` that stands alone, in the cluster or in the one that was exported. An export says
/// so with `retention: default`.
fn is_copy(entry: &Topic, stored: &Attributes, is_export: bool) -> bool {
    let has_limit = entry.retention.is_some()
        || entry.attributes.contains_key(RETENTION_MS)
        || matches!(Retention::of(stored).time, Time::Limited(_));
    let alone = entry.attributes.get(RESERVE_TIME).filter(|_| !has_limit);
    alone.is_some() && (is_export || alone == stored.get(RESERVE_TIME))
}

/// The attributes that concern the retention.
fn limits(attributes: &Attributes) -> Attributes {
    let mut limits = attributes.clone();
    limits.retain(|key, _| KEYS.contains(&key.as_str()));
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_spellings_must_agree_unless_only_the_attribute_of_an_export_was_changed() {
        let paired = [(RESERVE_TIME, "1"), (RETENTION_MS, "3600000")];
        let stored = paired.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
        for (retention, hours, is_accepted) in
            [("1h", 1, true), ("2h", 2, true), ("1h", 2, true), ("2h", 1, false), ("2h", 3, false)]
        {
            let text = format!("retention = '{retention}'\nattributes.'reserve.time' = '{hours}'");
            let mut entry = toml::from_str(&text).unwrap();
            assert_eq!(choose_spelling(&mut entry, &stored).is_ok(), is_accepted, "{text}");
        }
    }
}
