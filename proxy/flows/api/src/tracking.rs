//! The history of a stored message in flows, and their dead letters, for the message browser.

use bytes::Bytes;
use events::rule::Start;
use flow::SourceKind;
use flow::api::{DeadLetter, FlowRedrive};
use flow_runner::{Error, Settlement};
use protocol::flows::{DEAD_PREFIX, dead_letter_topic};
use protocol::record::Record;

use crate::problem::refusal;
use crate::service::Flows;

/// The number of a flow's dead letters among which a trace looks for a message.
const DEAD_LETTERS_MAX: usize = 1000;

/// The state of a message in one flow.
#[derive(Debug, Clone)]
pub enum FlowTrace {
    /// The filter of the source skips the message.
    Filtered,
    /// The flow must first read this many messages of the queue, if that is known.
    Waiting(Option<i64>),
    Processed,
    /// The flow is past the message, but may have started after it, or has too many dead letters to look for it.
    Read,
    Dead(Box<DeadLetter>),
}

impl Flows {
    /// The names of the flows that this proxy could compile, each with the consumer group that shows its positions.
    pub fn names(&self) -> Vec<(String, String)> {
        let entries = self.catalog.entries();
        let compiled = entries.iter().filter_map(|(name, entry)| Some((name, entry.flow().ok()?)));
        compiled
            .map(|(name, flow)| (name.clone(), flow_runner::consumer_group(&flow.plan)))
            .collect()
    }

    /// The topics that a flow reads, including those of its buses and lookups; `None` if one of them is unknown.
    pub fn source_topics(&self, name: &str) -> Option<Vec<String>> {
        let entries = self.catalog.entries();
        let plan = &entries.get(name)?.compiled.as_ref().ok()?.plan;
        let topic = |name: &String| match plan.source().kind {
            SourceKind::Bus => self.definitions.bus_topic(name),
            _ => Some(name.clone()),
        };
        let lookups = plan.lookup_topics().into_iter().map(|it| Some(it.stored().to_owned()));
        plan.source().names.iter().map(topic).chain(lookups).collect()
    }

    /// The flow whose dead letters, state, shuffle or outbox a topic holds.
    pub fn owner_of(&self, topic: &str) -> Option<String> {
        // Names have the form `FLOW_KIND_ID` or `FLOW_KIND_ID_…`, except those for dead letters.
        let id = topic.split('_').nth(2).filter(|_| !topic.starts_with(DEAD_PREFIX));
        let entries = self.catalog.entries();
        let owner = entries.iter().find(|(name, entry)| match id {
            Some(id) => entry.compiled.as_ref().is_ok_and(|flow| flow.identity.id == id),
            None => dead_letter_topic(name) == topic,
        });
        owner.map(|(name, _)| name.clone())
    }

    /// Traces a message that is stored on `broker`; `None` if the flow does not read its topic. `record` borrows from `body`.
    pub async fn trace(
        &self,
        name: &str,
        broker: &str,
        record: &Record<'_>,
        body: &Bytes,
    ) -> Result<Option<FlowTrace>, Error> {
        let entries = self.catalog.entries();
        let Some(flow) = entries.get(name).and_then(|entry| entry.flow().ok()) else {
            return Ok(None);
        };
        match self.runner.selects(&flow.plan, record, body) {
            None => return Ok(None),
            Some(false) => return Ok(Some(FlowTrace::Filtered)),
            Some(true) => {}
        }
        let Record { topic, queue_id, queue_offset, .. } = *record;
        let origin = self.runner.origin(topic, queue_id).await;
        let broker = origin.as_deref().unwrap_or(broker);
        let status = self.runner.status(flow).await;
        let mut positions = status.tasks.iter().flat_map(|task| &task.positions);
        let next =
            positions.find(|it| (&*it.topic, &*it.broker, it.queue) == (topic, broker, queue_id));
        let next = next.map(|position| position.offset);
        if next <= Some(queue_offset) {
            return Ok(Some(FlowTrace::Waiting(next.map(|next| queue_offset - next))));
        }
        let (letters, total) = self.runner.dead_letters(flow, DEAD_LETTERS_MAX).await?;
        let position = format!("{topic}/{broker}/{queue_id}/{queue_offset}");
        let listed = letters.len();
        let dead = letters.into_iter().find(|it| it.failure.position.as_ref() == Some(&position));
        let start_ms = match flow.identity.reset_to.unwrap_or_else(|| flow.plan.source().start) {
            Start::Earliest => 0,
            Start::Latest => flow.identity.started_ms,
            Start::Timestamp(at_ms) => at_ms,
        };
        Ok(Some(match dead {
            Some(letter) => FlowTrace::Dead(Box::new(letter)),
            None if total > listed as u64 || record.store_timestamp < start_ms => FlowTrace::Read,
            None => FlowTrace::Processed,
        }))
    }

    /// Redrives or purges dead letters of a flow. A dry run of a redrive names the data that it would overwrite.
    pub async fn settle(&self, name: &str, request: Settlement) -> api::Result<FlowRedrive> {
        let entry = self.catalog.entry(name)?;
        let names_losses = request.dry_run && !request.purges;
        let mut result = self.runner.settle(entry.flow()?, request).await.map_err(refusal)?;
        if names_losses && result.redriven > 0 {
            let loss = |name| format!("any newer changes of the same rows in the target `{name}`");
            result.losses = copies(&entry.flow()?.plan).map(loss).collect();
        }
        Ok(result)
    }

    /// The oldest dead letters of a flow that have not been redriven, and the number of all of these. `None` if the flow
    /// does not exist.
    pub async fn dead_letters(
        &self,
        name: &str,
        count: usize,
    ) -> Option<Result<(Vec<DeadLetter>, u64), Error>> {
        let flow = self.catalog.entries().get(name)?.compiled.clone();
        Some(match flow {
            Ok(flow) => self.runner.dead_letters(&flow, count).await,
            Err(reason) => Err(Error::Unavailable(reason)),
        })
    }
}

/// The names of the targets that apply change events to a copy of a table.
pub(crate) fn copies(plan: &flow::Plan) -> impl Iterator<Item = &str> {
    let targets = plan.targets().iter().map(|it| &it.target);
    targets.filter(|it| flow::is_copy(it)).map(|it| it.name.as_str())
}
