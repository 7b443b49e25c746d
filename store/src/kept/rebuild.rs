//! Writes one kept file from the records of others, and replaces the damaged records with those of another replica.
//!
//! Replicas have different files, but the same records at the same offsets. A record is therefore requested by its queue
//! and offset, and the other replica reads it from wherever it has it.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use protocol::record::Record;
use protocol::{light, whole_batch};
use tracing::error;

use crate::kept::state::{Kept, OpenFile, Writer};
use crate::kept::write::File;
use crate::shared::Core;
use crate::tier::manifest::Entry;
use crate::tier::object::{Builder, Index, Run, salvage};

/// Some records of a queue, from another replica.
#[derive(Clone, Debug, Default)]
pub struct Fetched {
    pub records: Bytes,
    /// The offset at which to continue. It is not above the requested one at the end of the queue.
    pub next_offset: i64,
}

/// Reads a queue of another replica, by topic, queue id and first offset.
pub type FetchRecords<'a> = dyn FnMut(&str, i32, i64) -> io::Result<Fetched> + 'a;

/// The [`FetchRecords`] of a rebuild that leaves damage to a repair.
pub(super) fn without_replicas(_: &str, _: i32, _: i64) -> io::Result<Fetched> {
    Err(io::Error::other("it must be repaired first"))
}

/// A file, with the offsets that are taken from it.
pub(super) struct Source {
    pub(super) entry: Entry,
    /// The records from this log position on are left out.
    pub(super) end: u64,
    pub(super) file: OpenFile,
    /// Absent if it is lost. All parts then come from another replica.
    pub(super) index: Option<Arc<Index>>,
    pub(super) parts: Vec<Part>,
}

/// Consecutive offsets of one queue in a source.
#[derive(Clone)]
pub(super) struct Part {
    pub(super) topic: Arc<str>,
    pub(super) queue_id: i32,
    pub(super) offsets: Range<i64>,
    /// No record of the part is before this log position.
    pub(super) position: u64,
    /// The number of its run in the index.
    pub(super) run: Option<usize>,
}

impl Source {
    /// `wanted` selects offsets of each run.
    pub(super) fn new(
        kept: &Kept,
        entry: Entry,
        index: Arc<Index>,
        wanted: &dyn Fn(&Run) -> Vec<Range<i64>>,
    ) -> io::Result<Source> {
        let mut parts = Vec::new();
        for (number, run) in index.runs.iter().enumerate().filter(|(_, run)| run.end > run.first) {
            for offsets in wanted(run) {
                let Run { queue_id, position, .. } = *run;
                let part = Part {
                    topic: run.topic.clone(),
                    queue_id,
                    offsets,
                    position,
                    run: Some(number),
                };
                if run.is_light() {
                    // The messages that were sent directly to a light queue are in runs without offsets.
                    let direct = index
                        .of_topic(&run.topic)
                        .filter(|it| index.runs[*it].first == index.runs[*it].end);
                    parts.extend(direct.map(|number| Part { run: Some(number), ..part.clone() }));
                }
                parts.push(part);
            }
        }
        Ok(Source { entry, end: entry.end(), file: kept.open(&entry)?, index: Some(index), parts })
    }
}

/// The state of one rebuild.
struct Rebuild<'r, 'a, 'b> {
    core: &'r Core,
    builder: Builder<'a, 'b>,
    fetch: &'r mut FetchRecords<'r>,
    /// Whether the damage that the operator has skipped is left out if no replica supplies it.
    may_drop: bool,
    unsupplied: &'r mut Option<(Arc<str>, i32, i64)>,
}

impl Core {
    /// A listed file, with the offsets to which the catalog leads.
    pub(super) fn listed_source(&self, entry: Entry) -> io::Result<Source> {
        let tier = &self.kept.tier;
        Source::new(&self.kept, entry, tier.index(&entry)?, &|run| {
            let catalog = tier.catalog.read();
            let spans = catalog.spans(&run.topic, run.queue_id);
            let later = &spans[spans.partition_point(|span| span.end <= run.first)..];
            let overlapping = later.iter().take_while(|span| span.first < run.end);
            let own = overlapping
                .filter(|span| span.object() == entry.position && span.position == run.position);
            own.map(|span| span.first..span.end).collect()
        })
    }

