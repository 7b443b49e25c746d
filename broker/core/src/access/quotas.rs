//! Enforces the quotas of users, topics and groups: a request that is too fast waits, and is refused after too long.

use std::time::Duration;

use auth::Principal;
use auth::quota::{Of, Spent};
use protocol::append::GroupEntry;
use protocol::frame::Command;
use protocol::header::send::Send;
use protocol::message;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;

use crate::broker::Broker;

/// How long one send may be kept waiting: clients give up after three seconds.
pub const WAIT_MAX: Duration = Duration::from_secs(2);

/// Whether this send comes too soon.
pub fn send_may_pass(
    broker: &Broker,
    principal: Option<&Principal>,
    send: &Send<'_>,
) -> Result<(), Spent> {
    let quotas = &broker.config.load().quotas;
    let now = broker.running();
    if let Some(principal) = principal {
        quotas.check(Of::User, principal.name(), now)?;
    }
    quotas.check(Of::Topic, send.topic, now)
}

/// Counts what a user sends through a proxy in this process, unless it comes too soon.
pub fn user_sends(broker: &Broker, user: &str, messages: u64, bytes: u64) -> Result<(), Refusal> {
    let quotas = &broker.config.load().quotas;
    if quotas.is_empty() {
        return Ok(());
    }
    let now = broker.running();
    quotas.check(Of::User, user, now).map_err(|spent| too_fast(&spent))?;
    quotas.take(Of::User, user, messages, bytes, now);
    Ok(())
}

/// Counts what was sent.
pub fn sent(
    broker: &Broker,
    principal: Option<&Principal>,
    send: &Send<'_>,
    request: &Command<'_>,
) {
    let quotas = &broker.config.load().quotas;
    let now = broker.running();
    let is_batch = send.batch || request.code == RequestCode::SendBatchMessage.to_wire();
    let messages = if is_batch { message::batch_entries(&request.body).count() as u64 } else { 1 };
    let bytes = request.body.len() as u64;
    if let Some(principal) = principal {
        quotas.take(Of::User, principal.name(), messages, bytes, now);
    }
    quotas.take(Of::Topic, send.topic, messages, bytes, now);
}

/// Refuses a group append if the quota of its user or of one of its topics is spent.
pub fn group_may_pass(
    broker: &Broker,
    principal: Option<&Principal>,
    messages: &[GroupEntry<'_>],
) -> Result<(), Refusal> {
    let quotas = &broker.config.load().quotas;
    let now = broker.running();
    if quotas.is_empty() {
        return Ok(());
    }
    let user = principal.map(|principal| (Of::User, principal.name()));
    let mut all = user.into_iter().chain(messages.iter().map(|it| (Of::Topic, it.topic)));
    all.try_for_each(|(of, name)| quotas.check(of, name, now)).map_err(|spent| too_fast(&spent))
}

/// Counts the messages of a group append.
pub fn group_sent(broker: &Broker, principal: Option<&Principal>, messages: &[GroupEntry<'_>]) {
    let quotas = &broker.config.load().quotas;
    let now = broker.running();
    if quotas.is_empty() {
        return;
    }
    for run in messages.chunk_by(|a, b| a.topic == b.topic) {
        let count = run.len() as u64;
        let bytes = run.iter().map(|it| it.body.len() as u64).sum();
        if let Some(principal) = principal {
            quotas.take(Of::User, principal.name(), count, bytes, now);
        }
        quotas.take(Of::Topic, run[0].topic, count, bytes, now);
    }
}

/// What a client is told that did not slow down.
pub fn too_fast(spent: &Spent) -> Refusal {
    Refusal::new(ReplyCode::SystemBusy, spent.to_string())
}

/// Why a group has to wait before it is given more, and how long.
pub fn group_waits(broker: &Broker, group: &str) -> Option<Spent> {
    let quotas = &broker.config.load().quotas;
    if quotas.is_empty() {
        return None;
    }
    quotas.check(Of::Group, group, broker.running()).err()
}

/// Waits until a group may be given more, and refuses if that takes longer than `most`.
pub async fn turn_of_group(broker: &Broker, group: &str, most: Duration) -> Result<(), Refusal> {
    let started = broker.running();
    while let Some(spent) = group_waits(broker, group) {
        let left = most.saturating_sub(broker.running().saturating_sub(started));
        if left.is_zero() {
            return Err(Refusal::new(ReplyCode::FlowControl, spent.to_string()));
        }
        tokio::time::sleep(spent.wait.min(left)).await;
    }
    Ok(())
}

/// Counts what a group was given.
pub fn given(broker: &Broker, group: &str, messages: usize, bytes: usize) {
    let quotas = &broker.config.load().quotas;
    if !quotas.is_empty() {
        quotas.take(Of::Group, group, messages as u64, bytes as u64, broker.running());
    }
}
