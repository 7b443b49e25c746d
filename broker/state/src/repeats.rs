//! Detects repeated admin changes: tools send one to each member of a group in turn, and it must be applied once.

use std::collections::VecDeque;
use std::time::Duration;

use protocol::body::body_crc32;
use protocol::request::RequestCode;

/// For how long after a change another request may mean the same one.
const SAME_WITHIN: Duration = Duration::from_secs(5);
/// Changes that are remembered.
const CHANGES_MAX: usize = 1024;

/// What two requests for the same change have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asked {
    code: i32,
    /// Of the topic, group or user.
    name: String,
    body: i32,
}

impl Asked {
    pub fn new(code: i32, name: &str, body: &[u8]) -> Self {
        Self { code, name: name.to_owned(), body: body_crc32(body) }
    }
}

/// The last changes, the oldest first, each once. Times count from the start of the broker.
#[derive(Debug, Default)]
pub struct Repeats(VecDeque<Change>);

#[derive(Debug)]
struct Change {
    asked: Asked,
    at: Duration,
    /// The master itself was asked for it, and not only slaves that forward it.
    master_asked: bool,
}

impl Repeats {
    /// Whether a request means a change that is made. Tools ask the members in any order, but the master only once.
    pub fn is_one(&mut self, asked: &Asked, forwarded: bool, now: Duration) -> bool {
        let known = self.0.iter_mut().find(|it| it.asked == *asked);
        let Some(known) = known.filter(|it| now.saturating_sub(it.at) <= SAME_WITHIN) else {
            return false;
        };
        let is_made = forwarded || !known.master_asked;
        known.master_asked |= !forwarded;
        is_made
    }

    pub fn add(&mut self, asked: Asked, forwarded: bool, now: Duration) {
        self.0.retain(|it| it.asked != asked);
        if self.0.len() == CHANGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(Change { asked, at: now, master_asked: !forwarded });
    }

    /// Somebody has created this on purpose after it was deleted: if only slaves were asked for that, whoever deletes it
    /// now means the new one.
    pub fn created(&mut self, deletion: RequestCode, name: &str) {
        let is_of_before =
            |it: &Change| it.asked.code == deletion.to_wire() && it.asked.name == name;
        self.0.retain(|it| it.master_asked || !is_of_before(it));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MASTER: bool = false;
    const SLAVE: bool = true;

    fn deletion(name: &str) -> Asked {
        Asked::new(RequestCode::DeleteTopicInBroker.to_wire(), name, &[])
    }

    #[test]
    fn members_that_are_asked_in_turn_make_a_change_once() {
        let check = |asked: &[(bool, u64)], expected: &[bool]| {
            let mut repeats = Repeats::default();
            for ((forwarded, second), expected) in asked.iter().zip(expected) {
                let now = Duration::from_secs(*second);
                let changes = !repeats.is_one(&deletion("t"), *forwarded, now);
                assert_eq!(changes, *expected, "at {second} of {asked:?}");
                if changes {
                    repeats.add(deletion("t"), *forwarded, now);
                }
            }
        };
        check(&[(MASTER, 0), (SLAVE, 1), (SLAVE, 2)], &[true, false, false]);
        check(&[(SLAVE, 0), (MASTER, 1), (SLAVE, 2)], &[true, false, false]);
        check(&[(MASTER, 0), (MASTER, 1), (SLAVE, 2)], &[true, true, false]);
        check(&[(MASTER, 0), (SLAVE, 6)], &[true, true]);
    }

    #[test]
    fn what_was_created_again_stays_unless_it_is_deleted_again() {
        for (asked_first, then, is_repeat) in
            [(MASTER, SLAVE, true), (MASTER, MASTER, false), (SLAVE, SLAVE, false)]
        {
            let mut repeats = Repeats::default();
            repeats.add(deletion("t"), asked_first, Duration::ZERO);
            assert!(!repeats.is_one(&deletion("u"), SLAVE, Duration::ZERO));
            repeats.created(RequestCode::DeleteTopicInBroker, "t");
            let found = repeats.is_one(&deletion("t"), then, Duration::ZERO);
            assert_eq!(found, is_repeat, "{asked_first} {then}");
        }
    }
}
