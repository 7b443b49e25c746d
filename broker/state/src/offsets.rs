//! Consumer offsets: committed ones, and pending resets.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::ops::Range;

use parking_lot::Mutex;
use protocol::body::Passage;
use serde::{Deserialize, Serialize};

use crate::deliveries::Deliveries;
use crate::events::Event;
use crate::small_map::SmallMap;

/// Offsets of all groups.
#[derive(Debug, Default)]
pub struct Offsets {
    table: Mutex<Table>,
}

/// By group, topic and queue.
type ByQueue<T> = HashMap<String, HashMap<String, SmallMap<i32, T>>>;
/// The groups of each topic.
type ByTopic = HashMap<String, HashSet<String>>;

#[derive(Debug, Default)]
struct Table {
    /// Group, topic, queue.
    committed: ByQueue<Committed>,
    /// Counts the changes of `committed`.
    generation: u64,
    /// The time to a second; 0 while the log is replayed.
    now_ms: i64,
    /// Where the last pull began; what tools call the pull offset.
    pulled: ByQueue<i64>,
    given: ByQueue<(Answers, Deliveries)>,
    /// The groups with an entry in the three tables above, so that deleting a topic does not visit every group.
    by_topic: ByTopic,
    /// Where a group has to go on from at its next pull, whatever it asks for.
    reset: HashMap<(String, String, i32), i64>,
    /// Committed along with pulls, not yet in the log.
    unwritten: HashMap<(String, String, i32), i64>,
    /// The commits that this slave has handed to its master, until they come back in the log.
    handed: HashMap<(String, String, i32), i64>,
}

#[derive(Debug, Clone, Copy)]
struct Committed {
    offset: i64,
    /// When the offset last grew; 0 if it has not since this broker became the master.
    advanced_ms: i64,
    /// When the offset last changed, also by a reset.
    moved_ms: i64,
}

/// The answers to a group's pulls of one queue since its last reset.
#[derive(Debug, Clone, Default)]
pub struct Answers {
    /// Where the last answer with messages ended, and when.
    pub last: Option<(i64, i64)>,
    /// The time of the first answer with messages, or 0.
    pub first_ms: i64,
    /// The offsets in which the latest pulls found no message that matches their filter.
    pub excluded: Range<i64>,
    pub reset_ms: Option<i64>,
}

/// Where a group stands in one queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Standing {
    pub queue_id: i32,
    pub committed: i64,
    /// Where its last pull began.
    pub pulled: Option<i64>,
    /// When the offset last grew, and when it last changed; 0 if that is unknown.
    pub advanced_ms: i64,
    pub moved_ms: i64,
}

/// An offset that a group has committed for one queue.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Commit {
    pub group: String,
    pub topic: String,
    pub queue_id: i32,
    pub offset: i64,
}

impl Table {
    #[inline]
    fn set(&mut self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        let queues = queues_mut(&mut self.committed, &mut self.by_topic, group, topic);
        self.generation += u64::from(queues.get(&queue_id).is_none_or(|it| it.offset != offset));
        let new = Committed { offset: 0, advanced_ms: 0, moved_ms: 0 };
        let committed = queues.get_or_insert_with(queue_id, || new);
        if offset > committed.offset {
            committed.advanced_ms = self.now_ms;
        }
        if offset != committed.offset {
            committed.moved_ms = self.now_ms;
        }
        committed.offset = offset;
    }

    #[inline]
    fn get(&self, group: &str, topic: &str, queue_id: i32) -> Option<Committed> {
        self.committed.get(group)?.get(topic)?.get(&queue_id).copied()
    }

    fn given(&self, group: &str, topic: &str, queue_id: i32) -> Option<&(Answers, Deliveries)> {
        self.given.get(group)?.get(topic)?.get(&queue_id)
    }

    #[inline]
    fn given_mut(&mut self, group: &str, topic: &str, queue_id: i32) -> &mut (Answers, Deliveries) {
        let queues = queues_mut(&mut self.given, &mut self.by_topic, group, topic);
        queues.get_or_insert_with(queue_id, Default::default)
    }

    /// The topics in which a group has any entry.
    fn topics_of(&self, group: &str) -> Vec<String> {
        let committed = self.committed.get(group).into_iter().flat_map(HashMap::keys);
        let pulled = self.pulled.get(group).into_iter().flat_map(HashMap::keys);
        let given = self.given.get(group).into_iter().flat_map(HashMap::keys);
        committed.chain(pulled).chain(given).cloned().collect()
    }

