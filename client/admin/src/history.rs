//! Reads the history, the health and the list of proxies from masters.
//!
//! Each request returns `None` for a stock broker, which does not know it.

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use protocol::body::history::{
    BrokerHealth, ChangeRecord, ChangesRequest, HistoryReply, HistoryRequest, ProxyReport,
};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use serde::de::DeserializeOwned;

use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::handle::Admin;
use crate::masters::{self, MissingBroker};

impl Cluster {
    pub async fn history_at(
        &self,
        address: &str,
        request: &HistoryRequest,
    ) -> Result<Option<HistoryReply>, Error> {
        let body = serde_json::to_vec(request).unwrap_or_default();
        self.optional_request(address, RequestCode::ReadHistory, body).await
    }

    /// The changes of a period, newest first.
    pub async fn changes_at(
        &self,
        address: &str,
        request: &ChangesRequest,
    ) -> Result<Option<Vec<ChangeRecord>>, Error> {
        let body = serde_json::to_vec(request).unwrap_or_default();
        self.optional_request(address, RequestCode::ReadChanges, body).await
    }

    pub async fn health_at(&self, address: &str) -> Result<Option<BrokerHealth>, Error> {
        self.optional_request(address, RequestCode::GetHealth, Vec::new()).await
    }

    pub(crate) async fn optional_request<T: DeserializeOwned>(
        &self,
        address: &str,
        code: RequestCode,
        body: Vec<u8>,
    ) -> Result<Option<T>, Error> {
        match self.plain(address, code, body).await {
            Ok(reply) => serde_json::from_slice(&reply.body)
                .map(Some)
                .map_err(|error| Error::unreadable(address, error)),
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Admin {
    /// The proxies that report to the cluster's masters, with their gRPC clients, sorted by id.
    pub async fn proxy_reports(&self) -> Result<Vec<ProxyReport>, Error> {
        Ok(self.proxies().await?.0)
    }

    /// Like [`Self::proxy_reports`], with the broker groups that did not answer.
    pub async fn proxies(&self) -> Result<(Vec<ProxyReport>, Vec<MissingBroker>), Error> {
        let answers =
            self.ask_masters(|cluster, master| proxies_of(cluster, master.address)).await?;
        let mut reports: Vec<_> = answers.found.into_iter().flat_map(|it| it.1).collect();
        reports.sort_by(|one, other| (&one.id, &one.addresses).cmp(&(&other.id, &other.addresses)));
        reports.dedup_by(|one, other| one.id == other.id && one.addresses == other.addresses);
        Ok((reports, answers.missing))
    }

    /// Whether a proxy with one of these ids reports to a master. Fails if only a master that does not answer could know.
    pub async fn has_any_proxy(&self, ids: &[String]) -> Result<bool, Error> {
        let (cluster, info) = self.for_query().await?;
        let (masters, mut missing) = masters::split(&info);
        let mut answers = FuturesUnordered::new();
        for Master { name, address } in masters {
            let reports = proxies_of(cluster.clone(), address);
            answers.push(async move { (name, reports.await) });
        }

        while let Some((name, reports)) = answers.next().await {
            match reports {
                Ok(reports) if reports.iter().any(|it| ids.contains(&it.id)) => return Ok(true),
                Ok(_) => {}
                Err(error) => missing.push(MissingBroker::new(&name, &error)),
            }
        }
        missing.into_iter().next().map_or(Ok(false), |broker| Err(broker.into()))
    }
}

async fn proxies_of(cluster: Cluster, master: String) -> Result<Vec<ProxyReport>, Error> {
    let reports = cluster.optional_request(&master, RequestCode::ListProxies, Vec::new()).await?;
    Ok(reports.unwrap_or_default())
}
