//! Light queues (LMQ): a stored message may also appear in queues that it names in its properties.
//!
//! Such a queue needs no topic. A lite topic is the light queue of a name below a parent topic.

use crate::name::{
    DEAD_LETTER_PREFIX, RETRY_PREFIX, SCHEDULE_TOPIC, SYSTEM_PREFIX, TRANSACTION_HALF_TOPIC,
    TRANSACTION_OP_TOPIC,
};
use crate::record::JavaHash;

/// The name of every light queue begins with this, and that of groups that need not be made.
pub const PREFIX: &str = "%LMQ%";
/// The number of every light queue.
pub const QUEUE_ID: i32 = 0;
/// Bytes of the name of a light queue, which stock brokers give to a folder.
pub const NAME_BYTES_MAX: usize = 255;
/// Between the names of a message's light queues, and between its offsets there.
const SEPARATOR: char = ',';
/// Around the parent in the light queue of a lite topic; topics have no such letter.
const LITE_SEPARATOR: char = '$';
/// Offsets beyond this one come from no broker.
const OFFSET_MAX: i64 = 1 << 62;

/// Whether a queue or a group is a light one by its name.
pub fn is_light(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Whether messages of a topic may stand in light queues. What waits or has failed does not yet, or not any more.
pub fn may_enter(topic: &str) -> bool {
    ![RETRY_PREFIX, DEAD_LETTER_PREFIX, SYSTEM_PREFIX].iter().any(|it| topic.starts_with(it))
        && ![SCHEDULE_TOPIC, TRANSACTION_HALF_TOPIC, TRANSACTION_OP_TOPIC].contains(&topic)
}

/// Why a message cannot enter the light queues that it names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotLight {
    #[error(
        "INNER_MULTI_DISPATCH contains the invalid name `{0}`; the name of a light queue must be {PREFIX} \
         followed by at least one character, be at most {NAME_BYTES_MAX} bytes long, and contain no `/`"
    )]
    Name(String),
    #[error("lite topic `{0}` belongs to a different parent topic; send the message to that topic")]
    OfAnother(String),
}

/// The light queues that a message to a topic names in `INNER_MULTI_DISPATCH`. Of a text that names none at all nobody
/// wants anything.
pub fn named<'a>(topic: &str, names: &'a [u8]) -> Result<Vec<&'a str>, NotLight> {
    let Ok(text) = std::str::from_utf8(names) else { return Ok(Vec::new()) };
    if !text.split(SEPARATOR).any(is_light) {
        return Ok(Vec::new());
    }
    let mut all = Vec::new();
    for name in text.split(SEPARATOR) {
        if !is_queue(name) {
            return Err(NotLight::Name(name.chars().take(64).collect()));
        }
        // Whoever may not send to the parent could do so by this way.
        if lite_topic(name).is_some_and(|(parent, _)| parent != topic) {
            return Err(NotLight::OfAnother(name.to_owned()));
        }
        all.push(name);
    }
    Ok(all)
}

fn is_queue(name: &str) -> bool {
    is_light(name)
        && (PREFIX.len() + 1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.contains(['/', '\0'])
}

/// The light queues in which a stored message stands, with its offset in each: what brokers wrote into
/// `INNER_MULTI_DISPATCH` and `INNER_MULTI_QUEUE_OFFSET`.
pub fn entered<'a>(names: &'a [u8], offsets: &'a [u8]) -> impl Iterator<Item = (&'a str, i64)> {
    let text = |bytes| std::str::from_utf8(bytes).unwrap_or_default();
    let names = text(names);
    let offsets = text(offsets);
    let both = names.split(SEPARATOR).zip(offsets.split(SEPARATOR));
    both.filter_map(|(name, offset)| {
        let offset = offset.parse().ok().filter(|offset| (0..OFFSET_MAX).contains(offset))?;
        is_queue(name).then_some((name, offset))
    })
}

/// The light queue of a lite topic.
pub fn lite_queue(parent: &str, lite_topic: &str) -> String {
    format!("{PREFIX}{LITE_SEPARATOR}{parent}{LITE_SEPARATOR}{lite_topic}")
}

/// What the light queues of all lite topics of a parent begin with.
pub fn lite_queues_of(parent: &str) -> String {
    lite_queue(parent, "")
}

