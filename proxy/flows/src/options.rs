//! The settings that apply to a flow as a whole.

use events::standby::Copies;

use crate::definition::STATEFUL_KINDS;
use crate::field::{Checked, Field};
use crate::time::EventTime;

const PARTITIONS_MAX: u64 = 256;
/// The lateness of times in events. Two producers of a queue are never exactly in order, whereas store times are.
const LATENESS_DEFAULT_MS: i64 = 5000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// The number of queues of each shuffle.
    pub partitions: u32,
    pub on_error: OnError,
    pub on_gap: OnGap,
    /// Whether the other tables of a copy continue while one table waits.
    pub has_independent_tables: bool,
    /// Whether the source reads topics, and tables of the same name must not share a copy.
    pub claims_copies: bool,
    pub copies: Copies,
    /// The limit on the state of this flow in one proxy.
    pub state_bytes_max: u64,
    /// The limit on the events that the flow has read, and that wait for a stateful step or a target.
    pub backlog_bytes_max: u64,
    /// How far the watermark of a queue stays behind its newest event time, unless a side of a join sets that.
    pub lateness_ms: i64,
    /// How long a queue must be silent before it stops holding back the watermark.
    pub idle_ms: i64,
    /// Whether the event time comes from the events. Otherwise it is the store time.
    pub has_time_path: bool,
}

/// The reaction to an event that a step or a target rejects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnError {
    /// Stop if a target in the mode `cdc` would miss the event, and store a dead letter otherwise.
    #[default]
    KeepCopies,
    DeadLetter,
    Stop,
}

/// The reaction to source messages that were deleted before the flow read them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnGap {
    #[default]
    Stop,
    Skip,
}

impl Options {
    /// `has_side_time` says whether a side of a join has an event time of its own.
    pub(crate) fn compile(flow: &Field<'_>, has_side_time: bool) -> Checked<Self> {
        let time = flow.get("time");
        let has_time_path =
            has_side_time || time.as_ref().is_some_and(|time| time.get("path").is_some());
        let lateness_default_ms = if has_time_path { LATENESS_DEFAULT_MS } else { 0 };

        // Only a stateful step reads the time, so a flow without one works with any format.
        let is_stateful =
            |step: &Field<'_>| STATEFUL_KINDS.iter().any(|kind| step.get(kind).is_some());
        if flow.optional("steps", Field::items)?.unwrap_or_default().iter().any(is_stateful) {
            flow.optional("time", EventTime::check_format)?;
        }
        let duration =
            |key| time.as_ref().map_or(Ok(None), |it| it.optional(key, Field::duration_ms));
        let on_error = [("deadLetter", OnError::DeadLetter), ("stop", OnError::Stop)];
        let on_gap = [("stop", OnGap::Stop), ("skip", OnGap::Skip)];
        let copies =
            [("auto", Copies::Auto), ("process", Copies::Process), ("ignore", Copies::Ignore)];
        let partitions = flow.optional("partitions", |it| it.integer(1..=PARTITIONS_MAX))?;
        let state_bytes_max = flow.optional("stateBytesMax", |it| it.integer(1024..=1 << 40))?;
        let backlog_bytes_max =
            flow.optional("backlogBytesMax", |it| it.integer(1024..=1 << 50))?;
        Ok(Self {
            partitions: partitions.unwrap_or(16) as u32,
            on_error: flow.optional("onError", |it| it.choice(&on_error))?.unwrap_or_default(),
            on_gap: flow.optional("onGap", |it| it.choice(&on_gap))?.unwrap_or_default(),
            has_independent_tables: flow
                .optional("independentTables", Field::boolean)?
                .unwrap_or(true),
            claims_copies: claims_copies(&flow.required("source")?)?,
            copies: flow.optional("copies", |it| it.choice(&copies))?.unwrap_or_default(),
            state_bytes_max: state_bytes_max.unwrap_or(256 << 20),
            backlog_bytes_max: backlog_bytes_max.unwrap_or(1 << 30),
            lateness_ms: duration("lateness")?.unwrap_or(lateness_default_ms),
            idle_ms: duration("idle")?.unwrap_or(5000),
            has_time_path,
        })
    }
}

/// The source of a database lists its tables instead, and reads `mergeSchemas` itself.
fn claims_copies(source: &Field<'_>) -> Checked<bool> {
    if !matches!(source.required("type")?.text()?, "rocketmq" | "bus" | "kafka") {
        return Ok(false);
    }

    let setting = source.get("config").and_then(|config| config.get("mergeSchemas"));
    let merges_schemas = setting.map(|setting| setting.boolean()).transpose()?;
    Ok(merges_schemas != Some(true))
}