    /// The offsets within a range of a queue that are neither purged nor in kept files.
    pub(super) fn gaps(&self, topic: &str, queue_id: i32, offsets: Range<i64>) -> Vec<Range<i64>> {
        let mut next = offsets.start.max(self.purged_end(topic, queue_id));
        let mut gaps = Vec::new();
        let catalog = self.kept.tier.catalog.read();
        while next < offsets.end {
            let span = catalog.find(topic, queue_id, next);
            let end = span.map_or(offsets.end, |span| span.first.min(offsets.end));
            if next < end {
                gaps.push(next..end);
            }
            next = span.map_or(offsets.end, |span| span.end);
        }
        gaps
    }

    /// Writes the parts of the sources as one durable file, which the manifest does not list yet. Together, the sources
    /// must cover less than 4 GiB of the log.
    pub(super) fn rebuild(
        &self,
        writer: &mut Writer,
        sources: &[Source],
        fetch: &mut FetchRecords<'_>,
        may_drop: bool,
    ) -> io::Result<File> {
        let start = sources.iter().map(|source| source.entry.position).min().unwrap_or(0);
        let end = sources.iter().map(|source| source.end).max().unwrap_or(0);
        let mut parts = Vec::new();
        let mut lights = HashMap::<&str, Vec<&Part>>::new();
        for source in sources {
            for part in &source.parts {
                parts.push((source, part));
                if light::is_light(&part.topic) {
                    lights.entry(&*part.topic).or_default().push(part);
                }
            }
        }
        parts.sort_by_key(|&(_, part)| {
            (&part.topic, part.queue_id, part.position, part.offsets.start)
        });
        let lists_light = |name: &str, offset: i64, position: u64| {
            let mut parts = lights.get(name).into_iter().flatten();
            parts.any(|part| part.offsets.contains(&offset) && part.position <= position)
        };

        let mut unsupplied = None;
        let file = self.write_file(writer, start, |out| {
            let mut index_fields = self.object_index_fields();
            let mut fetch =
                |topic: &str, queue_id: i32, offset: i64| fetch(topic, queue_id, offset);
            let mut rebuild = Rebuild {
                core: self,
                builder: Builder::new(start..end, &mut index_fields, &lists_light, out),
                fetch: &mut fetch,
                may_drop,
                unsupplied: &mut unsupplied,
            };
            for (source, part) in &parts {
                rebuild.copy(source, part)?;
            }

            let may_be_empty = may_drop && self.repairs.is_skipped(start);
            if sources.iter().any(|it| it.index.is_none())
                && rebuild.builder.is_empty()
                && !may_be_empty
            {
                return Err(io::Error::other("no other replica has its messages"));
            }
            rebuild.builder.finish()
        });
        writer.unsupplied.remove(&start);
        writer.unsupplied.extend(unsupplied.map(|message| (start, message)));
        file
    }
}

