//! Receives one batch from the topic `orders`, and acknowledges each message.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::time::Duration;

use ferromq_client::{Filter, Options, SimpleConsumer};

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let options = Options::new(&endpoints)?;
    let builder = SimpleConsumer::builder(options, "auditors").subscribe("orders", Filter::All);
    let consumer = builder.start().await?;

    // The messages are hidden from the rest of the group for 30 seconds.
    for delivery in consumer.receive(16, Duration::from_secs(30)).await? {
        println!("received {}", String::from_utf8_lossy(&delivery.body));
        consumer.ack(&delivery).await?;
    }
    consumer.shutdown().await;
    Ok(())
}
