//! Sends a message to the transaction topic `payments`, and commits it after the application's own work.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::collections::HashSet;
use std::sync::Arc;

use ferromq_client::{Message, Options, Producer, Resolution};
use tokio::sync::Mutex;

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let options = Options::new(&endpoints)?;
    // A real application keeps its payments in a database.
    let payments = Arc::new(Mutex::new(HashSet::<String>::new()));

    // The server calls the checker if a transaction is neither committed nor rolled back.
    let known = payments.clone();
    let builder = Producer::builder(options).topic("payments").checker(move |delivery| {
        let known = known.clone();
        async move {
            let known = known.lock().await;
            let is_paid = delivery.keys.iter().any(|key| known.contains(key));
            if is_paid { Resolution::Commit } else { Resolution::Rollback }
        }
    });
    let producer = builder.start().await?;

    let message = Message::builder("payments", "12.50").key("order-4711").build()?;
    let transaction = producer.send_in_transaction(&message).await?;
    payments.lock().await.insert("order-4711".to_owned());
    transaction.commit().await?;
    println!("committed order-4711");
    producer.shutdown().await;
    Ok(())
}
