//! Lists the remoting and Kafka clients of all masters, and the gRPC and Kafka clients of all proxies.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join;
use protocol::body::history::GrpcClient;
use protocol::body::{ClientList, ClientQuery, ConnectedClient};
use protocol::json::{self, Dialect};
use protocol::language::version;
use protocol::request::RequestCode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Master, body};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::{Answers, MissingBroker};

/// Limit (Reports of clients): Groups that are listed for one client. Topics have the same limit.
const NAMES_MAX: usize = 100;
/// The beginning of the ids under which a proxy joins groups for its own work.
const PROXY_PREFIX: &str = "ferromq-proxy@";
/// The `kind` under which a server reports a connection of a Kafka client.
pub const KAFKA_KIND: &str = "KAFKA";

/// The protocol of a client.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "camelCase")]
pub enum ClientProtocol {
    Grpc,
    Remoting,
    Kafka,
}

/// A connected producer or consumer. HTTP clients keep no connection, and are not listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClientRow {
    /// For a Kafka client, its `client.id` and its host, as in `billing@192.0.2.7`.
    pub id: String,
    pub protocol: ClientProtocol,
    /// The address of one of its connections. A remoting client behind a proxy has the proxy's address.
    pub address: String,
    pub user: Option<String>,
    /// The language in capital letters, such as `JAVA`. For other Kafka clients than Java's, the name of the library.
    pub language: String,
    /// The version that the client reports, such as `5.0.7`.
    pub version: String,
    /// The lists of groups and topics have at most 100 names each.
    pub consumer_groups: BTreeSet<String>,
    pub producer_groups: BTreeSet<String>,
    /// The topics that a gRPC or Kafka client sends to or consumes.
    pub topics: BTreeSet<String>,
    /// The broker groups or proxies to which it is connected.
    pub servers: BTreeSet<String>,
}

impl Admin {
    /// Lists each client once, however many servers it is connected to. Proxies do not count as clients.
    pub async fn clients(&self) -> Result<(Vec<ClientRow>, Vec<MissingBroker>), Error> {
        let (brokers, proxies) = join(self.ask_masters(broker_clients), self.proxy_reports()).await;
        let Answers { found, missing } = brokers?;
        let mut all = BTreeMap::new();
        for (master, clients) in found {
            clients.into_iter().for_each(|it| add(&mut all, it, &master.name));
        }
        for proxy in proxies? {
            proxy.clients.into_iter().for_each(|it| add(&mut all, it.into(), &proxy.id));
        }
        Ok((all.into_values().collect(), missing))
    }
}

async fn broker_clients(cluster: Cluster, master: Master) -> Result<Vec<ClientRow>, Error> {
    let mut all = Vec::new();
    let mut query = ClientQuery::default();
    loop {
        let request = json::write(&query, Dialect::Standard);
        let reply = cluster.plain(&master.address, RequestCode::ListClients, request).await;
        let reply = reply.map_err(|error| error.with_upgrade_advice("list its clients"))?;
        let ClientList { clients, kafka, after } = body(&reply)?;
        let of_users = clients.into_iter().filter(|it| !it.client_id.starts_with(PROXY_PREFIX));
        all.extend(of_users.map(ClientRow::from));
        all.extend(kafka.into_iter().map(ClientRow::from));
        if after <= query.after {
            return Ok(all);
        }
        query.after = after;
    }
}

fn add(all: &mut BTreeMap<(ClientProtocol, String), ClientRow>, mut new: ClientRow, server: &str) {
    let new_names =
        [&mut new.consumer_groups, &mut new.producer_groups, &mut new.topics].map(std::mem::take);
    let row = all.entry((new.protocol, new.id.clone())).or_insert(new);
    row.servers.insert(server.to_owned());
    let names = [&mut row.consumer_groups, &mut row.producer_groups, &mut row.topics];
    for (names, new) in names.into_iter().zip(new_names) {
        let room = NAMES_MAX.saturating_sub(names.len());
        names.extend(new.into_iter().take(room));
    }
}

impl From<ConnectedClient> for ClientRow {
    fn from(it: ConnectedClient) -> Self {
        // Every Java client joins this group for its own use.
        let producer_groups =
            it.producer_groups.into_iter().filter(|it| it != protocol::name::CLIENT_INNER_PRODUCER);
        let version = version::describe(it.version).replace("_SNAPSHOT", "-SNAPSHOT");
        Self {
            id: it.client_id,
            protocol: ClientProtocol::Remoting,
            address: it.address,
            user: it.user,
            language: it.language,
            version: version.trim_start_matches('V').replace('_', "."),
            consumer_groups: it.consumer_groups.into_iter().collect(),
            producer_groups: producer_groups.collect(),
            topics: BTreeSet::new(),
            servers: BTreeSet::new(),
        }
    }
}

impl From<GrpcClient> for ClientRow {
    fn from(it: GrpcClient) -> Self {
        Self {
            id: it.id,
            protocol: if it.kind == KAFKA_KIND {
                ClientProtocol::Kafka
            } else {
                ClientProtocol::Grpc
            },
            address: it.address,
            user: it.user,
            language: it.language.to_ascii_uppercase(),
            version: it.version,
            consumer_groups: it.group.into_iter().filter(|it| !it.is_empty()).collect(),
            producer_groups: BTreeSet::new(),
            topics: it.topics.into_iter().chain(it.subscriptions.into_keys()).collect(),
            servers: BTreeSet::new(),
        }
    }
}
