//! Connects with a client certificate, and signs requests with a secret that can change while the program runs.
//!
//! `FERROMQ_TLS_CERT` and `FERROMQ_TLS_KEY` name the PEM files. `FERROMQ_SECRET_FILE` has the secret of the user `shop`.
#![allow(clippy::print_stdout, reason = "an example prints its results")]

use std::env::var;
use std::time::Duration;

use ferromq_client::{ClientCertificate, Credentials, Message, Options, Producer};
use tokio::sync::watch;

#[tokio::main]
pub async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints = std::env::var("FERROMQ_PROXY").unwrap_or_else(|_| "localhost:8081".to_owned());
    let required = |name: &str| var(name).map_err(|_| format!("set the variable {name}"));
    let certificate =
        ClientCertificate::from_files(required("FERROMQ_TLS_CERT")?, required("FERROMQ_TLS_KEY")?);

    // A task reads the secret again every minute. The provider only returns the latest value.
    let file = required("FERROMQ_SECRET_FILE")?;
    let (update, current) = watch::channel(read(&file).await?);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_secs(60)).await;
            match read(&file).await {
                Ok(credentials) => _ = update.send(credentials),
                Err(error) => println!("keeping the previous secret: {error}"),
            }
        }
    });

    let options = Options::new(&endpoints)?
        .client_certificate(certificate)
        .credentials_provider(move || current.borrow().clone());
    let producer = Producer::builder(options).topic("orders").start().await?;
    let receipt = producer.send(&Message::builder("orders", "order 4").build()?).await?;
    println!("stored {}", receipt.message_id);
    producer.shutdown().await;
    Ok(())
}

async fn read(file: &str) -> std::io::Result<Credentials> {
    Ok(Credentials::new("shop", tokio::fs::read_to_string(file).await?.trim()))
}
