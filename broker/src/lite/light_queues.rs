//! Light queues (LMQ), of which lite topics are made: how many there are, and may be.

use parking_lot::Mutex;
use protocol::light;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::Store;

use crate::config::Config;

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

/// Light queues that have messages, and when they were counted; those that came since are added.
#[derive(Debug, Default)]
pub struct Quota(Mutex<(usize, i64)>);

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
        let new =
            light::named(topic, names).unwrap_or_default().iter().filter(|it| is_new(it)).count();
        if new == 0 {
            return Ok(());
        }
        let now_ms = clock::now_ms();
        let mut known = self.0.lock();
        if !(0..COUNT_HOLDS_MS).contains(&(now_ms - known.1)) {
            *known = (count(store), now_ms);
        }
        if known.0 + new > max {
            let remark = format!(
                "[LMQ_CONSUME_QUEUE_NUM_EXCEEDED]lmq consume queue num exceeded: there are {} of {max} \
             (maxLmqConsumeQueueNum)",
                known.0
            );
            return Err(Refusal::new(ReplyCode::LmqQuotaExceeded, remark));
        }
        known.0 += new;
        Ok(())
    }
}
