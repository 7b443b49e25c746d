//! Adds figures to the visible rows of a list, if brokers cannot report the figures of all rows at once.

use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use protocol::body::{ClusterInfo, GroupFigures};

use super::rows::{Figures, GroupRow, TopicRow};
use super::{group, merge, topic};
use crate::cluster::Cluster;
use crate::handle::Admin;
use crate::masters::ask_each;

/// The number of rows that are read at a time, and the time for all rows. The remaining rows stay without figures.
const CONCURRENT_ROWS: usize = 8;
const TIME_MAX: Duration = Duration::from_millis(1500);

impl Admin {
    /// Reads the missing figures of rows that were taken from `figures`.
    pub async fn fill_rows(
        &self,
        figures: &Figures,
        topics: &mut [TopicRow],
        groups: &mut [GroupRow],
    ) {
        if figures.limited.is_empty() {
            return;
        }
        let Ok((cluster, mut info)) = self.for_query().await else { return };
        info.broker_addr_table
            .retain(|name, _| figures.missing.iter().all(|it| it.broker != *name));
        let mut rows: Vec<BoxFuture<'_, ()>> = Vec::new();
        for row in topics.iter_mut().filter(|it| it.messages.is_none()) {
            rows.push(fill_topic(&cluster, &info, row).boxed());
        }
        for row in groups.iter_mut().filter(|it| it.members.is_none()) {
            rows.push(fill_group(&cluster, &info, row).boxed());
        }
        let all = stream::iter(rows).buffer_unordered(CONCURRENT_ROWS).count().boxed();
        let _ = tokio::time::timeout(TIME_MAX, all).await;
    }
}

async fn fill_topic(cluster: &Cluster, info: &ClusterInfo, row: &mut TopicRow) {
    if let Ok(detail) = topic::detail(cluster, info, &row.name, false).await
        && detail.missing.is_empty()
    {
        *row = TopicRow { system: row.system, kafka_name: row.kafka_name.take(), ..detail.row };
    }
}

async fn fill_group(cluster: &Cluster, info: &ClusterInfo, row: &mut GroupRow) {
    let name = row.name.clone();
    let paused = row.paused;
    let ordered = row.ordered;
    let settings = &GroupFigures { name, paused, ordered, ..GroupFigures::default() };
    let answers = ask_each(info, |master| async move {
        group::figures_at(cluster, &master.address, settings.clone()).await
    });
    if let Ok(answers) = answers.await.existing("group", &settings.name)
        && answers.missing.is_empty()
    {
        let parts: Vec<_> = answers.found.iter().map(|(_, (source, it))| (source, it)).collect();
        *row = GroupRow { kafka_name: row.kafka_name.take(), ..merge::group(&parts) };
    }
}
