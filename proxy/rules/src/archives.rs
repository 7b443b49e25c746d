//! Archives: their definitions, their topics on the brokers, and the tasks that copy events.

pub(crate) mod brokers;
pub(crate) mod changes;
pub(crate) mod checkpoint;
pub(crate) mod copier;
pub(crate) mod definition;
pub(crate) mod status;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use api::{Action, Caller, Kind, LIST, READ};
use api_types::archives::Archive;
use events::event::Event;
use protocol::archives::Part;
use remoting::clock;

use self::definition::CompiledArchive;
use crate::bridge::Bridge;
use crate::bus::decoder::Decoder;

/// The events that an archive has at one time.
#[derive(Debug, Clone)]
pub struct ArchiveContents {
    pub compiled: Arc<CompiledArchive>,
    /// The topic that stores the events that have not moved.
    pub topic: String,
    /// The topic of the bus, whose Protobuf and Avro formats apply to the archive.
    pub bus_topic: String,
    /// Events with an earlier original store time do not belong to the archive.
    pub oldest_ms: i64,
    decoder: Decoder,
}

impl ArchiveContents {
    /// Like `CompiledArchive::includes`, for an event whose data has not been decoded.
    pub fn includes<'e>(&self, event: impl FnOnce() -> Option<Cow<'e, Event>>) -> bool {
        match self.compiled.archive.has_filter() {
            true => self.compiled.includes(|| Some(self.decoder.attach(event()?.into_owned()))),
            false => self.compiled.includes(event),
        }
    }

    /// The events that retirements have moved to other topics.
    pub fn moved(&self) -> &[Part] {
        &self.compiled.archive.moved
    }
}

impl Bridge {
    pub fn all_archives(&self) -> Vec<Archive> {
        self.configuration.plan().archives.values().map(|it| it.archive.clone()).collect()
    }

    /// Finds an archive that the caller may read.
    pub fn open_archive(&self, caller: &Caller, name: &str) -> api::Result<ArchiveContents> {
        let compiled = self.permitted_archive(caller, name, READ)?;
        let bus = self.definitions.bus(&compiled.archive.bus)?;
        let topic =
            compiled.archive.copy_topic.as_deref().unwrap_or_else(|| bus.topic()).to_owned();
        Ok(ArchiveContents {
            topic,
            bus_topic: bus.topic().to_owned(),
            oldest_ms: compiled.archive.oldest_ms(clock::now_ms()),
            decoder: Decoder::new(&self.configuration, &bus.name),
            compiled,
        })
    }

    /// An archive has the permissions of its bus. A refusal reveals neither that the archive exists nor its bus, unless
    /// the caller may see the archive, or act on buses in general.
    pub(crate) fn permitted_archive(
        &self,
        caller: &Caller,
        name: &str,
        any: &[Action],
    ) -> api::Result<Arc<CompiledArchive>> {
        let found = self.configuration.archive(name);
        let is_known =
            |it: &&Archive| is_visible(caller, it) || caller.may(Kind::Bus, &it.bus, any);
        let known = found.as_ref().ok().map(|it| &it.archive).filter(is_known);
        require(caller, name, known.map_or("", |it| it.bus.as_str()), any)?;
        let compiled = found?;
        require(caller, name, &compiled.archive.bus, any)?;
        Ok(compiled)
    }
}

pub(crate) fn is_visible(caller: &Caller, archive: &Archive) -> bool {
    [LIST, READ].into_iter().any(|any| caller.may(Kind::Bus, &archive.bus, any))
}

/// Requires one of the actions on the bus of an archive. An empty `bus` stands for all buses.
fn require(caller: &Caller, archive: &str, bus: &str, any: &[Action]) -> api::Result<()> {
    caller.require(Kind::Bus, bus, any).map_err(|mut error| {
        if error.code != "forbidden" {
            return error;
        }
        let actions = Vec::from_iter(any.iter().map(|it| it.name())).join(" or ");
        let resource = format!("Bus:{}", if bus.is_empty() { "*" } else { bus });
        error.message = format!(
            "user {} has no permission for the archive `{archive}`; this needs {actions} on {}",
            caller.name().unwrap_or_default(),
            if bus.is_empty() { "the bus of the archive" } else { resource.as_str() }
        );
        error.with("resource", resource)
    })
}
