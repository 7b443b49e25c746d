//! One consumer group on its way from the source to the target.

use std::collections::{BTreeSet, HashMap};

use mirror::definition::Start;
use mirror::namespace::{POP_SEPARATORS, pop_retry_topic};
use mirror::report::{GroupState, GroupStatus};
use protocol::name::{RETRY_PREFIX, retry_topic};
use worker::Queue;

use super::barrier::Barrier;
use super::consumers;
use super::follower::Follower;
use super::offsets::Offsets;
use super::pop_retries::PopRetries;
use super::round::{Mode, Round, concurrently};
use super::setback::Setback;
use super::statuses::UNREAD_NOTE;
use crate::context::{Context, Link, Topics};

/// How often the target is asked for consumers while the group has some there, or has pop retries to hand over.
const CONSUMERS_PERIOD_MS: i64 = 2000;
/// A group that moves is always a little behind. It is reported as behind if it waits for this long.
const BEHIND_MS: i64 = 2000;
/// A barrier may wait for an end that the source has lost, so it is replaced after this time. The time doubles with each
/// replacement, so that a barrier also passes behind a slow link.
const BARRIER_MS: i64 = 5000;
const FAILURE_PAUSE_MS: i64 = 1000;

#[derive(Debug, Default)]
pub(super) struct Group {
    name: String,
    /// The topics that the group consumes, without its retry topics.
    topics: Vec<String>,
    /// All queues of these topics and of the retry topics, including those in which the group has no offset.
    links: Vec<Link>,
    pop_retries: Vec<PopRetries>,
    /// The offsets at the source, and whether they have changed since the last barrier began.
    current: Offsets,
    is_changed: bool,
    setback: Setback,
    barrier: Option<Barrier>,
    barrier_since_ms: i64,
    /// The barriers that were replaced since one has passed.
    replaced_barriers: u32,
    /// The offsets whose barrier has passed.
    safe: Offsets,
    followers: HashMap<Queue, Follower>,
    /// The time at which the followers have work again.
    follow_ms: i64,
    is_active_at_target: bool,
    consumers_ms: i64,
    behind_since_ms: Option<i64>,
    updated_ms: Option<i64>,
    failure: Option<(String, i64)>,
}

impl Group {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    /// In a failover, `offsets` are those at the target, and only show which topics the group consumes.
    pub(super) fn set_offsets(
        &mut self,
        context: &Context,
        mode: Mode,
        topics: &Topics,
        offsets: Offsets,
        has_new_queues: bool,
    ) {
        if has_new_queues || !offsets.keys().eq(self.current.keys()) {
            let site = if mode == Mode::Failover { &context.target } else { &context.source };
            let full: BTreeSet<&String> = offsets.keys().map(|queue| &queue.topic).collect();
            self.set_topics(
                topics,
                full.into_iter().filter_map(|it| site.short_name(it)).collect(),
            );
        }
        if offsets != self.current && mode != Mode::Failover {
            (self.current, self.is_changed) = (offsets, true);
        }
    }

    fn set_topics(&mut self, topics: &Topics, mut names: BTreeSet<String>) {
        self.topics = names.iter().filter(|it| !it.starts_with(RETRY_PREFIX)).cloned().collect();
        let links = |name: &String| topics.get(name).map_or(&[][..], |topic| &topic.links);
        names.insert(retry_topic(&self.name));
        self.pop_retries.clear();
        for topic in &self.topics {
            let Some(original) = links(topic).first() else { continue };
            for name in POP_SEPARATORS.map(|it| pop_retry_topic(None, &self.name, it, topic)) {
                self.pop_retries.extend(links(&name).iter().map(|link| PopRetries {
                    retries: link.target.clone(),
                    original: original.target.clone(),
                }));
                names.insert(name);
            }
        }
        self.links = names.iter().flat_map(links).cloned().collect();
        self.follow_ms = 0;
    }

