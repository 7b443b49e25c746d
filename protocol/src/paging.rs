//! Tables that are too large for one frame, read in pages.
//!
//! RocketMQ numbers the entries of a table, and the reader starts again when the table changes. FerroMQ also pages by
//! name: a request has [`FROM`], and its reply has [`NEXT`]. Such a listing contains every entry that exists from its
//! start to its end, however the table changes. A server that does not know [`FROM`] ignores it.

use serde::de::DeserializeOwned;

use crate::body::{
    DataVersion, SubscriptionGroupWrapper, TopicConfigAndMappingSerializeWrapper,
    TopicConfigSerializeWrapper,
};
use crate::fields::Fields;
use crate::frame::Command;
use crate::json::{self, Dialect, JsonError};
use crate::request::RequestCode;

/// The field of a request that names the first entry of the page; empty for the first page.
pub const FROM: &str = "pageFrom";
/// The field of a reply that holds [`FROM`] for the next page; empty after the last page.
pub const NEXT: &str = "pageNext";
/// Topics or groups in one page, as in RocketMQ.
pub const PAGE_ENTRIES: usize = 2000;
/// How often a listing by numbers starts again before it asks for the whole table at once.
const RESTARTS_MAX: u32 = 3;

/// The value of [`FROM`] for the page after this reply, if there is one.
pub fn next<'r>(reply: &'r Command<'_>) -> Option<&'r str> {
    reply.fields.get(NEXT).filter(|next| !next.is_empty())
}

/// A table that RocketMQ pages. Merging all pages of one version gives the whole table.
pub trait Table: Default + DeserializeOwned {
    const CODE: RequestCode;
    /// The request's field for the number of the first entry.
    const FIRST: &str;
    /// The request's field for the size of the page.
    const SIZE: &str;
    /// The reply's field for the size of the table.
    const TOTAL: &str;

    fn version(&self) -> DataVersion;
    fn entries(&self) -> usize;
    fn merge(&mut self, page: Self);
}

impl Table for TopicConfigSerializeWrapper {
    const CODE: RequestCode = RequestCode::GetAllTopicConfig;
    const FIRST: &str = "topicSeq";
    const SIZE: &str = "maxTopicNum";
    const TOTAL: &str = "totalTopicNum";

    fn version(&self) -> DataVersion {
        self.data_version
    }

    fn entries(&self) -> usize {
        self.topic_config_table.len()
    }

    fn merge(&mut self, page: Self) {
        self.data_version = page.data_version;
        self.topic_config_table.extend(page.topic_config_table);
    }
}

impl Table for TopicConfigAndMappingSerializeWrapper {
    const CODE: RequestCode = TopicConfigSerializeWrapper::CODE;
    const FIRST: &str = TopicConfigSerializeWrapper::FIRST;
    const SIZE: &str = TopicConfigSerializeWrapper::SIZE;
    const TOTAL: &str = TopicConfigSerializeWrapper::TOTAL;

    fn version(&self) -> DataVersion {
        self.data_version
    }

    fn entries(&self) -> usize {
        self.topic_config_table.len()
    }

    fn merge(&mut self, page: Self) {
        (self.data_version, self.mapping_data_version) =
            (page.data_version, page.mapping_data_version);
        self.topic_config_table.extend(page.topic_config_table);
        self.topic_queue_mapping_detail_map.extend(page.topic_queue_mapping_detail_map);
    }
}

impl Table for SubscriptionGroupWrapper {
    const CODE: RequestCode = RequestCode::GetAllSubscriptionGroupConfig;
    const FIRST: &str = "groupSeq";
    const SIZE: &str = "maxGroupNum";
    const TOTAL: &str = "totalGroupNum";

    fn version(&self) -> DataVersion {
        self.data_version
    }

    fn entries(&self) -> usize {
        self.subscription_group_table.len()
    }

    fn merge(&mut self, page: Self) {
        self.data_version = page.data_version;
        self.subscription_group_table.extend(page.subscription_group_table);
        self.forbidden_table.extend(page.forbidden_table);
    }
}

/// The fields of a request for `size` entries, beginning with the name `from` at a server that pages by name.
pub fn first_page<T: Table>(from: &str, size: usize) -> Fields<'static> {
    Fields::default().with(FROM, from).with(T::FIRST, "0").with(T::SIZE, size.to_string())
}

