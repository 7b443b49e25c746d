//! Copies between simulated sites, with competing tasks, late requests and targets that lose their newest writes.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use protocol::record::{body_crc, sys_flag};

use super::*;
use crate::window::{Extent, Pull, Sizes, Window};

const TOPIC: &str = "orders";
const SITES: [&str; 4] = ["a", "b", "c", "d"];

/// A source, a target and the number of hops.
type Edge = (usize, usize, u32);

struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(1);
        (protocol::flows::hash(&[&self.0.to_be_bytes()]) % bound as u64) as usize
    }
}

#[derive(Debug, Clone)]
struct Message {
    body: Vec<u8>,
    properties: Vec<u8>,
    born_ms: i64,
}

impl Message {
    fn at(&self, queue_offset: usize) -> Record<'_> {
        let host = SocketAddr::from(([10, 0, 0, 1], 1));
        Record {
            body_crc: body_crc(&self.body),
            queue_id: 0,
            flag: 0,
            queue_offset: queue_offset as i64,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: self.born_ms,
            born_host: host,
            store_timestamp: 1,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &self.body,
            topic: TOPIC,
            properties: &self.properties,
        }
    }
}

/// A conditional append. Versions stand for the offsets of the key.
#[derive(Debug, Clone)]
struct Append {
    mirror: usize,
    expected: usize,
    version: usize,
    copies: Vec<Message>,
    checkpoint: Checkpoint,
}

#[derive(Debug, Default)]
struct Site {
    queue: Vec<Message>,
    keys: BTreeMap<usize, (usize, Checkpoint)>,
}

impl Site {
    fn key(&self, mirror: usize) -> (usize, Checkpoint) {
        self.keys.get(&mirror).cloned().unwrap_or_default()
    }

    fn append(&mut self, append: Append) -> bool {
        let holds = self.key(append.mirror).0 == append.expected;
        if holds {
            self.queue.extend(append.copies);
            self.keys.insert(append.mirror, (append.version, append.checkpoint));
        }
        holds
    }
}

struct Task {
    mirror: usize,
    key: (usize, Checkpoint),
    window: Window<std::ops::Range<i64>>,
    pulls: Vec<Pull>,
    pieces: VecDeque<std::ops::Range<i64>>,
}

struct World<'e> {
    edges: &'e [Edge],
    sites: Vec<Site>,
    tasks: Vec<Task>,
    /// Appends whose senders have given up, and which may still arrive.
    late: Vec<Append>,
    clock: usize,
    random: Random,
}

fn route<'a>((from, to, hops): Edge) -> Route<'a> {
    Route {
        hop: Hop { from_site: SITES[from], to_site: SITES[to], hops },
        source_broker: "broker",
        source_queue: 0,
        target_topic: TOPIC,
        target_queue: 0,
        originals: None,
    }
}

