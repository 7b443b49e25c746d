//! Stores committed output on another broker exactly once, because a queue of a static topic has
//! moved there.
//!
//! The checkpoint first records the transfer. The other broker then stores the messages together
//! with a receipt, on the condition that the task's previous receipt is still the last one.

use bytes::Bytes;

use super::{Halt, Log, Message, NotAppended};
use crate::checkpoint::{Checkpoint, Transfer};

/// The receipt of a transfer that has not taken place.
const CANCELLED: &[u8] = b"cancelled";

pub(crate) fn receipt_key(key: &str) -> String {
    format!("{key}#receipt")
}

pub(super) fn begin(broker: String, messages: usize, checkpoint: &Checkpoint) -> Transfer {
    Transfer { broker, messages, id: format!("{}/{}", checkpoint.owner, checkpoint.sequence) }
}

/// Stores the messages of a recorded transfer, and records the receipt in `next`. After an error,
/// call [`settle`].
pub(super) async fn store(
    log: &impl Log,
    key: &str,
    transfer: &Transfer,
    next: &mut Checkpoint,
    messages: &[Message],
) -> Result<(), NotAppended> {
    let Transfer { broker, id, .. } = transfer;
    let expected = next.receipts.get(broker).copied();
    let receipt = Bytes::from(id.clone());

    let offset = log.at(broker).append(expected, &[(receipt_key(key), receipt)], messages).await?;
    next.receipts.insert(broker.clone(), offset);
    Ok(())
}

/// Returns the number of messages that a transfer has stored, and records the receipt in `next`. A
/// request of the transfer that is still under way can then no longer succeed.
pub(super) async fn settle(
    log: &impl Log,
    key: &str,
    transfer: &Transfer,
    next: &mut Checkpoint,
) -> Result<usize, Halt> {
    let log = log.at(&transfer.broker);
    let key = receipt_key(key);
    let expected = next.receipts.get(&transfer.broker).copied();

    // A cancellation has the same condition as the transfer, so only one of them can be stored.
    let cancellation = [(key.clone(), Bytes::from_static(CANCELLED))];
    let found = match log.append(expected, &cancellation, &[]).await {
        Ok(offset) => Some((offset, Bytes::new())),
        Err(NotAppended::Conflict) => log.read(&key).await?,
        Err(
            NotAppended::Unknown(reason)
            | NotAppended::Refused(reason)
            | NotAppended::Invalid(_, reason),
        ) => return Err(Halt::Wait(reason)),
    };

    let Some((offset, receipt)) = found else {
        next.receipts.remove(&transfer.broker);
        return Ok(0);
    };
    next.receipts.insert(transfer.broker.clone(), offset);
    Ok(if receipt == transfer.id.as_bytes() { transfer.messages } else { 0 })
}
