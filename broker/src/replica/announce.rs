//! Registers a broker that waits for other replicas with the nameservers, without topics. `ferromq doctor` finds it there
//! and asks what it waits for.

use std::convert::Infallible;
use std::time::Duration;

use broker_state::config::Config;
use protocol::body::{
    DataVersion, RegisterBrokerBody, TopicConfigAndMappingSerializeWrapper, body_crc32,
};
use protocol::header::route::RegisterBroker;
use remoting::pool::Pool;
use replication::Replica;
use tracing::debug;

use super::members::WAITING_ID_MIN;

const PERIOD: Duration = Duration::from_secs(1);

/// Registers whenever `replica` has a reason to wait. A registration ends with the connections of `pool`.
pub(super) async fn run(config: &Config, replica: &Replica, pool: &Pool) -> Infallible {
    loop {
        tokio::time::sleep(PERIOD).await;
        if replica.waits_for().is_none() {
            continue;
        }
        // A negative counter marks a part of a table, so that the nameserver deletes no route because of it.
        let data_version = DataVersion { counter: -1, ..DataVersion::default() };
        let body = RegisterBrokerBody {
            filter_server_list: Vec::new(),
            topic_config_serialize_wrapper: TopicConfigAndMappingSerializeWrapper {
                data_version,
                ..Default::default()
            },
        };
        let body = body.encode(false);
        let header = RegisterBroker {
            broker_name: config.name.clone(),
            broker_addr: config.address(),
            cluster_name: config.cluster.clone(),
            ha_server_addr: config.replica_address(),
            broker_id: WAITING_ID_MIN + replica.id().unwrap_or(0),
            heartbeat_timeout_millis: None,
            enable_acting_master: Some(config.replicas.acting_master),
            compressed: false,
            body_crc32: Some(body_crc32(&body)),
        };
        for nameserver in &pool.names.current(&config.nameservers) {
            let registered = pool.ask(nameserver, &header, body.clone(), config.register_timeout);
            if let Err(error) = registered.await {
                debug!(nameserver, %error, "cannot register with a nameserver while waiting for other replicas");
            }
        }
    }
}