impl World<'_> {
    fn start(&self, mirror: usize) -> Task {
        let key = self.sites[self.edges[mirror].1].key(mirror);
        let window = Window::new(key.1.next, 0, Sizes::default());
        Task { mirror, key, window, pulls: Vec::new(), pieces: VecDeque::new() }
    }

    /// Sends a new message, sometimes with all properties of a stored one, as an application that resends it does.
    fn produce(&mut self, site: usize) {
        self.clock += 1;
        let queue = &mut self.sites[site].queue;
        let model = queue.get(self.random.below(3 * queue.len() + 1));
        let properties = model.map(|it| it.properties.clone()).unwrap_or_default();
        let body = format!("{site} {:06}", self.clock).into_bytes();
        queue.push(Message { body, properties, born_ms: self.clock as i64 });
    }

    /// Sends pulls, and answers one of those in flight, often incompletely.
    fn fetch(&mut self, index: usize) {
        let task = &mut self.tasks[index];
        let end = self.sites[self.edges[task.mirror].0].queue.len() as i64;
        let bytes_max = 1024 * (1 + self.random.below(8));
        if let Some(pull) = task.window.next_range(bytes_max) {
            task.window.sent(pull);
            task.pulls.push(pull);
        }
        task.pulls.extend(task.window.at_end().filter(|_| task.pulls.len() < 3));
        if task.pulls.is_empty() || self.random.below(3) == 0 {
            return;
        }
        let pull = task.pulls.swap_remove(self.random.below(task.pulls.len()));
        let until = end.min(pull.from + pull.count.min(1 + self.random.below(6) as i64));
        task.window.saw_end(end);
        task.window.learn(pull, Extent { until, bytes: (until - pull.from) as usize * 1024 });
        task.pulls.extend(task.window.insert(pull, until, pull.from..until, bytes_max));
        task.pieces.extend(std::iter::from_fn(|| task.window.pop()));
    }

    fn commit(&mut self, index: usize, may_fail: bool) {
        self.clock += 1;
        let task = &mut self.tasks[index];
        let edge = self.edges[task.mirror];
        let mut batch = Batch::new(route(edge), &task.key.1);
        for offset in task.pieces.iter().cloned().flatten() {
            batch.add(self.sites[edge.0].queue[offset as usize].at(offset as usize));
        }
        let count = batch.len().min(1 + self.random.below(10));
        let copies = batch.entries().take(count).map(|it| Message {
            body: it.message.body.to_vec(),
            properties: it.message.properties.to_vec(),
            born_ms: it.born_ms,
        });
        let copies = copies.collect();
        let checkpoint = batch.checkpoint(count);
        if checkpoint == task.key.1 {
            return;
        }
        let mirror = task.mirror;
        let expected = task.key.0;
        let version = self.clock;
        task.key = (version, checkpoint.clone());
        task.pieces.retain(|piece| piece.end > checkpoint.next);
        let append = Append { mirror, expected, version, copies, checkpoint };
        let fate = if may_fail { self.random.below(8) } else { 2 };
        match fate {
            0 => self.late.push(append),
            // The target acknowledges the append, and then loses it in a failover.
            3 => {}
            // With 1, the response is lost.
            _ if self.sites[edge.1].append(append) && fate != 1 => return,
            _ => {}
        }
        if fate != 3 {
            self.tasks[index] = self.start(mirror);
        }
    }

    fn step(&mut self, may_fail: bool) {
        let index = self.random.below(self.tasks.len());
        match self.random.below(20) {
            0 if !self.late.is_empty() => {
                let append = self.late.swap_remove(self.random.below(self.late.len()));
                self.sites[self.edges[append.mirror].1].append(append);
            }
            // An idle task reads its key again.
            1 => {
                let fresh = self.start(self.tasks[index].mirror);
                if fresh.key.0 != self.tasks[index].key.0 {
                    self.tasks[index] = fresh;
                }
            }
            2..6 => self.commit(index, may_fail),
            _ => self.fetch(index),
        }
    }

    fn is_done(&self) -> bool {
        self.edges.iter().enumerate().all(|(mirror, (from, to, _))| {
            self.sites[*to].key(mirror).1.next == self.sites[*from].queue.len() as i64
        })
    }
}

fn simulate(seed: u64, sites: usize, edges: &[Edge]) -> Vec<Site> {
    let sites: Vec<_> = (0..sites).map(|_| Site::default()).collect();
    let random = Random(seed << 32);
    let mut world = World { edges, sites, tasks: Vec::new(), late: Vec::new(), clock: 0, random };
    // Two proxies run each mirror at once.
    world.tasks = (0..2 * edges.len()).map(|index| world.start(index / 2)).collect();
    for _ in 0..60 {
        let site = world.random.below(world.sites.len());
        (0..=world.random.below(3)).for_each(|_| world.produce(site));
        (0..world.random.below(40 * edges.len())).for_each(|_| world.step(true));
    }
    for _ in 0..100_000 {
        if world.is_done() {
            return world.sites;
        }
        world.step(false);
    }
    panic!("seed {seed}: the copying does not end");
}

#[test]
fn each_message_reaches_each_site_once_and_in_order() {
    let mesh: Vec<Edge> = (0..9).map(|it| (it / 3, it % 3, 1)).filter(|it| it.0 != it.1).collect();
    let hub: Vec<Edge> = (1..4).flat_map(|spoke| [(spoke, 0, 1), (0, spoke, 2)]).collect();
    let ring: Vec<Edge> = (0..4).map(|site| (site, (site + 1) % 4, 3)).collect();
    // Too many hops do no harm here, because a copy never enters a site on its path.
    let pair = vec![(0, 1, 8), (1, 0, 8)];
    for (count, edges) in [(2, pair), (3, mesh), (4, hub), (4, ring)] {
        for seed in 0..10 {
            let sites = simulate(seed, count, &edges);
            for origin in 0..count {
                let is_from = |it: &&Message| it.body[0] == b'0' + origin as u8;
                let bodies = |site: &Site| -> Vec<Vec<u8>> {
                    site.queue.iter().filter(is_from).map(|it| it.body.clone()).collect()
                };
                let born = bodies(&sites[origin]);
                assert!(!born.is_empty() && born.is_sorted_by(|a, b| a < b), "seed {seed}");
                assert!(sites.iter().all(|it| bodies(it) == born), "seed {seed}, {edges:?}");
            }
            sites.iter().for_each(|site| check_marks(site, &sites));
        }
    }
}

