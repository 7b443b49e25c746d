//! The slow work beside the offsets, and the warnings about everything that a switch leaves at the source.
//!
//! The running mirror stores the warnings, because a failover cannot ask the source.

use std::collections::BTreeMap;
use std::time::Duration;

use mirror::report::SwitchReport;
use remoting::clock;
use serde::{Deserialize, Serialize};

use super::backfill::Backfill;
use super::catalog::Catalog;
use super::dead_letters::DeadLetters;
use super::notes::Count;
use super::round::{Mode, Round};
use super::{caveats, untranslated};
use crate::context::Context;
use crate::{checkpoints, stale_keys};

const KEY: &str = "leftovers";
/// The pause between two passes over the retries and dead letters.
const PAUSE: Duration = Duration::from_secs(5);
/// How often the state that cannot be translated is counted.
const COUNT_PERIOD_MS: i64 = 60_000;
/// Limit (Mirror switches): Warnings of a switch about dead letters and untranslated positions.
const WARNINGS_MAX: usize = 50;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Leftovers {
    warnings: Vec<String>,
    /// The retries and dead letters that the target has refused.
    uncopied: u64,
    /// The checks that have failed. They are not stored, because the outage before a failover would fill the report.
    #[serde(skip)]
    failures: Vec<String>,
}

#[derive(Debug, Default)]
struct Survey {
    backfill: Backfill,
    dead_letters: DeadLetters,
    /// Whether the last pass has left late copies to be made.
    is_backfill_pending: bool,
    /// The warnings of `untranslated`, and the time at which they are renewed.
    untranslated: untranslated::Found,
    count_ms: i64,
}

/// Runs until it is dropped.
pub(super) async fn run(context: &Context) {
    let mut survey = Survey::default();
    let mut stored = None;
    let mut topics = context.topics.subscribe();
    loop {
        if !topics.borrow_and_update().is_empty() {
            let leftovers = Box::pin(survey.pass(context, true)).await;
            if stored.is_none() {
                stored = load(context).await.ok();
            }
            // A pass with a failure may lack warnings that still hold.
            let is_news = |known: &Leftovers| match leftovers.failures.is_empty() {
                true => known.warnings != leftovers.warnings,
                false => leftovers.warnings.iter().any(|it| !known.warnings.contains(it)),
            };
            if stored.as_ref().is_some_and(is_news)
                && let Ok(value) = serde_json::to_vec(&leftovers)
                && context.home.put(KEY, &value).await.is_ok()
            {
                stored = Some(leftovers);
            }
        }
        let pause = clock::until_tick(clock::instant(), PAUSE);
        if tokio::time::timeout(pause, topics.changed()).await.is_ok() {
            survey.count_ms = 0;
        }
    }
}

/// Returns the warnings for the plan of a promotion. It changes nothing.
pub(crate) async fn preview(context: &Context, limit: Duration) -> Vec<String> {
    let surveying = async {
        match tokio::time::timeout(limit, Box::pin(Survey::default().pass(context, false))).await {
            Ok(leftovers) => [leftovers.warnings, leftovers.failures].concat(),
            Err(_) => {
                let mut warnings = load(context).await.unwrap_or_default().warnings;
                warnings.push(format!(
                    "The retries and dead letters at the source were not checked within {limit:?}."
                ));
                warnings
            }
        }
    };
    let (surveyed, further) = tokio::join!(surveying, Box::pin(further(context, false)));
    [surveyed, further].concat()
}

/// Returns the warnings for the plan of a failover. It does not ask the source.
pub(crate) async fn stored(context: &Context) -> worker::Result<Vec<String>> {
    Ok([load(context).await?.warnings, Box::pin(further(context, true)).await].concat())
}

/// The warnings that no pass collects.
async fn further(context: &Context, is_failover: bool) -> Vec<String> {
    let mut warnings = caveats::warnings(context, is_failover).await.unwrap_or_else(|error| {
        vec![format!("Cannot find out what the switch can lose or repeat: {error}.")]
    });
    warnings.extend(stale_keys::warnings(context, !is_failover).await);
    warnings
}

