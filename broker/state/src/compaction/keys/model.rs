//! Model test of a queue's keys against a map of last values, with seeded file deletions and crashes.

use std::collections::BTreeMap;

use super::{Expected, Keys, Location};

#[derive(Clone, Copy, Debug)]
enum Logged {
    Message { offset: i64, key: u8, tombstone: bool },
    Kept { offset: i64, key: u8, tombstone: bool },
}

struct World {
    random: u64,
    log: Vec<Logged>,
    /// What comes before it was deleted.
    min: usize,
    next_offset: i64,
    keys: Keys,
    /// The offset of the last value of each key.
    model: BTreeMap<u8, i64>,
}

impl World {
    fn roll(&mut self, sides: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random >> 11) % sides
    }

    fn follow(&mut self) {
        for logged in &self.log[self.min..] {
            if let Logged::Message { offset, key, tombstone } = *logged
                && offset >= self.keys.next()
            {
                self.keys.saw(offset, &[key], tombstone);
            }
        }
    }

    fn step(&mut self) {
        match self.roll(40) {
            0..30 => {
                let key = self.roll(12) as u8;
                let tombstone = self.roll(5) == 0;
                let offset = self.next_offset;
                self.next_offset += 1;
                self.log.push(Logged::Message { offset, key, tombstone });
                if tombstone {
                    self.model.remove(&key);
                } else {
                    self.model.insert(key, offset);
                }
            }
            30..36 => self.follow(),
            36..38 => self.delete(),
            38 => self.restart(),
            _ => self.check(),
        }
    }

    fn delete(&mut self) {
        self.follow();
        let to = (self.min + self.roll(30) as usize).min(self.log.len());
        for at in self.min..to {
            let (Logged::Message { offset, key, tombstone }
            | Logged::Kept { offset, key, tombstone }) = self.log[at];
            if self.keys.is_wanted(&[key], offset, to as u64) {
                let location = Location { position: self.log.len() as u64, size: 1 };
                self.log.push(Logged::Kept { offset, key, tombstone });
                self.keys.keep(offset, &[key], tombstone, location);
            }
        }
        self.min = to;
        let first = self.log[to..].iter().find_map(|logged| match logged {
            Logged::Message { offset, .. } => Some(*offset),
            Logged::Kept { .. } => None,
        });
        self.keys.forget_deleted(first.unwrap_or(self.next_offset), to as u64);
    }

    fn restart(&mut self) {
        self.keys = Keys::default();
        for at in self.min..self.log.len() {
            if let Logged::Kept { offset, key, tombstone } = self.log[at] {
                self.keys.keep(
                    offset,
                    &[key],
                    tombstone,
                    Location { position: at as u64, size: 1 },
                );
            }
        }
    }

    fn check(&mut self) {
        self.follow();
        let mut seen = BTreeMap::new();
        for (offset, location) in self.keys.kept(0) {
            let Logged::Kept { offset: written, key, .. } = self.log[location.position as usize]
            else {
                panic!("nothing was kept there");
            };
            assert!(written == offset && location.position >= self.min as u64);
            seen.insert(key, offset);
        }
        for logged in &self.log[self.min..] {
            if let Logged::Message { offset, key, tombstone: false } = *logged
                && self.keys.is_last(&[key], offset)
            {
                seen.insert(key, offset);
            }
        }
        assert_eq!(seen, self.model);
        for (key, offset) in &self.model {
            assert!(self.keys.meets(&[*key], Expected::Offset(*offset)));
        }
    }
}

#[test]
fn who_reads_from_the_start_sees_the_last_value_of_every_key() {
    let seed = std::env::var("SEED").ok().and_then(|seed| seed.parse::<u64>().ok());
    for seed in seed.map_or(0..200, |seed| seed..seed + 1) {
        println!("seed {seed}");
        let mut world = World {
            random: seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            log: Vec::new(),
            min: 0,
            next_offset: 0,
            keys: Keys::default(),
            model: BTreeMap::new(),
        };
        (0..1000).for_each(|_| world.step());
        world.check();
    }
}
