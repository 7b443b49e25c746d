//! The clients that connect to brokers. They never repeat a send and read by offset, so they see the queues as they are.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{JoinHandle, sleep, spawn};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use auth::Credentials;
use integration_tests::ask;
use integration_tests::demo::master_address;
use integration_tests::queues::Reader;
use integration_tests::wire::{Wire, success};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::clock;

use crate::soak::ledger::Stamp;
use crate::soak::paths::{Body, PRODUCERS, Path, Run};
use crate::soak::site::{APPLICATION, GUEST, MIRROR_NAMESERVER, NAMESERVERS, address};

/// Longer than `slaveTimeout`.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
const FAILURE_PAUSE: Duration = Duration::from_millis(300);
const READ_PAUSE: Duration = Duration::from_millis(500);
const GUEST_PAUSE: Duration = Duration::from_secs(2);

/// Starts all clients and returns the producers. The readers run until the program ends.
pub(crate) fn start(run: &Arc<Run>) -> Vec<JoinHandle<()>> {
    for path in Path::OF_ORDERS {
        let queues = if matches!(path, Path::Rule | Path::Flow) { 1 } else { PRODUCERS };
        for queue in 0..queues {
            let run = run.clone();
            spawn(move || read(&run, path, queue));
        }
    }
    let shared = run.clone();
    spawn(move || send_without_permission(&shared));
    let producers = (0..PRODUCERS).map(|producer| {
        let run = run.clone();
        spawn(move || produce(&run, producer))
    });
    producers.collect()
}

/// A connection to the master of `broker-a`. After an error, the next nameserver is asked for the route.
pub(crate) struct Master<'a> {
    run: &'a Run,
    client: String,
    nameservers: Vec<SocketAddr>,
    user: Credentials,
    wire: Option<Wire>,
}

impl<'a> Master<'a> {
    pub(crate) fn new(run: &'a Run, client: String, ports: &[u16], user: (&str, &str)) -> Self {
        let nameservers = ports.iter().copied().map(address).collect();
        Self { run, client, nameservers, user: Credentials::new(user.0, user.1), wire: None }
    }

    pub(crate) fn attempt<T>(&mut self, work: impl FnOnce(&mut Wire) -> Result<T>) -> Option<T> {
        let outcome = self.wire.take().map_or_else(|| self.connect(), Ok).and_then(|mut wire| {
            let value = work(&mut wire)?;
            self.wire = Some(wire);
            Ok(value)
        });
        if let Err(error) = &outcome {
            self.run.log_error(&self.client, error);
            self.nameservers.rotate_left(1);
            sleep(FAILURE_PAUSE);
        }
        outcome.ok()
    }

    fn connect(&self) -> Result<Wire> {
        let wire = Wire::connect(master_address(self.nameservers[0])?)?;
        wire.stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
        Ok(wire.signing_as(Some(self.user.clone())))
    }
}

fn produce(run: &Run, producer: usize) {
    let mut master = Master::new(run, format!("producer {producer}"), &NAMESERVERS, APPLICATION);
    for number in (1..).take_while(|_| run.is_sending()) {
        master.attempt(|wire| {
            let stamp = Stamp { number, due_ms: clock::now_ms(), rolled_back: false };
            let body = Body::new(Path::Plain, producer, stamp);
            run.send(&body);
            let request = ask::plain_send(Path::Plain.topic(), producer as i32, &body.bytes());
            success(request.code, wire.call(request)?)
                .with_context(|| format!("message {number}"))?;
            run.acknowledge(&body);
            Ok(())
        });
        sleep(run.pause);
    }
}

/// Every master must enforce the permissions. If it stores one of these messages, the readers also fail the run.
fn send_without_permission(run: &Run) {
    let mut master = Master::new(run, "guest".to_owned(), &NAMESERVERS, GUEST);
    while run.is_sending() {
        master.attempt(|wire| {
            let reply = wire.call(ask::plain_send(Path::Plain.topic(), 0, b"not permitted"))?;
            if reply.code == ReplyCode::Success.to_wire() {
                run.fail("a user without the permission has sent a message".to_owned());
            }
            ensure!(reply.code == ReplyCode::NoPermission.to_wire(), "code {}", reply.code);
            run.refused_sends.fetch_add(1, Ordering::Relaxed);
            Ok(())
        });
        sleep(GUEST_PAUSE);
    }
}

fn read(run: &Run, path: Path, queue: usize) {
    let nameservers: &[u16] =
        if path == Path::Mirror { &[MIRROR_NAMESERVER] } else { &NAMESERVERS };
    let mut master = Master::new(run, format!("{path:?} reader {queue}"), nameservers, APPLICATION);
    let mut reader = Reader::new(path.topic(), queue as i32);
    let mut counts = [0; PRODUCERS];
    let mut last_stored_ms = clock::now_ms();
    loop {
        while path == Path::Archive
            && run.is_sending()
            && clock::now_ms() < last_stored_ms + run.archive_lag_ms
        {
            sleep(READ_PAUSE);
        }
        let local_log_start = run.local_log_start.load(Ordering::Relaxed);
        let check = |record: &Record<'_>| {
            last_stored_ms = record.store_timestamp;
            if path == Path::Archive && record.physical_offset.cast_unsigned() < local_log_start {
                run.archive_reads.fetch_add(1, Ordering::Relaxed);
            }
            if let Err(error) = check_record(run, path, record, &mut counts) {
                run.fail(format!(
                    "{path:?}: queue {queue}, offset {}: {error:#}",
                    record.queue_offset
                ));
            }
        };
        let count = master.attempt(|wire| reader.pull(wire, Duration::ZERO, check));
        // A reader that is behind gets large answers, and does not pause.
        if count.is_none_or(|count| count < 16) {
            sleep(READ_PAUSE);
        }
    }
}

/// `counts` has the number of the flow's results for each producer, which the state of the flow must equal.
fn check_record(run: &Run, path: Path, record: &Record<'_>, counts: &mut [u64]) -> Result<()> {
    let body = Body::read(record.body)?;
    run.arrive(path, &body)?;
    if path == Path::Flow {
        counts[body.producer] += 1;
        let count = body.count;
        let expected = counts[body.producer];
        ensure!(count == Some(expected), "the flow has counted {count:?} messages, not {expected}");
    }
    Ok(())
}
