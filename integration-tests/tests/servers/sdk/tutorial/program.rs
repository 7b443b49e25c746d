//! The Rust program of docs/start/tutorial.md, with the address of the test's server.

use std::time::Duration;

use ferromq_client::{Filter, Message, Options, Producer, SimpleConsumer};

#[tokio::main]
pub(super) async fn main() -> Result<(), ferromq_client::Error> {
    // This local server has no certificate. In production, remove `plaintext`.
    let options = Options::new(&super::proxy())?.plaintext();

    let producer = Producer::builder(options.clone()).topic("orders").start().await?;
    let message = Message::builder("orders", "three socks").key("order-18").build()?;
    let receipt = producer.send(&message).await?;
    println!("sent {}", receipt.message_id);
    producer.shutdown().await;

    let consumer = SimpleConsumer::builder(options, "billing")
        .subscribe("orders", Filter::All)
        .await_duration(Duration::from_secs(5))
        .start()
        .await?;
    loop {
        // Receive up to 16 messages, and hide them from the rest of the group for 30 seconds.
        let deliveries = consumer.receive(16, Duration::from_secs(30)).await?;
        if deliveries.is_empty() {
            break;
        }
        for delivery in deliveries {
            println!("received {}", String::from_utf8_lossy(&delivery.body));
            consumer.ack(&delivery).await?;
        }
    }
    consumer.shutdown().await;
    Ok(())
}
