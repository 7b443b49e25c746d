//! OpenSearch, ClickHouse, chat services, mail, gRPC and HTTP polling. Their servers are in `connectors/services`.

mod chat;
mod clickhouse;
mod grpc;
mod mail;
mod opensearch;
mod outbox;
mod polling;
mod script;
mod tutorial;
