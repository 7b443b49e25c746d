//! Lite topics.

use anyhow::Result;
use ferromq_client::{Error, Filter, LiteStart, Message, Producer, PushConsumer, SimpleConsumer};
use integration_tests::cluster::until_ok;

use crate::sdk::ground::{Ground, Kind};
use crate::sdk::streams::{next, text};
use crate::sdk::{PATIENCE, receive, simple};

async fn send(producer: &Producer, parent: &str, lite_topic: &str, body: &str) -> Result<()> {
    producer
        .send(&Message::builder(parent, body.to_owned()).lite_topic(lite_topic).build()?)
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_consumer_gets_only_its_lite_topics_and_each_in_order() -> Result<()> {
    let ground = Ground::shared()?;
    let parent = ground.topic("chats", Kind::Lite)?;
    let attributes = [("lite.bind.topic", &*parent), ("lite.sub.client.quota", "1")];
    let group = ground.group_with("chats", &attributes)?;
    let builder = PushConsumer::builder(ground.options()?, &group).bind_topic(&parent);
    let (consumer, mut messages) = builder.start_stream().await?;
    let producer = Producer::builder(ground.options()?).topic(&parent).start().await?;
    for (lite_topic, body) in [("b", "old"), ("a", "1"), ("a", "2"), ("a", "3")] {
        send(&producer, &parent, lite_topic, body).await?;
    }
    consumer.subscribe_lite_from("a", LiteStart::Earliest).await?;
    next(&mut messages).await?.nack();
    for body in ["1", "2", "3"] {
        let message = next(&mut messages).await?;
        assert_eq!((message.lite_topic.as_deref(), text(&message).as_str()), (Some("a"), body));
        message.ack();
    }

    for refused in [
        consumer.subscribe_lite("b").await,
        consumer.subscribe_lite("a b").await,
        consumer.subscribe("orders", Filter::All).await,
    ] {
        assert!(matches!(refused, Err(Error::Invalid { .. })), "{refused:?}");
    }
    consumer.unsubscribe_lite("a").await?;
    consumer.subscribe_lite_from("b", LiteStart::Latest).await?;
    send(&producer, &parent, "a", "4").await?;
    send(&producer, &parent, "b", "new").await?;
    assert_eq!(next(&mut messages).await?.body, "new");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn lite_and_ordinary_simple_consumers_acknowledge_the_same_message() -> Result<()> {
    let ground = Ground::shared()?;
    let parent = ground.topic("rooms", Kind::Lite)?;
    let group = ground.group_with("rooms", &[("lite.bind.topic", &parent)])?;
    let builder = || Ok::<_, anyhow::Error>(SimpleConsumer::builder(ground.options()?, &group));
    let mixed = builder()?.bind_topic(&parent).subscribe("orders", Filter::All).start().await;
    assert!(matches!(mixed, Err(Error::Invalid { .. })));
    let lite = builder()?.bind_topic(&parent).start().await?;
    lite.subscribe_lite("a").await?;
    let ordinary = simple(&ground, &ground.group("archive", false, 16)?, &parent).await?;
    assert!(matches!(ordinary.subscribe_lite("a").await, Err(Error::Invalid { .. })));

    // A lite topic delivers the second message only after the first one is acknowledged.
    let producer = Producer::builder(ground.options()?).start().await?;
    for body in ["1", "2"] {
        send(&producer, &parent, "a", body).await?;
        for consumer in [&lite, &ordinary] {
            let mut delivery = receive(consumer, PATIENCE * 2).await?.remove(0);
            assert_eq!(
                (delivery.lite_topic.as_deref(), text(&delivery).as_str()),
                (Some("a"), body)
            );
            consumer.change_invisible_duration(&mut delivery, PATIENCE * 3).await?;
            consumer.ack(&delivery).await?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_gives_up_a_lite_topic_that_another_one_takes_over() -> Result<()> {
    let ground = Ground::shared()?;
    let parent = ground.topic("calls", Kind::Lite)?;
    let attributes = [
        ("lite.bind.topic", &*parent),
        ("lite.sub.model", "Exclusive"),
        ("lite.sub.client.quota", "1"),
    ];
    let group = ground.group_with("calls", &attributes)?;
    let first = SimpleConsumer::builder(ground.options()?, &group).bind_topic(&parent);
    let second = SimpleConsumer::builder(ground.options()?, &group).bind_topic(&parent);
    let first = first.start().await?;
    let second = second.start().await?;
    first.subscribe_lite("a").await?;
    second.subscribe_lite("a").await?;
    // The quota has room again only after the first consumer has processed the notification.
    let runtime = tokio::runtime::Handle::current();
    let subscribe = || Ok(runtime.block_on(first.subscribe_lite("b"))?);
    tokio::task::block_in_place(|| until_ok("room for another subscription", subscribe))
}
