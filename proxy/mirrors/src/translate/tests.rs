use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use super::*;

/// The origin offset of a message that a switch has scheduled.
const SCHEDULED: i64 = -1;

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) as usize % bound
    }
}

/// A stored message: the site that produced it with its offset there, and the site and place that it was copied from.
#[derive(Clone)]
struct Stored {
    id: (usize, i64),
    born_ms: i64,
    from: Option<(usize, Hop)>,
}

/// One queue at each of three sites. The offsets of site 0 are translated for site 1.
#[derive(Default)]
struct Sites {
    queues: [Vec<Stored>; 3],
    /// The next offset and sequence number of the mirror between each two sites.
    mirrors: [[(usize, u64); 3]; 3],
    generation: u32,
    generation_start: i64,
    skipped_before: i64,
    last_read: Option<(i64, i64)>,
    target_min: i64,
    now_ms: i64,
}

impl Sites {
    fn send(&mut self, site: usize, count: usize) {
        for _ in 0..count {
            self.now_ms += 1;
            let id = (site, self.queues[site].len() as i64);
            self.queues[site].push(Stored { id, born_ms: self.now_ms, from: None });
        }
    }

    /// Examines up to `count` messages, and copies those that were produced at `from`.
    fn copy(&mut self, from: usize, to: usize, count: usize) {
        let (next, sequence) = &mut self.mirrors[from][to];
        for stored in self.queues[from].clone().into_iter().skip(*next).take(count) {
            let hop =
                Hop { generation: self.generation, offset: *next as i64, sequence: *sequence };
            *next += 1;
            if stored.from.is_none() {
                *sequence += 1;
                self.queues[to].push(Stored { from: Some((from, hop)), ..stored });
            } else if (from, to) == (0, 1) {
                self.skipped_before = *next as i64;
            }
        }
    }

    fn progress(&self, committed: i64) -> Progress {
        let Self { generation, generation_start, skipped_before, .. } = *self;
        let copied = self.mirrors[0][1].0 as i64;
        Progress {
            committed,
            copied,
            generation,
            generation_start,
            skipped_before,
            last_read: self.last_read,
        }
    }

    /// The plain model: the first target offset whose message the group has not passed at the source.
    fn expected(&self, committed: i64) -> i64 {
        let passed: BTreeSet<_> =
            self.queues[0][..committed as usize].iter().map(|it| it.id).collect();
        self.queues[1].iter().take_while(|it| passed.contains(&it.id)).count() as i64
    }

    /// Returns the result and the numbers of reads at the source and at the target.
    fn advance(
        &self,
        from: i64,
        committed: i64,
        scans: &mut Scans,
        reads_max: usize,
    ) -> (i64, Stop, [usize; 2]) {
        let mut reads = [0; 2];
        let polled = {
            let mut translator = Translator::new(Counting { sites: self, reads: &mut reads });
            let advance = translator.advance(from, self.progress(committed), scans, reads_max);
            pin!(advance).poll(&mut Context::from_waker(Waker::noop()))
        };
        let Poll::Ready(Ok((offset, stop))) = polled else { panic!("the model never waits") };
        (offset, stop, reads)
    }

    fn translate(&self, from: i64, committed: i64) -> (i64, Stop, [usize; 2]) {
        self.advance(from, committed, &mut Scans::default(), usize::MAX)
    }
}

struct Counting<'a> {
    sites: &'a Sites,
    reads: &'a mut [usize; 2],
}

impl Reader for Counting<'_> {
    type Error = Infallible;

    async fn read(&mut self, side: Side, offset: i64, count: i64) -> Result<Page, Infallible> {
        self.reads[side as usize] += 1;
        let queue = &self.sites.queues[side as usize];
        let offset = if side == Side::Target { offset.max(self.sites.target_min) } else { offset };
        let message = |(stored, offset): (&Stored, i64)| {
            let origin = Origin { site: stored.id.0.to_string(), broker: "b".into(), queue: 0 };
            Message {
                offset,
                born_ms: stored.born_ms,
                stored_ms: stored.born_ms,
                origin: (stored.id.1 != SCHEDULED).then_some((origin, stored.id.1)),
                identity: Some(stored.born_ms.cast_unsigned()),
                is_scheduled: stored.id.1 == SCHEDULED,
                is_local: stored.from.is_none(),
                hop: stored.from.filter(|it| it.0 == 0 && side == Side::Target).map(|it| it.1),
                source_ms: Some(stored.born_ms),
            }
        };
        let rest = queue.iter().skip(offset as usize).zip(offset..);
        let messages: Vec<_> = rest.take(count as usize).map(message).collect();
        Ok(if messages.is_empty() {
            Page::End(queue.len() as i64)
        } else {
            Page::Messages(messages)
        })
    }
}

