//! An idempotent producer, and a group of workers that copy its records in transactions. Some workers stall until they are fenced.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use rand::seq::IteratorRandom as _;
use tokio::time::sleep;
use tracing::info;

use super::scaling::Scaling;
use crate::kafka::connection::Connection;
use crate::kafka::member::Member;
use crate::kafka::producer::Producer;
use crate::ledger::Guarantee;
use crate::operator::until_ok;
use crate::traffic::{self, SOURCE};
use crate::verdict;
use crate::world::{Activity, World, create_output};

const INVOICES: &str = "invoices";
const GROUP: &str = "invoicing";
const WORKERS: [&str; 2] = ["worker-1", "worker-2"];

pub(super) async fn start(world: Rc<World>) -> Result<Activity> {
    let mut scaling = Scaling::create_source(&world).await;
    create_output(world.east(), INVOICES).await;
    world.expect_in_topic(world.east(), INVOICES, Guarantee::ONCE_IN_ORDER);

    for name in WORKERS {
        let world = world.clone();
        tokio::task::spawn_local(async move {
            loop {
                let Err(error) = work(&world, name).await;
                info!("{name} starts again: {error:#}");
                sleep(Duration::from_secs(1)).await;
            }
        });
    }

    Ok(Box::pin(async move {
        let operations = async {
            while world.next_operation().await {
                scaling.change(&world).await;
            }
        };
        tokio::join!(produce(&world), operations);
        Ok(())
    }))
}

/// Repeats each batch until it is acknowledged, so no error but a temporary one is acceptable.
async fn produce(world: &World) {
    let mut connection = Connection::new(world.east());
    let mut producer =
        until_ok("InitProducerId", async || Producer::start(&mut connection, None).await).await;

    while world.ending.run_until_cancelled(traffic::think()).await.is_some() {
        let count = until_ok("Metadata", async || connection.partitions(SOURCE).await).await;
        let partition = (0..count).choose(&mut rand::rng()).expect("a topic has a partition");
        let order = world.ledger.begin_send(format!("partition {partition}"));
        let value = serde_json::to_vec(&order).expect("an order has only numbers");

        match producer.send(&mut connection, SOURCE, partition, vec![value.into()]).await {
            Ok(()) => world.ledger.acknowledge(order.number),
            Err(error) => verdict::fail(format!("the idempotent producer has failed: {error:#}")),
        }
    }
}

/// Runs like an application that ends at its first error, and that its supervisor then starts again.
async fn work(world: &World, name: &'static str) -> Result<std::convert::Infallible> {
    let connection = &mut Connection::new(world.east());
    let mut producer = Producer::start(connection, Some(name)).await?;
    let mut member = Member::new(GROUP, SOURCE);

    loop {
        member.join(connection).await?;
        let mut positions = member.committed(connection).await?;
        info!("{name} begins at {positions:?}");

        while member.is_current(connection).await? {
            let records = connection.fetch(SOURCE, &positions).await?;
            if records.is_empty() {
                continue;
            }
            let ends = BTreeMap::from_iter(
                records.iter().map(|record| (record.partition, record.offset + 1)),
            );
            let values = Vec::from_iter(records.into_iter().map(|record| record.value));

            stall_rarely(world, name).await;
            producer.send(connection, INVOICES, 0, values).await?;
            stall_rarely(world, name).await;
            producer.send_offsets(connection, &member, &ends).await?;
            stall_rarely(world, name).await;
            ensure!(world.ending.is_cancelled() || !rand::random_ratio(1, 100), "it has crashed");

            let commits = !rand::random_ratio(1, 10);
            producer.end_transaction(connection, commits).await?;
            if commits {
                positions.extend(ends);
            }
        }
    }
}

/// A stall can outlast the session, and also the transaction.
async fn stall_rarely(world: &World, name: &str) {
    if !world.ending.is_cancelled() && rand::random_ratio(1, 150) {
        let length = Duration::from_secs(rand::random_range(1..45));
        info!("{name} stalls for {length:?}");
        sleep(length).await;
    }
}
