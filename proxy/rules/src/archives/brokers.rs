//! The topics of archives on each broker, and their retention.

use admin::archives::retention::{self, BrokerRetention};
use admin::masters::MissingBroker;
use admin::update::header_of;
use api_types::archives::{Archive, Storage};
use backend::{Backend, Failed};
use protocol::archives::Part;
use protocol::attributes::{self, RESERVE_TIME};
use protocol::body::TopicConfig;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::topic::{CreateTopic, IS_COPY};
use protocol::reply::ReplyCode;
use protocol::request::{Request as _, RequestCode};
use protocol::retention::{Retention, Time};
use worker::Queue;
use worker::topics::config;

/// The brokers that have a topic, with its configuration there. A cached route could still lack a broker.
pub(super) async fn holders(
    backend: &Backend,
    topic: &str,
) -> Result<Vec<(String, TopicConfig)>, Failed> {
    let mut holders = Vec::new();
    for broker in backend.brokers().await? {
        holders.extend(config(backend, &broker, topic).await?.map(|config| (broker, config)));
    }
    Ok(holders)
}

/// The queues of a topic on all brokers that have a master.
pub(crate) async fn queues(backend: &Backend, topic: &str) -> Result<Vec<Queue>, Failed> {
    let mut queues = Vec::new();
    for (broker, config) in holders(backend, topic).await? {
        let queue = |id| Queue { topic: topic.to_owned(), broker: broker.clone(), id };
        queues.extend((0..config.read_queue_nums).map(queue));
    }
    Ok(queues)
}

/// Like [`queues`], but leaves out the brokers in `silent`, and adds to it those that do not answer.
pub(super) async fn reachable_queues(
    backend: &Backend,
    topic: &str,
    silent: &mut Vec<MissingBroker>,
) -> Result<Vec<Queue>, Failed> {
    let mut queues = Vec::new();
    for broker in backend.brokers().await? {
        if silent.iter().any(|it| it.broker == broker) {
            continue;
        }
        let outcome = config(backend, &broker, topic).await;
        if let Err(failed) = &outcome
            && (matches!(failed, Failed::Call(_)) || failed.has_code(ReplyCode::BrokerNotExist))
        {
            silent.push(MissingBroker { broker, error: format!("it does not answer ({failed})") });
            continue;
        }
        let queue = |id| Queue { topic: topic.to_owned(), broker: broker.clone(), id };
        queues.extend((0..outcome?.map_or(0, |it| it.read_queue_nums)).map(queue));
    }
    Ok(queues)
}

pub(crate) fn queues_of_part(part: &Part) -> impl Iterator<Item = Queue> {
    let queue = |id| Queue { topic: part.topic.clone(), broker: part.holder.clone(), id };
    (0..part.ends.len() as i32).map(queue)
}

/// Gives a moved part the retention of its archive.
pub(super) async fn retain_part(backend: &Backend, part: &Part, hours: i64) -> Result<(), Failed> {
    let Some(config) = config(backend, &part.holder, &part.topic).await? else { return Ok(()) };
    retain_copies(backend, &part.holder, &config, hours).await
}

pub(super) async fn retention(backend: &Backend, broker: &str) -> Result<BrokerRetention, Failed> {
    let mut request = Command::request(RequestCode::GetBrokerConfig.to_wire(), &Empty {});
    request.fields = BrokerRetention::request_fields();
    Ok(BrokerRetention::of_reply(&backend.command(broker, request).await?))
}

/// Gives a topic that has only the events of one archive the retention of that archive.
async fn retain_copies(
    backend: &Backend,
    broker: &str,
    config: &TopicConfig,
    hours: i64,
) -> Result<(), Failed> {
    if attributes::number(&config.attributes, RESERVE_TIME) == Some(hours) {
        return Ok(());
    }

    let attributes = Some(format!("+{RESERVE_TIME}={hours}"));
    backend
        .ask(broker, &CreateTopic { attributes, ..header_of(config) }, Vec::new())
        .await
        .map(drop)
}

/// Changes the retention of a bus's topic, and keeps its other settings.
pub(super) async fn retain_bus(
    backend: &Backend,
    broker: &str,
    config: &TopicConfig,
    time: Time,
) -> Result<(), Failed> {
    let edits = retention::edits(&config.attributes, time);
    if edits.is_empty() {
        return Ok(());
    }

    let header = CreateTopic { attributes: Some(edits.join(",")), ..header_of(config) };
    let mut request = Command::request(CreateTopic::CODE.to_wire(), &header);
    // Without this field, `reserve.time` would also become a limit.
    request.fields = request.fields.with(IS_COPY, "true");
    backend.command(broker, request).await.map(drop)
}

/// Returns the reason if the topic of a bus can delete events of an archive without copies before their time.
pub(super) fn check_bytes(archive: &Archive, bus: &TopicConfig) -> Result<(), String> {
    match Retention::of(&bus.attributes).bytes.filter(|_| archive.storage() == Storage::Bus) {
        Some(bytes) => Err(format!(
            "the archive has its events in the topic `{}`, which keeps only {bytes} bytes in each queue; remove the \
             topic's attribute retention.bytes",
            bus.topic_name
        )),
        None => Ok(()),
    }
}

/// Makes a broker keep the events of an archive for its retention. `bus` is the topic of the bus on that broker.
pub(super) async fn prepare(
    backend: &Backend,
    broker: &str,
    archive: &Archive,
    bus: &TopicConfig,
) -> Result<(), Failed> {
    let hours = archive.retention_hours();
    for part in archive.moved.iter().filter(|it| it.holder == broker) {
        retain_part(backend, part, hours).await?;
    }
    let Some(topic) = &archive.copy_topic else {
        let current = Retention::of(&bus.attributes).time;
        let raised = retention(backend, broker).await?.raised(current, Some(hours));
        return retain_bus(backend, broker, bus, raised).await;
    };
    match config(backend, broker, topic).await? {
        Some(copies) if copies.read_queue_nums >= bus.read_queue_nums => {
            retain_copies(backend, broker, &copies, hours).await?;
        }
        _ => {
            let attributes = Some(format!("+{RESERVE_TIME}={hours}"));
            let request =
                CreateTopic { attributes, ..CreateTopic::plain(topic, bus.read_queue_nums.max(1)) };
            backend.ask(broker, &request, Vec::new()).await?;
        }
    }
    super::checkpoint::table(topic, broker).create(backend).await
}
