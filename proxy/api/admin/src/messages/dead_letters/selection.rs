//! Selects dead letters by the topic, the period and the search in a request.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use admin::dead_letters::IDS_MAX;
use admin::locate::Position;
use api::{Error, Result};
use events::event::Event;
use protocol::properties::{self, name};
use protocol::record::Record;

use crate::messages::filter::Filter;
use crate::messages::state::State;
use crate::messages::types::dead_letters::{DeadLetterQuery, DeadLetterSelection};

/// Limit (Dead letters): Time to filter dead letters by topic or text. The request counts as a
/// search.
const FILTER_TIME_MAX: Duration = Duration::from_secs(20);

/// Runs the search through all dead letters of a period, within the limits for searches.
pub(super) async fn limited<T>(
    state: &State,
    is_filtered: bool,
    search: impl Future<Output = Result<T>>,
) -> Result<T> {
    if !is_filtered {
        return search.await;
    }
    let _slot = state.searches.take().await?;
    tokio::time::timeout(FILTER_TIME_MAX, search).await.unwrap_or_else(|_| {
        let seconds = FILTER_TIME_MAX.as_secs();
        Err(Error::unavailable(format!(
            "the dead letters could not be filtered in {seconds} s; choose a shorter period"
        )))
    })
}

/// The limit of an export.
pub(super) fn export_limit(query: &DeadLetterQuery) -> Result<usize> {
    match query.after.as_deref() {
        None | Some("") => Ok(query.limit.unwrap_or(usize::MAX)),
        Some(_) => Err(Error::invalid_parameter("after", "an export has no cursor")),
    }
}

/// Without this check, a script with an unset variable would change all dead letters.
pub(super) fn refuse_empty_fields(body: &DeadLetterSelection) -> Result<()> {
    for (field, value) in [("topic", &body.topic), ("q", &body.q)] {
        if value.as_ref().is_some_and(|it| it.trim().is_empty()) {
            return Err(invalid_field(field, "is empty"));
        }
    }
    Ok(())
}

fn invalid_field(field: &'static str, problem: &str) -> Error {
    let message = format!("the field `{field}` {problem}; omit it to select all dead letters");
    Error::invalid(message).code("invalidBody").with("field", field)
}

/// The query that lists the dead letters which a redrive or a purge selects.
pub(super) fn query_of(body: &DeadLetterSelection) -> Result<DeadLetterQuery> {
    refuse_empty_fields(body)?;
    let DeadLetterSelection { ids, from_ms, to_ms, topic, q } = body.clone();
    if ids.as_ref().is_some_and(|ids| !(1..=IDS_MAX).contains(&ids.len())) {
        return Err(invalid_field("ids", &format!("must have 1 to {IDS_MAX} entries")));
    }
    if from_ms.zip(to_ms).is_some_and(|(from, to)| from > to) {
        return Err(Error::invalid("`fromMs` must not be later than `toMs`"));
    }
    Ok(DeadLetterQuery {
        id: ids.unwrap_or_default(),
        from_ms,
        to_ms,
        topic,
        q,
        ..Default::default()
    })
}

/// The conditions for the dead letters of a rule or a flow.
#[derive(Debug)]
pub(super) struct EventSelection {
    positions: BTreeSet<String>,
    from_ms: i64,
    to_ms: i64,
    topic: Option<String>,
    filter: Filter,
}

impl EventSelection {
    pub(super) fn new(query: &DeadLetterQuery) -> Result<Self> {
        if query.id.iter().any(|id| Position::parse(id).is_none()) {
            let reason = "the dead letters of a rule or a flow are selected by their `position`; for the id of an event, use q=id:ID";
            return Err(Error::invalid_parameter("id", reason));
        }
        Ok(Self {
            positions: query.id.iter().cloned().collect(),
            from_ms: query.from_ms.unwrap_or(i64::MIN),
            to_ms: query.to_ms.unwrap_or(i64::MAX),
            topic: query.topic.clone().filter(|it| !it.is_empty()),
            filter: Filter::of_request(query.q.as_deref())?,
        })
    }

    pub(super) fn is_all(&self) -> bool {
        (self.from_ms, self.to_ms) == (i64::MIN, i64::MAX)
            && self.topic.is_none()
            && self.positions.is_empty()
            && !self.has_terms()
    }

    pub(super) fn has_terms(&self) -> bool {
        !self.filter.is_empty()
    }

    pub(super) fn has_position(&self, position: impl FnOnce() -> String) -> bool {
        self.positions.is_empty() || self.positions.contains(&position())
    }

    pub(super) fn includes(&self, died_ms: i64, topic: Option<&str>) -> bool {
        (self.from_ms..=self.to_ms).contains(&died_ms)
            && self.topic.as_deref().is_none_or(|wanted| topic == Some(wanted))
    }

    /// Searches an event as a list shows it: its type is the tag, and the reason is a property.
    pub(super) fn matches(&self, event: &Event, reason: &str) -> bool {
        if !self.has_terms() {
            return true;
        }
        let (mut stored, body) = event.decoded().to_message();
        for (name, value) in
            [(name::UNIQ_KEY, &*event.id), (name::TAGS, &*event.kind), ("reason", reason)]
        {
            properties::set(&mut stored, name, value.as_bytes());
        }
        let host = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let record = Record {
            body_crc: 0,
            queue_id: 0,
            flag: 0,
            queue_offset: 0,
            physical_offset: 0,
            sys_flag: 0,
            born_timestamp: 0,
            born_host: host,
            store_timestamp: 0,
            store_host: host,
            reconsume_times: 0,
            prepared_transaction_offset: 0,
            body: &body,
            topic: "",
            properties: &stored,
        };
        self.filter.matches("", &record, false)
    }
}
