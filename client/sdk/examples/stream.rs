//! Reads the topic `orders` as a stream, ten messages at a time, until Ctrl-C is pressed.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use ferromq_client::{Filter, Options, PushConsumer};
use futures_util::StreamExt as _;

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let options = Options::new(&endpoints)?;
    let builder = PushConsumer::builder(options, "billing").subscribe("orders", Filter::All);
    let (consumer, messages) = builder.start_stream().await?;

    // The shutdown ends the stream, and waits until the messages in progress are acknowledged.
    let shutdown = tokio::spawn(async move {
        tokio::signal::ctrl_c().await?;
        consumer.shutdown().await;
        std::io::Result::Ok(())
    });
    messages
        .for_each_concurrent(10, |message| async move {
            println!("received {}", String::from_utf8_lossy(&message.body));
            message.ack();
        })
        .await;
    Ok(shutdown.await??)
}
