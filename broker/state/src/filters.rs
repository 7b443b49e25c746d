//! Compares the filters of the members of a group, which differ during a rolling deployment.
//!
//! A group skips a message only if none of its live members selects it. A member that meets a
//! message which only others select leaves that message to them.

use std::collections::BTreeSet;
use std::sync::Arc;

use protocol::body::SubscriptionData;
use protocol::properties::{self, name as property};
use protocol::record::Record;
use protocol::sql::Sql;
use serde::{Deserialize, Serialize};

use crate::lanes::LaneView;

/// Limit (Consuming): Different filters with which one group pops one topic. A further one replaces
/// the filter that would expire first.
const FILTERS_MAX: usize = 32;
/// A member that pops counts as live for at least this long after a request. It is also the time
/// in which members return to a broker that has started.
pub const LIVE_MS: i64 = 60_000;
/// The filters of the connected members are looked up again after this time.
const CONNECTED_MS: i64 = 1000;

/// A longer filter is stored as `*`, which skips nothing.
const STORED_BYTES_MAX: usize = 4096;

/// The different filters with which a group consumes a topic. They are in the log, so that after a
/// restart or a failover the first member to return does not skip the messages of the others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredFilters {
    pub group: String,
    pub topic: String,
    /// The kind and the expression of each filter. It is empty once the members agree.
    pub filters: Vec<(String, String)>,
}

/// The form in which a filter is stored.
pub fn stored_form(is_sql: bool, expression: &str) -> (&str, &str) {
    match expression {
        text if text.len() > STORED_BYTES_MAX => ("TAG", "*"),
        text => (if is_sql { "SQL92" } else { "TAG" }, text),
    }
}

/// A filter that compares the text of tags, as client libraries do. The store compares only hashes.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Selector {
    #[default]
    All,
    Tags(BTreeSet<String>),
    Sql(Sql),
}

impl Selector {
    /// An invalid expression selects nothing, because its requests are refused.
    pub fn parse(kind: &str, expression: &str) -> Self {
        if kind == "SQL92" {
            return Sql::parse(expression).map_or(Self::Tags(BTreeSet::new()), Self::Sql);
        }
        if matches!(expression.trim(), "" | "*") {
            return Self::All;
        }
        let tags = expression.split("||").map(str::trim).filter(|tag| !tag.is_empty());
        Self::Tags(tags.map(str::to_owned).collect())
    }

    pub fn of(data: &SubscriptionData) -> Self {
        Self::parse(&data.expression_type, &data.sub_string)
    }

    pub fn is_all(&self) -> bool {
        matches!(self, Self::All)
    }

    /// Whether this filter is known to select every message that `other` selects.
    pub fn covers(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Tags(own), Self::Tags(other)) => own.is_superset(other),
            _ => self.is_all() || self == other,
        }
    }

    #[inline]
    pub(crate) fn selects(&self, properties: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Tags(tags) => properties::get_str(properties, property::TAGS)
                .is_some_and(|tag| tags.contains(tag)),
            Self::Sql(sql) => sql.wants(properties),
        }
    }
}

/// The members that select a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SelectedBy {
    /// The member that asks, and perhaps others.
    Requester,
    /// Only other members.
    Others,
    NoMember,
}

/// The filter of one request, and the filters of other members that may select more.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    own: Arc<Selector>,
    others: Vec<Arc<Selector>>,
    /// Set if the group has lanes.
    pub lanes: Option<LaneView>,
}

impl Selection {
    pub fn new(own: Arc<Selector>, all: impl IntoIterator<Item = Arc<Selector>>) -> Self {
        let others = all.into_iter().filter(|other| !own.covers(other)).collect();
        Self { own, others, lanes: None }
    }

    pub fn own(&self) -> &Selector {
        &self.own
    }

    /// Whether a message may be for other members.
    pub fn has_others(&self) -> bool {
        !self.others.is_empty() || self.lanes.is_some()
    }

    pub fn filters_differ(&self) -> bool {
        !self.others.is_empty() || self.lanes.as_ref().is_some_and(LaneView::filters_differ)
    }

    /// A record that cannot be decoded goes to the requester, which reports it.
    #[inline]
    pub fn selected_by(&self, record: &[u8]) -> SelectedBy {
        let Ok((record, _)) = Record::decode(record) else { return SelectedBy::Requester };
        let is_left = || self.lanes.as_ref().is_some_and(|lanes| lanes.leaves(&record));
        match self.by_filters(record.properties) {
            SelectedBy::Requester if is_left() => SelectedBy::Others,
            selected_by => selected_by,
        }
    }

    #[inline]
    fn by_filters(&self, properties: &[u8]) -> SelectedBy {
        if self.own.selects(properties) {
            SelectedBy::Requester
        } else if self.others.iter().any(|other| other.selects(properties)) {
            SelectedBy::Others
        } else {
            SelectedBy::NoMember
        }
    }
}

/// Reads the messages that any member selects.
impl store::Filter for &Selection {
    fn by_tags(&mut self, _tags_code: i64) -> bool {
        true
    }

    fn wants_records(&self) -> bool {
        true
    }

    fn by_record(&mut self, record: &[u8]) -> bool {
        let is_skipped =
            |record: Record<'_>| self.by_filters(record.properties) == SelectedBy::NoMember;
        !Record::decode(record).is_ok_and(|(record, _)| is_skipped(record))
    }
}

/// The different filters in a list of members, if there are at least two.
///
/// A single one is of no use: some clients announce `*`, and send their real filter only with each
/// request.
pub fn if_different(all: impl IntoIterator<Item = Arc<Selector>>) -> Vec<Arc<Selector>> {
    let mut distinct = Vec::new();
    for selector in all {
        if !distinct.contains(&selector) {
            distinct.push(selector);
        }
    }
    if distinct.len() > 1 { distinct } else { Vec::new() }
}