/// Completes the retries and dead letters after the queues are fenced, and adds to the report what is left.
pub(crate) async fn finish(context: &Context, report: &mut SwitchReport) {
    let leftovers = match report.is_failover {
        true => load(context).await.unwrap_or_else(|error| Leftovers {
            warnings: vec![format!("Cannot read the last warnings of the mirror: {error}.")],
            ..Leftovers::default()
        }),
        false => Box::pin(Survey::default().pass(context, true)).await,
    };
    report.uncopied_messages += leftovers.uncopied;
    report.warnings.extend(leftovers.warnings.into_iter().chain(leftovers.failures));
    let further = Box::pin(further(context, report.is_failover)).await;
    report.warnings.extend(further);
}

async fn load(context: &Context) -> worker::Result<Leftovers> {
    let row = context.home.read(KEY).await?;
    Ok(row.and_then(|it| serde_json::from_slice(&it.value).ok()).unwrap_or_default())
}

impl Survey {
    async fn pass(&mut self, context: &Context, writes: bool) -> Leftovers {
        let topics = context.topics();
        let catalog = Catalog::default();
        let mut leftovers = Leftovers::default();
        let copied = self.copy_retries(context, writes, &mut leftovers).await;
        if std::mem::replace(&mut self.is_backfill_pending, copied.is_err()) && copied.is_ok() {
            // The source may have settled a dead letter before its late copy arrived.
            self.dead_letters = DeadLetters::default();
        }
        if let Err(error) = copied {
            leftovers.failures.push(format!(
                "Cannot check whether the target has the earlier retries and dead letters of added topics: {error}."
            ));
        }
        let is_due = self.count_ms <= clock::now_ms();
        let round = Round::new(context, Mode::Running, &topics, &catalog);
        let (warnings, failure) = self.dead_letters.follow(&round, writes).await;
        leftovers.warnings.extend(warnings);
        leftovers.failures.extend(failure);
        if is_due {
            let counted = untranslated::warnings(&round).await;
            // After a failure, the last counts remain the best ones.
            match counted.map_err(|it| context.source.describe(&it)) {
                Ok(new) => {
                    (self.untranslated, self.count_ms) = (new, round.now_ms + COUNT_PERIOD_MS)
                }
                Err(error) => leftovers
                    .failures
                    .push(format!("Cannot count the positions that are not translated: {error}.")),
            }
        }
        let warnings = &mut leftovers.warnings;
        warnings.extend(self.untranslated.without_offsets(context).await);
        warnings.extend(self.untranslated.warnings.iter().cloned());
        let more = warnings.len().saturating_sub(WARNINGS_MAX);
        warnings.truncate(WARNINGS_MAX);
        warnings
            .extend((more > 0).then(|| format!("{more} more warnings about groups are omitted.")));
        leftovers
    }

    async fn copy_retries(
        &mut self,
        context: &Context,
        writes: bool,
        leftovers: &mut Leftovers,
    ) -> worker::Result<()> {
        let checkpoints = checkpoints::read_all(context).await?;
        let mut skipped = Count::default();
        for (queue, checkpoint) in checkpoints.iter() {
            skipped.add(&queue.topic, i64::try_from(checkpoint.skipped).unwrap_or(i64::MAX));
        }
        leftovers.warnings.extend(skipped.text().map(|it| {
            format!(
                "The mirror has skipped {it} because of gaps or refusals, so the target lacks them."
            )
        }));
        let mut by_group = BTreeMap::<_, Count<'_>>::new();
        let refused = self.backfill.pass(context, &checkpoints, writes).await?;
        for ((group, topic), count) in &refused {
            by_group
                .entry(group)
                .or_default()
                .add(topic, i64::try_from(*count).unwrap_or(i64::MAX));
            leftovers.uncopied += count;
        }
        for (group, count) in by_group {
            leftovers.warnings.extend(count.text().map(|it| {
                format!("The target has refused earlier retries or dead letters of the group `{group}`: {it}.")
            }));
        }
        Ok(())
    }
}
