//! Producers that follow the route and record which messages, batches and groups were acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use integration_tests::ask;
use integration_tests::demo::master_address;
use integration_tests::groups::{self, Counter};
use integration_tests::wire::{Wire, success};
use protocol::header::send::SendMessageReply;
use protocol::kafka::batch::Record;
use remoting::clock;

use crate::kafka::{Producer, Proxies, is_temporary};

const SENDS_IN_FLIGHT: usize = 4;
const KAFKA_BATCH_RECORDS: usize = 5;
const BODY_BYTES: usize = 300;
const BATCH_PAUSE: Duration = Duration::from_millis(5);
const GROUP_PAUSE: Duration = Duration::from_millis(20);
const FAILURE_PAUSE: Duration = Duration::from_millis(100);
const ROUTE_LIFETIME: Duration = Duration::from_millis(500);
/// Longer than `slaveTimeout`.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// The queue offset of each acknowledged message, by its number.
pub(crate) type Acknowledged = BTreeMap<u64, i64>;

/// The state that the producer shares with the round. Messages are numbered from 1.
#[derive(Debug, Default)]
pub(crate) struct Load {
    last_sent: AtomicU64,
    last_acknowledged: AtomicU64,
    last_acknowledged_record: AtomicU64,
    stopped: AtomicBool,
}

impl Load {
    /// Sends until [`Load::stop`], and never repeats a message.
    pub(crate) fn run(&self, nameserver: SocketAddr, topic: &str) -> Acknowledged {
        let mut acknowledged = Acknowledged::new();
        while !self.stopped.load(Ordering::SeqCst) {
            if self.send_by_one_route(nameserver, topic, &mut acknowledged).is_err() {
                std::thread::sleep(FAILURE_PAUSE);
            }
        }
        acknowledged
    }

    /// Sends batches and conditional groups until [`Load::stop`]. Returns the numbers of the acknowledged ones.
    pub(crate) fn run_groups(&self, nameserver: SocketAddr, topic: &str) -> BTreeSet<u64> {
        let mut acknowledged = BTreeSet::new();
        while !self.stopped.load(Ordering::SeqCst) {
            if self.append_by_one_route(nameserver, topic, &mut acknowledged).is_err() {
                std::thread::sleep(FAILURE_PAUSE);
            }
        }
        acknowledged
    }

    /// Sends compressed batches of an idempotent Kafka producer to the queue of [`Load::run`], until
    /// [`Load::stop`]. It repeats a batch after a temporary error, through the next broker.
    pub(crate) fn run_kafka(&self, brokers: Vec<SocketAddr>, topic: &str) -> Acknowledged {
        let mut acknowledged = Acknowledged::new();
        let mut brokers = Proxies::new(brokers, None, SEND_TIMEOUT);
        let mut producer = Producer::new(topic, None);
        let mut numbers = Vec::new();
        while !self.stopped.load(Ordering::SeqCst) {
            if numbers.is_empty() {
                numbers.extend((0..KAFKA_BATCH_RECORDS).map(|_| self.next_number()));
            }
            let records = Vec::from_iter(numbers.iter().map(|number| Record {
                value: Some(format!("{number:<BODY_BYTES$}").into()),
                ..Record::default()
            }));

            match producer.send(&mut brokers, 0, &records) {
                Ok(offset) => {
                    self.last_acknowledged_record.fetch_max(numbers[0], Ordering::SeqCst);
                    let offsets = offset.into_iter().flat_map(|first| first..);
                    acknowledged.extend(numbers.drain(..).zip(offsets));
                    std::thread::sleep(GROUP_PAUSE);
                    continue;
                }
                Err(error) if is_temporary(&error) => brokers.disconnect(),
                // The cut has taken confirmed batches. The round decides whether it may.
                Err(_) => {
                    producer = Producer::new(topic, None);
                    numbers.clear();
                }
            }
            std::thread::sleep(FAILURE_PAUSE);
        }
        acknowledged
    }

    pub(crate) fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
    }

    pub(crate) fn last_sent(&self) -> u64 {
        self.last_sent.load(Ordering::SeqCst)
    }

    /// Whether a message with a higher number than this was acknowledged.
    pub(crate) fn succeeded_after(&self, number: u64) -> bool {
        self.last_acknowledged.load(Ordering::SeqCst) > number
    }

    /// The same for the records of the Kafka producer.
    pub(crate) fn kafka_succeeded_after(&self, number: u64) -> bool {
        self.last_acknowledged_record.load(Ordering::SeqCst) > number
    }

    fn next_number(&self) -> u64 {
        self.last_sent.fetch_add(1, Ordering::SeqCst) + 1
    }

    fn append_by_one_route(
        &self,
        nameserver: SocketAddr,
        topic: &str,
        acknowledged: &mut BTreeSet<u64>,
    ) -> Result<()> {
        let mut wire = Wire::connect(master_address(nameserver)?)?;
        wire.stream.set_read_timeout(Some(SEND_TIMEOUT))?;
        let connected = clock::instant();
        let mut counter = Counter::read(&mut wire, topic)?;
        while connected.elapsed() < ROUTE_LIFETIME && !self.stopped.load(Ordering::SeqCst) {
            let number = self.next_number();
            counter.append(&mut wire, topic, number)?;
            acknowledged.insert(number);
            let number = self.next_number();
            groups::send_batch(&mut wire, topic, number)?;
            acknowledged.insert(number);
            std::thread::sleep(GROUP_PAUSE);
        }
        Ok(())
    }

    fn send_by_one_route(
        &self,
        nameserver: SocketAddr,
        topic: &str,
        acknowledged: &mut Acknowledged,
    ) -> Result<()> {
        let mut wire = Wire::connect(master_address(nameserver)?)?;
        wire.stream.set_read_timeout(Some(SEND_TIMEOUT))?;
        let connected = clock::instant();
        while connected.elapsed() < ROUTE_LIFETIME && !self.stopped.load(Ordering::SeqCst) {
            let mut numbers = BTreeMap::new();
            for _ in 0..SENDS_IN_FLIGHT {
                let number = self.next_number();
                let body = format!("{number:<BODY_BYTES$}");
                numbers.insert(wire.push(ask::plain_send(topic, 0, body.as_bytes())), number);
            }
            wire.flush()?;
            let mut outcome = Ok(());
            while !numbers.is_empty() {
                let reply = wire.receive()?;
                let number = numbers.remove(&reply.opaque).context("a reply has no request")?;
                match success(0, reply) {
                    Ok(reply) => {
                        let reply: SendMessageReply = reply.fields.read()?;
                        acknowledged.insert(number, reply.queue_offset);
                        self.last_acknowledged.fetch_max(number, Ordering::SeqCst);
                    }
                    Err(refused) => outcome = Err(refused),
                }
            }
            outcome?;
            std::thread::sleep(BATCH_PAUSE);
        }
        Ok(())
    }
}

/// The number of the message with this body. Of a batch or a group, only the last message has a number.
pub(crate) fn number_of(body: &[u8]) -> Option<u64> {
    std::str::from_utf8(body.trim_ascii_end()).ok()?.parse().ok()
}
