//! Copies one pop ledger of a group: translates its offsets, and merges it into the ledger at the target.

use std::sync::Arc;

use backend::Failed;
use mirror::translate::{Places, Progress, Scans, Stop, Translator};
use protocol::body::{PopLedger, Unacknowledged};
use protocol::frame::Command;
use protocol::header::pop::{MergePopState, MergePopStateReply};
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::Request as _;
use remoting::pool::read_reply;

use super::pop_state::Ledger;
use super::reader::LinkReader;
use super::round::Round;
use crate::context::Link;
use crate::site::{TIMEOUT, unless_denied};

/// The reads for each of the two passes over one ledger in one round.
const READS_MAX: usize = 256;
/// How often a target that has refused the ledger, or is ahead of it, is asked again.
const PAUSE_MS: i64 = 10_000;

/// One ledger on its way to the target.
pub(super) struct Job<'a> {
    pub(super) group: &'a str,
    pub(super) link: &'a Link,
    /// The full name of the popped topic at the source.
    pub(super) topic: &'a str,
    pub(super) ledger: &'a Arc<Ledger>,
    /// The group's offset at the target.
    pub(super) offset: i64,
    /// The version of the ledger that the mirror has last written at the target.
    pub(super) own_version: Option<i64>,
}

#[derive(Debug, Default)]
pub(super) struct PopCopy {
    /// The input of the last translation, and the reason why it ended.
    last: Option<(Arc<Ledger>, Progress, Stop)>,
    places: Places,
    scans: Scans,
    /// Whether the target does not accept the ledger.
    is_refused: bool,
    /// The time at which an unchanged ledger is sent again.
    repeat_ms: Option<i64>,
    /// The messages that are acknowledged at the target, and not at the source.
    pub(super) ahead: i64,
}

impl PopCopy {
    /// The time from which [`Self::copy`] has work.
    pub(super) fn due_ms(&self, ledger: &Ledger) -> i64 {
        if self.is_behind(ledger) { 0 } else { self.repeat_ms.unwrap_or(i64::MAX) }
    }

    pub(super) fn is_behind(&self, ledger: &Ledger) -> bool {
        !self.is_refused()
            && self.last.as_ref().is_none_or(|(last, progress, stop)| {
                **last != *ledger || progress.copied < progress.committed || *stop == Stop::Limit
            })
    }

