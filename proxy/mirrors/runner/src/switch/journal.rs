//! The stored report of a switch. Its writes are conditional, so two proxies cannot take different
//! decisions.

use mirror::report::{Phase, SwitchReport, SwitchStep};
use remoting::clock;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::record::Mirror;

const KEY: &str = "switch";

/// The value of [`KEY`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The revision of the mirror that the writer had.
    revision: i64,
    report: SwitchReport,
    #[serde(skip)]
    offset: Option<i64>,
}

/// The report of the switch that the phase of a mirror asks for.
#[derive(Debug)]
pub(crate) struct Journal<'c> {
    context: &'c Context,
    offset: Option<i64>,
    /// The stored report, or `None` if this switch has not stored one.
    stored: Option<SwitchReport>,
    pub(crate) report: SwitchReport,
}

impl<'c> Journal<'c> {
    /// Continues the stored report, or begins a new one.
    pub(crate) async fn open(context: &'c Context) -> worker::Result<Self> {
        let entry = read(context).await?;
        let mirror = &context.mirror;
        let offset = entry.as_ref().and_then(|entry| entry.offset);

        let new = begin(mirror);
        let stored = match entry {
            Some(entry) if is_same(&entry.report, &new) => Some(entry.report),
            Some(entry) if entry.revision > mirror.revision => {
                return Err("a later switch has begun".into());
            }
            _ => None,
        };
        Ok(Self { context, offset, report: stored.clone().unwrap_or(new), stored })
    }

    /// Stores the report if it has changed. After an error, open the journal again.
    pub(crate) async fn save(&mut self) -> worker::Result<()> {
        if self.stored.as_ref() == Some(&self.report) {
            return Ok(());
        }

        let revision = self.context.mirror.revision;
        let report = self.report.clone();
        let entry = Entry { revision, report, offset: None };
        let value = serde_json::to_vec(&entry).expect("a report has no maps");

        let written = self.context.home.write(KEY, self.offset, &value).await?;
        self.offset = Some(written.ok_or("another proxy has changed the report of the switch")?);
        self.stored = Some(entry.report);
        Ok(())
    }

    /// Stores the next step.
    pub(crate) async fn advance(&mut self, step: SwitchStep) -> worker::Result<()> {
        if step != SwitchStep::TimedOut {
            self.report.blockers.clear();
        }
        if matches!(step, SwitchStep::Done | SwitchStep::TimedOut) {
            self.report.finished_ms = Some(clock::now_ms());
        }
        self.report.step = step;
        self.save().await
    }
}

pub(crate) async fn read(context: &Context) -> worker::Result<Option<Entry>> {
    let Some(row) = context.home.read(KEY).await? else { return Ok(None) };
    let entry: Entry = serde_json::from_slice(&row.value)
        .map_err(|error| format!("the stored report of the switch is invalid: {error}"))?;

    if entry.report.step == SwitchStep::Unknown {
        return Err("the stored report of the switch is invalid: its step is unknown".into());
    }
    Ok(Some(Entry { offset: Some(row.offset), ..entry }))
}

/// Returns the report to show. A switch that has just been requested must not show the report of an
/// earlier one.
pub(crate) fn current(mirror: &Mirror, entry: Option<Entry>) -> Option<SwitchReport> {
    let report = entry.map(|entry| entry.report);
    if !mirror.phase.is_switching() {
        // A restart outdates the report of the switch that had ended the mirror.
        return report.filter(|report| mirror.phase.has_ended() || report.step != SwitchStep::Done);
    }

    let new = begin(mirror);
    report.filter(|report| is_same(report, &new)).or(Some(new))
}

fn begin(mirror: &Mirror) -> SwitchReport {
    let is_failover = mirror.phase == Phase::FailingOver;
    SwitchReport {
        is_failover,
        requested_ms: mirror.switch.map_or(0, |switch| switch.requested_ms),
        step: if is_failover { SwitchStep::Fencing } else { SwitchStep::Draining },
        ..SwitchReport::default()
    }
}

/// Whether two reports belong to the same request.
fn is_same(one: &SwitchReport, other: &SwitchReport) -> bool {
    (one.is_failover, one.requested_ms) == (other.is_failover, other.requested_ms)
}
