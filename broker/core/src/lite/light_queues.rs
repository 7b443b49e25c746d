//! Light queues (LMQ), of which lite topics are made: how many there are, and may be.

use std::collections::HashSet;

use broker_state::config::Config;
use parking_lot::Mutex;
use protocol::light;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::Store;

/// How long a count holds, as it means to look at every queue.
const COUNT_HOLDS_MS: i64 = 1000;

/// How many light queues have messages.
pub fn count(store: &Store) -> usize {
    let mut count = 0;
    store.each_light_queue(light::PREFIX, |_, _| {
        count += 1;
        true
    });
    count
}

/// Enforces the limit of light queues.
#[derive(Debug, Default)]
pub struct Quota(Mutex<Count>);

#[derive(Debug, Default)]
struct Count {
    /// The light queues that had messages at the time `at_ms`.
    queues: usize,
    at_ms: i64,
    /// The queues that were admitted since then. Several messages may name one before the first of them is stored.
    admitted: HashSet<String>,
}

impl Quota {
    /// Refuses a message that would make a light queue where there are as many as are allowed.
    pub fn check(
        &self,
        store: &Store,
        config: &Config,
        topic: &str,
        names: &[u8],
    ) -> Result<(), Refusal> {
        let Some(max) = config.light_queues_max.filter(|_| config.light_queues) else {
            return Ok(());
        };
        let is_new = |name: &&str| {
            let queue = store.find_queue(name, light::QUEUE_ID);
            queue.is_none_or(|queue| store.max_offset(queue) == 0)
        };
        // What is no light queue is refused where the message is stored.
        let mut new = light::named(topic, names).unwrap_or_default();
        new.retain(is_new);
        if new.is_empty() {
            return Ok(());
        }
        let now_ms = clock::now_ms();
        let mut known = self.0.lock();
        if !(0..COUNT_HOLDS_MS).contains(&(now_ms - known.at_ms)) {
            *known = Count { queues: count(store), at_ms: now_ms, admitted: HashSet::new() };
        }
        new.retain(|name| !known.admitted.contains(*name));
        let present = known.queues + known.admitted.len();
        if present + new.len() > max {
            let remark = format!(
                "[LMQ_CONSUME_QUEUE_NUM_EXCEEDED]lmq consume queue num exceeded: there are {present} of {max} \
             (maxLmqConsumeQueueNum)"
            );
            return Err(Refusal::new(ReplyCode::LmqQuotaExceeded, remark));
        }
        known.admitted.extend(new.into_iter().map(str::to_owned));
        Ok(())
    }
}
