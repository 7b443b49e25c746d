//! Selects the groups and topics to ask about in one round, where a broker's table of offsets cannot be used.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound::{Excluded, Unbounded};

/// Limit (Mirror offsets): Single offsets of groups that consume a topic, which one round reads
/// from a broker. All queues of a topic are read together, so the last topic can exceed the limit.
const KNOWN_READS_MAX: usize = 1024;
/// Limit (Mirror offsets): Other single offsets that one round reads from a broker to find new
/// groups. The last topic can exceed this limit too.
const SEARCH_READS_MAX: usize = 256;
/// The pause between two searches through all pairs.
const SEARCH_PAUSE_MS: i64 = 10_000;
/// Limit (Mirror offsets): Pause between two reads of a single offset that does not change.
///
/// A pair is read again after a tenth of the time for which it has not changed.
const IDLE_PAUSE_MAX_MS: i64 = 5000;

/// A group without its namespace, and the full name of a topic.
pub type Pair = (String, String);
/// The number of queues of each topic.
pub type Sizes<'a> = BTreeMap<&'a str, usize>;

#[derive(Debug, Default)]
pub struct Search {
    /// The time of the last change of each pair with offsets, and the time of its next read.
    times: HashMap<Pair, (i64, i64)>,
    /// The pair after which the current search continues.
    position: Option<Pair>,
    start_ms: i64,
    /// Whether a search has reached its end.
    pub is_complete: bool,
}

/// The next pairs of a search.
#[derive(Debug)]
pub struct Slice {
    pub pairs: Vec<Pair>,
    is_last: bool,
}

impl Search {
    /// Ends the pause before the next search.
    pub fn hurry(&mut self) {
        self.start_ms = 0;
    }

    /// Returns those of the pairs with offsets that have been due for the longest time.
    pub fn due(&mut self, known: &BTreeSet<Pair>, sizes: &Sizes<'_>, now_ms: i64) -> Vec<Pair> {
        self.times.retain(|pair, _| known.contains(pair));
        let due_ms = |pair: &Pair| self.times.get(pair).map_or(0, |it| it.1);
        let mut due: Vec<&Pair> = known.iter().filter(|it| due_ms(it) <= now_ms).collect();
        due.sort_by_cached_key(|pair| due_ms(pair));
        take(&mut due.into_iter().cloned(), sizes, KNOWN_READS_MAX)
    }

    /// Records that a pair was read.
    pub fn record(&mut self, pair: Pair, is_changed: bool, now_ms: i64) {
        let known = self.times.get(&pair).filter(|_| !is_changed);
        let changed_ms = known.map_or(now_ms, |it| it.0);
        let pause_ms = ((now_ms - changed_ms) / 10).min(IDLE_PAUSE_MAX_MS);
        self.times.insert(pair, (changed_ms, now_ms + pause_ms));
    }

    /// Returns the next pairs for which `is_wanted` holds, unless the search pauses.
    pub fn slice(
        &self,
        groups: &BTreeSet<String>,
        sizes: &Sizes<'_>,
        is_wanted: impl Fn(&str, &str) -> bool,
        now_ms: i64,
    ) -> Option<Slice> {
        if now_ms < self.start_ms {
            return None;
        }
        let position = self.position.as_ref();
        let groups = groups.iter().filter(|group| position.is_none_or(|it| it.0 <= **group));
        let all = groups.flat_map(|group| {
            let after = position.filter(|it| it.0 == *group);
            let start = after.map_or(Unbounded, |it| Excluded(it.1.as_str()));
            sizes.range::<&str, _>((start, Unbounded)).map(move |(topic, _)| (group, *topic))
        });
        let wanted = all.filter(|(group, topic)| is_wanted(group, topic));
        let mut rest = wanted.map(|(group, topic)| (group.clone(), topic.to_owned()));
        let pairs = take(&mut rest, sizes, SEARCH_READS_MAX);
        Some(Slice { pairs, is_last: rest.next().is_none() })
    }

    /// Moves the search past a slice that was read.
    pub fn pass(&mut self, mut slice: Slice, now_ms: i64) {
        self.position = slice.pairs.pop().filter(|_| !slice.is_last);
        if slice.is_last {
            (self.is_complete, self.start_ms) = (true, now_ms + SEARCH_PAUSE_MS);
        }
    }
}

/// Takes pairs until they need `reads_max` requests.
fn take(pairs: &mut impl Iterator<Item = Pair>, sizes: &Sizes<'_>, reads_max: usize) -> Vec<Pair> {
    let mut taken = Vec::new();
    let mut reads = 0;
    while reads < reads_max
        && let Some(pair) = pairs.next()
    {
        reads += sizes.get(pair.1.as_str()).copied().unwrap_or(0);
        taken.push(pair);
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_visits_each_pair_once_in_bounded_slices_and_then_pauses() {
        let groups: BTreeSet<String> = (0..7).map(|it| format!("g{it}")).collect();
        let topics: Vec<String> = (0..50).map(|it| format!("t{it}")).collect();
        let sizes: Sizes<'_> = topics.iter().map(|it| (it.as_str(), 8)).collect();
        let mut search = Search::default();
        let mut seen = BTreeSet::new();
        while let Some(slice) = search.slice(&groups, &sizes, |_, topic| topic != "t3", 1) {
            assert!(!search.is_complete && slice.pairs.len() * 8 <= SEARCH_READS_MAX);
            assert!(slice.pairs.iter().all(|pair| seen.insert(pair.clone())));
            search.pass(slice, 1);
        }
        assert_eq!((seen.len(), search.is_complete), (7 * 49, true));
        let again = search.slice(&groups, &sizes, |_, _| true, 1 + SEARCH_PAUSE_MS).unwrap();
        assert_eq!(Some(&again.pairs[0]), seen.first());
    }

    #[test]
    fn pairs_take_turns_and_idle_ones_are_read_less_often() {
        let [one, two] = ["a", "b"].map(|group| (group.to_owned(), "t".to_owned()));
        let known = BTreeSet::from([one.clone(), two.clone()]);
        let mut search = Search::default();
        let sizes = Sizes::from([("t", KNOWN_READS_MAX)]);
        for (now_ms, pair) in [(1, &one), (2, &two), (3, &one)] {
            assert_eq!(search.due(&known, &sizes, now_ms), std::slice::from_ref(pair));
            search.record(pair.clone(), true, now_ms);
        }
        let sizes = Sizes::from([("t", 1)]);
        search.record(one, false, 100_000);
        search.record(two.clone(), true, 100_000);
        assert_eq!(search.due(&known, &sizes, 100_400), [two]);
        assert_eq!(search.due(&known, &sizes, 100_000 + IDLE_PAUSE_MAX_MS).len(), 2);
    }
}
