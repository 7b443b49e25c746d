//! The partitions of one topic, and the queue of a key among them.

use std::sync::Arc;
use std::time::Duration;

use protocol::kafka::TopicRecord;
use protocol::kafka::placement::{Doubt, Partitions};
use protocol::reply::ReplyCode;
use remoting::pool::Failed;

use crate::calls::{Entry, refused};
use crate::route::Route;

/// How long a partition table is used. No broker refuses a message for the old partition of a key,
/// so only a new lookup finds added partitions.
pub const TABLE_PERIOD: Duration = Duration::from_secs(1);

/// The route of a topic, with the numbers that Kafka's clients have for its queues.
#[derive(Debug)]
pub struct PartitionTable {
    pub route: Arc<Route>,
    /// It is empty for a static topic, and before a Kafka client has used the topic.
    pub record: TopicRecord,
    pub partitions: Partitions,
    doubt: Option<Doubt>,
}

impl PartitionTable {
    pub(crate) fn new(route: Arc<Route>, record: TopicRecord, doubt: Option<Doubt>) -> Arc<Self> {
        let groups = route.brokers.iter().map(|holder| (&*holder.broker, holder.read_queues));
        let partitions = match route.leaders.len() {
            0 => Partitions::of_groups(record.clone(), groups),
            queues => Partitions::of_static(queues),
        };
        Arc::new(Self { route, record, partitions, doubt })
    }

    /// Fails unless the numbers of all partitions are certain. `is_known` tells whether the caller
    /// remembers the queues of a broker group that the route lacks.
    pub fn require_numbers(&self, is_known: impl Fn(&str) -> bool) -> Result<(), Failed> {
        let refusal = self.doubt.as_ref().and_then(|doubt| doubt.refusal(is_known));
        refusal.map_or(Ok(()), |(code, remark)| Err(refused(code, remark)))
    }

    /// The index into [`Route::brokers`] and the queue id for the key of a message, if it has one.
    /// Fails while that partition is down, because a key must not go to another.
    pub fn queue_of(&self, entry: &Entry) -> Result<Option<(usize, i32)>, Failed> {
        let Some((broker, queue_id)) = self.partitions.place(&entry.properties, &entry.body) else {
            return Ok(None);
        };
        self.require_numbers(|_| false)?;
        let broker = self.route.leader(queue_id).unwrap_or(broker);

        let Some(holder) = self.route.brokers.iter().position(|holder| holder.broker == broker)
        else {
            let remark = format!(
                "messages with this key must go to queue {queue_id} of a broker group that has no \
                 master; try again"
            );
            return Err(refused(ReplyCode::ServiceNotAvailable, remark));
        };
        Ok(Some((holder, queue_id)))
    }
}
