//! The clients that use the SDK and the proxies: pops, ordered pops, push consumers, delayed messages and transactions.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use ferromq_client::{
    Credentials, Delivery, Filter, Message, Options, Outcome, Producer, PushConsumer, Resolution,
    SimpleConsumer,
};
use integration_tests::link::Link;
use remoting::clock;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::soak::ledger::Stamp;
use crate::soak::paths::{Body, PRODUCERS, Path, Run};
use crate::soak::site::{APPLICATION, PROXIES, address_list};

/// The shortest time that a proxy accepts.
const INVISIBLE: Duration = Duration::from_secs(10);
const RECEIVE_PAUSE: Duration = Duration::from_millis(400);
/// The producers of `orders` send this many times as often.
const PAUSE_FACTOR: u32 = 4;
/// The longest delays outlast the log file in which the message was stored.
const DELAYS_MS: [i64; 7] = [50, 700, 2000, 5000, 15_000, 45_000, 200_000];

/// Starts all clients and returns the producers. The consumers run until the program ends.
pub(crate) async fn start(run: &Arc<Run>, links: &[Link]) -> Result<Vec<JoinHandle<()>>> {
    let link_ports: Vec<u16> = links.iter().map(|link| link.address.port()).collect();
    let direct = options(&PROXIES)?;
    let linked = options(&link_ports)?;
    let mut producers = Vec::new();
    for path in Path::OF_SDK {
        // Cuts affect the clients for which a proxy keeps state: push consumers and transactional producers.
        if matches!(path, Path::Push | Path::PushFifo) {
            start_push_consumer(run.clone(), path, linked.clone()).await?;
        } else {
            let consumer = SimpleConsumer::builder(direct.clone(), path.topic());
            let consumer = consumer.subscribe(path.topic(), Filter::All).start().await?;
            tokio::spawn(consume(run.clone(), path, consumer));
        }
        for producer in 0..PRODUCERS {
            let builder = match path {
                Path::Transaction => Producer::builder(linked.clone())
                    .checker(|delivery| async move { resolve(&delivery) }),
                _ => Producer::builder(direct.clone()),
            };
            let client = builder.topic(path.topic()).start().await?;
            producers.push(tokio::spawn(produce(run.clone(), path, producer, client)));
        }
    }
    Ok(producers)
}

fn options(ports: &[u16]) -> Result<Options> {
    let credentials = Credentials::new(APPLICATION.0, APPLICATION.1);
    Ok(Options::new(&address_list(ports))?.plaintext().credentials(credentials))
}

async fn start_push_consumer(run: Arc<Run>, path: Path, options: Options) -> Result<()> {
    let listener = move |delivery: Arc<Delivery>| {
        if let Err(error) = accept(&run, path, &delivery) {
            let queue = delivery.queue_id;
            let offset = delivery.queue_offset;
            run.fail(format!("{path:?}: queue {queue}, offset {offset}: {error:#}"));
        }
        std::future::ready(Outcome::Success)
    };
    let consumer = PushConsumer::builder(options, path.topic());
    let consumer = consumer.subscribe(path.topic(), Filter::All).start(listener).await?;
    tokio::spawn(async move {
        let _consumer = consumer;
        std::future::pending::<()>().await;
    });
    Ok(())
}

fn resolve(delivery: &Delivery) -> Resolution {
    match Body::read(&delivery.body) {
        Ok(body) if body.stamp.rolled_back => Resolution::Rollback,
        // The consumer reports a damaged body.
        _ => Resolution::Commit,
    }
}

async fn produce(run: Arc<Run>, path: Path, producer: usize, client: Producer) {
    let mut number = 0;
    while run.is_sending() {
        number += 1;
        let mut due_ms = clock::now_ms();
        if path == Path::Timer {
            let delay_ms = DELAYS_MS[number as usize % DELAYS_MS.len()];
            due_ms = (due_ms + delay_ms).min(run.end_ms).max(due_ms + DELAYS_MS[0]);
        }
        let rolled_back = path == Path::Transaction && number % 3 == 0;
        let body = Body::new(path, producer, Stamp { number, due_ms, rolled_back });
        if let Err(error) = send(&run, path, &client, &body).await {
            let error = error.context(format!("message {number}"));
            run.log_error(&format!("{path:?} producer {producer}"), &error);
        }
        sleep(run.pause * PAUSE_FACTOR).await;
    }
    // The brokers still ask this client about open transactions.
    tokio::spawn(async move {
        let _client = client;
        std::future::pending::<()>().await;
    });
}

async fn send(run: &Run, path: Path, client: &Producer, body: &Body) -> Result<()> {
    let Stamp { number, due_ms, rolled_back } = body.stamp;
    let message = Message::builder(path.topic(), body.bytes());
    let message = message.key(format!("{}-{number}", body.producer));
    let due = SystemTime::UNIX_EPOCH + Duration::from_millis(due_ms.cast_unsigned());
    let message = match path {
        Path::Fifo | Path::PushFifo => message.message_group(format!("producer-{}", body.producer)),
        Path::Timer => message.deliver_at(due),
        _ => message,
    };
    let message = message.build()?;
    run.send(body);
    if path != Path::Transaction {
        client.send(&message).await?;
        run.acknowledge(body);
        return Ok(());
    }
    let transaction = client.send_in_transaction(&message).await?;
    // If the following call fails, the broker must ask the checker.
    run.acknowledge(body);
    match (number % 5, rolled_back) {
        (0, _) => Ok(()),
        (_, true) => transaction.rollback().await.context("rollback"),
        (_, false) => transaction.commit().await.context("commit"),
    }
}

async fn consume(run: Arc<Run>, path: Path, consumer: SimpleConsumer) {
    let log =
        |error: ferromq_client::Error| run.log_error(&format!("{path:?} consumer"), &error.into());
    loop {
        let mut deliveries = consumer.receive(32, INVISIBLE).await.map_err(log).unwrap_or_default();
        // A pause before the receive would hide a delayed message that is delivered early.
        let is_behind = deliveries.len() >= 16 || path == Path::Timer && !deliveries.is_empty();
        deliveries.retain(|delivery| {
            accept(&run, path, delivery).unwrap_or_else(|error| {
                let queue = delivery.queue_id;
                let offset = delivery.queue_offset;
                run.fail(format!("{path:?}: queue {queue}, offset {offset}: {error:#}"));
                false
            })
        });
        consumer.ack_all(&deliveries).await.into_iter().filter_map(Result::err).for_each(log);
        if !is_behind {
            sleep(RECEIVE_PAUSE).await;
        }
    }
}

/// Returns whether to acknowledge the delivery. Some first deliveries are ignored, so that they must be repeated.
fn accept(run: &Run, path: Path, delivery: &Delivery) -> Result<bool> {
    let body = Body::read(&delivery.body)?;
    if path == Path::Pop && delivery.attempt == 1 && body.stamp.number.is_multiple_of(10) {
        return Ok(false);
    }
    run.arrive(path, &body)?;
    Ok(true)
}
