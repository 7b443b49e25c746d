//! Stores the Kafka names of the consumer groups of flows, so that tables show them.

use std::collections::{BTreeMap, HashSet};
use std::time::Duration;

use backend::{Backend, Failed};
use flow::Plan;
use protocol::attributes::KAFKA_NAME;
use protocol::body::SubscriptionGroupConfig;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::group::GetSubscriptionGroupConfig;
use protocol::json::{self, Dialect};
use protocol::naming::Name;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use tracing::warn;
use worker::topics::unavailable;

/// How long the names can delay the saving of flows.
const PATIENCE: Duration = Duration::from_secs(5);

/// A failure is only logged, because the stored name works too, and RocketMQ's brokers refuse the attribute.
pub(super) async fn store_names(backend: &Backend, plans: &[&Plan]) {
    let local = plans.iter().map(|plan| plan.source()).filter(|source| source.nameserver.is_none());
    let groups = local.filter_map(|source| source.group.clone());
    let names: HashSet<Name> = groups.filter(Name::is_translated).collect();
    if names.is_empty() {
        return;
    }

    let storing = async {
        for broker in backend.own_brokers().await? {
            for name in &names {
                if let Err(failed) = store_name(backend, &broker, name).await {
                    warn!("cannot store the Kafka name of the group {name} on {broker}: {failed}");
                }
            }
        }
        Ok(())
    };
    let outcome = tokio::time::timeout(PATIENCE, storing).await;
    if let Err(failed) = outcome.unwrap_or_else(|_| Err(unavailable("a broker does not answer"))) {
        warn!("cannot store the Kafka names of the groups of flows: {failed}");
    }
}

async fn store_name(backend: &Backend, broker: &str, name: &Name) -> Result<(), Failed> {
    // The update replaces all settings of the group, so they must not come from the proxy's cache.
    let request = GetSubscriptionGroupConfig { group: name.stored().to_owned() };
    let mut config: SubscriptionGroupConfig = match backend.ask(broker, &request, Vec::new()).await
    {
        Ok((_, reply)) => {
            json::read(&reply.body).map_err(|error| unavailable(&error.to_string()))?
        }
        Err(failed) if failed.has_code(ReplyCode::SubscriptionGroupNotExist) => {
            SubscriptionGroupConfig { group_name: request.group.clone(), ..Default::default() }
        }
        Err(failed) => return Err(failed),
    };
    if config.attributes.contains_key(KAFKA_NAME) {
        return Ok(());
    }

    config.attributes = BTreeMap::from([(format!("+{KAFKA_NAME}"), name.to_string())]);
    let command = Command::request(RequestCode::UpdateSubscriptionGroup.to_wire(), &Empty {});
    let command = command.with_body(json::write(&config, Dialect::Standard));
    backend.command(broker, command).await.map(drop)
}
