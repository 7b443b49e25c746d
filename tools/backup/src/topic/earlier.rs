//! The messages of a topic that are not ordinary records of the log. They come before those in their queues.
//!
//! They are in kept files, in objects of tiered storage, or wrapped in other records of the log. These places can
//! overlap, and none of them is in the order of the offsets.

use std::ops::Range;

use protocol::record::Record;
use store::tier::ArchivedRun;

use crate::error::Error;
use crate::image::{Image, Visitor};
use crate::manifest::ArchivedFile;
use crate::state::{position, preserved};

#[derive(Debug, Default)]
pub(super) struct Earlier {
    files: Vec<ArchivedFile>,
    stretches: Vec<Stretch>,
}

/// Consecutive messages of one queue.
#[derive(Debug)]
struct Stretch {
    queue_id: i32,
    offsets: Range<i64>,
    place: Place,
    /// The ranges of the file that have the messages.
    blocks: Vec<Range<u64>>,
    /// Whether this is the copy of a message that the log may still have.
    is_copy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// An index of [`Earlier::files`].
    File(usize),
    /// The position of the record whose body is the message.
    Log(u64),
}

impl Earlier {
    pub(super) fn add_run(&mut self, file: &ArchivedFile, run: &ArchivedRun) {
        if self.files.last() != Some(file) {
            self.files.push(file.clone());
        }
        self.stretches.push(Stretch {
            queue_id: run.queue_id,
            offsets: run.offsets.clone(),
            place: Place::File(self.files.len() - 1),
            blocks: run.blocks.clone(),
            is_copy: false,
        });
    }

    /// Adds the `offsets` of a queue that are in the body of `outer`.
    pub(super) fn add_wrapped(&mut self, outer: &Record<'_>, queue_id: i32, offsets: Range<i64>) {
        let place = Place::Log(position(outer));
        let is_copy = outer.flag != store::ADOPTED;
        self.stretches.push(Stretch { queue_id, offsets, place, blocks: Vec::new(), is_copy });
    }

    /// Drops the stretches that are not wanted, and sorts the others. `is_wanted` gets the queue, the offsets, and whether
    /// they are a copy.
    pub(super) fn finish(&mut self, is_wanted: impl Fn(i32, &Range<i64>, bool) -> bool) {
        let mut stretches = std::mem::take(&mut self.stretches);
        stretches.retain(|stretch| is_wanted(stretch.queue_id, &stretch.offsets, stretch.is_copy));
        self.stretches = in_reading_order(stretches);
    }

    /// Reads the messages. Each offset of a queue is first read after all lower ones, and may be read again later.
    pub(super) fn each_record(&self, image: &Image<'_>, see: Visitor<'_>) -> Result<(), Error> {
        let mut reader = image.reader();
        for stretch in &self.stretches {
            match stretch.place {
                Place::File(file) => reader.each_record(&self.files[file], &stretch.blocks, see)?,
                Place::Log(position) => {
                    let bytes = image.log_from(&mut reader, position)?;
                    let (outer, _) = Record::decode(&bytes).map_err(std::io::Error::other)?;
                    preserved(&outer).iter().try_for_each(&mut *see)?;
                }
            }
        }
        Ok(())
    }
}

/// Sorts by place, as far as each queue stays in the order of its offsets. A file is then read once for all its queues.
fn in_reading_order(mut stretches: Vec<Stretch>) -> Vec<Stretch> {
    stretches.sort_by_key(|stretch| (stretch.queue_id, stretch.offsets.start));

    let mut turns: Vec<(Place, Stretch)> = Vec::with_capacity(stretches.len());
    for stretch in stretches {
        let previous = turns.last().filter(|(_, previous)| previous.queue_id == stretch.queue_id);
        let turn = previous.map_or(stretch.place, |(turn, _)| stretch.place.max(*turn));
        turns.push((turn, stretch));
    }

    turns.sort_by_key(|(turn, _)| *turn);
    turns.into_iter().map(|(_, stretch)| stretch).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_in_turn_unless_a_later_one_has_earlier_offsets() {
        let stretch = |(queue_id, first, place)| Stretch {
            queue_id,
            offsets: first..first + 10,
            place,
            blocks: Vec::new(),
            is_copy: false,
        };
        let stored = [
            (0, 0, Place::File(0)),
            (1, 20, Place::File(0)),
            (2, 0, Place::File(0)),
            (0, 10, Place::File(1)),
            (1, 0, Place::File(1)),
            (2, 10, Place::File(2)),
            (1, 10, Place::Log(7)),
        ];

        let sorted = in_reading_order(stored.map(stretch).into());
        let order = sorted.iter().map(|stretch| (stretch.queue_id, stretch.offsets.start));
        assert_eq!(
            Vec::from_iter(order),
            [(0, 0), (2, 0), (0, 10), (1, 0), (2, 10), (1, 10), (1, 20)]
        );
    }
}
