//! Measures Kafka, a standalone server and a broker with a separate proxy, with one Java client.
//!
//! `FERROMQ_KAFKA_RECORDS` is the number of records of 1 KiB in a round, and `FERROMQ_KAFKA_ROUNDS` the number of rounds.

use integration_tests::cluster::{Standalone, use_default_log_files, workspace};
use integration_tests::kafka::{Broker, java};

use crate::setup::Site;

#[test]
#[ignore = "needs Kafka, an optimized program and an idle machine"]
fn figures() {
    use_default_log_files();
    let (folder, data) =
        (workspace().join("integration-tests/connectors"), tempfile::tempdir().unwrap());
    let libraries = format!("{}/target/kafka/*", folder.display());
    let kafka = Broker::start(&libraries, data.path()).unwrap();
    let alone = Standalone::start(&data.path().join("standalone"), &[]).unwrap();
    let apart = Site::cluster(1, 1);
    let (broker, proxy) = (apart.brokers[0].id(), apart.proxies[0].0.id());
    let given = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let mut client = java(&libraries, &["-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]);
    client.arg(folder.join("kafka-clients/Figures.java")).args([
        given("FERROMQ_KAFKA_RECORDS", "300000"),
        given("FERROMQ_KAFKA_ROUNDS", "5"),
        format!("Kafka,{},{}", kafka.address, kafka.process.id()),
        format!("standalone,{},{}", alone.proxy, alone.process.id()),
        format!("separate proxy,{},{broker},{proxy},{}", apart.shell.proxy, apart.process.id()),
    ]);
    assert!(client.status().unwrap().success());
}
