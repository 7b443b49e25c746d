//! Sends to two lite topics under the topic `chats`, and receives from one of them.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use ferromq_client::{Message, Options, Producer, PushConsumer};
use futures_util::StreamExt as _;

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let options = Options::new(&endpoints)?;
    let builder = PushConsumer::builder(options.clone(), "agents").bind_topic("chats");
    let (consumer, mut messages) = builder.start_stream().await?;
    consumer.subscribe_lite("session-17").await?;

    let producer = Producer::builder(options).topic("chats").start().await?;
    for session in ["session-16", "session-17"] {
        let message = Message::builder("chats", format!("hello, {session}")).lite_topic(session);
        producer.send(&message.build()?).await?;
    }
    producer.shutdown().await;

    if let Some(message) = messages.next().await {
        println!("received {}", String::from_utf8_lossy(&message.body));
        message.ack();
    }
    consumer.shutdown().await;
    Ok(())
}