    /// Removes the entries of a group in one topic.
    fn remove(&mut self, group: &str, topic: &str) {
        self.generation += 1;
        remove(&mut self.committed, group, topic);
        remove(&mut self.pulled, group, topic);
        remove(&mut self.given, group, topic);
        if self.by_topic.get_mut(topic).is_some_and(|it| it.remove(group) && it.is_empty()) {
            self.by_topic.remove(topic);
        }
    }
}

fn offsets(queues: &SmallMap<i32, Committed>) -> BTreeMap<i32, i64> {
    queues.iter().map(|(queue_id, committed)| (*queue_id, committed.offset)).collect()
}

fn remove<T>(table: &mut ByQueue<T>, group: &str, topic: &str) {
    if table.get_mut(group).is_some_and(|it| it.remove(topic).is_some() && it.is_empty()) {
        table.remove(group);
    }
}

/// The queues of a group in a topic. A new pair is added to `by_topic`.
#[inline]
fn queues_mut<'t, T>(
    table: &'t mut ByQueue<T>,
    by_topic: &mut ByTopic,
    group: &str,
    topic: &str,
) -> &'t mut SmallMap<i32, T> {
    let topics = entry(table, group);
    if !topics.contains_key(topic) {
        entry(by_topic, topic).insert(group.to_owned());
        topics.insert(topic.to_owned(), SmallMap::default());
    }
    topics.get_mut(topic).expect("it was inserted if it was missing")
}

/// The entry of `key`, whose text is copied only when it is new.
#[inline]
fn entry<'m, V: Default>(map: &'m mut HashMap<String, V>, key: &str) -> &'m mut V {
    if !map.contains_key(key) {
        map.insert(key.to_owned(), V::default());
    }
    map.get_mut(key).expect("it was inserted if it was missing")
}

impl Offsets {
    /// What is committed, if anything was.
    #[inline]
    pub fn committed(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.table.lock().get(group, topic, queue_id).map(|it| it.offset)
    }

    /// When the committed offset last grew, if that is known.
    pub fn advanced_ms(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.table.lock().get(group, topic, queue_id).map(|it| it.advanced_ms).filter(|ms| *ms > 0)
    }

    /// Sets the time that commits are stamped with, so that a commit need not read the clock.
    pub fn set_time(&self, now_ms: i64) {
        self.table.lock().now_ms = now_ms;
    }

    /// A number that changes whenever the result of [`Offsets::all`] does.
    pub fn generation(&self) -> u64 {
        self.table.lock().generation
    }

    /// The groups that have offsets.
    pub fn groups(&self) -> Vec<String> {
        self.table.lock().committed.keys().cloned().collect()
    }

    /// What is committed on each queue of a topic.
    pub fn of_topic(&self, group: &str, topic: &str) -> BTreeMap<i32, i64> {
        let table = self.table.lock();
        let queues = table.committed.get(group).and_then(|topics| topics.get(topic));
        queues.map(offsets).unwrap_or_default()
    }

    /// Topics a group has offsets for.
    pub fn topics_of(&self, group: &str) -> Vec<String> {
        let table = self.table.lock();
        table
            .committed
            .get(group)
            .map(|topics| topics.keys().cloned().collect())
            .unwrap_or_default()
    }

    /// Where a group stands in each of its topics.
    pub fn of_group(&self, group: &str) -> Vec<(String, Vec<Standing>)> {
        let table = self.table.lock();
        let Some(topics) = table.committed.get(group) else { return Vec::new() };
        let pulled = table.pulled.get(group);
        let by_topic = topics.iter().map(|(topic, queues)| {
            let pulled = pulled.and_then(|topics| topics.get(topic));
            let standing = queues.iter().map(|(queue_id, committed)| Standing {
                queue_id: *queue_id,
                committed: committed.offset,
                pulled: pulled.and_then(|queues| queues.get(queue_id)).copied(),
                advanced_ms: committed.advanced_ms,
                moved_ms: committed.moved_ms,
            });
            (topic.clone(), standing.collect())
        });
        by_topic.collect()
    }

    /// Groups that have offsets for a topic.
    pub fn groups_of(&self, topic: &str) -> Vec<String> {
        let table = self.table.lock();
        let has_committed =
            |group: &&String| table.committed.get(*group).is_some_and(|it| it.contains_key(topic));
        table.by_topic.get(topic).into_iter().flatten().filter(has_committed).cloned().collect()
    }

