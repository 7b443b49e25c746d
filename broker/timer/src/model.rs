//! Model test of the index against a simple reference log, driven by seeds, with crashes at any moment.
//!
//! `SEED=n` runs one seed, `STEPS=n` as many transitions in all.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::rc::Rc;

use crate::{Change, Entry, Index, Manifest, Progress, Runs};

/// Runs that outlive a crash.
#[derive(Clone, Debug, Default)]
struct Disk(Rc<RefCell<HashMap<u64, Vec<Entry>>>>);

impl Runs for Disk {
    fn append(&mut self, run: u64, entries: &[Entry]) -> io::Result<()> {
        self.0.borrow_mut().entry(run).or_default().extend_from_slice(entries);
        Ok(())
    }

    fn read(&self, run: u64, from: u64, count: usize, out: &mut VecDeque<Entry>) -> io::Result<()> {
        let runs = self.0.borrow();
        out.extend(&runs[&run][from as usize..][..count]);
        Ok(())
    }
}

#[derive(Clone, Copy, Debug)]
enum Logged {
    Message { due_ms: i64, name: u64 },
    Recall { due_ms: i64, name: u64 },
    Change(Change),
}

/// A broker that dies now and then, and what its users expect.
struct World {
    seed: u64,
    random: u64,
    now_ms: i64,
    log: Vec<Logged>,
    disk: Disk,
    manifest: Manifest,
    index: Index<Disk>,
    progress: Progress,
    /// The place in the log up to which the index was fed.
    followed: usize,
    recalled: BTreeMap<i64, BTreeSet<u64>>,
    /// What has to come, by name, and when it may.
    expected: BTreeMap<u64, i64>,
    next_name: u64,
    delivered: u64,
}

impl World {
    fn new(seed: u64) -> Self {
        let disk = Disk::default();
        let progress = Progress::default();
        Self {
            seed,
            random: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            now_ms: 1_000_000,
            log: Vec::new(),
            index: Index::open(disk.clone(), &[], &progress).unwrap().with_fresh_max(40),
            disk,
            manifest: Manifest::default(),
            progress,
            followed: 0,
            recalled: BTreeMap::new(),
            expected: BTreeMap::new(),
            next_name: 0,
            delivered: 0,
        }
    }

