//! Consumers as streams, cloned handles, and shutdowns that drain.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, Result};
use ferromq_client::{
    Delivery, Error, Filter, Message, Messages, Outcome, Producer, PushConsumer, SimpleConsumer,
};
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::timeout;

use crate::sdk::ground::{Ground, Kind};
use crate::sdk::{PATIENCE, receive, simple};

/// Longer than any test, so that a test fails if it has to wait for this time.
const HOUR: Duration = Duration::from_secs(3600);

pub(crate) async fn next<T>(messages: &mut Messages<T>) -> Result<T> {
    timeout(PATIENCE, messages.next()).await.context("no message came")?.context("the stream ended")
}

pub(crate) fn text(delivery: &Delivery) -> String {
    String::from_utf8_lossy(&delivery.body).into_owned()
}

/// Sends the numbers from 0 in one request, so that one receive can return all of them.
async fn send(ground: &Ground, topic: &str, count: usize) -> Result<BTreeSet<String>> {
    let producer = Producer::builder(ground.options()?).start().await?;
    let bodies: BTreeSet<String> = (0..count).map(|number| number.to_string()).collect();
    let messages = bodies.iter().map(|body| Message::builder(topic, body.clone()).build());
    for receipt in producer.send_batch(&messages.collect::<Result<Vec<_>, _>>()?).await? {
        receipt?;
    }
    Ok(bodies)
}

