//! Sends messages to the topic `orders` from several tasks that share one producer.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use ferromq_client::{Message, Options, Producer};
use tokio::task::JoinSet;

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let options = Options::new(&endpoints)?;
    let producer = Producer::builder(options).topic("orders").start().await?;

    let mut sends = JoinSet::new();
    for number in 1..=3 {
        let message = Message::builder("orders", format!("order {number}")).tag("new").build()?;
        let producer = producer.clone();
        sends.spawn(async move { producer.send(&message).await });
    }
    for receipt in sends.join_all().await {
        println!("stored {}", receipt?.message_id);
    }
    producer.shutdown().await;
    Ok(())
}
