//! Reads the end of the log, from which a new master derives the state that its predecessor had not saved.

use std::io;

use protocol::record::Record;
use store::{Access, CopyError};
use tracing::warn;

use crate::broker::Broker;

const READ_BYTES: usize = 4 << 20;

/// Visits the records from a log position to the present end. It blocks.
pub(crate) fn each_from(
    broker: &Broker,
    mut position: u64,
    visit: &mut dyn FnMut(&Record<'_>),
) -> io::Result<()> {
    let store = &broker.store;
    let end = store.appended_position();
    while position < end {
        if broker.shutdown.is_cancelled() {
            return Err(io::ErrorKind::Interrupted.into());
        }

        position = match store.log(position, READ_BYTES, Access::Blocking) {
            Ok(None) => break,
            Ok(Some(range)) => {
                let mut rest = &range.bytes[..];
                while let Ok((record, size)) = Record::decode(rest) {
                    visit(&record);
                    rest = &rest[size..];
                }
                range.end()
            }
            Err(CopyError::Gone { min, .. }) if min > position => min,
            Err(error @ CopyError::Damaged { .. }) => {
                warn!(%error, "repetitions of the sends in the rest of this log file may be stored again");
                (position + 1).next_multiple_of(store.file_bytes())
            }
            Err(error) => return Err(io::Error::other(error)),
        };
    }
    Ok(())
}
