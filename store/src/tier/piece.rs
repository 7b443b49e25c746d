//! Selects the blocks of an object that one request reads.

use std::ops::Range;

use crate::tier::object::{Block, Index, Run};

/// The adjacent blocks that one request reads. They belong to one queue or to adjacent queues of a topic.
#[derive(Debug)]
pub(crate) struct Piece<'a> {
    pub(crate) parts: Vec<Part<'a>>,
}

/// Consecutive blocks of one queue's records in an object.
#[derive(Debug)]
pub(crate) struct Part<'a> {
    pub(crate) run: &'a Run,
    pub(crate) blocks: Range<usize>,
}

impl<'a> Piece<'a> {
    /// All blocks of these queue ranges.
    pub(crate) fn whole(runs: &'a [Run]) -> Self {
        Piece { parts: runs.iter().map(|run| Part { run, blocks: 0..run.blocks.len() }).collect() }
    }

    /// About `window` bytes of one queue's records, from an offset on.
    pub(crate) fn of_queue(run: &'a Run, offset: i64, window: u64) -> Self {
        let first = block_of(run, offset);
        let mut end = run.blocks.len();
        // Include a small remainder, which is not worth a separate request.
        if bytes(&run.blocks[first..]) > window + window / 4 {
            let mut taken = 0;
            let more = run.blocks[first..].iter().take_while(|block| {
                let fits = taken == 0 || taken + u64::from(block.bytes) <= window;
                taken += u64::from(block.bytes);
                fits
            });
            end = first + more.count();
        }
        Piece { parts: vec![Part { run, blocks: first..end }] }
    }

    /// Splits the topic's records into the fewest equal pieces of at most `bytes_max`, and returns the piece with
    /// `offset`. All readers of the topic split it in the same way, so they can share requests.
    pub(crate) fn of_topic(index: &'a Index, run: &Run, offset: i64, bytes_max: u64) -> Self {
        let runs = &index.runs[index.of_topic(&run.topic)];
        let total: u64 = runs.iter().map(Run::bytes).sum();
        let size = total.div_ceil(total.div_ceil(bytes_max).max(1)).max(1);
        let start = u64::from(runs.first().map_or(0, |first| first.start));
        let at = u64::from(run.start) + bytes(&run.blocks[..block_of(run, offset)]);
        let from = start + (at - start) / size * size;
        let parts = runs.iter().map(|run| {
            let blocks_before = |end: u64| {
                let mut at = u64::from(run.start);
                let begins_before = |block: &&Block| {
                    at += u64::from(block.bytes);
                    at - u64::from(block.bytes) < end
                };
                run.blocks.iter().take_while(begins_before).count()
            };
            Part { run, blocks: blocks_before(from)..blocks_before(from + size) }
        });
        Piece { parts: parts.filter(|part| !part.blocks.is_empty()).collect() }
    }

    /// The byte range of the piece in the object.
    pub(crate) fn range(&self) -> Range<u64> {
        let start = self.parts.first().map_or(0, |Part { run, blocks }| {
            u64::from(run.start) + bytes(&run.blocks[..blocks.start])
        });
        start..start + self.parts.iter().map(Part::bytes).sum::<u64>()
    }

    /// Whether the bytes match the checksums of the piece's blocks.
    pub(crate) fn is_intact(&self, mut rest: &[u8]) -> bool {
        let mut blocks = self.parts.iter().flat_map(|part| &part.run.blocks[part.blocks.clone()]);
        blocks.all(|block| {
            machine::give_way();
            rest.split_off(..block.bytes as usize)
                .is_some_and(|it| crc32fast::hash(it) == block.crc)
        })
    }
}

impl Part<'_> {
    pub(crate) fn bytes(&self) -> u64 {
        bytes(&self.run.blocks[self.blocks.clone()])
    }

    /// The queue offsets of these blocks. The range is empty for records that belong to no queue.
    pub(crate) fn offsets(&self) -> Range<i64> {
        let Run { first, end, blocks, .. } = self.run;
        let offset = |block: usize| blocks.get(block).map_or(*end, |block| block.offset);
        if end > first { offset(self.blocks.start)..offset(self.blocks.end) } else { 0..0 }
    }
}

fn block_of(run: &Run, offset: i64) -> usize {
    run.blocks.partition_point(|block| block.offset <= offset).saturating_sub(1)
}

fn bytes(blocks: &[Block]) -> u64 {
    blocks.iter().map(|block| u64::from(block.bytes)).sum()
}
