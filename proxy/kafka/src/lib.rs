//! The server of Apache Kafka's protocol. A record is an ordinary message, and a partition is a
//! queue.
//!
//! All durable state is stored in brokers, so any proxy answers any request.

mod acls;
mod administration;
mod apis;
mod config_resources;
mod configs;
mod connection;
mod consumer_reports;
mod context;
mod epoch_offsets;
pub mod fuzz;
mod group_configs;
mod groups;
mod list_offsets;
mod log_dirs;
mod metadata;
mod nodes;
mod old_versions;
mod producers;
mod proxies;
mod quotas;
mod racks;
mod receipts;
mod retirement;
mod sasl;
mod scram_credentials;
mod scram_keys;
mod scram_users;
mod server;
mod settings;
mod share;
mod share_sessions;
mod share_settings;
mod staged;
mod survey;
mod topic_changes;
mod topics;
mod transactions;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use remoting::process::Shutdown;

pub use connection::{Peer, serve};
pub use kafka_core::METRICS;
pub use kafka_core::error::Refusal;
pub use kafka_core::server::{Config, Host};
pub use retirement::Retirement;
pub use server::Server;

impl Server {
    /// Follows the other nodes, reports the consumers, and completes abandoned transactions, until
    /// `shutdown`.
    pub fn run(self: Arc<Self>, shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let sweep = shutdown.run_until_cancelled(Box::pin(transactions::run(&self)));
            let reports = shutdown.run_until_cancelled(Box::pin(consumer_reports::run(&self)));
            let brokers = async {
                if self.config.is_in_broker || self.config.rack.is_some() {
                    shutdown.run_until_cancelled(self.survey.follow()).await;
                }
            };
            let proxies = async {
                if !self.config.is_in_broker {
                    self.proxies.exchange(&self.backend, &self.store, shutdown.clone()).await;
                }
            };
            tokio::join!(sweep, reports, Box::pin(brokers), Box::pin(proxies));
        })
    }
}