    pub(super) fn has_work(&self, round: &Round<'_>) -> bool {
        let now_ms = round.now_ms;
        if let Some((_, at_ms)) = self.failure {
            return round.mode != Mode::Running || now_ms >= at_ms + FAILURE_PAUSE_MS;
        }
        self.is_changed
            || self.barrier.is_some()
            || self.setback.is_active()
            || self.follow_ms <= now_ms
            || (self.consumers_ms <= now_ms
                && (self.is_active_at_target || !self.pop_retries.is_empty()))
    }

    /// Whether offsets wait for retries to reach the target.
    pub(super) fn is_waiting(&self) -> bool {
        self.barrier.is_some() || self.is_changed
    }

    /// Whether a translation has reached its limit of reads.
    pub(super) fn is_unfinished(&self) -> bool {
        self.failure.is_none()
            && !self.is_active_at_target
            && self.followers.values().any(Follower::is_unfinished)
    }

    pub(super) fn is_set_back(&self) -> bool {
        self.setback.is_short()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) async fn step(&mut self, round: &Round<'_>) {
        let secured = self.secure(round).await;
        // Offsets that are already safe, and the first offsets of a new group, need nothing more from the source.
        let followed = self.follow(round).await;
        self.failure = secured.and(followed).err().map(|error| (error.into(), round.now_ms));
    }

    /// Moves the current offsets through the setback and the barrier.
    async fn secure(&mut self, round: &Round<'_>) -> worker::Result<()> {
        if !self.pass_barrier(round).await? || !(self.is_changed || self.setback.is_active()) {
            return Ok(());
        }
        if self.is_changed {
            let (checked, ends) = tokio::join!(
                self.setback.check(round, &self.name, &self.current),
                round.delay_ends()
            );
            self.setback.has_unreadable_retries = checked.and(ends)?.unreadable;
        }
        let offsets = self.setback.apply(round, &self.name, &self.current);
        if offsets != self.safe {
            self.barrier = Some(Barrier::new(offsets, round.delay_ends().await?));
            self.barrier_since_ms = round.now_ms;
        }
        self.is_changed = false;
        self.pass_barrier(round).await.map(drop)
    }

    /// Returns false if a barrier remains.
    async fn pass_barrier(&mut self, round: &Round<'_>) -> worker::Result<bool> {
        let Some(mut barrier) = self.barrier.take() else { return Ok(true) };
        let outcome = barrier.has_passed(round, &self.name, &self.setback.popped).await;
        // After an error, a new barrier begins, because this one may wait for a broker that no longer exists.
        self.is_changed |= outcome.is_err();
        if outcome? {
            (self.safe, self.follow_ms, self.replaced_barriers) = (barrier.offsets, 0, 0);
        } else if round.now_ms - self.barrier_since_ms < BARRIER_MS << self.replaced_barriers {
            self.barrier = Some(barrier);
            return Ok(false);
        } else {
            (self.is_changed, self.replaced_barriers) = (true, self.replaced_barriers + 1);
        }
        Ok(true)
    }

    /// Moves the offsets at the target, unless the group consumes there.
    async fn follow(&mut self, round: &Round<'_>) -> worker::Result<()> {
        let now_ms = round.now_ms;
        let is_due = self.follow_ms <= now_ms;
        let is_check_due = self.consumers_ms <= now_ms || round.mode != Mode::Running;
        let has_retries = is_check_due && !self.pop_retries.is_empty();
        let must_check =
            if self.is_active_at_target { is_check_due } else { is_due || has_retries };
        if must_check {
            let is_active =
                consumers::at_target(round.context, &self.name, &self.links, is_check_due).await;
            self.is_active_at_target =
                is_active.map_err(|it| round.context.target.describe(&it))?;
            if is_check_due {
                self.consumers_ms = now_ms + CONSUMERS_PERIOD_MS;
            }
        }
        if is_due && !self.is_active_at_target {
            self.move_offsets(round).await?;
        }
        if has_retries && (self.is_active_at_target || round.mode != Mode::Running) {
            for retries in &self.pop_retries {
                retries.hand_over(round, &self.name).await?;
            }
        }
        let is_behind = self.links.iter().any(|link| {
            self.followers
                .get(&link.source)
                .is_none_or(|it| it.is_behind(committed(&self.safe, &link.source)))
        });
        self.behind_since_ms = is_behind.then(|| self.behind_since_ms.unwrap_or(now_ms));
        Ok(())
    }

