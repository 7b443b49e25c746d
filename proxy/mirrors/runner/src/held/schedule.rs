//! Schedules the held messages at the target during a switch.
//!
//! The switch first makes the held messages final. Each target broker then gets its messages in the
//! order of the topic, with a cursor in the same conditional append, so every message is scheduled
//! once even if a proxy is killed. For a stock broker the cursor is on the home broker, and the
//! last messages before a kill may be scheduled again.

use std::collections::BTreeMap;
use std::sync::Arc;

use backend::Failed;
use backend::append::CopyEntry;
use futures_util::future::join_all;
use mirror::held::{Delay, Entry, Phase, Scheduled, scheduled_properties};
use mirror::report;
use mirror::rewrite::{kept_sys_flag, original_topic};
use protocol::record::Record;
use worker::{Commit, Outcome, Output};

use super::cursor::{Cursor, FINAL};
use super::follow::Follower;
use super::holder::{Holder, Interruption, source_queue};
use super::log::Log;
use super::plan::{self, Destination, Plan};
use super::stock::{self, Delays};
use super::{feeds, restart, selection};
use crate::checkpoints::RESTARTED;
use crate::context::Context;
use crate::table::Table;

/// The values that are read before they are scheduled.
const BATCH_BYTES: usize = 512 << 10;
const STOCK_SENDS_MAX: usize = 32;

/// A held message with its target queue.
struct Message<'a> {
    offset: i64,
    due_ms: i64,
    source_broker: &'a str,
    record: Record<'a>,
    to: &'a Destination,
}

/// One target broker.
struct Target {
    table: Arc<Table>,
    key: String,
    cursor: Cursor,
    offset: Option<i64>,
    /// Set for a stock broker.
    delays: Option<Delays>,
}

/// Schedules all held messages, and returns their number and the warnings for the operator. All
/// queues must be fenced. The call can be repeated after an error. Only a promotion reads the
/// source a last time.
pub(crate) async fn schedule(context: &Arc<Context>) -> worker::Result<(u64, Vec<String>)> {
    loop {
        let (state, _) = Log::new(context).state().await?;
        if let Phase::Scheduled(done) = &state.phase
            && state.restarts == context.mirror.restarts
        {
            context.counters.held_messages.set(0);
            return Ok((done.scheduled, state.warnings()));
        }
        if let Err(Interruption::Failed(reason)) = Box::pin(attempt(context)).await {
            return Err(reason);
        }
    }
}

async fn attempt(context: &Arc<Context>) -> Result<(), Interruption> {
    // A running holder must stop first. Otherwise its commits would make every load outdated.
    let log = Log::new(context);
    let (mut state, offset) = log.state().await?;
    let restarts = context.mirror.restarts;
    if state.restarts > restarts {
        return Err(RESTARTED.into());
    }
    if state.restarts < restarts {
        return restart::reopen(&mut Holder::load(context).await?).await;
    }

    if state.phase == Phase::Holding {
        state.phase = Phase::Stopped;
        log.append(offset, &[], &state).await?.ok_or(Interruption::Conflict)?;
    }

    let mut holder = Holder::load(context).await?;
    if holder.state.restarts != restarts {
        return Err(Interruption::Conflict);
    }

    if holder.state.phase == Phase::Stopped {
        let reads_source = context.mirror.phase == report::Phase::Promoting;
        Follower::new(&mut holder).drain(reads_source).await?;
        holder.state.phase = Phase::Scheduling;
        holder.commit().await?;
    }

    if holder.state.phase == Phase::Scheduling {
        let plan = plan::settle(context, &holder.queues).await?;
        holder.state.phase = Phase::Scheduled(send_all(&holder, &plan).await?);
        holder.commit().await?;
    }
    Ok(())
}

async fn send_all(holder: &Holder, plan: &Plan) -> Result<Scheduled, Interruption> {
    let context = &*holder.context;
    let mut targets = BTreeMap::new();
    for Destination { broker, .. } in plan.values() {
        if !targets.contains_key(broker) {
            targets.insert(broker.clone(), Target::open(context, broker).await?);
        }
    }

    let first = targets.values().map(|target| target.cursor.next).min().unwrap_or(i64::MAX);
    let mut scan = holder.log.scan(first.max(holder.state.floor), holder.end());
    let mut values = Vec::new();
    let mut bytes = 0;
    while let Some(entries) = scan.next().await? {
        for (key, offset, value) in entries {
            if !holder.ledger.is_current(&key, offset) {
                continue;
            }

            bytes += value.len();
            values.push((offset, value));
            if bytes >= BATCH_BYTES {
                send_batch(context, plan, &mut targets, &values).await?;
                values = Vec::new();
                bytes = 0;
            }
        }
    }
    send_batch(context, plan, &mut targets, &values).await?;

    let mut total = Scheduled::default();
    for Scheduled { scheduled, left, reason } in
        targets.into_values().map(|target| target.cursor.result)
    {
        total.scheduled += scheduled;
        total.left += left;
        total.reason = total.reason.or(reason);
    }
    Ok(total)
}

async fn send_batch(
    context: &Context,
    plan: &Plan,
    targets: &mut BTreeMap<String, Target>,
    values: &[(i64, Vec<u8>)],
) -> Result<(), Interruption> {
    let mut messages: BTreeMap<&str, Vec<Message<'_>>> = BTreeMap::new();
    for (offset, value) in values {
        let Some(Entry { due_ms, broker, record: Some(record), .. }) = Entry::decode(value) else {
            continue;
        };
        // The definition may have changed since the message was held.
        if let Some(to) = plan.get(&feeds::key(&source_queue(broker, &record)))
            && selection::has_message(context, &record)
        {
            let message = Message { offset: *offset, due_ms, source_broker: broker, record, to };
            messages.entry(&to.broker).or_default().push(message);
        }
    }

    for (broker, target) in targets {
        let mut messages = messages.remove(broker.as_str()).unwrap_or_default();
        messages.retain(|message| message.offset >= target.cursor.next);
        match target.delays {
            Some(_) => target.send_to_stock(context, &messages).await?,
            None => target.append_all(context, &messages).await?,
        }
    }
    Ok(())
}

