//! Calls a listener with each message of the topic `orders`, until Ctrl-C is pressed.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use ferromq_client::{Filter, Options, Outcome, PushConsumer};

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let options = Options::new(&endpoints)?;
    let consumer = PushConsumer::builder(options, "warehouse")
        .subscribe("orders", Filter::Tag("new".into()))
        .start(|delivery| async move {
            println!("received {}", String::from_utf8_lossy(&delivery.body));
            Outcome::Success
        })
        .await?;

    tokio::signal::ctrl_c().await?;
    consumer.shutdown().await;
    Ok(())
}