impl Rebuild<'_, '_, '_> {
    fn copy(&mut self, source: &Source, part: &Part) -> io::Result<()> {
        let Some((index, number)) = source.index.as_ref().zip(part.run) else {
            return self.fill(source, part, part.offsets.clone(), source.entry.position);
        };
        let run = &index.runs[number];
        let is_needed = |offsets: &Range<i64>| {
            run.first == run.end
                || offsets.start < part.offsets.end && part.offsets.start < offsets.end
        };

        let mut next = part.offsets.start;
        // The position that identifies the damage since the last intact record, if there may be any.
        let mut damage = None;
        for block in run.placed_blocks().filter(|block| is_needed(&block.offsets)) {
            let mut bytes = source.file.read(block.range.clone())?;
            let in_block = (!block.is_intact(&bytes)).then_some(source.entry.position);
            if in_block.is_some() {
                bytes = salvage(&bytes, run, &block);
                damage = damage.or(in_block);
            }

            for (record, bytes) in records(&bytes) {
                let position = record.physical_offset.cast_unsigned();
                let offset = record.queue_offset;
                if !overlaps(&record, bytes, next..part.offsets.end)
                    || !(part.position..source.end).contains(&position)
                {
                    continue;
                }

                if let Some(damage) = damage.take() {
                    self.fill(source, part, next..offset, damage)?;
                }
                if record.check_body().is_ok() {
                    next = self.builder.push(&record, bytes)?;
                    damage = in_block;
                } else {
                    next = next.max(offset);
                    damage = Some(position);
                }
            }
        }
        damage.map_or(Ok(()), |damage| self.fill(source, part, next..part.offsets.end, damage))
    }

    /// Adds the records at some offsets from another replica. `damage` is the position under which they are reported.
    fn fill(
        &mut self,
        source: &Source,
        part: &Part,
        offsets: Range<i64>,
        damage: u64,
    ) -> io::Result<()> {
        let Part { topic, queue_id, .. } = part;
        let mut next = offsets.start.max(self.core.purged_end(topic, *queue_id));
        // Without an index it is unknown which offsets the file had, and a light queue has records of other topics.
        let is_exact = source.index.is_some() && !light::is_light(topic);
        let mut failure = None;
        let lacks = |offset| (offset, io::Error::other("no other replica has the message"));

        while next < offsets.end {
            let fetched = match (self.fetch)(topic, *queue_id, next) {
                Ok(fetched) => fetched,
                Err(error) => {
                    failure.get_or_insert((next, error));
                    break;
                }
            };

            let from = next;
            let mut is_beyond = fetched.next_offset <= from;
            for (record, bytes) in records(&fetched.records) {
                let position = record.physical_offset.cast_unsigned();
                is_beyond |= position >= source.end;
                let fits = record.topic == &**topic
                    && record.queue_id == *queue_id
                    && overlaps(&record, bytes, next..offsets.end)
                    && (part.position..source.end).contains(&position)
                    && record.check_body().is_ok();
                if fits {
                    if is_exact && record.queue_offset > next {
                        failure.get_or_insert_with(|| lacks(next));
                    }
                    next = self.builder.push(&record, bytes)?;
                }
            }

            let is_short = if is_exact {
                next < offsets.end && (is_beyond || next < fetched.next_offset)
            } else {
                source.index.is_some() && fetched.records.is_empty()
            };
            if is_short {
                failure.get_or_insert_with(|| lacks(next));
            }
            if is_beyond {
                break;
            }
            next = next.max(fetched.next_offset);
        }

        let Some((offset, error)) = failure else { return Ok(()) };
        let repairs = &self.core.repairs;
        let file = source.entry.name();
        if self.may_drop
            && (repairs.is_skipped(damage) || repairs.is_skipped(source.entry.position))
        {
            let end = offsets.end;
            error!(%topic, queue_id, offset, end, file, "dropping damaged messages, as skipDamagedData says");
            return Ok(());
        }

        repairs.note(damage, &format_args!("the kept file {file}"));
        *self.unsupplied = Some((topic.clone(), *queue_id, offset));
        Err(io::Error::other(format!(
            "offset {offset} of queue {queue_id} of `{topic}` in {file} is damaged: {error}"
        )))
    }
}

/// Whether a record has one of these offsets. A purge can end inside a batch, which then stays whole.
fn overlaps(record: &Record<'_>, bytes: &[u8], offsets: Range<i64>) -> bool {
    let end = record.queue_offset.saturating_add(whole_batch::count(bytes) as i64);
    record.queue_offset.max(offsets.start) < end.min(offsets.end)
}

/// The records in some bytes, each with its encoding.
fn records(mut rest: &[u8]) -> impl Iterator<Item = (Record<'_>, &[u8])> {
    std::iter::from_fn(move || {
        let (record, size) = Record::decode(rest).ok()?;
        Some((record, rest.split_off(..size)?))
    })
}
