//! A copy of one broker's figures, which is updated with the rows that have changed.

use protocol::body::{
    FiguresPage, FiguresRequest, FiguresVersion, GroupFigures, TopicFigures, names_digest,
};
use protocol::frame::Command;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::merge::Source;
use super::stock;
use crate::cluster::{Cluster, body};
use crate::error::Error;

/// Larger answers are decoded on a blocking thread, so that they do not delay a proxy's clients.
const INLINE_BYTES_MAX: usize = 32 * 1024;

pub(super) trait Row: DeserializeOwned + Default + Send + 'static {
    const CODE: RequestCode;
    fn name(&self) -> &str;
    /// Releases the spare capacity that decoding has left.
    fn shrink(&mut self) {}
}

impl Row for TopicFigures {
    const CODE: RequestCode = RequestCode::GetTopicFigures;
    fn name(&self) -> &str {
        &self.name
    }
}

impl Row for GroupFigures {
    const CODE: RequestCode = RequestCode::GetGroupFigures;
    fn name(&self) -> &str {
        &self.name
    }
    fn shrink(&mut self) {
        // The allocator would keep the large block if the vector were shrunk in place.
        let mut exact = Vec::with_capacity(self.subscriptions.len());
        exact.append(&mut self.subscriptions);
        self.subscriptions = exact;
    }
}

/// Sends one of the requests for figures. Returns `None` if the broker does not support it.
pub(crate) async fn ask<T: DeserializeOwned + Send + 'static>(
    cluster: &Cluster,
    address: &str,
    code: RequestCode,
    request: &(impl Serialize + Sync),
) -> Result<Option<T>, Error> {
    match cluster.plain(address, code, json::write(request, Dialect::Fastjson)).await {
        Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => Ok(None),
        Err(error) => Err(error),
        Ok(reply) if reply.body.len() <= INLINE_BYTES_MAX => decode(code, &reply).map(Some),
        Ok(reply) => {
            let decoded = spawn_blocking(move || decode(code, &reply).map(Some)).await;
            decoded.map_err(|error| Error::unreadable(address, error))?
        }
    }
}

fn decode<T: DeserializeOwned>(code: RequestCode, reply: &Command<'_>) -> Result<T, Error> {
    match code {
        // The reader of RocketMQ's JSON has no form for the time of a `Retention`.
        RequestCode::GetTopicFigures => serde_json::from_slice(&reply.body)
            .map_err(|error| Error::unreadable("the server", error)),
        _ => body(reply),
    }
}

pub(super) async fn page<T: Row>(
    cluster: &Cluster,
    address: &str,
    request: &FiguresRequest,
) -> Result<Option<FiguresPage<T>>, Error> {
    let page: Option<FiguresPage<T>> = ask(cluster, address, T::CODE, request).await?;
    match page.as_ref().and_then(|it| it.next.as_ref()) {
        Some(next) if *next <= request.from => {
            Err(Error::unreadable(address, "a page of figures does not advance"))
        }
        _ => Ok(page),
    }
}

pub(super) fn source<T>(page: &FiguresPage<T>) -> Source {
    Source {
        now_ms: page.now_ms,
        retention_ms: page.retention_ms,
        default_retention_ms: page.default_retention_ms,
        ..Source::default()
    }
}

#[derive(Debug, Default)]
pub(super) struct BrokerTable {
    pub source: Source,
    pub topics: Rows<TopicFigures>,
    pub groups: Rows<GroupFigures>,
}

#[derive(Debug, Default)]
pub(super) struct Rows<T> {
    /// Sorted by name.
    pub rows: Vec<T>,
    /// The first name and the version of each page of the last complete update.
    versions: Vec<(String, FiguresVersion)>,
}