    async fn move_offsets(&mut self, round: &Round<'_>) -> worker::Result<()> {
        let (name, now_ms) = (&self.name, round.now_ms);
        let mut steps = Vec::new();
        for link in &self.links {
            let mut follower = self.followers.remove(&link.source).unwrap_or_default();
            let committed = committed(&self.safe, &link.source);
            steps.push(async move {
                let mut outcome = Ok(false);
                if follower.due_ms(committed) <= now_ms {
                    outcome = Box::pin(follower.follow(round, name, link, committed)).await;
                }
                (link, follower, outcome)
            });
        }
        let (mut follow_ms, mut failure) = (i64::MAX, None);
        for (link, follower, outcome) in concurrently(steps).await {
            follow_ms = follow_ms.min(follower.due_ms(committed(&self.safe, &link.source)));
            self.followers.insert(link.source.clone(), follower);
            match outcome {
                Ok(true) => self.updated_ms = Some(now_ms),
                Ok(false) => {}
                Err(error) => failure = Some(error),
            }
        }
        self.follow_ms = follow_ms;
        failure.map_or(Ok(()), Err)
    }

    pub(super) fn status(&self, round: &Round<'_>) -> GroupStatus {
        let has_other_writer = self.followers.values().any(|it| it.has_other_writer(round.now_ms));
        let patience_ms = if round.mode == Mode::Running { BEHIND_MS } else { 0 };
        let is_long = |since_ms: i64| round.now_ms - since_ms >= patience_ms;
        let waits_long =
            self.safe.is_empty() || self.replaced_barriers > 0 || is_long(self.barrier_since_ms);
        let (state, note) = match &self.failure {
            Some((error, _)) => (GroupState::Failed, Some(error.clone())),
            None if self.is_active_at_target || has_other_writer => {
                (GroupState::ActiveAtTarget, None)
            }
            None if self.barrier.is_some() && waits_long => {
                let note = "The offsets wait until the group's retries are copied or held.";
                (GroupState::Behind, Some(note.to_owned()))
            }
            None if self.behind_since_ms.is_some_and(is_long) => (GroupState::Behind, self.note()),
            None => (GroupState::Synchronized, self.note()),
        };
        let notes: Vec<String> = self.unread_note(round).into_iter().chain(note).collect();
        let note = (!notes.is_empty()).then(|| notes.join(" "));
        let (group, topics) = (self.name.clone(), self.topics.clone());
        GroupStatus { group, state, topics, updated_ms: self.updated_ms, note }
    }

    /// A failover does not know the offsets at the source, and keeps the stored note.
    fn unread_note(&self, round: &Round<'_>) -> Option<String> {
        if round.context.definition().start == Start::Earliest || round.mode == Mode::Failover {
            return None;
        }
        let unread = self.followers.iter();
        let unread = unread.filter(|(queue, it)| it.began_after(committed(&self.current, queue)));
        let topic = unread.map(|(queue, _)| &queue.topic).min()?;
        Some(format!("{UNREAD_NOTE} in `{topic}`, which are not copied."))
    }

    fn note(&self) -> Option<String> {
        let blocked = self.followers.iter().filter(|(_, follower)| follower.is_blocked());
        let blocked = blocked.map(|(queue, _)| &queue.topic).min().map(|topic| {
            format!("An offset in `{topic}` stays before a message at the target that did not come from the source.")
        });
        self.setback.note().map(str::to_owned).or(blocked)
    }
}

/// A queue without an offset gets one before its first message, because a consumer might otherwise start at its end.
fn committed(offsets: &Offsets, queue: &Queue) -> i64 {
    offsets.get(queue).copied().unwrap_or(0)
}
