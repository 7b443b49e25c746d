//! The tables of all types of targets and sources, with one Cargo feature for each connector.

#[cfg(test)]
mod tests;

use connector::{CONNECTORS, Connector, SourceConnector};

/// The row of a connector if its feature is on. Otherwise a row that tells users why the type is missing.
macro_rules! row {
    ($feature:literal, $kind:ty, $name:literal, $row:path) => {{
        #[cfg(feature = $feature)]
        let row = $row;
        #[cfg(not(feature = $feature))]
        let row = <$kind>::omitted($name);
        row
    }};
}

/// The types of targets, beginning with the built-in ones.
pub(crate) const TARGETS: &[Connector] = &[
    CONNECTORS[0],
    CONNECTORS[1],
    CONNECTORS[2],
    CONNECTORS[3],
    CONNECTORS[4],
    row!("postgres", Connector, "postgres", connector_postgres::TARGET),
    row!("mysql", Connector, "mysql", connector_mysql::TARGET),
    row!("kafka", Connector, "kafka", connector_kafka::TARGET),
    row!("s3", Connector, "s3", connector_objects::TARGET),
    row!("opensearch", Connector, "opensearch", connector_services::opensearch::TARGET),
    row!("opensearch", Connector, "elasticsearch", connector_services::opensearch::ELASTICSEARCH),
    row!("clickhouse", Connector, "clickhouse", connector_services::clickhouse::TARGET),
    row!("redis", Connector, "redis", connector_queues::redis::TARGET),
    row!("mqtt", Connector, "mqtt", connector_queues::mqtt::TARGET),
    row!("amqp", Connector, "amqp", connector_queues::amqp::TARGET),
    row!("nats", Connector, "nats", connector_queues::nats::TARGET),
    row!("chat", Connector, "dingtalk", connector_services::chat::DINGTALK),
    row!("chat", Connector, "feishu", connector_services::chat::FEISHU),
    row!("chat", Connector, "wecom", connector_services::chat::WECOM),
    row!("chat", Connector, "slack", connector_services::chat::SLACK),
    row!("mail", Connector, "mail", connector_services::mail::TARGET),
    row!("grpc", Connector, "grpc", connector_services::grpc::TARGET),
];

/// The types of sources in other systems.
pub(crate) const SOURCES: &[SourceConnector] = &[
    row!("postgres", SourceConnector, "postgres", connector_postgres::SOURCE),
    row!("mysql", SourceConnector, "mysql", connector_mysql::SOURCE),
    row!("kafka", SourceConnector, "kafka", connector_kafka::SOURCE),
    row!("redis", SourceConnector, "redis", connector_queues::redis::SOURCE),
    row!("mqtt", SourceConnector, "mqtt", connector_queues::mqtt::SOURCE),
    row!("amqp", SourceConnector, "amqp", connector_queues::amqp::SOURCE),
    row!("nats", SourceConnector, "nats", connector_queues::nats::SOURCE),
    row!("http-polling", SourceConnector, "http", connector_services::polling::SOURCE),
];
