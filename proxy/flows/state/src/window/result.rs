//! Builds the result events of a window.

use std::sync::Arc;

use events::event::SourceRecord;
use jiff::tz::TimeZone;
use protocol::formatting::formatted;

use super::pane::{self, Content, Head, Panes, Select};
use crate::context::Context;
use crate::error::Error;
use crate::layout::{self, KEY_STATE_BYTES_MAX};
use crate::stamp::Stamp;
use crate::{time, value};

/// The members that every result has. A field or a result column cannot have one of these names.
pub const RESERVED_FIELDS: [&str; 5] = ["key", "start", "end", "closedBy", "final"];
/// The type of the dead letter for a window whose result could not be computed.
pub const FAILED_WINDOW_TYPE: &str = "ferromq.window.failed";
pub const RESULT_TYPE: &str = "ferromq.window";
pub const TOTAL_TYPE: &str = "ferromq.total";
/// Limit (Flow state): Result of `fields`. A larger result becomes a dead letter.
///
/// The result must fit into a message.
const RESULT_BYTES_MAX: usize = 3 << 20;
/// The work of reading a pane, besides its items.
const PANE_WORK: usize = 64;

/// One window of one key at the moment of a result.
#[derive(Debug)]
pub(super) struct Extent<'a> {
    pub(super) panes: &'a [i64],
    pub(super) start_ms: i64,
    pub(super) end_ms: i64,
    pub(super) zone: Option<&'a TimeZone>,
    /// The setting that closed the window. An early result has none.
    pub(super) closed_by: Option<&'static str>,
    /// Whether the result says if it is final.
    pub(super) has_early_results: bool,
    /// Distinguishes sessions that begin in the same millisecond, and the results of a running total.
    pub(super) first_id: &'a str,
    /// The type of the results.
    pub(super) kind: &'static str,
}

impl Extent<'_> {
    /// Emits the results, or a dead letter that describes the window.
    pub(super) fn emit(
        &self,
        content: &Content,
        select: &mut Option<Box<dyn Select>>,
        context: &mut Context<'_>,
    ) -> Result<(), Error> {
        let Self { start_ms, end_ms, first_id, .. } = *self;
        let mut is_impossible = false;
        for pane in self.panes {
            let head = context.store.get(&layout::head(context.key, *pane));
            let head = Head::read(head.ok_or(Error::Damaged)?)?;
            context.work += PANE_WORK + head.item_bytes;
            is_impossible |= head.is_impossible();
        }
        let panes = Panes { store: context.store, key: context.key, numbers: self.panes };
        let results = match select {
            Some(select) => query(&panes, &mut **select),
            None if is_impossible => {
                Err((Error::ImpossibleTotal, panes.fields(content.aggregates(), false)?))
            }
            None => aggregate(&panes, content),
        };
        // The last millisecond of a window belongs to it, so a later window of the same size contains the result.
        let stamp = Stamp::of_result(context.due_ms - 1, context.key.as_bytes());
        let common = self.members(context.key);
        let due_ms = context.due_ms;
        let event = |context: &Context<'_>, kind: &str, index: usize, members: &str| {
            let closed_by = self.closed_by.unwrap_or_default();
            let identity =
                formatted(80, format_args!("{start_ms} {due_ms} {closed_by} {index} {first_id}"));
            let data = ["{", common.as_str(), members, "}"].concat();
            context.new_event(kind, &identity, end_ms.min(due_ms), data)
        };
        match results {
            Ok(results) => {
                for (index, members) in results.iter().enumerate() {
                    let mut result = event(context, self.kind, index, members);
                    // The results of one total replace each other, so they must keep their order in a topic.
                    if self.kind == TOTAL_TYPE {
                        let key = result.subject.clone().unwrap_or_else(|| context.key.to_owned());
                        result.extensions.push(("partitionkey".to_owned(), key));
                    }
                    result.record = Some(Arc::new(self.record(context.key)));
                    context.emit(result, stamp);
                }
            }
            Err((error, members)) => {
                context.fail(event(context, FAILED_WINDOW_TYPE, 0, &members), stamp, error);
            }
        }
        Ok(())
    }

    /// The message of a result has the key of its window, which is `key` as JSON.
    fn record(&self, key: &str) -> SourceRecord {
        if self.kind == TOTAL_TYPE {
            return SourceRecord::with_group_as_key();
        }
        SourceRecord::with_key((key != "null").then(|| value::unquoted(key).into_owned().into()))
    }

    fn members(&self, key: &str) -> String {
        let [start, end] = [self.start_ms, self.end_ms].map(|ms| time::format_in(ms, self.zone));
        let (quote, closed_by) = self.closed_by.map_or(("", "null"), |by| ("\"", by));
        let is_final = match (self.has_early_results, self.closed_by) {
            (_, None) => r#","final":false"#,
            (false, Some(_)) => "",
            (true, Some(_)) => r#","final":true"#,
        };
        let members = format_args!(
            r#""key":{key},"start":"{start}","end":"{end}","closedBy":{quote}{closed_by}{quote}{is_final}"#
        );
        formatted(key.len() + 128, members)
    }
}

/// The members of each result, or an error and the members of its dead letter. Each member follows a comma.
type Results = Result<Vec<String>, (Error, String)>;

fn aggregate(panes: &Panes<'_>, content: &Content) -> Results {
    let fields = |with_items| panes.fields(content.aggregates(), with_items);
    let members = fields(true).map_err(|error| (error, String::new()))?;
    if members.len() <= RESULT_BYTES_MAX {
        return Ok(vec![members]);
    }
    let error = Error::Invalid(format!(
        "the result of the window has {} bytes, and the limit is {RESULT_BYTES_MAX}; collect less data, or use a \
         shorter window",
        members.len()
    ));
    let scalars = fields(false).ok().filter(|members| members.len() <= RESULT_BYTES_MAX);
    Err((error, scalars.unwrap_or_default()))
}

fn query(panes: &Panes<'_>, select: &mut dyn Select) -> Results {
    let rows = panes.list(0).map_err(|error| (error, String::new()))?;
    let members = |object: String| {
        let inner = object.strip_prefix('{').and_then(|inner| inner.strip_suffix('}'));
        inner.filter(|inner| !inner.is_empty()).map(|inner| format!(",{inner}")).unwrap_or_default()
    };
    select.run(&rows).map(|results| results.into_iter().map(members).collect()).map_err(|error| {
        let mut bytes = 0;
        let kept = rows.iter().copied().take_while(|row| {
            bytes += row.len() + 1;
            bytes <= KEY_STATE_BYTES_MAX
        });
        (error, format!(r#","rowCount":{},"rows":{}"#, rows.len(), pane::array(kept)))
    })
}
