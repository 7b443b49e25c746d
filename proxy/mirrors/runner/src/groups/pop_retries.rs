//! Hands the copied retries of a group that popped from RocketMQ to that group at a FerroMQ target.
//!
//! RocketMQ keeps them in `%RETRY%GROUP_TOPIC`, and FerroMQ delivers only from `%RETRY%GROUP`. They
//! are moved when the group consumes at the target, or at a switch. Until then, the translated
//! offset shows which of them are still open.

use backend::append::CopyEntry;
use mirror::rewrite;
use protocol::header::topic::{CreateTopic, GetTopicConfig};
use protocol::name::retry_topic;
use protocol::properties::{self, name};
use worker::{Commit, Outcome, Output, Queue, topics};

use super::round::Round;
use super::{reader, target};

const BATCH_MESSAGES: i64 = 32;

/// A copied pop retry queue, and a queue of the topic whose retries it contains. Both are at the
/// target.
#[derive(Debug)]
pub(super) struct PopRetries {
    pub(super) retries: Queue,
    pub(super) original: Queue,
}

impl PopRetries {
    /// Moves the retries behind the group's offset. A cursor in the same append makes sure that
    /// each is moved once.
    pub(super) async fn hand_over(&self, round: &Round<'_>, group: &str) -> worker::Result<()> {
        let site = &round.context.target;
        let broker = &self.original.broker;
        if !site.kind(broker).await.map_err(|it| round.context.target.describe(&it))?.stores_copies
        {
            return Ok(());
        }
        let table = round.context.target_table(broker);
        let key = format!("handed/{}/{}", self.retries.topic, self.retries.text());
        loop {
            let row = table.read(&key).await?;
            let handed = row.as_ref().and_then(|it| str::from_utf8(&it.value).ok()?.parse().ok());
            let committed = target::current(round, group, &self.retries).await?;
            if let Some(handed) = handed.filter(|it| Some(*it) > committed) {
                // A broker that starts moves the retries behind this offset itself.
                target::commit(round, group, &self.retries, handed).await?;
            }
            let offset = handed.max(committed).unwrap_or(0);
            let pulled = reader::pull(site, &self.retries, offset, BATCH_MESSAGES).await;
            let Ok(records) = pulled.map_err(|it| round.context.target.describe(&it))? else {
                return Ok(());
            };
            let Some(last) = topics::decode(&records).last().map(|it| it.queue_offset) else {
                return Ok(());
            };
            let next = (last + 1).to_string();
            let cursor = Commit::new(&key, row.map(|it| it.offset), next.as_bytes());
            table.ensure().await?;
            self.store(round, group, &records, cursor).await?;
        }
    }

    async fn store(
        &self,
        round: &Round<'_>,
        group: &str,
        records: &[u8],
        cursor: Commit<'_>,
    ) -> worker::Result<()> {
        let site = &round.context.target;
        let broker = &self.original.broker;
        let topic = site.full_name(&retry_topic(group));
        if site.ask(broker, &GetTopicConfig { topic: topic.clone() }).await.is_err() {
            let created = site.ask(broker, &CreateTopic::plain(&topic, 1)).await;
            created.map_err(|it| round.context.target.describe(&it))?;
        }
        let mut retries = Vec::new();
        for record in topics::decode(records) {
            let mut kept = Vec::new();
            rewrite::keep_properties(&record, None, &mut kept);
            properties::set(&mut kept, name::RETRY_TOPIC, self.original.topic.as_bytes());
            retries.push((record, kept));
        }
        let copies: Vec<_> =
            retries.iter().map(|(it, kept)| CopyEntry::of(it, &topic, 0, kept)).collect();
        let table = round.context.target_table(broker);
        let output = Output::Copies(&copies);
        match table.stored.commit(&*site.backend()?, Commit { output, ..cursor }).await {
            Err(error) if error.outcome != Outcome::Conflict => {
                Err(format!("cannot store retries in `{topic}`: {error}").into())
            }
            _ => Ok(()),
        }
    }
}
