//! The [delivery settings](crate::delivery) in a file. An entry without one of them keeps its current value.
//!
//! A plan compares attributes, so these fields are set only in what users read and write.

use std::collections::BTreeMap;

use super::{Group, Setup, Topic};
use crate::delivery::{GroupDelivery, TopicDelivery};

type Attributes = BTreeMap<String, String>;

impl Setup {
    /// Moves the settings from the attributes to their fields.
    pub(super) fn with_delivery_fields(mut self) -> Self {
        self.topics.values_mut().for_each(|topic| *topic = topic.as_written());
        self.groups.values_mut().for_each(|group| *group = group.as_written());
        self
    }
}

impl Topic {
    /// The entry as a file has it.
    #[must_use]
    pub fn as_written(&self) -> Self {
        let TopicDelivery { dedup_window, dedup_key, record_deliveries } =
            TopicDelivery::of(&self.attributes);
        let attributes = without(&self.attributes, TopicDelivery::KEYS);
        Self { dedup_window, dedup_key, record_deliveries, attributes, ..self.clone() }
    }

    pub(super) fn fold_delivery(&mut self, current: Option<&Self>) {
        keep(&mut self.attributes, current.map(|current| &current.attributes), TopicDelivery::KEYS);
        let given = TopicDelivery {
            dedup_window: self.dedup_window.take(),
            dedup_key: self.dedup_key.take(),
            record_deliveries: self.record_deliveries.take(),
        };
        given.apply(&mut self.attributes);
    }
}

impl Group {
    /// The entry as a file has it.
    #[must_use]
    pub fn as_written(&self) -> Self {
        let GroupDelivery { model, instance_expiry, lanes } = GroupDelivery::of(&self.attributes);
        let attributes = without(&self.attributes, GroupDelivery::KEYS);
        Self { model, instance_expiry, lanes, attributes, ..self.clone() }
    }

    pub(super) fn fold_delivery(&mut self, current: Option<&Self>) {
        keep(&mut self.attributes, current.map(|current| &current.attributes), GroupDelivery::KEYS);
        let given = GroupDelivery {
            model: self.model.take(),
            instance_expiry: self.instance_expiry.take(),
            lanes: self.lanes.take(),
        };
        given.apply(&mut self.attributes);
        self.allow_remoting_broadcast &= self.broadcast.take() != Some(false);
    }
}

fn without(attributes: &Attributes, keys: [&str; 3]) -> Attributes {
    let mut others = attributes.clone();
    others.retain(|name, _| !keys.contains(&name.as_str()));
    others
}

fn keep(attributes: &mut Attributes, current: Option<&Attributes>, keys: [&str; 3]) {
    for (name, value) in
        current.into_iter().flatten().filter(|(name, _)| keys.contains(&name.as_str()))
    {
        attributes.entry(name.clone()).or_insert_with(|| value.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn applied(text: &str, current: &Setup) -> Setup {
        toml::from_str::<Setup>(text).unwrap().completed_by(current)
    }

    #[test]
    fn an_export_imports_unchanged_and_a_missing_field_keeps_its_value() {
        let text = "[topics.t]\ndedupWindow = '10m'\ndedupKey = 'KEYS'\nrecordDeliveries = true\n\
                    [groups.all]\nmodel = 'broadcasting'\ninstanceExpiry = '1h'\n\
                    [groups.some]\nlanes = [{ name = 'canary', share = 5, users = ['a', 'b'] }]\n";
        let stored = applied(text, &Setup::default());
        assert_eq!(stored.topics["t"].attributes["dedup.window.ms"], "600000");

        let exported = stored.clone().with_delivery_fields();
        assert_eq!(exported, toml::from_str(text).unwrap());
        assert_eq!(applied(&toml::to_string(&exported).unwrap(), &stored), stored);
        assert_eq!(applied("[topics.t]\n[groups.all]\n[groups.some]\n", &stored), stored);

        let off = "[topics.t]\ndedupWindow = 'off'\nrecordDeliveries = false\n[groups.some]\nlanes = []\n";
        let cleared = applied(off, &stored);
        assert!(
            cleared.topics["t"].attributes.is_empty()
                && cleared.groups["some"].attributes.is_empty()
        );
    }
}
