//! Connects the server of the Kafka protocol to the schemas, quotas and counters of its process.

use std::net::IpAddr;
use std::sync::Arc;

use admin::Admin;
use auth::quota::Sender;
use backend::append::CopyEntry;
use backend::{Failed, refused};
use futures_util::future::BoxFuture;
use kafka::Refusal;
use protocol::kafka::is_tombstone;
use protocol::reply::ReplyCode;
use registry_api::{Rejection, Subjects};

use crate::config::Listener;
use crate::proxy::Proxy;

pub(crate) fn server(
    proxy: &Arc<Proxy>,
    cluster: &str,
    admin: Admin,
    tokens: Option<api::Tokens>,
) -> Arc<kafka::Server> {
    let config = &proxy.config;
    let advertised = |(index, it): (usize, &Listener)| {
        let address = it.advertise.as_ref().or(config.kafka_advertise.as_ref())?;
        Some((listener_name(index, it), address.clone()))
    };
    let config = kafka::Config {
        cluster: cluster.to_owned(),
        partitions: config.kafka_partitions,
        body_bytes_max: config.gateway.body_bytes_max,
        advertised: config.listeners.iter().enumerate().filter_map(advertised).collect(),
        is_in_broker: false,
        rack: config.kafka_rack.clone(),
        changes: proxy.changes.clone(),
    };
    let host = Arc::new(Host { subjects: proxy.subjects.clone(), tokens, process: proxy.clone() });
    kafka::Server::new(config, host, proxy.gateway.backend.clone(), admin)
}

/// The name by which proxies match their listeners.
pub(crate) fn listener_name(index: usize, listener: &Listener) -> String {
    if listener.name.is_empty() { index.to_string() } else { listener.name.clone() }
}

/// The parts of [`kafka::Host`] that differ between a proxy and a broker.
pub(crate) trait Process: std::fmt::Debug + Send + Sync {
    fn sender(&self, user: &str) -> Sender;
    fn count_unsigned(&self, source: IpAddr, request: &str);
}

#[derive(Debug)]
pub(crate) struct Host {
    /// `None` if the process checks no schemas.
    pub(crate) subjects: Option<Arc<Subjects>>,
    /// `None` without single sign-on, which a broker never has.
    pub(crate) tokens: Option<api::Tokens>,
    pub(crate) process: Arc<dyn Process>,
}

impl kafka::Host for Host {
    fn has_schema<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<bool, Failed>> {
        Box::pin(async move {
            let Some(check) = self.subjects.as_ref().and_then(|it| it.send_check(false)) else {
                return Ok(false);
            };
            match check.applies_to(topic).await {
                Err(Rejection::Unavailable(failed)) => Err(failed),
                applies => Ok(applies.unwrap_or(true)),
            }
        })
    }

    fn check_schemas<'a>(&'a self, all: &'a [CopyEntry<'a>]) -> BoxFuture<'a, Result<(), Failed>> {
        Box::pin(async move {
            let Some(mut check) = self.subjects.as_ref().and_then(|it| it.send_check(false)) else {
                return Ok(());
            };
            for (index, CopyEntry { message: it, .. }) in all.iter().enumerate() {
                // A null value has no schema.
                if is_tombstone(it.body, it.properties) {
                    continue;
                }
                let checked = check.message(it.topic, it.sys_flag, it.properties, it.body).await;
                checked.map_err(|rejection| match rejection {
                    Rejection::Unavailable(failed) => failed,
                    _ => refused(ReplyCode::MessageIllegal, format!("record {index}: {rejection}")),
                })?;
            }
            Ok(())
        })
    }

    fn sender(&self, user: &str) -> Sender {
        self.process.sender(user)
    }

    fn count_unsigned(&self, source: IpAddr, request: &str) {
        self.process.count_unsigned(source, request);
    }

    fn accepts_tokens(&self) -> bool {
        self.tokens.is_some()
    }

    fn sign_in<'a>(
        &'a self,
        token: &'a str,
        source: IpAddr,
        is_renewal: bool,
    ) -> BoxFuture<'a, Result<(auth::Credentials, i64), Refusal>> {
        Box::pin(async move {
            let tokens = self.tokens.as_ref();
            let tokens =
                tokens.ok_or_else(|| Refusal::unauthenticated("there is no single sign-on"))?;
            let purpose = if is_renewal { "kafkaRenewal" } else { "kafka" };
            tokens.sign_in(token, source, purpose).await.map_err(|error| {
                match error.status.is_client_error() {
                    true => Refusal::unauthenticated(error.message),
                    false => Refusal::unavailable(error.message),
                }
            })
        })
    }
}

impl Process for Proxy {
    fn sender(&self, user: &str) -> Sender {
        Sender::new(user, &self.gateway.config.quotas)
    }

    fn count_unsigned(&self, source: IpAddr, request: &str) {
        self.gateway.stats.unsigned.served(source, "", &request);
    }
}
