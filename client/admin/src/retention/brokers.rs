//! Asks brokers for the retention that applies.

use std::collections::BTreeMap;

use protocol::body::{FiguresPage, FiguresRequest, TopicFigures};
use protocol::request::RequestCode;

use super::TopicRetention;
use crate::cluster::{Cluster, Master};
use crate::error::Error;
use crate::figures::table;
use crate::handle::Admin;

impl Admin {
    /// The retention of a topic on each broker group that reports one.
    pub async fn topic_retention(
        &self,
        topic: &str,
    ) -> Result<BTreeMap<String, TopicRetention>, Error> {
        let route = self.cluster.route(topic).await?;
        let masters: Vec<_> = route.broker_datas.iter().filter_map(Master::of).collect();

        let mut found = BTreeMap::new();
        for Master { name, address } in masters {
            let Some(page) = figures(&self.cluster, &address, topic).await? else { continue };
            let row = page.rows.first().filter(|row| !row.compacted);
            let own = row.map(|row| row.retention.as_deref().copied().unwrap_or_default());
            if let Some((own, default_ms)) = own.zip(page.default_retention_ms) {
                found.insert(name, TopicRetention::of(own, default_ms));
            }
        }
        Ok(found)
    }
}

/// The retention of a topic without its own on a broker. It is `None` for RocketMQ, where topics cannot have limits.
pub(crate) async fn default_ms(cluster: &Cluster, address: &str) -> Result<Option<i64>, Error> {
    // No topic has this name, so the page has no rows.
    Ok(figures(cluster, address, "").await?.and_then(|page| page.default_retention_ms))
}

async fn figures(
    cluster: &Cluster,
    address: &str,
    topic: &str,
) -> Result<Option<FiguresPage<TopicFigures>>, Error> {
    let request = FiguresRequest { topic: Some(topic.to_owned()), ..FiguresRequest::default() };
    table::ask(cluster, address, RequestCode::GetTopicFigures, &request).await
}
