//! Finds the archived events on a broker group. They cannot move, because readers search each queue by time.

use protocol::archives;

use super::group::Group;
use super::report::{DependentKind, Handling, Rows};
use crate::error::Error;
use crate::query::message_count;

pub(super) async fn add_rows(source: &Group, rows: &mut Rows) -> Result<(), Error> {
    let topics = source.topics().await?.topic_config_table;
    for topic in topics.keys().filter(|topic| archives::has_copies(topic)) {
        let stats = source.cluster.topic_stats_at(&source.address, topic).await?;
        let count: i64 = stats.offset_table.values().map(message_count).sum();
        if count > 0 {
            let advice = "the events of an archive cannot move; keep the group until they expire, or export the \
                          archive and skip unconsumed messages";
            rows.add(DependentKind::Unconsumed, topic, Some(count), (Handling::Manual, advice));
        }
    }
    Ok(())
}
