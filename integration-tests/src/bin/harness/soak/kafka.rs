//! The Kafka clients. Each producer has its own partition and repeats a request until it succeeds, so offsets are known.

use std::sync::Arc;
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use anyhow::{Result, ensure};
use protocol::kafka::batch::Record;
use remoting::clock;

use crate::kafka::{Producer, Proxies, is_temporary};
use crate::soak::ledger::Stamp;
use crate::soak::paths::{Body, PRODUCERS, Path, Run};
use crate::soak::site::{APPLICATION, PROXIES, address};

/// Shorter than the longest freeze, so that a proxy can wake up with a request that another has answered.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(500);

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
        for number in (1_u64..).take_while(|_| run.is_sending()) {
            let rolled_back = id.is_some() && number.is_multiple_of(5);
            let stamp = Stamp { number, due_ms: clock::now_ms(), rolled_back };
            let body = Body::new(self.path, self.number, stamp);
            let record = Record {
                time_ms: stamp.due_ms,
                value: Some(body.bytes().into()),
                ..Record::default()
            };
            run.send(&body);
            let offset = self.retry(|it| producer.send(it, partition, record.clone()))?;
            ensure!(
                offset.is_none_or(|it| it + 1 == number as i64),
                "record {number} got the offset {offset:?}"
            );
            sleep(4 * run.pause);
            if number.is_multiple_of(8) {
                self.proxies.disconnect();
                self.retry(|it| producer.repeat(it))?;
            }
            if id.is_some() {
                self.retry(|it| producer.end_transaction(it, !rolled_back))?;
            }
            run.acknowledge(&body);
        }
        Ok(())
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
                self.run.arrive(self.path, &Body::read(&record.value.unwrap_or_default())?)?;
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