impl Target {
    async fn open(context: &Context, broker: &str) -> worker::Result<Self> {
        let describe = |failed| context.target.describe(&failed);
        let kind = context.target.kind(broker).await.map_err(describe)?;
        let (table, delays) = if kind.stores_copies {
            (context.target_table(broker), None)
        } else {
            let levels = feeds::levels(&context.target, broker).await.map_err(describe)?;
            (context.home.clone(), Some(Delays { version: kind.version, levels }))
        };

        table.ensure().await?;
        let key = plan::key(context.mirror.restarts, &format!("cursor/{broker}"));
        let row = table.read(&key).await?;
        let cursor = row.as_ref().map(|row| serde_json::from_slice(&row.value)).transpose();
        let cursor = cursor
            .map_err(|error| format!("the key `{key}` is invalid: {error}"))?
            .unwrap_or_default();
        Ok(Self { table, key, cursor, offset: row.map(|row| row.offset), delays })
    }

    /// Appends the messages together. If the broker refuses one of them, they are appended one by
    /// one.
    async fn append_all(
        &mut self,
        context: &Context,
        messages: &[Message<'_>],
    ) -> Result<(), Interruption> {
        if messages.is_empty() || self.append(context, messages).await?.is_none() {
            return Ok(());
        }

        for message in messages {
            if let Some(failed) = self.append(context, std::slice::from_ref(message)).await? {
                let mut cursor = self.cursor.clone();
                cursor.give_up(message.offset, &message.to.topic, &failed);
                self.store(cursor).await?;
            }
        }
        Ok(())
    }

    /// Returns the refusal if the broker can never store one of the messages.
    async fn append(
        &mut self,
        context: &Context,
        messages: &[Message<'_>],
    ) -> Result<Option<Failed>, Interruption> {
        let mut cursor = self.cursor.clone();
        for message in messages {
            cursor.accept(message.offset);
        }
        let value = serde_json::to_vec(&cursor).map_err(|error| error.to_string())?;

        // Applications and the SDK read the delivery time from this property.
        let all: Vec<_> = messages
            .iter()
            .map(|message| message.properties(context, Delay::Until(message.due_ms)))
            .collect();
        let copies = messages.iter().zip(&all).map(|(message, properties)| {
            let mut copy =
                CopyEntry::of(&message.record, &message.to.topic, message.to.queue, properties);
            copy.message.sys_flag = kept_sys_flag(message.record.sys_flag);
            CopyEntry { due_ms: Some(message.due_ms), ..copy }
        });
        let copies = Vec::from_iter(copies);

        let Table { site, stored, .. } = &*self.table;
        let commit = Commit {
            output: Output::Copies(&copies),
            ..Commit::new(&self.key, self.offset, &value)
        };
        match stored.commit(&*site.backend()?, commit).await {
            Ok(committed) => {
                self.cursor = cursor;
                self.offset = Some(committed.offset);
                Ok(None)
            }
            Err(error) if error.outcome == Outcome::Conflict => Err(Interruption::Conflict),
            Err(error) => match FINAL.into_iter().find_map(|code| error.refusal(code)) {
                Some(failed) => Ok(Some(failed.clone())),
                None => Err(format!(
                    "cannot schedule delayed messages on the broker `{}`: {error}",
                    stored.broker
                )
                .into()),
            },
        }
    }

    async fn send_to_stock(
        &mut self,
        context: &Context,
        messages: &[Message<'_>],
    ) -> Result<(), Interruption> {
        for messages in messages.chunks(STOCK_SENDS_MAX) {
            let Some(delays) = &self.delays else { break };
            let mut sends = Vec::new();
            for message in messages {
                let Message { record, due_ms, to, .. } = message;
                let properties = move |delay| message.properties(context, delay);
                sends.push(stock::schedule(
                    &context.target,
                    delays,
                    record,
                    *due_ms,
                    to,
                    properties,
                ));
            }

            let mut cursor = self.cursor.clone();
            let mut failure = None;
            for (message, outcome) in messages.iter().zip(join_all(sends).await) {
                if let Err(failed) = cursor.record(message.offset, &message.to.topic, outcome) {
                    failure = Some(context.target.describe(&failed));
                    break;
                }
            }

            self.store(cursor).await?;
            failure.map_or(Ok(()), Err)?;
        }
        Ok(())
    }

    async fn store(&mut self, cursor: Cursor) -> Result<(), Interruption> {
        let value = serde_json::to_vec(&cursor).map_err(|error| error.to_string())?;
        let offset = self.table.write(&self.key, self.offset, &value).await?;
        self.offset = Some(offset.ok_or(Interruption::Conflict)?);
        self.cursor = cursor;
        Ok(())
    }
}

impl Message<'_> {
    fn properties(&self, context: &Context, delay: Delay) -> Vec<u8> {
        let original =
            original_topic(&self.record).and_then(|topic| context.source.short_name(topic));
        let original = original.map(|topic| context.target.full_name(&topic));
        let from = (context.source.name(), self.source_broker);
        scheduled_properties(&self.record, from, (&self.to.topic, original.as_deref()), delay)
    }
}