    /// Everything, as `topic@group` to queue to offset.
    pub fn all(&self) -> BTreeMap<String, BTreeMap<i32, i64>> {
        // One group at a time: pulls and commits must not wait for a copy of everything.
        let mut all = BTreeMap::new();
        for group in self.groups() {
            if let Some(topics) = self.table.lock().committed.get(&group) {
                let queues = |(topic, queues): (&String, &SmallMap<i32, Committed>)| {
                    (format!("{topic}@{group}"), offsets(queues))
                };
                all.extend(topics.iter().map(queues));
            }
        }
        all
    }

    /// Applies what the log says.
    pub fn apply(&self, event: &Event) {
        let mut table = self.table.lock();
        match event {
            Event::Offset { group, topic, queue_id, offset } => {
                if !table.unwritten.is_empty() || !table.handed.is_empty() {
                    let key = (group.clone(), topic.clone(), *queue_id);
                    // The event is newer than an unwritten commit, unless it only repeats an earlier one of this slave.
                    let is_echo = table.handed.remove(&key) == Some(*offset);
                    if is_echo && table.unwritten.get(&key).is_some_and(|it| it > offset) {
                        return;
                    }
                    table.unwritten.remove(&key);
                }
                table.set(group, topic, *queue_id, *offset);
            }
            Event::OffsetsRemoved { group, topic } => {
                let of = |key: &(String, String, i32)| {
                    key.0 == *group && topic.as_ref().is_none_or(|topic| key.1 == *topic)
                };
                table.reset.retain(|key, _| !of(key));
                table.handed.retain(|key, _| !of(key));
                table.unwritten.retain(|key, _| !of(key));
                for topic in topic.clone().map_or_else(|| table.topics_of(group), |it| vec![it]) {
                    table.remove(group, &topic);
                }
            }
            Event::TopicDeleted(topic) => {
                for group in table.by_topic.remove(topic).unwrap_or_default() {
                    table.remove(&group, topic);
                }
                table.reset.retain(|key, _| key.1 != *topic);
                table.handed.retain(|key, _| key.1 != *topic);
                table.unwritten.retain(|key, _| key.1 != *topic);
            }
            _ => {}
        }
    }

    /// A commit that came along with a pull: it counts at once and is written soon, since nobody was
    /// promised that it is kept. Ignored while a reset is pending.
    pub fn commit_with_pull(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        let mut table = self.table.lock();
        if table.get(group, topic, queue_id).is_some_and(|it| it.offset == offset) {
            return;
        }
        let key = (group.to_owned(), topic.to_owned(), queue_id);
        if !table.reset.contains_key(&key) {
            table.set(group, topic, queue_id, offset);
            table.unwritten.insert(key, offset);
        }
    }

    /// How far a group has come that pops; its ledgers are in the log.
    #[inline]
    pub fn popped(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        let mut table = self.table.lock();
        table.set(group, topic, queue_id, offset);
        if !table.unwritten.is_empty() {
            table.unwritten.remove(&(group.to_owned(), topic.to_owned(), queue_id));
        }
        // Who pops has gone back already.
        if !table.reset.is_empty() {
            table.reset.remove(&(group.to_owned(), topic.to_owned(), queue_id));
        }
    }

    /// Commits that have to be written to the log now.
    pub fn take_unwritten(&self) -> Vec<Event> {
        let unwritten = std::mem::take(&mut self.table.lock().unwritten);
        let event =
            |((group, topic, queue_id), offset)| Event::Offset { group, topic, queue_id, offset };
        unwritten.into_iter().map(event).collect()
    }

    /// They could not be written; what has not changed meanwhile waits again.
    pub fn put_unwritten_back(&self, events: Vec<Event>) {
        let mut table = self.table.lock();
        for event in events {
            let Event::Offset { group, topic, queue_id, offset } = event else { continue };
            if table.get(&group, &topic, queue_id).is_some_and(|it| it.offset == offset) {
                table.unwritten.insert((group, topic, queue_id), offset);
            }
        }
    }

    /// At most `max` of the commits that are not in the log. On a slave, these are the commits that its master lacks.
    pub fn unwritten(&self, max: usize) -> Vec<Commit> {
        let table = self.table.lock();
        let commit = |((group, topic, queue_id), offset): (&(String, String, i32), &i64)| Commit {
            group: group.clone(),
            topic: topic.clone(),
            queue_id: *queue_id,
            offset: *offset,
        };
        table.unwritten.iter().take(max).map(commit).collect()
    }

    /// The same, for a slave that hands them to its master.
    pub fn hand_out(&self, max: usize) -> Vec<Commit> {
        let commits = self.unwritten(max);
        let entry = |it: &Commit| ((it.group.clone(), it.topic.clone(), it.queue_id), it.offset);
        self.table.lock().handed.extend(commits.iter().map(entry));
        commits
    }

