//! Reads the key index of a broker in pages, from the newest message backwards.

use std::cmp::Reverse;
use std::ops::RangeInclusive;

use protocol::archives;
use protocol::fields::Fields;
use protocol::header::query::{BEFORE_POSITION, QueryMessage, Unsearched};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use super::source::StoredRecord;
use crate::cluster::{BrokerQueue, Cluster};
use crate::error::Error;
use crate::locate::FOUND_MAX;
use crate::query::UNIQUE;

/// The records that one request has found for a key.
#[derive(Debug, Default)]
pub struct KeyPage {
    /// The records, newest first.
    pub records: Vec<StoredRecord>,
    /// The log position before which the next page is; 0 after the last page. A stock broker has no pages and gives none.
    pub next: Option<i64>,
    /// Kafka's batches may have further messages with the key. They are not in the index.
    pub has_unindexed: bool,
}

impl Cluster {
    /// Finds the messages with a key before a log position, in all queues of the topic on the broker of `place`. The result
    /// can include messages outside `stored_ms`. With `is_id`, the key is a unique id.
    pub async fn key_page(
        &self,
        place: &BrokerQueue,
        key: &str,
        is_id: bool,
        stored_ms: RangeInclusive<i64>,
        before: i64,
    ) -> Result<KeyPage, Error> {
        let address = &place.address;
        let topic = &place.queue.topic;
        let request = QueryMessage {
            topic: topic.clone(),
            key: key.to_owned(),
            max_num: FOUND_MAX,
            begin_timestamp: if archives::is_moved(topic) {
                0
            } else {
                (*stored_ms.start()).max(0)
            },
            // The index of an archive has the times of the copies, which can be much later.
            end_timestamp: if archives::has_copies(topic) { i64::MAX } else { *stored_ms.end() },
            index_type: None,
            last_key: None,
        };
        let mut fields = Fields::of(&request).with(BEFORE_POSITION, before.to_string());
        if is_id {
            fields = fields.with(UNIQUE, "true");
        }
        let reply = match self.with_fields(address, RequestCode::QueryMessage, fields, vec![]).await
        {
            Err(error) if error.is(ReplyCode::QueryNotFound) => return Ok(KeyPage::default()),
            reply => reply?,
        };
        let next = reply.fields.get(BEFORE_POSITION).and_then(|it| it.parse().ok());
        let has_unindexed = Unsearched::of(&reply.fields).is_some();
        let records = StoredRecord::split(&reply.body.into_owned().into());
        let mut records = records.map_err(|error| Error::unreadable(address, error))?;
        records.sort_by_cached_key(|it| Reverse(it.record().physical_offset));
        Ok(KeyPage { records, next, has_unindexed })
    }
}
