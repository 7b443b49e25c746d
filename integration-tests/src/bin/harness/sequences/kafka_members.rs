//! The members of share groups and of the consumer protocol. A member joins for one step, because
//! resets and switches wait until a group is empty.

use anyhow::{Context as _, Result};
use kafka_protocol::error::ResponseError::{InvalidRecordState, PolicyViolation};
use remoting::clock;

use crate::kafka::readers::{GroupReader, Protocol, alter_share_offset};
use crate::kafka::share_member::{ACCEPT, Delivery, REJECT, RELEASE};
use crate::kafka::{Proxies, has_code};
use crate::sequences::client::Body;
use crate::sequences::kafka::{check_place, consume_partition, final_error};
use crate::sequences::model::{self, Topic};
use crate::sequences::target::FAILING;
use crate::sequences::traffic::DEAD;

/// One step of the topic's first group. Returns its errors.
pub(crate) fn consume(
    proxies: &mut Proxies,
    topic: &mut Topic,
    protocol: Protocol,
) -> Vec<anyhow::Error> {
    let group = topic.paths[0].name;
    let name = topic.kind.name;
    let joined =
        proxies.connect().and_then(|client| GroupReader::join(client, protocol, group, name));

    let mut outcomes = Vec::new();
    match joined {
        Err(error) => outcomes.push(Err(error)),
        Ok(mut reader) => {
            outcomes = match protocol {
                Protocol::Consumer => read_partitions(proxies, &mut reader, topic),
                Protocol::Share => settle_records(&mut reader, topic),
            };
            outcomes.push(reader.leave());
        }
    }

    // A lock can expire, or end with its master.
    let classify =
        |error| if has_code(&error, InvalidRecordState) { error } else { final_error(error) };
    let errors = outcomes.into_iter().filter_map(Result::err).map(classify);
    errors.map(|error| error.context(format!("group {group}"))).collect()
}

fn read_partitions(
    proxies: &mut Proxies,
    reader: &mut GroupReader,
    topic: &mut Topic,
) -> Vec<Result<()>> {
    let partitions = reader.assigned.partitions.clone();
    let read = |partition| {
        consume_partition(proxies, topic, partition, |_, offset| reader.commit(partition, offset))
    };
    partitions.into_iter().map(read).collect()
}

/// Fetches once, so that a released record stays in the ledger until the next step.
fn settle_records(reader: &mut GroupReader, topic: &mut Topic) -> Vec<Result<()>> {
    match reader.acquire() {
        Ok(all) => all.iter().map(|delivery| settle(reader, topic, delivery)).collect(),
        Err(error) => vec![Err(error)],
    }
}

fn settle(reader: &mut GroupReader, topic: &mut Topic, delivery: &Delivery) -> Result<()> {
    let Delivery { partition, record, number: count } = delivery;
    let Body { number, .. } = serde_json::from_slice(record.value.as_deref().unwrap_or_default())?;
    check_place(&mut topic.kafka.places, number, (*partition, record.offset))?;

    let path = &mut topic.paths[0];
    if number.is_multiple_of(FAILING) && path.failed.insert(number) {
        return reader.settle(delivery, RELEASE);
    }
    path.arrive(model::stamp(&topic.stamps, number)?, clock::now_ms())
        .with_context(|| format!("delivery {count} of offset {} in {partition}", record.offset))?;

    let is_dead = number.is_multiple_of(DEAD);
    let outcome = reader.settle(delivery, if is_dead { REJECT } else { ACCEPT });
    if outcome.is_err() {
        path.repeatable.insert(number);
    } else if is_dead {
        path.dead.insert(number);
    }
    outcome
}

/// Resets a share group to the start of a topic, as Kafka's tool does.
pub(crate) fn rewind(proxies: &mut Proxies, group: &str, topic: &str) -> Result<()> {
    let mut client = proxies.connect()?;
    for partition in 0..proxies.partitions(topic)? {
        let outcome = proxies
            .first_offset(topic, partition)
            .and_then(|first| alter_share_offset(&mut client, group, topic, partition, first));
        match outcome {
            // The queue of this partition was removed.
            Err(error) if has_code(&error, PolicyViolation) => {}
            outcome => outcome?,
        }
    }
    Ok(())
}
