//! A message that does not reach the application keeps its attempts. The groups allow no retry, so a delivery that
//! counted would make the message a dead letter.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Result;
use ferromq_client::{Filter, Message, Options, Producer, PushConsumer, SimpleConsumer};
use futures_util::FutureExt as _;
use integration_tests::link::Link;
use tokio::time::{sleep, timeout};

use crate::sdk::ground::{Ground, Kind};
use crate::sdk::streams::{next, text};
use crate::sdk::{PATIENCE, simple};

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_stream_gets_every_message_through_24_restarts() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("restarts", Kind::Fifo)?;
    let group = ground.group("restarts", true, 0)?;
    let producer = Producer::builder(ground.options()?).start().await?;
    for number in 0..120 {
        let message = Message::builder(&topic, number.to_string());
        producer.send(&message.message_group(format!("order-{}", number % 8)).build()?).await?;
    }
    // The delay keeps responses in flight when the shutdowns begin.
    let link = Link::transparent(ground.endpoints.parse()?, Duration::from_millis(10))?;
    let options = Options::new(&link.address.to_string())?.plaintext();
    let mut seen = BTreeSet::new();
    for restart in 0..24 {
        if restart % 2 == 0 {
            let builder = PushConsumer::builder(options.clone(), &group);
            let (consumer, mut messages) =
                builder.subscribe(&topic, Filter::All).start_stream().await?;
            for _ in 0..5 {
                let message = next(&mut messages).await?;
                assert!(seen.insert(text(&message)) && message.attempt == 1, "{message:?}");
                message.ack();
            }
            consumer.shutdown().await;
        } else {
            let builder = SimpleConsumer::builder(options.clone(), &group);
            let consumer = builder.subscribe(&topic, Filter::All).start().await?;
            let mut messages = consumer.stream(8, HOUR)?;
            for _ in 0..5 {
                let message = next(&mut messages).await??;
                assert!(seen.insert(text(&message)) && message.attempt == 1, "{message:?}");
                message.ack().await?;
            }
            consumer.shutdown().await;
        }
    }
    Ok(())
}

#[derive(Debug, Clone, Copy)]
enum Interruption {
    CancelledReceive,
    SimpleShutdown,
    PushShutdown,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_in_flight_is_released() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("in-flight", Kind::Normal)?;
    // Random bytes are not compressed, so the size of the response shows when it is in the link.
    let body: Vec<u8> = (0..20_000).map(|_| rand::random()).collect();
    let producer = Producer::builder(ground.options()?).start().await?;
    producer.send(&Message::builder(&topic, body).build()?).await?;
    let all =
        [Interruption::CancelledReceive, Interruption::SimpleShutdown, Interruption::PushShutdown];
    futures_util::future::try_join_all(all.map(|how| interrupt(&ground, &topic, how)))
        .await
        .map(drop)
}

async fn interrupt(ground: &Ground, topic: &str, how: Interruption) -> Result<()> {
    let group = ground.group(&format!("{how:?}"), false, 0)?;
    let link = Link::transparent(ground.endpoints.parse()?, Duration::from_millis(200))?;
    let options = Options::new(&link.address.to_string())?.plaintext().request_timeout(PATIENCE);
    let holds_response = timeout(PATIENCE, async {
        while link.received_bytes() < 10_000 {
            sleep(Duration::from_millis(5)).await;
        }
        link.cut();
    });
    // Longer than a consumer waits for a proxy that cannot end a receive.
    let heals = || sleep(Duration::from_millis(400)).map(|()| link.heal());
    if let Interruption::PushShutdown = how {
        let builder = PushConsumer::builder(options, &group).subscribe(topic, Filter::All);
        let (consumer, _messages) = builder.start_stream().await?;
        holds_response.await?;
        tokio::join!(consumer.shutdown(), heals());
    } else {
        let builder = SimpleConsumer::builder(options, &group).subscribe(topic, Filter::All);
        let consumer = builder.start().await?;
        let mut receive = consumer.receive(1, HOUR).boxed();
        assert!((&mut receive).now_or_never().is_none());
        holds_response.await?;
        if let Interruption::CancelledReceive = how {
            drop(receive);
            heals().await;
            let message = next(&mut consumer.stream(1, HOUR)?).await??;
            assert_eq!(message.attempt, 1);
            return Ok(());
        }
        tokio::join!(consumer.clone().shutdown(), heals());
    }
    let message = next(&mut simple(ground, &group, topic).await?.stream(1, HOUR)?).await??;
    assert_eq!(message.attempt, 1, "{how:?}");
    Ok(())
}
