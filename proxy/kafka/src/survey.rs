//! Asks the nameservers for the brokers, and the brokers for their nodes and replicas.

use std::sync::Arc;
use std::time::Duration;

use admin::cluster::Cluster;
use futures_util::future::join_all;
use kafka_core::roster::{Description, Node, Roster};
use parking_lot::Mutex;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::stats::{
    AS_KAFKA_NODE, IN_SYNC_REPLICAS, IN_SYNC_SLAVES, KAFKA_ADDRESS, KAFKA_RACK, MASTER_EPOCH,
    MAY_BE_UNCLEAN, REPLICAS, WITH_REPLICAS,
};
use protocol::request::RequestCode;
use remoting::cache::{Cache, Rules};
use remoting::clock;
use remoting::pool::{Failed, successful};
use tokio::time::timeout;
use worker::topics::unavailable;

/// The greatest age of the roster for Metadata. The grace of `kafka_core::detours` must be longer.
const AGE_MAX: Duration = Duration::from_secs(2);
const RULES: Rules = Rules { refresh: Duration::from_secs(1), expire: AGE_MAX, entries_max: 1 };
const NAMESERVER_WAIT: Duration = Duration::from_secs(3);
/// How long a refresh waits for the brokers. A later answer still counts.
const BROKER_WAIT: Duration = Duration::from_millis(500);
/// A broker that takes longer counts as absent.
const BROKER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Survey {
    cluster: Cluster,
    /// Only a server whose nodes are the brokers, or that has a rack, needs the answers of slaves.
    asks_slaves: bool,
    roster: Mutex<Roster>,
    /// Its only entry has the time of the last refresh.
    refreshed: Arc<Cache<()>>,
}

impl Survey {
    pub(crate) fn new(cluster: Cluster, asks_slaves: bool) -> Arc<Self> {
        let refreshed = Cache::new(RULES);
        Arc::new(Self { cluster, asks_slaves, roster: Mutex::default(), refreshed })
    }

    /// Reads the roster under its lock.
    pub(crate) fn read<T>(&self, question: impl FnOnce(&Roster) -> T) -> T {
        question(&self.roster.lock())
    }

    /// Renews a roster that is too old. It stays as it is while no nameserver answers.
    pub(crate) async fn refresh(self: &Arc<Self>) {
        let _ = self.refreshed.get("", || Box::pin(self.clone().ask_all())).await;
    }

    /// Keeps the roster current without requests for Metadata, so that absences and new masters are noticed. It never
    /// returns.
    pub(crate) async fn follow(self: &Arc<Self>) {
        loop {
            self.refresh().await;
            tokio::time::sleep(AGE_MAX).await;
        }
    }

    async fn ask_all(self: Arc<Self>) -> Result<Option<()>, Failed> {
        let Ok(Ok(info)) = timeout(NAMESERVER_WAIT, Box::pin(self.cluster.info())).await else {
            return Err(unavailable("no nameserver has listed the brokers"));
        };

        let registered = self.roster.lock().register(&info.broker_addr_table, clock::instant());
        let mut awaited = Vec::new();
        for broker in registered.into_iter().filter(|it| it.is_master || self.asks_slaves) {
            let asking = tokio::spawn(Box::pin(self.clone().ask(broker.address)));
            awaited.extend((!broker.is_silent).then_some(asking));
        }
        let _ = timeout(BROKER_WAIT, join_all(awaited)).await;
        Ok(Some(()))
    }

    async fn ask(self: Arc<Self>, address: String) {
        let mut request = Command::request(RequestCode::GetBrokerConfig.to_wire(), &Empty {});
        request.fields = request.fields.with(WITH_REPLICAS, "true").with(AS_KAFKA_NODE, "true");

        let reply = Box::pin(self.cluster.call_within(&address, request, BROKER_TIMEOUT)).await;
        let answer = reply.ok().and_then(|reply| successful(reply).ok());
        self.roster.lock().describe(&address, answer.as_ref().map(description), clock::instant());
    }
}

fn description(reply: &Command<'_>) -> Description {
    let field = |name: &str| reply.fields.get(name);
    let slaves = field(IN_SYNC_SLAVES).unwrap_or_default().split(',');
    let slaves = Vec::from_iter(slaves.filter_map(|id| id.parse().ok()));
    let rack = field(KAFKA_RACK).map(str::to_owned);
    let node = field(KAFKA_ADDRESS).and_then(Node::parse);
    Description {
        node: node.map(|node| Node { rack: rack.clone(), ..node }),
        rack,
        epoch: field(MASTER_EPOCH).and_then(|epoch| epoch.parse().ok()),
        may_be_unclean: field(MAY_BE_UNCLEAN).is_some(),
        replicas: field(REPLICAS).and_then(|count| count.parse().ok()),
        in_sync_slaves: field(IN_SYNC_REPLICAS).is_some().then_some(slaves),
    }
}