/// Receives until `count` different messages have arrived.
async fn rest(ground: &Ground, group: &str, topic: &str, count: usize) -> Result<BTreeSet<String>> {
    let consumer = simple(ground, group, topic).await?;
    let mut bodies = BTreeSet::new();
    while bodies.len() < count {
        bodies.extend(receive(&consumer, HOUR).await?.iter().map(text));
    }
    Ok(bodies)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_finishes_the_sends_of_all_clones_and_refuses_new_ones() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("clones", Kind::Normal)?;
    let options = ground.options()?.request_timeout(PATIENCE);
    let first = Producer::builder(options).topic(&topic).shutdown_patience(HOUR).start().await?;
    let producer = first.clone();
    let message = Message::builder(&topic, "x").build()?;
    drop(first);

    let mut sends: Vec<_> = (0..20).map(|_| producer.send(&message).boxed()).collect();
    sends.retain_mut(|send| send.now_or_never().is_none());
    assert_eq!(sends.len(), 20);
    let mut shutdown = producer.clone().shutdown().boxed();
    assert!((&mut shutdown).now_or_never().is_none());
    assert!(matches!(producer.send(&message).await, Err(Error::Closed)));
    let (sent, ()) = tokio::join!(futures_util::future::join_all(sends), shutdown);
    assert!(sent.iter().all(Result::is_ok), "{sent:?}");
    timeout(PATIENCE, producer.shutdown()).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_stream_drains_the_taken_messages_and_releases_the_others() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("drain", Kind::Normal)?;
    let group = ground.group("drain", false, 16)?;
    let mut left = send(&ground, &topic, 10).await?;
    let builder = PushConsumer::builder(ground.options()?, &group).subscribe(&topic, Filter::All);
    let (consumer, mut messages) = builder.shutdown_patience(HOUR).start_stream().await?;
    let taken = next(&mut messages).await?;

    let mut shutdown = consumer.clone().shutdown().boxed();
    assert!((&mut shutdown).now_or_never().is_none());
    assert!(messages.next().await.is_none());
    left.remove(&text(&taken));
    taken.ack();
    timeout(PATIENCE, shutdown).await?;
    assert_eq!(rest(&ground, &group, &topic, left.len()).await?, left);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_stream_repeats_a_dropped_message_before_the_next_one() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("steps", Kind::Fifo)?;
    let group = ground.group("steps", true, 16)?;
    let producer = Producer::builder(ground.options()?).start().await?;
    for body in ["first", "second"] {
        producer.send(&Message::builder(&topic, body).message_group("order").build()?).await?;
    }
    // The stream alone keeps the consumer running.
    let builder = PushConsumer::builder(ground.options()?, &group).subscribe(&topic, Filter::All);
    let (_, mut messages) = builder.start_stream().await?;
    drop(next(&mut messages).await?);
    for expected in [("first", 2), ("second", 1)] {
        let message = next(&mut messages).await?;
        assert_eq!((text(&message).as_str(), message.attempt), expected);
        message.ack();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_simple_stream_does_not_wait_for_an_idle_topic_and_drains() -> Result<()> {
    let ground = Ground::shared()?;
    let idle = ground.topic("idle", Kind::Normal)?;
    let busy = ground.topic("pop", Kind::Normal)?;
    let group = ground.group("pop", false, 16)?;
    let builder = SimpleConsumer::builder(ground.options()?, &group).subscribe(&idle, Filter::All);
    let consumer = builder.await_duration(HOUR).shutdown_patience(HOUR).start().await?;
    assert!(matches!(consumer.stream(0, HOUR), Err(Error::Invalid { .. })));
    let mut messages = consumer.stream(4, HOUR)?;
    let mut waiting = consumer.receive(1, HOUR).boxed();
    assert!((&mut waiting).now_or_never().is_none());
    consumer.subscribe(&busy, Filter::All).await?;
    let mut left = send(&ground, &busy, 20).await?;
    for _ in 0..13 {
        let message = next(&mut messages).await??;
        assert!(left.remove(&text(&message)));
        message.ack().await?;
    }
    let taken = next(&mut messages).await??;

    let shutdown = tokio::spawn(consumer.clone().shutdown());
    assert!(matches!(timeout(PATIENCE, waiting).await?, Err(Error::Closed)));
    assert!(messages.next().await.is_none() && !shutdown.is_finished());
    left.remove(&text(&taken));
    taken.ack().await?;
    timeout(PATIENCE, shutdown).await??;
    assert_eq!(rest(&ground, &group, &busy, left.len()).await?, left);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shutdown_stops_waiting_when_its_patience_ends() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("held", Kind::Normal)?;
    let group = ground.group("held", false, 16)?;
    send(&ground, &topic, 1).await?;
    let builder = SimpleConsumer::builder(ground.options()?, &group).subscribe(&topic, Filter::All);
    let consumer = builder.shutdown_patience(Duration::from_millis(50)).start().await?;
    let invented = Delivery::for_test(Message::builder(&topic, "x").build()?);
    assert!(consumer.ack(&invented).await.is_err());
    let held = next(&mut consumer.stream(1, HOUR)?).await??;
    timeout(PATIENCE, consumer.shutdown()).await?;
    assert!(matches!(held.ack().await, Err(Error::Closed)));
    Ok(())
}

/// The groups allow no retry, so a returned message would become a dead letter if its delivery counted.
#[tokio::test(flavor = "multi_thread")]
async fn a_released_message_keeps_its_attempts() -> Result<()> {
    let ground = Ground::shared()?;
    let producer = Producer::builder(ground.options()?).start().await?;
    for (kind, ordered) in [(Kind::Normal, false), (Kind::Fifo, true)] {
        let topic = ground.topic("again", kind)?;
        let group = ground.group("again", ordered, 0)?;
        let message = Message::builder(&topic, "x");
        let message = if ordered { message.message_group("order") } else { message }.build()?;
        producer.send_batch(&vec![message; 8]).await?;
        for _ in 0..3 {
            let consumer = simple(&ground, &group, &topic).await?;
            let message = next(&mut consumer.stream(8, HOUR)?).await??;
            assert_eq!(message.attempt, 1);
            message.ack().await?;
            consumer.shutdown().await;
        }
    }
    Ok(())
}

/// Otherwise a shutdown could release a message that precedes acknowledged ones, and those would be redelivered.
#[tokio::test(flavor = "multi_thread")]
async fn an_ordered_stream_follows_the_order_of_each_message_group() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("queue", Kind::Fifo)?;
    let group = ground.group("queue", true, 16)?;
    let producer = Producer::builder(ground.options()?).start().await?;
    for number in 0..16 {
        let message = Message::builder(&topic, (number / 4).to_string());
        let message = message.message_group(format!("order-{}", number % 4));
        producer.send(&message.build()?).await?;
    }
    let builder = PushConsumer::builder(ground.options()?, &group).subscribe(&topic, Filter::All);
    let (_consumer, mut messages) = builder.start_stream().await?;
    let mut counts = BTreeMap::new();
    for _ in 0..16 {
        let message = next(&mut messages).await?;
        let count = counts.entry(message.message_group.clone()).or_insert(0);
        assert_eq!(message.body[..], *count.to_string().as_bytes());
        *count += 1;
        message.ack();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_consumer_does_not_call_its_listener_again() -> Result<()> {
    let ground = Ground::shared()?;
    let topic = ground.topic("gone", Kind::Normal)?;
    let group = ground.group("gone", false, 16)?;
    let sent = send(&ground, &topic, 10).await?;
    let (called, mut calls) = tokio::sync::mpsc::unbounded_channel();
    let builder = PushConsumer::builder(ground.options()?, &group).subscribe(&topic, Filter::All);
    let listener = move |_| {
        let (finish, finished) = tokio::sync::oneshot::channel::<()>();
        let _ = called.send(finish);
        finished.map(|_| Outcome::Success)
    };
    let consumer = builder.concurrency(1).start(listener).await?;
    let first = timeout(PATIENCE, calls.recv()).await?;
    drop(consumer);
    drop(first);
    assert!(timeout(PATIENCE, calls.recv()).await?.is_none());
    assert_eq!(rest(&ground, &group, &topic, sent.len()).await?, sent);
    Ok(())
}