/// The filters of the live members of a group that pops a topic.
#[derive(Debug, Default)]
pub struct PopFilters {
    requested: Vec<Requested>,
    /// The filters of the connected members, which may not have sent a request for a long time.
    connected: Vec<Arc<Selector>>,
    connected_at_ms: i64,
    /// The filters that the log has; `None` until they are restored.
    stored: Option<Vec<(String, String)>>,
}

#[derive(Debug)]
struct Requested {
    is_sql: bool,
    expression: Box<str>,
    selector: Arc<Selector>,
    until_ms: i64,
}

impl PopFilters {
    /// Records the filter of a request, whose member counts as live until `until_ms`.
    pub fn record(&mut self, kind: &str, expression: &str, until_ms: i64) -> Arc<Selector> {
        let is_sql = kind == "SQL92";
        let mut known = self.requested.iter_mut();
        if let Some(known) = known.find(|it| it.is_sql == is_sql && *it.expression == *expression) {
            known.until_ms = known.until_ms.max(until_ms);
            return known.selector.clone();
        }

        if self.requested.len() >= FILTERS_MAX {
            self.requested.sort_by_key(|it| it.until_ms);
            self.requested.remove(0);
        }
        let selector = Arc::new(Selector::parse(kind, expression));
        let expression = expression.into();
        self.requested.reserve_exact(1);
        self.requested.push(Requested { is_sql, expression, selector: selector.clone(), until_ms });
        selector
    }

    /// The first call makes the `stored` filters live until `until_ms`.
    pub fn restore(&mut self, stored: impl FnOnce() -> Vec<(String, String)>, until_ms: i64) {
        if self.stored.is_none() {
            let stored = stored();
            for (kind, expression) in &stored {
                self.record(kind, expression, until_ms);
            }
            self.stored = Some(stored);
        }
    }

    /// The filters to store, if the log has others. The caller must store them.
    pub fn take_change(&mut self, now_ms: i64) -> Option<Vec<(String, String)>> {
        let differ = self.requested(now_ms).nth(1).is_some();
        let stored = self.stored.as_mut()?;
        if !differ && (stored.is_empty() || !self.connected.is_empty()) {
            return None;
        }

        let live = self.requested.iter().filter(|it| differ && it.until_ms > now_ms);
        let pairs = live.map(|it| stored_form(it.is_sql, &it.expression));
        if pairs.clone().eq(stored.iter().map(|(kind, text)| (&**kind, &**text))) {
            return None;
        }
        *stored = pairs.map(|(kind, text)| (kind.to_owned(), text.to_owned())).collect();
        Some(stored.clone())
    }

    /// The filters of recent requests.
    pub fn requested(&self, now_ms: i64) -> impl Iterator<Item = &Arc<Selector>> {
        self.requested.iter().filter(move |it| it.until_ms > now_ms).map(|it| &it.selector)
    }

    /// Whether the caller should look up the connected members, and call [`Self::set_connected`].
    pub fn lacks_connected(&self, now_ms: i64) -> bool {
        !(0..CONNECTED_MS).contains(&(now_ms - self.connected_at_ms))
    }

    pub fn set_connected(&mut self, filters: Vec<Arc<Selector>>, now_ms: i64) {
        self.connected = filters;
        self.connected_at_ms = now_ms;
    }

    pub fn selection(&self, own: &Arc<Selector>, now_ms: i64) -> Selection {
        let live = self.requested(now_ms).chain(&self.connected);
        Selection::new(own.clone(), live.filter(|it| !Arc::ptr_eq(it, own)).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_covers_another_only_if_that_is_certain() {
        let parse =
            |text: &str| Selector::parse(if text.contains('>') { "SQL92" } else { "TAG" }, text);
        for (wide, narrow, covers) in [
            ("*", "a > 1", true),
            ("b || a", "a||b", true),
            ("a||b", "a", true),
            ("a > 1", "a>1", true),
            ("a", "a||b", false),
            ("a", "*", false),
            ("a > 0", "a > 1", false),
            // These tags have the same hash.
            ("Aa", "BB", false),
        ] {
            assert_eq!(parse(wide).covers(&parse(narrow)), covers, "{wide}, {narrow}");
        }
    }

    #[test]
    fn filters_are_stored_only_while_they_differ() {
        let mut filters = PopFilters::default();
        filters.restore(Vec::new, 0);
        filters.record("TAG", "a", 900);
        assert_eq!(filters.take_change(0), None);

        filters.record("SQL92", "b > 1", 500);
        let stored = filters.take_change(0).unwrap();
        assert_eq!(filters.take_change(499), None);
        assert_eq!(filters.take_change(500), Some(Vec::new()));
        assert_eq!(filters.take_change(500), None);

        let mut restarted = PopFilters::default();
        restarted.restore(|| stored, 100);
        let own = restarted.record("TAG", "a", 900);
        assert!(restarted.selection(&own, 99).has_others());
    }

    #[test]
    fn the_filter_of_a_request_counts_until_it_expires() {
        let mut filters = PopFilters::default();
        let old = filters.record("TAG", "paid", 900);
        let new = filters.record("TAG", "paid||refunded", 500);

        assert!(filters.selection(&old, 499).has_others());
        assert!(!filters.selection(&new, 499).has_others());
        assert!(!filters.selection(&old, 500).has_others());

        filters.set_connected(if_different([old.clone(), new.clone()]), 500);
        assert!(filters.selection(&old, 500).has_others());
        assert!(if_different([new.clone(), new]).is_empty());
    }
}
