//! Recognizes the copies of one message that a server sends for overlapping filters.
//!
//! A server may send a message once for each subscription that matches. Such copies follow each other, and MQTT 5
//! marks each with the identifier of its subscription. So a message is a copy if it equals the one before, and came
//! through another subscription. Two equal messages come through the same subscription twice, and both are kept.

use bytes::Bytes;
use rumqttc_v5::Publish;

/// The last message, and the filters through which it has come.
#[derive(Debug, Default)]
pub(super) struct LastMessage {
    topic: Bytes,
    payload: Bytes,
    /// One bit for each filter.
    through: u64,
}

impl LastMessage {
    /// The identifier of a subscription is the index of its filter plus one.
    pub(super) fn is_copy(&mut self, publish: &Publish, filters: &[String]) -> bool {
        let topic = String::from_utf8_lossy(&publish.topic);
        let identifiers = publish.properties.iter().flat_map(|it| &it.subscription_identifiers);
        // A message that has waited in the session can have the identifier of a former filter.
        let through = identifiers
            .filter_map(|identifier| identifier.checked_sub(1))
            .filter(|index| filters.get(*index).is_some_and(|filter| overlap(filter, &topic)))
            .fold(0, |bits, index| bits | (1 << index));

        let is_copy = through != 0
            && self.through != 0
            && through & self.through == 0
            && self.topic == publish.topic
            && self.payload == publish.payload;
        if is_copy {
            self.through |= through;
        } else {
            *self =
                Self { topic: publish.topic.clone(), payload: publish.payload.clone(), through };
        }
        is_copy
    }
}

/// Two of the filters that match a common topic.
pub(super) fn overlapping(filters: &[String]) -> Option<(&str, &str)> {
    filters.iter().enumerate().find_map(|(index, first)| {
        let second = filters[index + 1..].iter().find(|second| overlap(first, second))?;
        Some((first.as_str(), second.as_str()))
    })
}

/// Whether some topic matches both. A topic counts as a filter without wildcards.
fn overlap(first: &str, second: &str) -> bool {
    // A wildcard in the first level matches no topic that begins with `$`.
    if first.starts_with('$') != second.starts_with('$') {
        return false;
    }
    let mut first = first.split('/');
    let mut second = second.split('/');
    loop {
        match (first.next(), second.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(left), Some(right)) if left == right || left == "+" || right == "+" => {}
            _ => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use rumqttc_v5::{PublishProperties, QoS};

    use super::*;

    #[test]
    fn filters_overlap_if_a_topic_matches_both() {
        for (first, second, expected) in [
            ("plant/#", "+/alarm", true),
            ("plant/#", "plant", true),
            ("a/+", "a/b", true),
            ("plant/#", "office/alarm", false),
            ("a/+", "a/b/c", false),
            ("#", "$SYS/load", false),
        ] {
            assert_eq!((overlap(first, second), overlap(second, first)), (expected, expected));
        }
    }

    #[test]
    fn copies_are_dropped_and_equal_messages_are_kept() {
        let filters = ["plant/#".to_owned(), "+/alarm".to_owned()];
        let mut last = LastMessage::default();
        for (topic, payload, identifiers, is_copy) in [
            ("plant/alarm", "a", vec![1], false),
            ("plant/alarm", "a", vec![2], true),
            ("plant/alarm", "a", vec![1], false),
            ("plant/alarm", "a", vec![2], true),
            ("plant/alarm", "b", vec![1, 2], false),
            ("plant/alarm", "b", vec![1, 2], false),
            ("plant/alarm", "b", vec![], false),
            ("plant/heat", "c", vec![2], false),
            ("plant/heat", "c", vec![1], false),
        ] {
            let properties = PublishProperties {
                subscription_identifiers: identifiers,
                ..PublishProperties::default()
            };
            let publish = Publish::new(topic, QoS::AtLeastOnce, payload, Some(properties));
            assert_eq!(last.is_copy(&publish, &filters), is_copy, "{publish:?}");
        }
    }
}