    fn roll(&mut self, sides: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) % sides
    }

    fn step(&mut self) {
        match self.roll(64) {
            0..30 => self.send(),
            30..34 => self.recall(),
            34..44 => self.now_ms += self.roll(40) as i64,
            44..56 => self.deliver(),
            56..59 => {
                let _more = self.index.tidy(&self.progress, 30).unwrap();
            }
            59 => self.save(),
            60 => self.rewrite(),
            61 if self.roll(8) == 0 => self.now_ms -= self.roll(300) as i64,
            62 if self.roll(8) == 0 => self.crash(),
            _ => self.follow(),
        }
    }

    /// Soon, later, much later; often several at the same time, and now and then one that is late already.
    fn send(&mut self) {
        let wait_ms = match self.roll(4) {
            0 => self.roll(3) as i64 - 1,
            1 | 2 => self.roll(50) as i64,
            _ => self.roll(3000) as i64,
        };
        let due_ms = (self.now_ms + wait_ms) / 4 * 4;
        self.log.push(Logged::Message { due_ms, name: self.next_name });
        self.expected.insert(self.next_name, due_ms);
        self.next_name += 1;
    }

    fn recall(&mut self) {
        let from = self.next_name.saturating_sub(self.roll(300));
        let Some((&name, &due_ms)) = self.expected.range(from..).next() else { return };
        // Later than this it is refused, as it may be on its way.
        if due_ms > self.now_ms {
            self.log.push(Logged::Recall { due_ms, name });
            self.expected.remove(&name);
        }
    }

    fn follow(&mut self) {
        for position in self.followed..self.log.len() {
            match self.log[position] {
                Logged::Message { due_ms, .. } => {
                    self.index.add(Entry::message(due_ms, position as u64, 1, 1));
                }
                Logged::Recall { due_ms, .. } => {
                    self.index.add(Entry::recall(due_ms, position as u64, 1, 1));
                }
                Logged::Change(_) => {}
            }
        }
        self.followed = self.log.len();
        if self.index.is_full() {
            self.index.write_out(&self.progress).unwrap();
        }
    }

    /// As the broker does it: groups of some messages, each with the change it makes.
    fn deliver(&mut self) {
        self.follow();
        for _ in 0..self.roll(4) + 1 {
            let mut taken = Vec::new();
            let mut names = Vec::new();
            let mut last = None;
            while names.len() < 5
                && let Some(entry) = self.index.take(self.now_ms, &self.progress).unwrap()
            {
                taken.push(entry);
                // What comes late is due before others that were looked at.
                self.recalled = self.recalled.split_off(&entry.due_ms);
                let recalled = self.recalled.entry(entry.due_ms).or_default();
                match self.log[entry.position() as usize] {
                    Logged::Recall { name, .. } => {
                        recalled.insert(name);
                    }
                    Logged::Message { due_ms, name } => {
                        assert_eq!(due_ms, entry.due_ms);
                        last = Some(entry);
                        if !recalled.contains(&name) {
                            names.push(name);
                        }
                    }
                    Logged::Change(_) => panic!("seed {}: no message", self.seed),
                }
            }
            match self.roll(16) {
                // The log takes nothing.
                0 => {
                    self.index.put_back(taken);
                    continue;
                }
                1 if self.roll(4) == 0 => return self.crash(),
                _ => {}
            }
            let Some(last) = last else { continue };
            let due_ms = last.due_ms;
            let position = last.position();
            let change = Change::Delivered { due_ms, position, end: self.followed as u64 };
            self.record(change);
            for name in names {
                let due_ms = self.expected.remove(&name);
                let seed = self.seed;
                let due_ms = due_ms.unwrap_or_else(|| {
                    let of_name = |logged: &&Logged| match logged {
                        Logged::Message { name: of, .. } | Logged::Recall { name: of, .. } => {
                            *of == name
                        }
                        Logged::Change(_) => false,
                    };
                    let told: Vec<_> =
                        self.log.iter().enumerate().filter(|(_, it)| of_name(it)).collect();
                    panic!("seed {seed}: {name} came again or was taken back: {told:?}, {last:?}")
                });
                assert!(due_ms <= self.now_ms, "seed {seed}: {name} came early");
                self.delivered += 1;
            }
        }
    }

    fn record(&mut self, change: Change) {
        self.log.push(Logged::Change(change));
        self.progress.apply(change);
    }

    fn save(&mut self) {
        let (runs, dropped) = self.index.runs(&self.progress).unwrap();
        // A crash comes before it is written down, or before what nobody needs is removed.
        let luck = self.roll(12);
        if luck == 0 {
            return self.crash();
        }
        self.manifest = Manifest { followed: self.followed as i64, runs };
        if luck > 1 {
            dropped.iter().for_each(|run| drop(self.disk.0.borrow_mut().remove(run)));
        }
    }

    /// What waits at the front of the log is written again, so that the front can go.
    fn rewrite(&mut self) {
        self.follow();
        let from = self.progress.rolled_to() as usize;
        let to = (from + self.roll(200) as usize).min(self.log.len());
        for position in from..to {
            let entry = match self.log[position] {
                Logged::Message { due_ms, .. } => Entry::message(due_ms, position as u64, 1, 1),
                Logged::Recall { due_ms, .. } => Entry::recall(due_ms, position as u64, 1, 1),
                Logged::Change(_) => continue,
            };
            if !self.progress.is_done(&entry) {
                self.log.push(self.log[position]);
            }
        }
        self.record(Change::Rolled { from: 0, to: to as u64 });
    }

    fn crash(&mut self) {
        self.progress = Progress::default();
        for logged in &self.log {
            if let Logged::Change(change) = logged {
                self.progress.apply(*change);
            }
        }
        let known = |run: &u64| self.manifest.runs.iter().any(|info| info.number == *run);
        self.disk.0.borrow_mut().retain(|run, _| known(run));
        let index = Index::open(self.disk.clone(), &self.manifest.runs, &self.progress);
        self.index = index.unwrap().with_fresh_max(40);
        self.followed = self.manifest.followed as usize;
        self.recalled.clear();
    }

    fn finish(mut self) -> u64 {
        self.now_ms += 100_000;
        for _ in 0..100_000 {
            if self.expected.is_empty() {
                return self.delivered;
            }
            self.deliver();
        }
        panic!("seed {}: {:?} never came", self.seed, self.expected);
    }
}

#[test]
fn every_message_comes_once_and_never_early_whatever_happens() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    const PER_SEED: u64 = 5000;
    let steps = number("STEPS").unwrap_or(1_000_000);
    let seeds = match number("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..steps.div_ceil(PER_SEED),
    };
    let mut delivered = 0;
    for seed in seeds {
        let mut world = World::new(seed);
        (0..PER_SEED).for_each(|_| world.step());
        delivered += world.finish();
    }
    assert!(delivered > 0);
}

#[test]
fn what_is_pending_is_counted_by_when_it_is_due() {
    let progress = Progress::default();
    let mut index = Index::open(Disk::default(), &[], &progress).unwrap();
    let add = |index: &mut Index<Disk>, due_ms: std::ops::RangeInclusive<i64>| {
        due_ms.for_each(|due_ms| index.add(Entry::message(due_ms, due_ms.unsigned_abs(), 1, 0)));
    };
    add(&mut index, 1..=100);
    index.write_out(&progress).unwrap();
    add(&mut index, 101..=120);
    assert_eq!(index.count_before(&[1, 51, 111, 1000]).unwrap(), [0, 50, 110, 120]);
    while index.take(10, &progress).unwrap().is_some() {}
    assert_eq!(index.count_before(&[1, 51, 111, 1000]).unwrap(), [0, 40, 100, 110]);
}