/// The parent and the lite topic that a light queue is for, if it is for one.
pub fn lite_topic(queue: &str) -> Option<(&str, &str)> {
    let names = queue.strip_prefix(PREFIX)?.strip_prefix(LITE_SEPARATOR)?;
    let (parent, lite_topic) = names.split_once(LITE_SEPARATOR)?;
    let is_one = !parent.is_empty() && !lite_topic.is_empty();
    (is_one && !lite_topic.contains(LITE_SEPARATOR)).then_some((parent, lite_topic))
}

/// Which of the queues of a parent producers write a lite topic to, counted over all brokers in the order of their
/// names; the broker that has it has all of the lite topic. Stock clients find it by Guava's consistent hash.
pub fn queue_of_lite_topic(lite_topic: &str, queues: u32) -> Option<u32> {
    let mut state = i64::from(JavaHash::default().with(lite_topic.as_bytes()).0);
    let mut chosen = 0;
    if queues == 0 {
        return None;
    }
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let random = ((state.cast_unsigned() >> 33) as i32).wrapping_add(1);
        let next = (f64::from(chosen + 1) / (f64::from(random) / f64::from(1u32 << 31))) as i32;
        match u32::try_from(next) {
            Ok(next) if next < queues => chosen = next.cast_signed(),
            _ => return Some(chosen.cast_unsigned()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_names_light_queues_or_nothing_that_matters() {
        let long = format!("%LMQ%{}", "x".repeat(251));
        for (names, expected) in [
            ("%LMQ%a", Some(&["%LMQ%a"][..])),
            ("%LMQ%a,%LMQ%$p$l", Some(&["%LMQ%a", "%LMQ%$p$l"])),
            ("%LMQ%$q$l", None),
            ("a,b", Some(&[])),
            ("", Some(&[])),
            ("%LMQ%a,b", None),
            ("%LMQ%a,", None),
            ("%LMQ%", None),
            ("%LMQ%a/b", None),
            (&long, None),
        ] {
            assert_eq!(named("p", names.as_bytes()).ok().as_deref(), expected, "{names}");
        }
    }

    #[test]
    fn what_a_record_says_of_its_offsets_is_taken_as_far_as_it_can_be() {
        for (names, offsets, expected) in [
            ("%LMQ%a,%LMQ%b", "3,0000000000000000004", vec![("%LMQ%a", 3), ("%LMQ%b", 4)]),
            ("%LMQ%a,b,%LMQ%c", "3,,5", vec![("%LMQ%a", 3), ("%LMQ%c", 5)]),
            ("%LMQ%a", "", vec![]),
            ("%LMQ%a,%LMQ%b", "-1,9223372036854775807", vec![]),
        ] {
            let found: Vec<_> = entered(names.as_bytes(), offsets.as_bytes()).collect();
            assert_eq!(found, expected, "{names} {offsets}");
        }
    }

    #[test]
    fn a_lite_topic_has_a_light_queue_and_is_known_by_it() {
        let queue = lite_queue("chats", "session-1");
        assert_eq!(queue, "%LMQ%$chats$session-1");
        assert!(queue.starts_with(&lite_queues_of("chats")));
        assert_eq!(lite_topic(&queue), Some(("chats", "session-1")));
        for other in ["%LMQ%a", "%LMQ%$a", "%LMQ%$a$", "%LMQ%$$b", "%LMQ%$a$b$c", "$a$b"] {
            assert_eq!(lite_topic(other), None, "{other}");
        }
    }

    #[test]
    fn a_lite_topic_is_in_the_queue_that_guava_finds() {
        for (lite_topic, expected) in [
            ("session-1", [0, 0, 3, 10, 98]),
            ("session-2", [0, 0, 4, 9, 501]),
            ("a", [0, 0, 0, 0, 346]),
            ("", [0, 0, 0, 0, 0]),
            ("чат", [0, 1, 5, 11, 515]),
            ("x-9999", [0, 1, 4, 8, 491]),
            ("polygenelubricants", [0, 1, 2, 2, 185]),
        ] {
            let found = [1, 2, 8, 16, 1000].map(|queues| queue_of_lite_topic(lite_topic, queues));
            assert_eq!(found, expected.map(Some), "{lite_topic}");
        }
        assert_eq!(queue_of_lite_topic("a", 0), None);
    }
}
