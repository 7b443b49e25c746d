//! Measures Kafka, a standalone server and a broker with a separate proxy, with one Java client.
//!
//! `docs/internals/measurements.md` describes its environment variables.

mod batches;
mod load;
mod readers;
mod sides;

use std::any::Any;

use integration_tests::cluster::{ASYNC_FLUSH, Standalone, use_default_log_files, workspace};
use integration_tests::kafka::{Broker, java};

use crate::setup::Site;

#[test]
#[ignore = "needs Kafka, an optimized program and an idle machine"]
fn figures() {
    use_default_log_files();
    let folder = workspace().join("integration-tests/connectors");
    let data = tempfile::tempdir().unwrap();
    let libraries = libraries();
    let mut client = java(&libraries, &["-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]);
    client
        .arg(folder.join("kafka-clients/Figures.java"))
        .arg(given("FERROMQ_KAFKA_RECORDS", "300000"))
        .args([given("FERROMQ_KAFKA_WARM_UPS", "1"), given("FERROMQ_KAFKA_ROUNDS", "5")]);
    let mut running = Vec::<Box<dyn Any>>::new();
    for name in given("FERROMQ_KAFKA_SERVERS", "kafka,standalone,separate").split(',') {
        match name {
            "kafka" => {
                let kafka = Broker::start(&libraries, data.path()).unwrap();
                client.arg(format!("{name},{},{}", kafka.address, kafka.process.id()));
                running.push(Box::new(kafka));
            }
            "standalone" => {
                let alone = Standalone::start(&data.path().join(name), &[ASYNC_FLUSH]).unwrap();
                client.arg(format!("{name},{},{}", alone.proxy, alone.process.id()));
                running.push(Box::new(alone));
            }
            "separate" => {
                let mut site = Site::cluster(1, 1);
                site.brokers[0].kill();
                site.brokers[0] = site.start_broker_with(0, &[ASYNC_FLUSH]);
                let broker = site.brokers[0].id();
                let proxy = site.proxies[0].0.id();
                client.arg(format!(
                    "{name},{},{broker},{proxy},{}",
                    site.shell.proxy,
                    site.process.id()
                ));
                running.push(Box::new(site));
            }
            _ => panic!("FERROMQ_KAFKA_SERVERS may only have kafka, standalone and separate"),
        }
    }
    assert!(client.status().unwrap().success());
    drop(running);
}

/// The class path of Kafka.
fn libraries() -> String {
    format!("{}/integration-tests/connectors/target/kafka/*", workspace().display())
}

fn given(variable: &str, default: &str) -> String {
    std::env::var(variable).unwrap_or_else(|_| default.to_owned())
}
