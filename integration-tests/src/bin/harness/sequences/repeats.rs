//! Repeats the sends to a topic with a deduplication window, which must answer with their first receipts.

use anyhow::{Context, Result};
use integration_tests::wire::success;
use protocol::dedup::FIRST_IDS_FIELD;
use protocol::header::send::SendMessageReply;

use crate::sequences::client::{Client, WRITABLE};
use crate::sequences::model::Topic;
use crate::sequences::traffic;
use crate::soak::ledger::Violation;

/// The id of a message. A restore takes numbers back, so it must also take their ids out of the window.
pub(crate) fn id(number: u64) -> String {
    format!("{number:032X}")
}

/// Repeats up to `count` of the newest acknowledged sends, each to another queue than its first.
pub(crate) fn send(client: &mut Client, topic: &Topic, count: usize) -> Result<()> {
    if topic.receipts.is_empty() {
        return Ok(());
    }

    let name = topic.kind.name;
    let queues = client.queues(name, WRITABLE)?;
    for (&number, &offset) in topic.receipts.iter().rev().take(count) {
        let queue = queues.iter().cycle().nth(number as usize + 1);
        let queue = queue.context("the topic has no writable queue")?;
        let request = traffic::message(name, queue, number, &[("UNIQ_KEY", &id(number))], 0)?;
        let subject = || format!("the repeated send of message {number} to {name}");
        let reply = success(request.code, client.call(queue.address, request)?);
        let reply = reply.with_context(subject)?;

        let receipt: SendMessageReply = reply.fields.read()?;
        if reply.fields.get(FIRST_IDS_FIELD) != Some(&id(number)) || receipt.queue_offset != offset
        {
            return Err(Violation::NewReceipt(number)).with_context(subject);
        }
    }
    Ok(())
}