    /// The master has these commits now. Newer ones stay unwritten.
    pub fn forget_unwritten(&self, commits: Vec<Commit>) {
        let mut table = self.table.lock();
        for Commit { group, topic, queue_id, offset } in commits {
            let key = (group, topic, queue_id);
            if table.unwritten.get(&key) == Some(&offset) {
                table.unwritten.remove(&key);
            }
        }
    }

    pub fn has_unwritten(&self) -> bool {
        !self.table.lock().unwritten.is_empty()
    }

    /// Whether a reset is pending: commits are ignored until the group has gone back.
    pub fn reset_pending(&self, group: &str, topic: &str, queue_id: i32) -> bool {
        let table = self.table.lock();
        !table.reset.is_empty()
            && table.reset.contains_key(&(group.to_owned(), topic.to_owned(), queue_id))
    }

    /// The next pull of this queue goes on from `offset`.
    pub fn set_reset(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        let mut table = self.table.lock();
        // What was pulled before is not on its way to anybody any more.
        if let Some(queues) = table.pulled.get_mut(group).and_then(|topics| topics.get_mut(topic)) {
            queues.remove(&queue_id);
        }
        table.reset.insert((group.to_owned(), topic.to_owned(), queue_id), offset);
    }

    /// The pending reset of a queue, which is over with this.
    #[inline]
    pub fn take_reset(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        let mut table = self.table.lock();
        if table.reset.is_empty() {
            return None;
        }
        table.reset.remove(&(group.to_owned(), topic.to_owned(), queue_id))
    }

    /// Notes where a pull began.
    #[inline]
    pub fn set_pulled(&self, group: &str, topic: &str, queue_id: i32, offset: i64) {
        let Table { pulled, by_topic, .. } = &mut *self.table.lock();
        queues_mut(pulled, by_topic, group, topic).insert(queue_id, offset);
    }

    /// Records that a pull has read a range. `given_ms` is the time of its answer, if that has messages.
    #[inline]
    pub fn record_pull(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        range: Range<i64>,
        passage: &Passage,
        given_ms: Option<i64>,
    ) {
        let mut table = self.table.lock();
        let (answers, deliveries) = table.given_mut(group, topic, queue_id);
        deliveries.record(range.clone(), passage);
        if let Some(now_ms) = given_ms {
            if answers.last.replace((range.end, now_ms)).is_none() {
                answers.first_ms = now_ms;
            }
            answers.excluded = Range::default();
        } else if (answers.excluded.start..=answers.excluded.end).contains(&range.start) {
            answers.excluded.end = range.end;
        } else {
            answers.excluded = range;
        }
    }

    /// Records a reset that skips a range, which may be empty. Earlier answers are no longer in flight.
    pub fn record_reset(
        &self,
        group: &str,
        topic: &str,
        queue_id: i32,
        skipped: Range<i64>,
        now_ms: i64,
    ) {
        let mut table = self.table.lock();
        let (answers, deliveries) = table.given_mut(group, topic, queue_id);
        deliveries.record(skipped, &Passage::Reset);
        *answers = Answers { reset_ms: Some(now_ms), ..Answers::default() };
    }

    pub fn answers(&self, group: &str, topic: &str, queue_id: i32) -> Answers {
        self.table.lock().given(group, topic, queue_id).map(|it| it.0.clone()).unwrap_or_default()
    }

    /// How a pull or a reset last moved a group over an offset.
    pub fn passage(&self, group: &str, topic: &str, queue_id: i32, offset: i64) -> Option<Passage> {
        self.table.lock().given(group, topic, queue_id)?.1.at(offset)
    }

    /// Where pulls began, as `topic@group` to queue to offset.
    pub fn all_pulled(&self) -> BTreeMap<String, BTreeMap<i32, i64>> {
        let mut all = BTreeMap::new();
        for (group, topics) in &self.table.lock().pulled {
            let queues = topics.iter();
            all.extend(queues.map(|(topic, queues)| {
                (format!("{topic}@{group}"), BTreeMap::from_iter(queues.clone()))
            }));
        }
        all
    }

