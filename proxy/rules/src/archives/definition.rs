//! The events that an archive contains.

use api_types::archives::Archive;
use events::event::{Event, REPLAY};
use events::filter::Filter;
use events::rule::Invalid;

/// An archive with its parsed filter.
#[derive(Debug)]
pub struct CompiledArchive {
    pub archive: Archive,
    filter: Option<Filter>,
}

impl CompiledArchive {
    pub fn new(archive: Archive) -> Result<Self, Invalid> {
        Ok(Self { filter: archive.parse_filter()?, archive })
    }

    /// Whether an event of the bus belongs in the archive. An event that a replay has published again does not.
    /// An event whose data cannot be decoded is kept, because its schema may be imported later.
    pub fn selects(&self, event: &Event) -> bool {
        let is_wanted = |filter: &Filter| {
            filter.matches(event)
                || matches!(filter, Filter::Pattern(pattern) if pattern.is_undecided(event))
        };
        event.attribute(REPLAY).is_none() && self.filter.as_ref().is_none_or(is_wanted)
    }

    /// Whether a message of the archive's topic belongs to the archive, apart from its time. `event` returns `None` if
    /// the message cannot be decoded. Copies were selected by the pattern that was in effect when they were made.
    pub fn includes<E: std::borrow::Borrow<Event>>(
        &self,
        event: impl FnOnce() -> Option<E>,
    ) -> bool {
        self.archive.copy_topic.is_some()
            || event().map_or_else(|| self.filter.is_none(), |event| self.selects(event.borrow()))
    }
}