/// Each mark names the message that was copied and its origin, and the sequence numbers have no gap.
fn check_marks(site: &Site, sites: &[Site]) {
    let mut sequences = BTreeMap::new();
    for message in &site.queue {
        let Some(mark) = Mark::of(&message.at(0)) else { continue };
        for place in [mark.from, mark.origin] {
            let site = &sites[SITES.iter().position(|it| *it == place.site).unwrap()];
            assert_eq!(site.queue[place.offset as usize].body, message.body);
        }
        assert_eq!(mark.origin.site, SITES[usize::from(message.body[0] - b'0')]);
        let expected = sequences.entry(mark.from.site).or_insert(0);
        assert_eq!(mark.sequence, std::mem::replace(expected, mark.sequence + 1));
    }
}

fn message(born_ms: i64, pairs: &[(&str, &str)]) -> Message {
    Message { body: vec![0xff, 0], properties: properties::encode(pairs.iter().copied()), born_ms }
}

#[test]
fn a_copy_keeps_the_users_data_and_loses_what_would_delay_it_again() {
    let kept =
        [("TAGS", "t"), ("KEYS", "k l"), ("UNIQ_KEY", "1"), ("__SHARDINGKEY", "g"), ("é", "中")];
    let removed =
        [("DELAY", "3"), ("TRAN_MSG", "true"), ("TIMER_DELIVER_MS", "9"), ("POP_CK", "x")];
    let source = message(5, &[&removed[..], &kept].concat());
    let compressed = sys_flag::COMPRESSED | sys_flag::COMPRESSION_ZSTD;
    let flags = compressed | sys_flag::TRANSACTION_COMMIT;
    let mut batch = Batch::new(route((0, 1, 1)), &Checkpoint::default());
    batch.add(Record { flag: 7, sys_flag: flags, reconsume_times: 2, ..source.at(0) });
    let copy = batch.entries().next().unwrap();
    assert_eq!((copy.message.flag, copy.message.sys_flag), (7, compressed));
    assert_eq!((copy.born_ms, copy.reconsume_times, copy.message.body), (5, 2, &source.body[..]));
    let start = [properties::encode(kept), b"MIRROR_STORED".to_vec()].concat();
    assert!(copy.message.properties.starts_with(&start));
}

#[test]
fn retries_are_copied_only_for_mirrored_topics_and_name_the_topic_of_the_target() {
    let rename = |topic: &str| (topic == "ns%orders").then(|| "orders".to_owned());
    let route = Route { originals: Some(&rename), ..route((0, 1, 1)) };
    let retries = ["ns%other", "ns%orders"].map(|topic| message(1, &[("RETRY_TOPIC", topic)]));
    let mut batch = Batch::new(route, &Checkpoint::default());
    retries.iter().enumerate().for_each(|(offset, retry)| batch.add(retry.at(offset)));
    let named = batch.entries().map(|it| properties::get_str(it.message.properties, "RETRY_TOPIC"));
    assert_eq!(named.collect::<Vec<_>>(), [Some("orders")]);
    assert_eq!((batch.checkpoint(0).next, batch.checkpoint(1).next), (1, 2));
}

#[test]
fn copies_that_share_a_born_time_keep_their_own_in_a_property_and_stay_sealed() {
    let messages = [message(5, &[]), message(6, &[])];
    let mut batch = Batch::new(route((0, 1, 1)), &Checkpoint::default());
    batch.share_born_time();
    messages.iter().enumerate().for_each(|(offset, it)| batch.add(it.at(offset)));
    let CopyEntry { message, born_ms, .. } = batch.entries().last().unwrap();
    assert_eq!(
        (born_ms, properties::get_str(message.properties, "BORN_TIMESTAMP")),
        (5, Some("6"))
    );
    let subject = Subject { topic: TOPIC, born_ms, reconsume_times: 0 };
    assert!(Mark::read(message.properties, subject).is_some());
}

#[test]
fn a_checkpoint_inside_a_batch_has_the_excess_of_its_last_copy() {
    let source = message(5, &[]);
    let prepared_transaction_offset = protocol::record::BATCH_SHARE | 20;
    let mut batch = Batch::new(route((0, 1, 1)), &Checkpoint::default());
    (0..3)
        .for_each(|offset| batch.add(Record { prepared_transaction_offset, ..source.at(offset) }));

    let mut excess = 0;
    for (count, copy) in (1..).zip(batch.entries()) {
        let stored = Record { properties: copy.message.properties, ..source.at(0) };
        excess += stored.encode_into(&mut Vec::new()).unwrap() as u64 - 20;
        let stated = protocol::mirrors::CopySize::of(&stored).unwrap().excess;
        assert_eq!((stated, batch.checkpoint(count).excess), (excess, excess));
    }
    assert_eq!((batch.len(), batch.checkpoint(0).excess), (3, 0));
}
