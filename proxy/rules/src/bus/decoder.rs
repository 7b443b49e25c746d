//! Adds the JSON of data with a schema to the events of a bus.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use events::event::Event;
use protocol::record::Record;
use registry::Formats;
use worker::topics;

use crate::bus::stored::read_event;
use crate::plan::Configuration;

/// The interval between two tests whether the configuration can be read again.
const WAIT_INTERVAL: Duration = Duration::from_millis(250);

/// The schemas of a bus. They also apply to its retries, dead letters and archives.
#[derive(Debug, Clone)]
pub(crate) struct Decoder {
    formats: Arc<Formats>,
    topic: String,
}

impl Decoder {
    /// The caller must not hold the plan.
    pub(crate) fn new(configuration: &Configuration, bus: &str) -> Self {
        let topic = configuration
            .definitions
            .bus(bus)
            .map(|bus| bus.topic().to_owned())
            .unwrap_or_default();
        Self { formats: configuration.definitions.formats(), topic }
    }

    /// For use after `catch_up`. If that has failed, this waits while a record may need a schema
    /// that is not known yet.
    pub(crate) async fn for_records(
        configuration: &Configuration,
        bus: &str,
        records: &Bytes,
    ) -> Self {
        loop {
            let is_current = configuration.definitions.is_current();
            let decoder = Self::new(configuration, bus);
            let fails = |record: Record<'_>| {
                decoder.read(&record, records).is_ok_and(|event| event.decode_error().is_some())
            };
            if is_current || !topics::decode(records).any(fails) {
                return decoder;
            }
            tokio::time::sleep(WAIT_INTERVAL).await;
        }
    }

    pub(crate) fn attach(&self, mut event: Event) -> Event {
        self.formats.attach(&self.topic, &mut event);
        event
    }

    /// Reads the event in `record`, which must borrow from the buffer `records`.
    pub(crate) fn read(&self, record: &Record<'_>, records: &Bytes) -> Result<Event, String> {
        read_event(record.topic, record, records).map(|event| self.attach(event))
    }
}
