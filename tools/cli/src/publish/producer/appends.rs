//! Stores neighbouring messages for one broker with a group append, where a batch would end after a few of them.
//!
//! A batch has one queue and no delays. A group append is atomic too, so the stored messages are still the first ones.

use admin::cluster::BrokerQueue;
use protocol::append::GroupEntry;
use protocol::reply::ReplyCode;
use protocol::{dedup, name};
use remoting::clock;

use super::{BATCH_BYTES_MAX, Outgoing, Producer, Queue, is_unanswered};
use crate::terminal::notice;

pub(super) enum Appended {
    /// This many of the first messages are stored.
    Stored(usize),
    NotTried,
    /// Ordinary sends must take over. They wait for a broker, and find the message that it refuses.
    Failed,
}

impl Producer<'_> {
    /// Appends the first messages, if that stores more than the `batch` of them that one send would.
    pub(super) async fn append(&mut self, messages: &[Outgoing], batch: usize) -> Appended {
        let Ok(to) = self.locate(&messages[0]) else { return Appended::NotTried };
        if self.takes_appends.get(&to.address) == Some(&false) {
            return Appended::NotTried;
        }
        let entries = self.entries(&to, messages);
        if entries.len() <= batch || !self.may_append(&to).await {
            return Appended::NotTried;
        }

        let count = entries.len();
        match self.cluster.append(&to, &entries, clock::now_ms()).await {
            Ok(status) => {
                self.count_stored(&to, status, count);
                self.next += 1;
                return Appended::Stored(count);
            }
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => {
                self.takes_appends.insert(to.address, false);
            }
            Err(error) if is_unanswered(&error) => {
                notice(&format!(
                    "message {}: an attempt got no answer, so {count} messages may be stored twice",
                    self.sent + 1
                ));
            }
            Err(_) => {}
        }
        Appended::Failed
    }

    /// The first messages that can go to the broker of `to`.
    fn entries<'m>(&self, to: &'m BrokerQueue, messages: &'m [Outgoing]) -> Vec<GroupEntry<'m>> {
        let queues = Vec::from_iter(self.available.iter().filter(|it| it.address == to.address));
        let mut bytes = 0;
        let entry = |(index, message): (usize, &'m Outgoing)| {
            bytes += message.bytes();
            if !message.can_be_appended || bytes > BATCH_BYTES_MAX {
                return None;
            }
            let queue_id = match message.queue {
                Queue::Any => queues[(self.next + index).checked_rem(queues.len())?].queue.queue_id,
                _ => {
                    self.locate(message).ok().filter(|it| it.address == to.address)?.queue.queue_id
                }
            };
            Some(GroupEntry::plain(&to.queue.topic, queue_id, &message.body, &message.properties))
        };
        messages.iter().enumerate().map_while(entry).collect()
    }

    /// A group append creates no topic, takes no retries, and does not pass through a deduplication window.
    async fn may_append(&mut self, to: &BrokerQueue) -> bool {
        if self.is_new && !self.creators.contains(&to.address) {
            return false;
        }
        if let Some(known) = self.takes_appends.get(&to.address) {
            return *known;
        }

        let config = self.cluster.topic_config(&to.address, self.topic).await.ok().flatten();
        let may = !self.topic.starts_with(name::RETRY_PREFIX)
            && config.is_some_and(|config| !dedup::has_window(&config.attributes));
        self.takes_appends.insert(to.address.clone(), may);
        may
    }
}
