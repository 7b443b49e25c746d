//! The programs behind `kafka-configs.sh` and `kafka-share-groups.sh`, against FerroMQ and Kafka.

use std::net::SocketAddr;
use std::path::Path;

use integration_tests::cluster::workspace;
use integration_tests::kafka;

use crate::client::{Client, plain, record, retry};
use crate::clients::check_tool;
use crate::setup::Site;

const CONFIGS: &str = "ConfigCommand --entity-type groups";
const GROUPS: &str = "consumer.group.ShareGroupCommand --timeout 120000";
const CONSUMER: &str = "consumer.ConsoleShareConsumer --topic a.t";

fn check(server: SocketAddr, home: &Path) {
    let mut client = Client::connect(server);
    retry(|| client.create("a.t", 1, &[]));
    let records = Vec::from_iter((0..10).map(|number| record(format!("v{number}"))));
    retry(|| client.produce("a.t", 0, plain(&records)));

    let settings = "share.auto.offset.reset=earliest,share.delivery.count.limit=5";
    for (tool, arguments, expected) in [
        (CONFIGS, &*format!("--entity-name a.g --alter --add-config {settings}"), "Completed"),
        (CONFIGS, "--describe", "group a.g are: share.auto.offset.reset=earliest"),
        (CONFIGS, "--entity-name a.g --describe", "share.delivery.count.limit=5"),
        (CONSUMER, "--group a.g --max-messages 10", "v0 v1 v2 v3 v4 v5 v6 v7 v8 v9"),
        (GROUPS, "--group a.g --reset-offsets --topic a.t --to-offset 4 --execute", "a.g a.t 0 4"),
        (GROUPS, "--group a.g --describe --offsets", "a.g a.t 0 4 6"),
        (GROUPS, "--group new --reset-offsets --topic a.t --to-earliest --execute", "new a.t 0 0"),
        (GROUPS, "--list --state", "new Empty"),
        (GROUPS, "--group a.g --delete-offsets --topic a.t", "a.t Successful"),
        (GROUPS, "--group a.g --describe --offsets", "has no offset information"),
        (GROUPS, "--group a.g --delete", "was successful"),
    ] {
        check_tool(server, home, &format!("{tool} {arguments}"), expected);
    }
}

#[test]
#[ignore = "needs Kafka's libraries"]
fn the_tools_manage_the_settings_and_offsets_of_a_share_group() {
    let site = Site::cluster(2, 2);
    check(site.shell.proxy, site.data.path());
}

#[test]
#[ignore = "needs Kafka's libraries"]
fn apache_kafka_gives_the_tools_the_same_answers() {
    let data = tempfile::tempdir().unwrap();
    let libraries = workspace().join("integration-tests/connectors/target/kafka/*");
    let broker = kafka::Broker::start(libraries.to_str().unwrap(), data.path()).unwrap();
    check(broker.address.parse().unwrap(), data.path());
}
