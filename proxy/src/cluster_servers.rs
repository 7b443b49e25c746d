//! The servers to which the proxy relays the connections of the command line.

use std::sync::Arc;
use std::time::Duration;

use admin::cluster::Cluster;
use admin::masters::QUERY_TIMEOUT;
use futures_util::future::BoxFuture;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::relay::DescribeRelayReply;
use protocol::language::version;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use proxy_gateway::relay::{ClusterServer, ClusterServers};
use remoting::cache::{Cache, Fetch, Rules};
use remoting::pool::Failed;

/// A known server stays known while the cluster cannot be asked, so that controllers can be reached without a broker.
const RULES: Rules =
    Rules { refresh: Duration::from_secs(30), expire: Duration::from_secs(600), entries_max: 1024 };

#[derive(Debug)]
pub(crate) struct Directory {
    cluster: Cluster,
    known: Arc<Cache<ClusterServer>>,
}

impl Directory {
    pub(crate) fn shared(cluster: &Cluster) -> Arc<dyn ClusterServers> {
        Arc::new(Self { cluster: cluster.clone(), known: Cache::new(RULES) })
    }
}

impl ClusterServers for Directory {
    fn describe(&self) -> BoxFuture<'_, DescribeRelayReply> {
        Box::pin(async move {
            let nameservers = self.cluster.all_nameservers().await.join(";");
            DescribeRelayReply { nameservers, cluster: Box::pin(self.cluster.own_name()).await }
        })
    }

    fn find<'a>(
        &'a self,
        address: &'a str,
    ) -> BoxFuture<'a, Result<Option<ClusterServer>, Refusal>> {
        let fetch = move || {
            Box::pin(look_up(self.cluster.clone(), address.to_owned())) as Fetch<ClusterServer>
        };
        Box::pin(async move {
            match self.known.get(address, fetch).await {
                Ok(server) => Ok(server.map(|it| *it)),
                Err(Failed::Refused { remark, .. }) => {
                    Err(Refusal::new(ReplyCode::ServiceNotAvailable, remark))
                }
                Err(error) => Err(Refusal::new(ReplyCode::ServiceNotAvailable, error.to_string())),
            }
        })
    }
}

async fn look_up(cluster: Cluster, address: String) -> Result<Option<ClusterServer>, Failed> {
    let kind = Box::pin(cluster.own_server(&address)).await.map_err(|error| Failed::Refused {
        code: ReplyCode::ServiceNotAvailable.to_wire(),
        remark: format!("cannot find out whether {address} belongs to its cluster: {error}"),
    })?;
    let Some(kind) = kind else { return Ok(None) };

    // Every response has the server's version, even a refusal.
    let probe = Command::request(RequestCode::GetLevel.to_wire(), &Empty {});
    let reply = Box::pin(cluster.call_within(&address, probe, QUERY_TIMEOUT)).await;
    let reads_proxy_headers = reply.map_or(true, |it| it.version >= version::V5_1_4);
    Ok(Some(ClusterServer { kind, reads_proxy_headers }))
}
