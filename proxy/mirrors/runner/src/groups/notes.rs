//! The sentences that tell how many messages a group would skip or repeat after a switch.

use std::collections::BTreeSet;

use admin::text::counted;

/// The number of topics that a sentence names.
const TOPICS_MAX: usize = 3;

/// A number of messages, and the topics that contribute to it.
#[derive(Debug, Default)]
pub(super) struct Count<'a> {
    messages: i64,
    topics: BTreeSet<&'a str>,
}

/// The differences between the two sites for one group.
#[derive(Debug, Default)]
pub(super) struct Differences<'a> {
    /// The messages that only the target has passed.
    pub(super) ahead: Count<'a>,
    /// The messages of the ledgers that the target lacks.
    pub(super) acknowledged: Count<'a>,
    pub(super) waiting: Count<'a>,
    /// The delivered messages in topics whose ledgers the source does not show.
    pub(super) delivered: Count<'a>,
    /// The passed copies behind a foreign message.
    pub(super) blocked: Count<'a>,
}

impl<'a> Count<'a> {
    pub(super) fn add(&mut self, topic: &'a str, messages: i64) {
        if messages > 0 {
            self.messages += messages;
            self.topics.insert(topic);
        }
    }

    /// Returns a text such as "2 messages of `orders`", unless the number is 0.
    pub(super) fn text(&self) -> Option<String> {
        let names: Vec<_> =
            self.topics.iter().take(TOPICS_MAX).map(|topic| format!("`{topic}`")).collect();
        let more = match self.topics.len() - names.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let messages = counted(self.messages, "message");
        (self.messages > 0).then(|| format!("{messages} of {}{more}", names.join(", ")))
    }
}

impl Differences<'_> {
    pub(super) fn is_ahead(&self) -> bool {
        self.ahead.messages > 0
    }

    pub(super) fn sentences(&self) -> impl Iterator<Item = String> {
        let ahead = self.ahead.text().map(|messages| {
            format!(
                "The target is ahead by {messages}, which the group skips after a switch. It was \
                 reset or created again at the source, or has consumed at the target. To receive \
                 these messages, reset it at the target."
            )
        });
        let acknowledged = self.acknowledged.text().map(|messages| {
            format!(
                "The target lacks the pop state, so a switch repeats {messages} that the group \
                 has acknowledged."
            )
        });
        let waiting = self.waiting.text().map(|messages| {
            format!(
                "Without the pop state, the invisible time and the count of attempts are lost for \
                 {messages}."
            )
        });
        let delivered = self.delivered.text().map(|messages| {
            format!(
                "The pop state at the source cannot be copied, so a switch repeats up to \
                 {messages}."
            )
        });
        let blocked = self.blocked.text().map(|messages| {
            format!(
                "An offset stays before a message at the target that the group has not passed at \
                 the source, so a switch repeats up to {messages}."
            )
        });

        [ahead, acknowledged, waiting, delivered, blocked].into_iter().flatten()
    }
}