/// Collects a table from a broker that pages by name, by number, or not at all.
#[derive(Debug)]
pub struct Pager<T> {
    table: T,
    request: Option<Fields<'static>>,
    restarts: u32,
}

impl<T: Table> Default for Pager<T> {
    fn default() -> Self {
        Self { table: T::default(), request: Some(first_page::<T>("", PAGE_ENTRIES)), restarts: 0 }
    }
}

impl<T: Table> Pager<T> {
    /// The fields of the next request under [`Table::CODE`]; `None` when the table is complete.
    pub fn request(&mut self) -> Option<Fields<'static>> {
        self.request.take()
    }

    /// Takes the successful reply to the last request.
    pub fn add(&mut self, reply: &Command<'_>) -> Result<(), JsonError> {
        let page: T = json::read(&reply.body)?;
        if reply.fields.get(NEXT).is_some() {
            self.table.merge(page);
            self.request = next(reply).map(|from| first_page::<T>(from, PAGE_ENTRIES));
            return Ok(());
        }
        // A broker answers with its first page if the request names another version.
        if page.version() != self.table.version() && self.table.entries() > 0 {
            self.table = T::default();
            self.restarts += 1;
        }
        let before = self.table.entries();
        self.table.merge(page);
        let total = reply.fields.get(T::TOTAL).and_then(|total| total.parse().ok()).unwrap_or(0);
        let entries = self.table.entries();
        if entries >= total || entries == before || self.restarts > RESTARTS_MAX {
            return Ok(());
        }
        if self.restarts == RESTARTS_MAX {
            (self.table, self.restarts) = (T::default(), RESTARTS_MAX + 1);
            self.request = Some(Fields::default());
            return Ok(());
        }
        let version = json::write(&self.table.version(), Dialect::Standard);
        let fields = Fields::default().with("dataVersion", String::from_utf8_lossy(&version));
        let fields = fields.with(T::FIRST, entries.to_string());
        self.request = Some(fields.with(T::SIZE, PAGE_ENTRIES.to_string()));
        Ok(())
    }

    pub fn into_table(self) -> T {
        self.table
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::TopicConfig;
    use crate::header::Empty;

    type Topics = TopicConfigSerializeWrapper;

    /// Lists the topics of a broker that pages by number, whose version is `version(requests so far)`.
    /// Returns the numbers of topics and of requests.
    fn list(total: usize, pages: bool, version: impl Fn(i64) -> i64) -> (usize, i64) {
        let mut pager = Pager::<Topics>::default();
        let mut requests = 0;
        while let Some(fields) = pager.request() {
            let data_version = DataVersion { counter: version(requests), ..DataVersion::default() };
            requests += 1;
            let seen = fields.get("dataVersion").map(|it| json::read(it.as_bytes()).unwrap());
            let number = |name| fields.get(name).filter(|_| pages).map(|it| it.parse().unwrap());
            let first = number("topicSeq").filter(|_| seen == Some(data_version)).unwrap_or(0);
            let names = (first..total).take(number("maxTopicNum").unwrap_or(total));
            let topic_config_table =
                names.map(|at| (format!("t{at:05}"), TopicConfig::default())).collect();
            let body = json::write(&Topics { data_version, topic_config_table }, Dialect::Fastjson);
            let mut reply = Command::reply(&Empty {}).with_body(body);
            if pages {
                reply.fields = Fields::default().with("totalTopicNum", total.to_string());
            }
            pager.add(&reply).unwrap();
        }
        (pager.into_table().entries(), requests)
    }

    #[test]
    fn a_table_is_complete_from_a_broker_that_pages_by_number_or_not_at_all() {
        assert_eq!(list(4001, false, |_| 1), (4001, 1));
        assert_eq!(list(0, true, |_| 1), (0, 1));
        assert_eq!(list(4000, true, |_| 1), (4000, 2));
        assert_eq!(list(4001, true, |_| 1), (4001, 3));
        assert_eq!(list(4001, true, |requests| requests / 2 % 4), (4001, 8), "it changes often");
        assert_eq!(list(4001, true, |requests| requests.min(1)), (4001, 4), "it changes once");
        assert_eq!(list(4001, true, |requests| requests), (4001, 5), "it changes all the time");
    }
}