impl BrokerTable {
    /// After an error, the table has a mix of current and previous rows.
    pub(super) async fn update(&mut self, cluster: &Cluster, address: &str) -> Result<(), Error> {
        let topics = self.topics.update(cluster, address);
        let groups = self.groups.update(cluster, address);
        if let (Some(_), Some(source)) = tokio::try_join!(topics, groups)? {
            self.source = source;
            return Ok(());
        }
        let (topics, groups) =
            tokio::try_join!(cluster.topic_configs(address), cluster.group_configs(address))?;
        let topics = topics.topic_config_table.values().map(stock::bare_topic);
        let groups = groups.subscription_group_table.values().map(stock::bare_group);
        *self = Self {
            source: Source {
                now_ms: clock::now_ms(),
                retention_ms: None,
                default_retention_ms: None,
                is_limited: true,
                is_bare: true,
            },
            topics: Rows { rows: topics.collect(), versions: Vec::new() },
            groups: Rows { rows: groups.collect(), versions: Vec::new() },
        };
        Ok(())
    }
}

impl<T: Row> Rows<T> {
    /// Returns `None` if the broker does not support the request.
    async fn update(&mut self, cluster: &Cluster, address: &str) -> Result<Option<Source>, Error> {
        let mut request = FiguresRequest::default();
        let mut versions = Vec::new();
        request.since = self.version_at("");
        loop {
            let Some(mut page) = page::<T>(cluster, address, &request).await? else {
                return Ok(None);
            };
            page.rows.iter_mut().for_each(T::shrink);
            if !self.apply(&request, &mut page) {
                // A row was deleted, so read the whole page.
                request.since = None;
                continue;
            }
            versions.push((request.from, page.version));
            let Some(from) = page.next.take() else {
                self.versions = versions;
                self.rows.shrink_to_fit();
                return Ok(Some(source(&page)));
            };
            request = FiguresRequest { since: self.version_at(&from), from, ..Default::default() };
        }
    }

    /// The version of the page that contained a name. Later pages have later versions, so it is valid for them too.
    fn version_at(&self, name: &str) -> Option<FiguresVersion> {
        let after = self.versions.partition_point(|(from, _)| from.as_str() <= name);
        self.versions.get(after.checked_sub(1)?).map(|(_, version)| *version)
    }

    /// Applies a page, and returns whether its range now has the same names as on the broker.
    fn apply(&mut self, request: &FiguresRequest, page: &mut FiguresPage<T>) -> bool {
        let position = |name: &str| self.rows.partition_point(|row| row.name() < name);
        let start = position(&request.from);
        let mut end = page.next.as_deref().map_or(self.rows.len(), position);
        if request.since.is_none() {
            self.rows.splice(start..end, page.rows.drain(..));
            return true;
        }
        let mut added = Vec::new();
        for row in page.rows.drain(..) {
            match self.rows[start..end].binary_search_by(|it| it.name().cmp(row.name())) {
                Ok(at) => self.rows[start + at] = row,
                Err(_) => added.push(row),
            }
        }
        if !added.is_empty() {
            let count = added.len();
            self.rows.splice(end..end, added);
            end += count;
            self.rows[start..end].sort_by(|one, other| one.name().cmp(other.name()));
        }
        names_digest(self.rows[start..end].iter().map(T::name)) == page.names
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(names: &str, messages: i64) -> Vec<TopicFigures> {
        let row = |name: &str| TopicFigures { name: name.into(), messages, ..Default::default() };
        names.split_whitespace().map(row).collect()
    }

    #[test]
    fn a_page_changes_only_its_range_and_a_deletion_is_noticed() {
        let mut table = Rows { rows: rows("a c e g", 0), versions: Vec::new() };
        let mut apply = |since, changed: &str, all: &str| {
            let request = FiguresRequest { from: "b".into(), since, ..Default::default() };
            let names = names_digest(all.split(' '));
            let next = Some("g".into());
            let mut page =
                FiguresPage { rows: rows(changed, 1), next, names, ..Default::default() };
            let is_complete = table.apply(&request, &mut page);
            let shown = table.rows.iter().map(|it| format!("{}{}", it.name, it.messages));
            (is_complete, shown.collect::<String>())
        };
        let since = Some(FiguresVersion::default());
        assert_eq!(apply(since, "b e", "b c e"), (true, "a0b1c0e1g0".into()));
        assert!(!apply(since, "d", "b d e").0, "`c` was replaced by `d`");
        assert_eq!(apply(None, "b d e", "b d e"), (true, "a0b1d1e1g0".into()));
    }
}
