//! The limits of topics with `cleanup.policy=compact,delete`.

use integration_tests::cluster::wait_until;
use kafka_protocol::error::ResponseError::OffsetOutOfRange;
use protocol::kafka::batch::Record;

use crate::client::{Client, plain, record, retry};
use crate::setup::Site;

fn write(client: &mut Client, topic: &str, key: &str) {
    let large = Record { value: Some(vec![b'v'; 10_000].into()), ..record(key) };
    retry(|| client.produce(topic, 0, plain(std::slice::from_ref(&large))));
}

fn keys(client: &mut Client, topic: &str) -> String {
    let read = || {
        let first = client.offset(topic, 0, -2).ok()?;
        client.read(topic, 0, first).ok()
    };
    let records = wait_until("the records", read).into_iter();
    let mut keys = Vec::from_iter(records.map(|it| it.key.unwrap()[0]));
    keys.dedup();
    String::from_utf8(keys).unwrap()
}

#[test]
fn a_size_deletes_the_oldest_keys_and_does_not_count_replaced_values() {
    let mut site = Site::cluster(1, 1);
    let client = &mut site.client();
    let limit = ("retention.bytes", "25000");
    for (topic, policy) in
        [("hot", "compact,delete"), ("new", "compact,delete"), ("kept", "compact")]
    {
        retry(|| client.create(topic, 1, &[("cleanup.policy", policy), limit]));
        assert_eq!(client.setting(2, topic, limit.0).unwrap(), limit.1);
    }

    "abbbbbbb".split_inclusive(|_| true).for_each(|key| write(client, "hot", key));
    for topic in ["kept", "new"] {
        "abcde".split_inclusive(|_| true).for_each(|key| write(client, topic, key));
    }
    wait_until("the limit", || keys(client, "new") == "cde");
    assert_eq!(client.read("new", 0, 1), Err(OffsetOutOfRange));
    assert_eq!([keys(client, "hot"), keys(client, "kept")], ["ab", "abcde"]);

    retry(|| client.edit("kept", "cleanup.policy", 2, "delete"));
    wait_until("the new policy", || keys(client, "kept") == "cde");

    site.brokers[0].kill();
    site.brokers[0] = site.start_broker(0);
    assert_eq!(keys(client, "new"), "cde");
    assert!(!site.shell.run("message value new a", "").status.success());
}

#[test]
fn a_time_deletes_values_only_with_the_policy_delete() {
    let site = Site::standalone(&[]);
    let client = &mut site.client();
    for (topic, policy) in [("kept", "compact"), ("expiring", "compact,delete")] {
        retry(|| client.create(topic, 1, &[("cleanup.policy", policy), ("retention.ms", "1000")]));
        assert_eq!(client.setting(2, topic, "retention.ms").unwrap(), "1000");
        write(client, topic, "a");
    }
    wait_until("the expiry", || keys(client, "expiring").is_empty());
    assert_eq!(keys(client, "kept"), "a");

    retry(|| client.set("expiring", "retention.ms", "-1"));
    write(client, "expiring", "b");
    assert_eq!(keys(client, "expiring"), "b");
}