#[test]
fn an_offset_passes_exactly_the_messages_that_the_group_has_passed_at_the_source() {
    for seed in 0..36 {
        let mut random = Random(seed);
        // One-way, a pair, or a mesh of three; every other target receives duplicates.
        let writers = seed as usize % 3 + 1;
        let has_duplicates = seed % 2 == 1;
        let mut sites = Sites::default();
        let mut scans = Scans::default();
        let mut committed = 0;
        let mut offset = 0;
        for _ in 0..150 {
            let count = [1, 3, 20, 150][random.below(4)];
            let from = random.below(writers);
            let to = random.below(3);
            match random.below(8) {
                0 | 1 => sites.send(from, count),
                2..=4 if from != to => sites.copy(from, to, count * 3),
                5 if has_duplicates => {
                    let checkpoint = sites.mirrors[0][1];
                    sites.copy(0, 1, count);
                    sites.mirrors[0][1] = checkpoint;
                }
                _ => committed = (committed + count as i64).min(sites.queues[0].len() as i64),
            }
            let before = offset;
            offset = sites.advance(offset, committed, &mut scans, 1 + random.below(12)).0;
            assert!((before..=sites.expected(committed)).contains(&offset), "seed {seed}");
        }
        sites.copy(0, 1, usize::MAX);
        let mut stop = Stop::Limit;
        while stop == Stop::Limit {
            (offset, stop, _) = sites.advance(offset, committed, &mut scans, 8);
        }
        assert_eq!(offset, sites.expected(committed), "seed {seed}");
        assert_eq!(sites.translate(0, committed).0, offset, "seed {seed}");
    }
}

#[test]
fn a_group_of_any_age_needs_two_reads() {
    let mut sites = Sites::default();
    sites.send(0, 100_000);
    sites.copy(0, 1, 90_000);
    assert_eq!(sites.translate(0, 61_234), (61_234, Stop::Copy, [0, 2]));
    assert_eq!(sites.translate(5, 100_000), (90_000, Stop::End, [0, 3]));
    assert_eq!(sites.translate(70_000, 10), (70_000, Stop::Copy, [0, 1]), "never backward");
    sites.target_min = 500;
    assert_eq!(sites.translate(0, 10).0, 500, "the target has deleted the first copies");
}

#[test]
fn a_message_produced_at_the_target_holds_the_offset_until_its_copy_is_passed() {
    let mut sites = Sites::default();
    sites.send(0, 50_000);
    sites.copy(0, 1, usize::MAX);
    sites.send(1, 1);
    sites.send(0, 50_000);
    sites.copy(0, 1, usize::MAX);
    let (offset, stop, [at_source, at_target]) = sites.translate(0, 100_000);
    assert_eq!((offset, stop, at_source), (50_000, Stop::Foreign, 0));
    assert!(at_target < 30, "{at_target} reads");
    sites.copy(1, 0, usize::MAX);
    sites.copy(0, 1, usize::MAX);
    assert_eq!(sites.translate(0, 100_000).0, 50_000);
    assert_eq!(sites.translate(0, 100_001).0, 100_001);
}

#[test]
fn on_the_way_back_a_scheduled_message_stands_for_the_one_that_its_origin_delivers() {
    let mut sites = Sites::default();
    sites.send(1, 3);
    sites.copy(1, 0, 3);
    // After the switch, both sites deliver a delayed message of site 1.
    sites.send(1, 1);
    let hop = Hop { generation: 0, offset: 0, sequence: 0 };
    let twin = Stored { id: (1, SCHEDULED), born_ms: sites.now_ms, from: Some((1, hop)) };
    sites.queues[0].push(twin);
    sites.send(0, 20_000);
    sites.copy(0, 1, usize::MAX);
    assert_eq!(sites.translate(0, 3).0, 3);
    let (offset, _, [at_source, _]) = sites.translate(0, 20_004);
    assert_eq!((offset, at_source), (20_004, 1));
}

#[test]
fn a_copy_from_a_lost_target_queue_does_not_stand_for_its_new_messages() {
    let mut sites = Sites::default();
    sites.send(1, 5);
    sites.copy(1, 0, 5);
    sites.copy(0, 1, 5);
    sites.queues[1].clear();
    sites.send(1, 9);
    assert_eq!(sites.translate(0, 5).0, 0);
}

#[test]
fn a_tail_that_the_source_has_lost_is_passed_with_the_first_message_that_replaced_it() {
    let mut sites = Sites::default();
    sites.send(0, 100);
    sites.copy(0, 1, 100);
    sites.queues[0].truncate(90);
    (sites.generation, sites.generation_start, sites.mirrors[0][1].0) = (1, 90, 90);
    sites.send(0, 20);
    sites.copy(0, 1, 20);
    let translated = [80, 90, 91, 110].map(|committed| sites.translate(0, committed).0);
    assert_eq!(translated, [80, 90, 101, 120]);
}

