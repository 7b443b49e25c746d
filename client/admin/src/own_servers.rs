//! Tells whether an address belongs to a server of this cluster. A proxy relays only to such addresses.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use protocol::request::{RequestCode, Server};

use crate::cluster::Cluster;
use crate::controllers::{metadata, sync_states};
use crate::error::{Error, NO_BROKER};
use crate::masters::QUERY_TIMEOUT;
use crate::scope::Scope;
use crate::settings::addresses;

impl Cluster {
    /// The name of the cluster in the scope; `None` while no broker of it has been seen.
    pub async fn own_name(&self) -> Option<String> {
        if self.scope.is_undecided() {
            self.with_timeout(QUERY_TIMEOUT).info().await.ok()?;
        }
        self.scope.name().filter(|_| !self.scope.is_undecided()).map(str::to_owned)
    }

    /// The kind of the server at `address`, if a nameserver, a broker or a controller of the cluster names it.
    pub async fn own_server(&self, address: &str) -> Result<Option<Server>, Error> {
        let is_it = |other: &String| other == address;
        if self.nameservers.iter().any(is_it) || self.all_nameservers().await.iter().any(is_it) {
            return Ok(Some(Server::NameServer));
        }

        let scope = self.own_name().await.map_or(Scope::All, Scope::Named);
        let cluster = &self.with_scope(scope).with_timeout(QUERY_TIMEOUT);
        let groups = Box::pin(cluster.info()).await?.broker_addr_table;
        let mut answers = FuturesUnordered::new();
        for group in groups.values() {
            for broker in group.broker_addrs.values() {
                if is_it(broker) {
                    return Ok(Some(Server::Broker));
                }
                answers.push(cluster.settings(broker, RequestCode::GetBrokerConfig));
            }
        }

        // The first answer usually decides, so a broker that hangs delays nothing.
        let mut controllers = BTreeSet::new();
        let mut failure = Some(Error::Unavailable(NO_BROKER.to_owned()));
        while let Some(answer) = answers.next().await {
            let settings = match answer {
                Ok(settings) => settings,
                Err(error) => {
                    failure = failure.and(Some(error));
                    continue;
                }
            };
            failure = None;
            if addresses(&settings, "namesrvAddr").iter().any(is_it) {
                return Ok(Some(Server::NameServer));
            }
            controllers.extend(addresses(&settings, "controllerAddr"));
            if controllers.contains(address) {
                return Ok(Some(Server::Controller));
            }
        }
        if let Some(error) = failure {
            return Err(error);
        }

        let names = Vec::from_iter(groups.keys().cloned());
        Ok(Box::pin(known_to_controllers(cluster, Vec::from_iter(controllers), names, address))
            .await)
    }
}

/// Controllers name their leader by another address than brokers may, and know the replicas that are not registered.
async fn known_to_controllers(
    cluster: &Cluster,
    controllers: Vec<String>,
    groups: Vec<String>,
    address: &str,
) -> Option<Server> {
    let mut requests = Vec::new();
    for controller in &controllers {
        requests.push(metadata(cluster, controller));
    }
    for reply in join_all(requests).await {
        if reply.is_ok_and(|it| it.controller_leader_address.as_deref() == Some(address)) {
            return Some(Server::Controller);
        }
    }

    let groups = Vec::from_iter(groups.iter().map(String::as_str));
    let states = sync_states(cluster, &controllers, &groups).await.ok()?;
    let mut replicas =
        states.values().flat_map(|it| it.in_sync_replicas.iter().chain(&it.not_in_sync_replicas));
    replicas.any(|it| it.broker_address == address).then_some(Server::Broker)
}
