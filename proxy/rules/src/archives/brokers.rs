//! The topics of archives on each broker, and their retention.

use admin::archives::retention::{self, ATTRIBUTE, BrokerRetention};
use admin::masters::MissingBroker;
use backend::{Backend, Failed};
use protocol::archives::Part;
use protocol::body::TopicConfig;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::topic::CreateTopic;
use protocol::java_properties;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use worker::Queue;
use worker::topics::config;

use super::definition::Archive;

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
    set_attribute(backend, &part.holder, &config, Some(hours)).await
}

pub(super) async fn retention(backend: &Backend, broker: &str) -> Result<BrokerRetention, Failed> {
    let request = Command::request(RequestCode::GetBrokerConfig.to_wire(), &Empty {});
    let reply = backend.command(broker, request).await?;
    Ok(BrokerRetention::of(&java_properties::read(&String::from_utf8_lossy(&reply.body))))
}

/// Sets or removes the attribute `reserve.time` of an existing topic, and keeps its other settings.
pub(super) async fn set_attribute(
    backend: &Backend,
    broker: &str,
    config: &TopicConfig,
    hours: Option<i64>,
) -> Result<(), Failed> {
    if retention::attribute(&config.attributes) == hours {
        return Ok(());
    }
    let change = hours.map_or_else(|| format!("-{ATTRIBUTE}"), |it| format!("+{ATTRIBUTE}={it}"));
    let request = CreateTopic {
        write_queue_nums: config.write_queue_nums,
        perm: config.perm,
        topic_filter_type: config.topic_filter_type.name().to_owned(),
        topic_sys_flag: Some(config.topic_sys_flag),
        order: config.order,
        attributes: Some(change),
        ..CreateTopic::plain(&config.topic_name, config.read_queue_nums)
    };
    backend.ask(broker, &request, Vec::new()).await.map(drop)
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
        let current = retention::attribute(&bus.attributes);
        let raised = retention(backend, broker).await?.raised(current, Some(hours));
        return set_attribute(backend, broker, bus, raised).await;
    };
    match config(backend, broker, topic).await? {
        Some(copies) if copies.read_queue_nums >= bus.read_queue_nums => {
            set_attribute(backend, broker, &copies, Some(hours)).await?;
        }
        _ => {
            let attributes = Some(format!("+{ATTRIBUTE}={hours}"));
            let request =
                CreateTopic { attributes, ..CreateTopic::plain(topic, bus.read_queue_nums.max(1)) };
            backend.ask(broker, &request, Vec::new()).await?;
        }
    }
    super::checkpoint::table(topic, broker).create(backend).await
}
