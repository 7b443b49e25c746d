//! Selects messages of the batches that are stored as one record (pure).

use std::io;

use protocol::record::Record;
use protocol::whole_batch::{self, Kind};

use crate::error::Error;
use crate::image::Visitor;
use crate::state::offsets;

pub(crate) fn is_of_kafka(record: &Record<'_>) -> bool {
    Kind::of(record.sys_flag) == Some(Kind::Kafka)
}

pub(crate) fn can_be_opened(record: &Record<'_>) -> bool {
    Kind::of(record.sys_flag).is_some()
}

/// Visits the messages of a record from an offset on. A batch stays whole unless the offset lies inside it.
pub(crate) fn each_from(record: &Record<'_>, from: i64, see: Visitor<'_>) -> Result<(), Error> {
    if from >= offsets(record).end {
        return Ok(());
    }
    if from <= record.queue_offset || !can_be_opened(record) {
        return see(record);
    }
    each_opened(record, &mut |message| each_from(message, from, see))
}

/// Visits the messages of a batch, each as a record of its own.
pub(crate) fn each_opened(batch: &Record<'_>, see: Visitor<'_>) -> Result<(), Error> {
    let mut bytes = Vec::new();
    batch.encode_into(&mut bytes).map_err(io::Error::other)?;
    let opened = whole_batch::open(&bytes).map_err(io::Error::other)?;

    for message in &opened.messages {
        let bytes = &opened.bytes[message.range.clone()];
        let (record, _) = Record::decode(bytes).map_err(io::Error::other)?;
        see(&record)?;
    }
    Ok(())
}
