//! The recipients of transaction checks.

use auth::Credentials;
use protocol::frame::Command;
use protocol::header::Empty;
use proxy::config::Config;

use crate::access::{SECRET, user};
use crate::common::*;

async fn stage(way: Way) -> Stage {
    Stage::guarded(way, &Credentials::new("admin", SECRET)).await
}

both_ways! {
    a_check_goes_to_its_sender_or_else_to_a_producer_of_the_same_user
}

pub(crate) async fn check_often(stage: &Stage) {
    let often = "transactionTimeOut=1\ntransactionCheckInterval=20\ntransactionCheckMax=1000";
    stage.admin(Command::request(25, &Empty {}).with_body(often)).await;
}

/// Waits for several checks on `asked`, because the producers take turns. None may arrive on `others` meanwhile.
async fn assert_only_recipient(asked: &mut Telemetry, others: &mut [&mut Telemetry]) {
    for _ in 0..6 {
        let stray = others.iter_mut().map(|other| Box::pin(other.answers.message()));
        tokio::select! {
            biased;
            (told, ..) = futures_util::future::select_all(stray) => panic!("another producer got {told:?}"),
            told = tokio::time::timeout(WAIT, asked.answers.message()) => {
                told.unwrap().unwrap().unwrap();
            }
        }
    }
}

async fn a_check_goes_to_its_sender_or_else_to_a_producer_of_the_same_user(stage: Stage) {
    stage.topic("t", "TRANSACTION", 1).await;
    check_often(&stage).await;
    for (name, resource) in [("orders", "Topic:t"), ("refunds", "Topic:t"), ("tenant", "Topic:x")] {
        user(&stage, name, resource, "Pub").await;
    }
    let producer = async |id: &str, name: &str| {
        let mut caller = stage.caller(id).await;
        caller.user = Some(Credentials::new(name, SECRET));
        (caller.telemetry(producer_of("t")).await, caller)
    };
    let (mut tenant, _tenant) = producer("tenant-1", "tenant").await;
    let (mut refunds, _refunds) = producer("refunds-1", "refunds").await;
    let (mut twin, _twin) = producer("orders-2", "orders").await;
    let (mut own, sender) = producer("orders-1", "orders").await;

    assert_eq!(codes([sender.send(vec![half_message("t")]).await.status]), [OK]);
    assert_only_recipient(&mut own, &mut [&mut twin, &mut refunds, &mut tenant]).await;

    drop((own, sender));
    assert_only_recipient(&mut twin, &mut [&mut refunds, &mut tenant]).await;

    drop((twin, refunds, tenant));
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_check_finds_its_sender_at_another_proxy() {
    let stage = Stage::new(Way::Cluster).await;
    stage.topic("t", "TRANSACTION", 1).await;
    check_often(&stage).await;
    let second = stage.other_proxy(Config::default());
    let sender = Caller::new(second.addresses[0], "sender").await;
    let mut own = sender.telemetry(producer_of("t")).await;
    assert_eq!(codes([sender.send(vec![half_message("t")]).await.status]), [OK]);
    // The first check shows that the broker knows the second proxy.
    tokio::time::timeout(WAIT, own.answers.message()).await.unwrap().unwrap().unwrap();

    let mut other = stage.telemetry(producer_of("t")).await;
    while stage.broker_process.broker.clients.producer_group("t").len() < 2 {
        tokio::time::timeout(WAIT, own.answers.message()).await.unwrap().unwrap().unwrap();
    }
    assert_only_recipient(&mut own, &mut [&mut other]).await;

    drop((own, other));
    stage.end().await;
}