    pub fn pulled(&self, group: &str, topic: &str, queue_id: i32) -> Option<i64> {
        self.table.lock().pulled.get(group)?.get(topic)?.get(&queue_id).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(queue_id: i32, offset: i64) -> Event {
        Event::Offset { group: "g".into(), topic: "t".into(), queue_id, offset }
    }

    #[test]
    fn the_generation_changes_only_with_the_committed_offsets() {
        let offsets = Offsets::default();
        let changes = |change: &dyn Fn()| {
            let before = offsets.generation();
            change();
            offsets.generation() != before
        };
        assert!(changes(&|| offsets.popped("g", "t", 0, 0)));
        assert!(!changes(&|| offsets.popped("g", "t", 0, 0)));
        assert!(!changes(&|| offsets.set_pulled("g", "t", 0, 9)));
        assert!(changes(&|| offsets.commit_with_pull("g", "t", 0, 5)));
        assert!(changes(&|| offsets.apply(&Event::TopicDeleted("t".to_owned()))));
    }

    #[test]
    fn commits_are_kept_by_group_topic_and_queue_until_removed() {
        let offsets = Offsets::default();
        offsets.apply(&offset(0, 5));
        offsets.apply(&offset(1, 7));
        assert_eq!(offsets.of_topic("g", "t"), BTreeMap::from([(0, 5), (1, 7)]));
        assert_eq!(offsets.committed("g", "t", 2), None);
        assert_eq!(offsets.groups_of("t"), ["g"]);
        offsets.apply(&Event::OffsetsRemoved { group: "g".into(), topic: Some("t".into()) });
        assert_eq!(offsets.committed("g", "t", 0), None);
    }

    #[test]
    fn a_deletion_removes_every_entry_of_its_topic_or_group_and_no_other() {
        let offsets = Offsets::default();
        for (group, topic) in [("g", "t"), ("g", "u"), ("h", "t"), ("h", "u")] {
            offsets.commit_with_pull(group, topic, 0, 1);
        }
        offsets.set_pulled("reader", "t", 0, 1);
        offsets.record_pull("reader", "t", 0, 1..2, &Passage::All, Some(0));
        offsets.apply(&Event::OffsetsRemoved { group: "g".into(), topic: None });
        assert_eq!(offsets.groups_of("t"), ["h"]);
        offsets.apply(&Event::TopicDeleted("t".into()));
        assert_eq!(offsets.all().into_keys().collect::<Vec<_>>(), ["u@h"]);
        let table = offsets.table.lock();
        assert!(table.pulled.is_empty() && table.given.is_empty());
        assert_eq!(table.by_topic, [("u".to_owned(), ["h".to_owned()].into())].into());
    }

    #[test]
    fn a_commit_with_a_pull_counts_at_once_and_is_written_once() {
        let offsets = Offsets::default();
        offsets.commit_with_pull("g", "t", 0, 5);
        offsets.commit_with_pull("g", "t", 0, 6);
        assert_eq!(offsets.committed("g", "t", 0), Some(6));
        assert_eq!(offsets.take_unwritten(), [offset(0, 6)]);
        offsets.commit_with_pull("g", "t", 0, 6);
        assert!(!offsets.has_unwritten());
        offsets.put_unwritten_back(vec![offset(0, 5), offset(0, 6), offset(1, 6)]);
        assert_eq!(offsets.take_unwritten(), [offset(0, 6)], "only what still holds");
    }

    #[test]
    fn a_commit_of_its_own_replaces_what_a_pull_left_to_be_written() {
        let offsets = Offsets::default();
        offsets.commit_with_pull("g", "t", 0, 5);
        offsets.apply(&offset(0, 6));
        assert_eq!(offsets.take_unwritten(), []);
        assert_eq!(offsets.committed("g", "t", 0), Some(6));
    }

    #[test]
    fn a_commit_at_a_slave_survives_the_return_of_an_earlier_one_but_not_a_reset() {
        let offsets = Offsets::default();
        offsets.commit_with_pull("g", "t", 0, 12);
        assert_eq!(offsets.hand_out(1).len(), 1);
        offsets.commit_with_pull("g", "t", 0, 15);
        offsets.apply(&offset(0, 12));
        assert_eq!((offsets.committed("g", "t", 0), offsets.has_unwritten()), (Some(15), true));
        offsets.apply(&offset(0, 3));
        assert_eq!((offsets.committed("g", "t", 0), offsets.has_unwritten()), (Some(3), false));
    }

    #[test]
    fn a_pending_reset_wins_over_commits_and_is_taken_once() {
        let offsets = Offsets::default();
        offsets.set_reset("g", "t", 0, 2);
        offsets.commit_with_pull("g", "t", 0, 9);
        assert_eq!(offsets.committed("g", "t", 0), None);
        assert_eq!(offsets.take_reset("g", "t", 0), Some(2));
        assert_eq!(offsets.take_reset("g", "t", 0), None);
    }
}
