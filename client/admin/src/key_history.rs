//! Answers where the messages of a key are in all topics, and who has consumed them.

use futures_util::{StreamExt as _, stream};
use protocol::body::HeldMessage;
use protocol::internal;

use crate::error::Error;
use crate::figures::{Effort, MessageMatch};
use crate::handle::{Admin, Partial};
use crate::hazard::listed;
use crate::locate::Position;
use crate::trace::GroupTrace;

/// The messages that are traced at the same time.
const TRACES_IN_FLIGHT: usize = 4;

/// The messages with one key or id.
#[derive(Debug, Default)]
pub struct KeyHistory {
    /// The messages in topics, the oldest first, each with its state in the groups of its topic.
    pub stored: Vec<(MessageMatch, Vec<GroupTrace>)>,
    /// The delayed and transactional messages that have not entered their topics.
    pub held: Vec<HeldMessage>,
}

impl Admin {
    /// Finds the newest `limit` messages that have `key` as a key or as their id.
    pub async fn key_history(&self, key: &str, limit: usize) -> Result<Partial<KeyHistory>, Error> {
        let topics = self.topics().await?;
        let names = topics.iter().map(|topic| topic.name.as_str());
        let names = Vec::from_iter(names.filter(|name| internal::contents(name).is_none()));

        // A message that enters its topic between the two searches is found by the second.
        let mut held = self.all_held_messages(key).await;
        let mut found =
            self.match_messages(key, &names, (usize::MAX, Effort::THOROUGH), &[]).await?;
        held.retain(|it| {
            !found.messages.iter().any(|stored| (&stored.topic, &stored.id) == (&it.topic, &it.id))
        });

        let mut history = Partial::<KeyHistory>::default();
        if found.messages.len().max(held.len()) > limit {
            history.warnings.push(format!(
                "only the newest {limit} messages are shown; raise --limit for more"
            ));
        }
        found.messages.truncate(limit);
        held.truncate(limit);
        history.value.held = held;

        for missing in found.missing {
            history
                .warnings
                .push(format!("{} was not searched: {}", missing.broker, missing.error));
            history.errors.push(missing.into());
        }
        if !found.topics_partly_searched.is_empty() {
            let topics = listed(&Vec::from_iter(found.topics_partly_searched), ", ");
            history.warnings.push(format!(
                "these topics were not searched completely; name one to search it: {topics}"
            ));
        }

        let mut traces = Vec::new();
        for message in found.messages.iter().rev() {
            traces.push(Box::pin(self.trace_match(message)));
        }
        let traces: Vec<_> = stream::iter(traces).buffered(TRACES_IN_FLIGHT).collect().await;
        for (message, trace) in found.messages.into_iter().rev().zip(traces) {
            let trace = trace.unwrap_or_else(|error| Partial {
                warnings: vec![format!("the consumers of {} are unknown: {error}", message.id)],
                ..Partial::default()
            });
            history.warnings.extend(trace.warnings);
            history.value.stored.push((message, trace.value));
        }
        Ok(history)
    }

    async fn trace_match(&self, message: &MessageMatch) -> Result<Partial<Vec<GroupTrace>>, Error> {
        let position =
            Position { broker: &message.broker, queue: message.queue, offset: message.offset };
        let located = self.locate_message(&message.topic, &position.to_string()).await?;
        self.trace_groups(&located, &|_| true).await
    }
}
