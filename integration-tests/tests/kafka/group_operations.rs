//! Share groups and groups of the consumer protocol in the hands of an operator: their settings and
//! offsets, the commands and figures that show them, and backups, mirrors and retirements.

mod moves;
mod offsets;
mod settings;
mod views;

use integration_tests::cluster::wait_until;
use kafka_protocol::messages::*;

use crate::client::{Answer, Client, answer, plain, record, retry, text};
use crate::readers::{GroupReader, Protocol};
use crate::setup::Site;
use crate::share_member::{ACCEPT, Delivery, REJECT, coded, shown};

/// Both names differ from their stored forms.
const TOPIC: &str = "a.t";
const SHARE_GROUP: &str = "a.workers";
const CONSUMER_GROUP: &str = "readers";

/// The type of resource for a group.
const GROUP: i8 = 32;

impl Client {
    /// A value of `None` deletes the setting.
    fn edit_group(&mut self, group: &str, edits: &[(&str, Option<&str>)]) -> Answer<()> {
        use incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
        let edit = |(key, value): &(&str, Option<&str>)| {
            let edit = AlterableConfig::default().with_name(text(key)).with_value(value.map(text));
            edit.with_config_operation(i8::from(value.is_none()))
        };
        let resource = AlterConfigsResource::default()
            .with_resource_type(GROUP)
            .with_resource_name(text(group))
            .with_configs(edits.iter().map(edit).collect());
        let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
        answer(self.call(1, &request).responses[0].error_code, ())
    }

    /// The settings that a group sets itself, each as `key=value`.
    fn given_settings(&mut self, group: &str) -> Answer<Vec<String>> {
        const FROM_GROUP: i8 = 8;

        let resource = describe_configs_request::DescribeConfigsResource::default()
            .with_resource_type(GROUP)
            .with_resource_name(text(group))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let result = self.call(4, &request).results.remove(0);

        let given = result.configs.into_iter().filter(|entry| entry.config_source == FROM_GROUP);
        let pairs = given.map(|entry| format!("{}={}", entry.name, entry.value.unwrap()));
        answer(result.error_code, pairs.collect())
    }
}

/// Creates the topic, unless it exists, and stores the numbers 0 to 4 in its partition 0. The share
/// group is to read them all.
fn fill(site: &Site) -> Client {
    let mut client = site.client();
    if client.leaders(TOPIC).is_err() {
        retry(|| client.create(TOPIC, 1, &[]));
    }
    retry(|| client.produce(TOPIC, 0, plain(&[0, 1, 2, 3, 4].map(record))));
    retry(|| client.edit_group(SHARE_GROUP, &[("share.auto.offset.reset", Some("earliest"))]));
    client
}

/// Joins the group of this protocol, and waits for partitions.
fn join(site: &Site, protocol: Protocol) -> GroupReader {
    let group = if protocol == Protocol::Share { SHARE_GROUP } else { CONSUMER_GROUP };
    let mut reader = retry(|| coded(GroupReader::join(site.client(), protocol, group, TOPIC)));
    wait_until("an assignment", || {
        retry(|| coded(reader.heartbeat()));
        !reader.assigned.partitions.is_empty()
    });
    reader
}

fn leave(mut reader: GroupReader) {
    retry(|| coded(reader.leave()));
}

/// Fetches until the reader has at least this many records. They are sorted by their values.
fn acquire(reader: &mut GroupReader, count: usize) -> Vec<Delivery> {
    let mut all = Vec::new();
    wait_until("the records", || {
        all.extend(retry(|| coded(reader.acquire())));
        all.len() >= count
    });
    all.sort_by(|one, other| one.record.value.cmp(&other.record.value));
    all
}

fn settle_all(reader: &mut GroupReader, deliveries: &[Delivery], kind: i8) {
    for delivery in deliveries {
        retry(|| coded(reader.settle(delivery, kind)));
    }
}

/// Returns a share consumer that has accepted 0 and 2, has rejected 4, and holds 1 and 3.
fn consume_partly(site: &Site) -> (GroupReader, Vec<Delivery>) {
    let mut reader = join(site, Protocol::Share);
    let all = acquire(&mut reader, 5);
    assert_eq!(shown(&all), "0#1 1#1 2#1 3#1 4#1");

    let mut held = Vec::new();
    for (number, delivery) in all.into_iter().enumerate() {
        match number {
            0 | 2 => reader.settle(&delivery, ACCEPT).unwrap(),
            4 => reader.settle(&delivery, REJECT).unwrap(),
            _ => held.push(delivery),
        }
    }
    (reader, held)
}

/// Each partition of a share group, with its start offset and its lag, as in `a.t:0 1 2`.
/// `kafka-protocol` lacks this version of the response.
fn share_offsets(client: &mut Client, group: &str) -> Answer<Vec<String>> {
    let mut frame = vec![0, 90, 0, 1, 0, 0, 0, 7, 0, 0, 0, 2, group.len() as u8 + 1];
    frame.extend(group.as_bytes());
    frame.extend([0, 0, 0]);
    client.write_frame(&frame).unwrap();

    // The header and the throttle time come first.
    let body = client.read_frame().unwrap().slice(9..);
    let mut reader = kafka_wire::Reader::new(body, true).into_body(true, 100);
    let read_error = |fields: &mut kafka_wire::Reader| {
        let code = fields.i16()?;
        fields.nullable_string().map(|_| answer(code, ()))
    };
    let read_topic = |topic: &mut kafka_wire::Reader| {
        let name = topic.string()?;
        assert_ne!(topic.uuid()?, 0);
        topic.structs(|part| {
            let index = part.i32()?;
            let start = part.i64()?;
            let _leader_epoch = part.i32()?;
            let lag = part.i64()?;
            assert_eq!(read_error(part)?, Ok(()));
            Ok(format!("{name}:{index} {start} {lag}"))
        })
    };

    let groups = reader.structs(|fields| {
        assert_eq!(fields.string()?, group);
        let partitions = fields.structs(read_topic)?.concat();
        Ok(read_error(fields)?.map(|()| partitions))
    });
    groups.unwrap().remove(0)
}

#[track_caller]
fn wait_for_share_offsets(client: &mut Client, expected: &str) {
    wait_until(expected, || retry(|| share_offsets(client, SHARE_GROUP)).join(", ") == expected);
}