    pub(super) fn is_unfinished(&self) -> bool {
        !self.is_refused() && self.last.as_ref().is_none_or(|it| it.2 == Stop::Limit)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// The target offset of a foreign message at which the translation has ended, and the input of that translation.
    pub(super) fn obstacle(&self) -> Option<(i64, Progress)> {
        let (_, progress, stop) = self.last.as_ref()?;
        (*stop == Stop::Foreign).then_some((self.places.until, *progress))
    }

    /// Returns the answer of the target, unless it has not accepted the ledger.
    pub(super) async fn copy(
        &mut self,
        round: &Round<'_>,
        job: &Job<'_>,
    ) -> worker::Result<Option<MergePopStateReply>> {
        let target = &round.context.target;
        let link = job.link;
        let ledger = job.ledger;
        let repeat_ms = Some(round.now_ms + PAUSE_MS);
        let refused = Self { is_refused: true, repeat_ms, ..Self::default() };
        let kind = target.kind(&link.target.broker).await;
        if !kind.map_err(|it| target.describe(&it))?.stores_copies {
            *self = refused;
            return Ok(None);
        }
        let progress = round.progress(link, ledger.state.next).await?;
        // `last` stays empty after a failure, so the next attempt begins again.
        let continues = self.last.take().is_some_and(|(last, before, _)| {
            ledger.continues(&last) && before.generation == progress.generation
        });
        if !continues || !(self.places.from..=self.places.until).contains(&job.offset) {
            (self.places, self.scans) = (Places::new(job.offset), Scans::default());
        }
        let stop = self.translate(round, job, progress).await?;
        // Only a complete translation shows whether the target is ahead. A foreign message at its end means nothing
        // if the source has no further message to deliver.
        let is_comparable =
            stop != Stop::Limit && (stop != Stop::Foreign || progress.committed < progress.copied);
        let reply =
            self.merge(round, job, is_comparable).await.map_err(|it| target.describe(&it))?;
        let Some(reply) = reply else {
            *self = refused;
            return Ok(None);
        };
        (self.is_refused, self.ahead) = (false, if is_comparable { reply.ahead } else { 0 });
        self.repeat_ms = repeat_ms.filter(|_| self.ahead > 0);
        if reply.committed >= self.places.from {
            self.last = Some((ledger.clone(), progress, stop));
        }
        Ok(Some(reply))
    }

    async fn translate(
        &mut self,
        round: &Round<'_>,
        job: &Job<'_>,
        progress: Progress,
    ) -> Result<Stop, String> {
        let mut translator = Translator::new(LinkReader { round, link: job.link });
        let (to, stop) =
            translator.advance(self.places.until, progress, &mut self.scans, READS_MAX).await?;
        let open: Vec<i64> = job.ledger.state.unacknowledged.iter().map(|it| it.offset).collect();
        translator.locate(&mut self.places, to, &open, progress, READS_MAX).await?;
        Ok(if self.places.until < to { Stop::Limit } else { stop })
    }

    /// The ledger in the offsets of the target, with the waits that remain now.
    fn translated(&self, job: &Job<'_>) -> PopLedger {
        let Ledger { state, read_at, .. } = &**job.ledger;
        let elapsed_ms = i64::try_from(read_at.elapsed().as_millis()).unwrap_or(i64::MAX);
        let copy = |(&offset, source): (&i64, &i64)| {
            let index = state.unacknowledged.binary_search_by_key(source, |it| it.offset).ok()?;
            let original = state.unacknowledged[index];
            let wait_ms = original.wait_ms.saturating_sub(elapsed_ms).max(0);
            Some(Unacknowledged { offset, wait_ms, ..original })
        };
        PopLedger {
            is_retry: state.is_retry,
            next: self.places.until,
            queue_id: job.link.target.id,
            unacknowledged: self.places.found.iter().filter_map(copy).collect(),
            ..PopLedger::default()
        }
    }

    async fn merge(
        &self,
        round: &Round<'_>,
        job: &Job<'_>,
        may_replace: bool,
    ) -> Result<Option<MergePopStateReply>, Failed> {
        let context = round.context;
        let broker = &job.link.target.broker;
        let popped = context.source.short_name(job.topic).unwrap_or_default();
        let request = MergePopState {
            consumer_group: context.target.full_name(job.group),
            topic: context.target.full_name(&popped),
            from_offset: self.places.from,
            replaces_version: job.own_version.filter(|_| may_replace),
            redriven: job.ledger.is_redriven,
        };
        let send = || async {
            let body = json::write(&self.translated(job), Dialect::Standard);
            let command = Command::request(MergePopState::CODE.to_wire(), &request).with_body(body);
            read_reply::<MergePopState>(context.target.call(broker, command, TIMEOUT).await?)
        };
        let mut outcome = send().await;
        if outcome.as_ref().is_err_and(|it| it.has_code(ReplyCode::SubscriptionGroupNotExist)) {
            round.catalog.create(&context.target, broker, job.group).await?;
            outcome = send().await;
        }
        let lasting = [
            ReplyCode::IllegalOperation,
            ReplyCode::InvalidParameter,
            ReplyCode::NotLeaderForQueue,
            ReplyCode::TopicNotExist,
        ];
        match unless_denied(outcome) {
            Err(failed) if lasting.into_iter().any(|code| failed.has_code(code)) => Ok(None),
            outcome => Ok(outcome?.map(|(reply, _)| reply)),
        }
    }
}
