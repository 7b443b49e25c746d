//! The consumers of a group that pops, and the check that an acknowledged message never returns.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, Result};
use backend::handle::{Handle, HandleFields, Retry};
use backend::{PopResult, Reason};
use protocol::header::pop::PopMessage;
use rand::seq::IndexedRandom as _;
use remoting::process::Shutdown;
use tokio::time::sleep;
use tracing::debug;
use worker::topics;

use crate::cluster::Site;
use crate::ledger::{Guarantee, Order};
use crate::operator::command;
use crate::traffic::{self, SOURCE};
use crate::verdict;
use crate::world::World;

const POLL: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(8);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const INVISIBLE_MS_MAX: i64 = 20_000;

#[derive(Debug)]
pub(crate) struct PopGroup {
    name: &'static str,
    is_ordered: bool,
    /// The first confirmed acknowledgement of each order, by its number.
    acks: RefCell<BTreeMap<usize, Ack>>,
}

#[derive(Debug)]
struct Ack {
    site: &'static str,
    broker: String,
    at: Duration,
}

/// A popped order with its receipt handle.
struct Delivery {
    number: usize,
    handle: String,
}

impl PopGroup {
    /// Creates the group at the first site. It must process every order.
    pub(crate) async fn create(world: &World, name: &'static str, guarantee: Guarantee) -> Self {
        command(world.east(), &format!("group create {name}")).await;
        world.ledger.expect(name, guarantee);
        Self { name, is_ordered: guarantee.is_ordered, acks: RefCell::default() }
    }

    /// Allows the orders that were acknowledged so far to return.
    pub(crate) fn allow_repeats(&self) {
        self.acks.borrow_mut().clear();
    }

    /// Pops once from a random broker group, and processes the messages.
    pub(crate) async fn consume(&self, world: &World, site: &Site) {
        let round = async {
            for delivery in self.pop(world, site).await? {
                // After a failure, an ordered consumer leaves the rest of its batch.
                if !self.process(world, site, &delivery).await? && self.is_ordered {
                    break;
                }
            }
            anyhow::Ok(())
        };
        if let Err(error) = round.await {
            debug!("`{}` cannot consume: {error:#}", self.name);
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn pop(&self, world: &World, site: &Site) -> Result<Vec<Delivery>> {
        let queues = traffic::queues(site, SOURCE).await;
        let broker = &queues.choose(&mut rand::rng()).context("the topic has no queue")?.broker;
        let request = PopMessage {
            max_msg_nums: rand::random_range(1..=16),
            invisible_time: rand::random_range(5000..INVISIBLE_MS_MAX),
            poll_time: POLL.as_millis().try_into()?,
            order: Some(self.is_ordered),
            ..PopMessage::plain(self.name, SOURCE)
        };

        let started = simulated_os::now();
        let popped = site.backend.pop(broker, &request, TIMEOUT, &Shutdown::new()).await?;
        let PopResult::Found(popped) = popped else { return Ok(Vec::new()) };

        let mut deliveries = Vec::new();
        for record in popped.records.iter().flat_map(|records| topics::decode(records)) {
            let Order { number, .. } = traffic::parse(record.body);
            let place = format!("{}/{broker}/{}", site.name, record.queue_id);
            debug!("`{}` pops {number} from {place} at {}", self.name, record.queue_offset);
            self.check_unacknowledged(world, number, started);

            let fields = HandleFields {
                start_offset: record.queue_offset,
                pop_time_ms: popped.header.pop_time,
                invisible_ms: popped.header.invisible_time,
                revive_queue_id: popped.header.revive_qid,
                retry: Retry::No,
                broker,
                queue_id: record.queue_id,
                offset: record.queue_offset,
            };
            deliveries.push(Delivery { number, handle: fields.handle(record.physical_offset) });
        }
        Ok(deliveries)
    }

    /// Only a new master may lack an acknowledgement that was confirmed before the pop began.
    fn check_unacknowledged(&self, world: &World, number: usize, popped_at: Duration) {
        let mut acks = self.acks.borrow_mut();
        let Some(Ack { site, broker, at }) = acks.get(&number).filter(|ack| ack.at < popped_at)
        else {
            return;
        };

        if !world.cluster.may_have_failed_over(site, broker, *at) {
            let name = self.name;
            verdict::fail(format!(
                "`{name}` has popped {number}, which it acknowledged at {site}/{broker} at {at:.3?}"
            ));
        }
        acks.remove(&number);
    }

    /// Returns whether the message was acknowledged.
    async fn process(&self, world: &World, site: &Site, delivery: &Delivery) -> Result<bool> {
        let Delivery { number, handle } = delivery;
        let handle = Handle::parse(handle)?;
        let misbehaves = |one_in| !world.ending.is_cancelled() && rand::random_ratio(1, one_in);

        if misbehaves(20) {
            return Ok(false);
        }
        if misbehaves(20) {
            let delay_ms = rand::random_range(1000..INVISIBLE_MS_MAX);
            let backend = &site.backend;
            backend
                .change_invisible_time(self.name, SOURCE, &handle, delay_ms, Reason::Tried)
                .await?;
            return Ok(false);
        }
        if misbehaves(100) {
            // Another consumer may get the message meanwhile, which makes this handle stale.
            sleep(Duration::from_secs(rand::random_range(1..30))).await;
        }

        world.ledger.arrive(self.name, *number);
        for outcome in site.backend.ack(handle.broker, self.name, SOURCE, &[handle]).await {
            outcome?;
        }
        let ack =
            Ack { site: site.name, broker: handle.broker.to_owned(), at: simulated_os::now() };
        self.acks.borrow_mut().entry(*number).or_insert(ack);
        Ok(true)
    }
}
