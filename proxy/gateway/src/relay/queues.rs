//! Merges the tables of queues that several brokers return for one request.

use protocol::body::{ConsumeStats, ResetOffsetBody, TopicStatsTable};
use protocol::frame::Command;
use protocol::json::{self, Dialect, JsonError};
use protocol::request::RequestCode;

/// Returns the body of the merged response. Rates are averaged, because tools send the request once for each broker and
/// add up the rates.
pub(super) fn merge(code: RequestCode, replies: &[Command<'_>]) -> Result<Vec<u8>, JsonError> {
    let count = replies.len() as f64;
    match code {
        RequestCode::GetConsumeStats => {
            let mut all = ConsumeStats::default();
            for reply in replies {
                let one: ConsumeStats = json::read(&reply.body)?;
                all.offset_table.extend(one.offset_table);
                all.consume_tps += one.consume_tps / count;
            }
            Ok(json::write(&all, Dialect::Fastjson))
        }
        RequestCode::GetTopicStatsInfo => {
            let mut all = TopicStatsTable::default();
            for reply in replies {
                let one: TopicStatsTable = json::read(&reply.body)?;
                all.offset_table.extend(one.offset_table);
                all.topic_put_tps += one.topic_put_tps / count;
            }
            Ok(json::write(&all, Dialect::Fastjson))
        }
        _ => {
            let mut all = ResetOffsetBody::default();
            for reply in replies {
                all.offset_table.extend(json::read::<ResetOffsetBody>(&reply.body)?.offset_table);
            }
            Ok(json::write(&all, Dialect::Fastjson))
        }
    }
}