#[test]
fn a_reader_that_has_not_noticed_a_new_generation_has_passed_none_of_its_messages() {
    let mut sites = Sites::default();
    sites.send(0, 10);
    sites.copy(0, 1, 10);
    sites.queues[0].clear();
    (sites.generation, sites.generation_start, sites.mirrors[0][1].0) = (1, 0, 0);
    sites.send(0, 20);
    sites.copy(0, 1, 20);
    for (newest_ms, offset) in [(8, 8), (10, 10), (18, 18)] {
        sites.last_read = Some((7, newest_ms));
        assert_eq!(sites.translate(0, 8).0, offset);
    }
}

#[test]
fn a_position_that_is_older_than_the_queue_and_the_mirror_has_passed_no_copy() {
    let mut sites = Sites { now_ms: 100, ..Sites::default() };
    sites.send(0, 20);
    sites.copy(0, 1, 20);

    // The second reader has read the first message, and its filter has skipped the others.
    for (last_read, offset) in [((7, 50), 0), ((0, 101), 8)] {
        sites.last_read = Some(last_read);
        assert_eq!(sites.translate(0, 8).0, offset);
    }
}

#[test]
fn a_history_returns_an_offset_that_is_at_least_as_old_as_the_safety_period() {
    const SAFETY_MS: i64 = 64_000;
    let mut history = History::default();
    // The offset is equal to the time.
    for now_ms in (0..200_000).step_by(100) {
        match history.record(now_ms, now_ms, SAFETY_MS) {
            Some(offset) => assert!((SAFETY_MS..SAFETY_MS + 2100).contains(&(now_ms - offset))),
            None => assert!(now_ms < SAFETY_MS),
        }
    }
    assert_eq!(history.record(300_000, 199_900, SAFETY_MS), Some(199_900), "an idle group");
    assert_eq!(history.record(300_100, 7, SAFETY_MS), Some(7), "a reset");
    assert_eq!(history.record(300_200, 50, SAFETY_MS), Some(7));
    assert_eq!(history.record(300_300, 60, 0), Some(60));
}

/// Runs a call of a translator, and returns its result and the number of its reads.
fn run<T>(
    sites: &Sites,
    call: impl AsyncFnOnce(Translator<Counting<'_>>) -> Result<T, Infallible>,
) -> (T, usize) {
    let mut reads = [0; 2];
    let polled = {
        let future = call(Translator::new(Counting { sites, reads: &mut reads }));
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    };
    let Poll::Ready(Ok(result)) = polled else { panic!("the model never waits") };
    (result, reads.iter().sum())
}

#[test]
fn the_places_are_exactly_those_of_the_unacknowledged_messages() {
    for seed in 0..36 {
        let mut random = Random(seed);
        let writers = seed as usize % 3 + 1;
        let mut sites = Sites::default();
        let mut places = Places::new(0);
        let mut next = 0;
        let mut open = Vec::new();
        for _ in 0..150 {
            let count = [1, 3, 20, 150][random.below(4)];
            let from = random.below(writers);
            let to = random.below(3);
            match random.below(6) {
                0 | 1 => sites.send(from, count),
                2..=4 if from != to => sites.copy(from, to, count * 3),
                _ => {
                    let end = (next + count as i64).min(sites.queues[0].len() as i64);
                    open.extend(std::mem::replace(&mut next, end)..end);
                    open.retain(|_| random.below(3) == 0);
                }
            }
            let to = sites.translate(places.until, next).0;
            let progress = sites.progress(next);
            run(&sites, async |mut it| it.locate(&mut places, to, &open, progress, 4).await);
            let searched = sites.queues[1][..places.until as usize].iter().zip(0..);
            let expected = searched.filter_map(|(stored, offset)| {
                let source = open.iter().find(|it| sites.queues[0][**it as usize].id == stored.id);
                Some((offset, *source?))
            });
            assert!(expected.eq(places.found.clone()), "seed {seed}");
        }
        assert!(places.until > 0 || writers > 1, "seed {seed}");
    }
}

#[test]
fn a_long_queue_needs_few_reads_for_its_places_and_for_a_reset() {
    let mut sites = Sites::default();
    sites.send(0, 50_000);
    sites.copy(0, 1, 50_000);
    let mut places = Places::new(0);
    let open = Vec::from_iter((0..50_000).step_by(7));
    let progress = sites.progress(50_000);
    let ((), reads) =
        run(&sites, async |mut it| it.locate(&mut places, 50_000, &open, progress, 64).await);
    assert_eq!((places.until, places.found.len(), reads), (50_000, open.len(), 2));
    for (committed, expected) in [(50_000, 40_000), (39_999, 39_999), (12_345, 12_345), (0, 0)] {
        let progress = sites.progress(committed);
        let scans = &mut Scans::default();
        let (to, reads) = run(&sites, async |mut it| it.retreat(40_000, progress, scans, 64).await);
        assert!(to == Some(expected) && reads < 32, "{committed}: {to:?} after {reads} reads");
    }
}
