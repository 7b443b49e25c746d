//! Selects dead letters by their original topic and their content.

use std::fmt;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use protocol::properties::{self, name::RETRY_TOPIC};
use protocol::record::Record;
use remoting::blocking::spawn_blocking;

use crate::cluster::Master;
use crate::error::Error;
use crate::message::each_message;
use crate::scan::{Chunk, Direction, Reader, Select, Source};

/// Ranges with at most this many offsets between them are read together, which takes fewer requests.
const GAP_MAX: i64 = 256;

/// The conditions that a dead letter must all meet.
#[derive(Clone)]
pub struct LetterFilter {
    topic: Option<String>,
    content: Option<Arc<Select<()>>>,
}

impl fmt::Debug for LetterFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LetterFilter").field("topic", &self.topic).finish_non_exhaustive()
    }
}

impl LetterFilter {
    /// `topic` is the topic from which the message was consumed. Returns `None` if there is no condition.
    pub fn new(topic: Option<String>, content: Option<Arc<Select<()>>>) -> Option<Self> {
        (topic.is_some() || content.is_some()).then_some(Self { topic, content })
    }

    /// The body of `record` must be decompressed.
    pub fn matches(&self, broker: &str, record: &Record<'_>) -> bool {
        let original = properties::get_str(record.properties, RETRY_TOPIC);
        self.topic.as_deref().is_none_or(|topic| original == Some(topic))
            && self.content.as_ref().is_none_or(|select| select(broker, record).is_some())
    }

    /// The parts of some ascending ranges of offsets whose messages match.
    pub(super) async fn apply(
        &self,
        source: &Arc<dyn Source>,
        broker: &Master,
        ranges: &[Range<i64>],
    ) -> Result<Vec<Range<i64>>, Error> {
        let mut selected: Vec<Range<i64>> = Vec::new();
        for near in ranges.chunk_by(|a, b| b.start - a.end <= GAP_MAX) {
            let span = near[0].start..near[near.len() - 1].end;
            let mut reader = Reader::new(source.clone(), span, Direction::Forward.into());
            while let Some(chunk) = reader.next_chunk().await? {
                let filter = self.clone();
                let name = broker.name.clone();
                let found = spawn_blocking(move || filter.offsets(&name, &chunk)).await;
                let found = found.map_err(anyhow::Error::from).and_then(|found| found);
                for offset in found.map_err(|error| Error::unreadable(&broker.address, error))? {
                    let range = near.get(near.partition_point(|it| it.end <= offset));
                    match selected.last_mut() {
                        _ if !range.is_some_and(|it| it.contains(&offset)) => {}
                        Some(last) if last.end == offset => last.end += 1,
                        _ => selected.push(offset..offset + 1),
                    }
                }
            }
        }
        Ok(selected)
    }

    fn offsets(&self, broker: &str, chunk: &Chunk) -> anyhow::Result<Vec<i64>> {
        let mut offsets = Vec::new();
        for stored in &chunk.records {
            each_message(stored.bytes(), &mut |record, _| {
                if chunk.offsets.contains(&record.queue_offset) && self.matches(broker, record) {
                    offsets.push(record.queue_offset);
                }
                ControlFlow::Continue(())
            })?;
        }
        Ok(offsets)
    }
}
