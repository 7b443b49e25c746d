//! Reads the rows of a change event in Debezium's envelope.

use events::event::DataForm;
use json::scan;

use crate::error::Failure;
use crate::path::View;

/// The JSON of a row before and after its change.
#[derive(Debug)]
pub(super) struct Change<'e> {
    /// Whether the row existed before. A database need not send the old row even then.
    pub(super) had_row: bool,
    pub(super) old: Option<&'e str>,
    pub(super) new: Option<&'e str>,
    /// Whether the database has omitted large values from the new row.
    pub(super) is_incomplete: bool,
}

impl<'e> Change<'e> {
    pub(super) fn read(view: &View<'e>) -> Result<Self, Failure> {
        if view.event.attribute("snapshot") == Some("incremental") {
            return Err(Failure::new(
                "the event belongs to a new snapshot of its table, so this step may have counted its row before; if \
                 the results are in doubt, reset the flow that reads the database and this one",
            ));
        }
        let json = if let DataForm::Json(json) = view.data() { json } else { "{}" };
        let member = |key| scan::members(json).find(|it| it.has_key(key)).map(|it| it.value);
        let [old, new] =
            ["before", "after"].map(|key| member(key).filter(|it| it.starts_with('{')));
        let is_incomplete =
            member("unchanged").is_some_and(|it| scan::elements(it).next().is_some());
        match (member("op").and_then(scan::string).as_deref(), old, new) {
            (Some("r" | "c"), _, Some(_)) => {
                Ok(Self { had_row: false, old: None, new, is_incomplete })
            }
            (Some("u"), _, Some(_)) => Ok(Self { had_row: true, old, new, is_incomplete }),
            (Some("d"), Some(_), _) => Ok(Self { had_row: true, old, new: None, is_incomplete }),
            (Some("t"), ..) => Err(Failure::new(
                "the table was truncated, but this step still has its rows; reset the flow to a time after the \
                 truncation",
            )),
            _ => Err(Failure::new(
                "with `changes`, the data must be a change in Debezium's envelope, with `op`, `before` and `after`",
            )),
        }
    }
}
