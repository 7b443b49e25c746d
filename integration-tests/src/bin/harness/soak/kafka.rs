//! The Kafka clients. Each producer has its own partition and repeats a request until it succeeds. RocketMQ's sends put
//! fillers between the batches of one partition.

use std::sync::Arc;
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use anyhow::{Result, ensure};
use integration_tests::ask;
use integration_tests::wire::success;
use protocol::kafka::batch::Record;
use remoting::clock;

use crate::kafka::{Producer, Proxies, is_temporary};
use crate::soak::direct::Master;
use crate::soak::ledger::Stamp;
use crate::soak::paths::{Body, PRODUCERS, Path, Run};
use crate::soak::site::{APPLICATION, NAMESERVERS, PROXIES, address};

/// Shorter than the longest freeze, so that a proxy can wake up with a request that another has answered.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(500);
const BATCH_RECORDS_MAX: usize = 3;
const FILLER: &[u8] = b"filler";

/// Starts all clients and returns the producers. The consumers run until the program ends.
pub(crate) fn start(run: &Arc<Run>) -> Vec<JoinHandle<()>> {
    let start = |path: Path, number: usize, work: fn(&mut Client) -> Result<()>| {
        let proxies =
            Proxies::new(PROXIES.map(address).to_vec(), Some(APPLICATION), REQUEST_TIMEOUT);
        let mut client = Client { run: run.clone(), path, number, proxies };
        spawn(move || {
            if let Err(error) = work(&mut client) {
                client.run.fail(format!("{path:?}: partition {number}: {error:#}"));
            }
        })
    };
    let mut producers = Vec::new();
    for path in Path::OF_KAFKA {
        for number in 0..PRODUCERS {
            start(path, number, Client::consume);
            producers.push(start(path, number, Client::produce));
        }
    }
    producers
}

struct Client {
    run: Arc<Run>,
    path: Path,
    /// The producer and its partition.
    number: usize,
    proxies: Proxies,
}

impl Client {
    fn produce(&mut self) -> Result<()> {
        let run = self.run.clone();
        let partition = self.number as i32;
        let id = (self.path == Path::KafkaTransaction).then(|| format!("producer-{partition}"));
        let mut producer = Producer::new(self.path.topic(), id.as_deref());
        let has_fillers = self.path == Path::Kafka && partition == 0;
        let mut master = Master::new(&run, "fillers".to_owned(), &NAMESERVERS, APPLICATION);
        let mut numbers = 1_u64..;
        for batch in (1_usize..).take_while(|_| run.is_sending()) {
            let rolled_back = id.is_some() && batch.is_multiple_of(5);
            let body = |number| {
                let stamp = Stamp { number, due_ms: clock::now_ms(), rolled_back };
                Body::new(self.path, self.number, stamp)
            };
            let bodies =
                Vec::from_iter(numbers.by_ref().take(1 + batch % BATCH_RECORDS_MAX).map(body));
            let records = Vec::from_iter(bodies.iter().map(|body| Record {
                time_ms: body.stamp.due_ms,
                value: Some(body.bytes().into()),
                ..Record::default()
            }));

            bodies.iter().for_each(|body| run.send(body));
            if let Some(offset) = self.retry(|it| producer.send(it, partition, &records))? {
                self.check_offset(offset, &records[0])?;
            }
            if has_fillers {
                let request = ask::plain_send(self.path.topic(), 0, FILLER);
                master.attempt(|wire| Ok(success(request.code, wire.call(request)?)?));
            }
            sleep(4 * run.pause * records.len() as u32);

            if batch.is_multiple_of(4) {
                self.proxies.disconnect();
                self.retry(|it| producer.repeat(it))?;
            }
            if id.is_some() {
                self.retry(|it| producer.end_transaction(it, !rolled_back))?;
            }
            bodies.iter().for_each(|body| run.acknowledge(body));
        }
        Ok(())
    }

    /// A record must be at its confirmed offset. A new master may show it only after a while.
    fn check_offset(&mut self, offset: i64, sent: &Record) -> Result<()> {
        let topic = self.path.topic();
        let partition = self.number as i32;
        loop {
            if let Some(found) = self.retry(|it| it.read(topic, partition, offset))?.0.first() {
                ensure!(
                    found.value == sent.value,
                    "the confirmed offset {offset} has another record"
                );
                return Ok(());
            }
            sleep(PAUSE);
        }
    }

    fn consume(&mut self) -> Result<()> {
        let topic = self.path.topic();
        let partition = self.number as i32;
        let mut position = 0;
        loop {
            for record in self.retry(|it| it.read(topic, partition, position))?.0 {
                ensure!(
                    record.offset == position,
                    "the offset {} came instead of {position}",
                    record.offset
                );
                let value = record.value.unwrap_or_default();
                if value != FILLER {
                    self.run.arrive(self.path, &Body::read(&value)?)?;
                }
                position += 1;
            }
            self.retry(|it| it.commit(topic, topic, partition, position))?;
            sleep(2 * PAUSE);
            let committed = self.retry(|it| it.committed(topic, topic, partition))?;
            ensure!(
                committed == position,
                "the group has committed {position}, and gets {committed}"
            );
        }
    }

    fn retry<T>(&mut self, mut request: impl FnMut(&mut Proxies) -> Result<T>) -> Result<T> {
        loop {
            match request(&mut self.proxies) {
                Err(error) if is_temporary(&error) => {
                    self.run.log_error(&format!("{:?} {}", self.path, self.number), &error);
                    sleep(PAUSE);
                }
                outcome => return outcome,
            }
        }
    }
}
