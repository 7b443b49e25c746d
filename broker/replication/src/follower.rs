//! The follower's side of replication: copies the master's log unchanged, and acknowledges its position.

pub(crate) mod connection;
mod kept;
mod purges;

use std::sync::Arc;

use bytes::BytesMut;
use parking_lot::Mutex;
use protocol::level::{Feature, Level};
use remoting::blocking::in_place;
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::process::Shutdown;
use remoting::server::host_of;
use store::{Epochs, Hold, QueueRef, Receiver, Store};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};
use tracing::{debug, info, warn};

use self::connection::{Dialed, dial, introduce};
pub use self::connection::{Ended, Target};
use self::kept::Copier;
use crate::frame::{Frame, Hello, Offer, Start};
use crate::wire::{LeaderError, send, with_heartbeats};
use crate::{BEAT, SILENCE_MAX, STOCK_SILENCE, evidence, incomplete, intact, stock};

/// What a follower's owner is told.
#[derive(Clone, Debug)]
pub enum News {
    /// The master has taken the follower, whose log is a part of its own.
    Following,
    /// The same with a stock master, which keeps a part of its state beside its log.
    FollowingStock,
    /// The store has everything that the master had acknowledged when this connection began, and its kept files.
    CaughtUp,
    /// Whether messages may be deleted by the settings in this log. That is so while the log is current, and when a full
    /// disk leaves no choice.
    MayExpire(bool),
    /// The master was heard, and is told what this log has.
    Heard,
    /// New messages in these queues have become visible to readers.
    Visible(Vec<QueueRef>),
}

/// Follows a master until something is in the way. The store takes nothing else meanwhile. `hold` keeps of the log
/// what the master needs of its own.
pub async fn follow(
    store: &Arc<Store>,
    target: &Target,
    hold: &Hold,
    mut told: impl FnMut(News),
    shutdown: &Shutdown,
) -> Ended {
    store.follow();
    let following = async {
        let mut offer = Offer::Willing;
        loop {
            if let Err(ended) = following(store, target, offer, hold, &mut told).await {
                return ended;
            }
            let store = store.clone();
            match spawn_blocking(move || evidence::collect(&store)).await {
                Ok(Ok(evidence)) => offer = Offer::Made(evidence),
                Ok(Err(error)) => return error.into(),
                Err(error) => return error.into(),
            }
        }
    };
    tokio::select! {
        ended = following => ended,
        () = shutdown.cancelled() => Ended::Told,
    }
}

/// Room for what is read at once.
const READ_BYTES: usize = 256 << 10;

enum Never {}

/// The master has ended the connection to compare the two logs by their records.
struct WantsEvidence;

async fn following(
    store: &Arc<Store>,
    target: &Target,
    offer: Offer,
    hold: &Hold,
    told: &mut impl FnMut(News),
) -> Result<WantsEvidence, Ended> {
    let patience = if target.stock_from.is_some() { STOCK_SILENCE } else { SILENCE_MAX };
    let stream = match dial(&target.address, patience).await? {
        Dialed::Ours(stream) => stream,
        Dialed::Silent(stream) => {
            let Some(from) = target.stock_from.clone() else {
                return Err(Ended::Lost("the master did not respond in time".into()));
            };
            if let Some(reason) = from.mismatch(store) {
                return Err(Ended::Refused(reason));
            }
            told(News::FollowingStock);
            return Err(stock::follow(store, stream, from, hold, || told(News::Heard)).await);
        }
    };
    match &target.tls {
        Some(tls) => {
            let shaking_hands = tls.connect(host_of(&target.address), stream);
            let stream = tokio::time::timeout(SILENCE_MAX, shaking_hands).await??;
            of_ours(store, target, offer, hold, told, Box::new(stream)).await
        }
        None => of_ours(store, target, offer, hold, told, stream).await,
    }
}

/// Follows a master that has greeted.
async fn of_ours(
    store: &Arc<Store>,
    target: &Target,
    offer: Offer,
    hold: &Hold,
    told: &mut impl FnMut(News),
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
) -> Result<WantsEvidence, Ended> {
    let epochs = Epochs::read(store.root())?;
    let min = store.min_position();
    let end = store.appended_position();
    let master_epoch = target.master_epoch.unwrap_or(0);
    let group = target.group.clone();
    let proves = target.credentials.is_some();
    let id = target.id;
    let address = target.own_address.clone();
    let level = Level::NEWEST;
    let hello = Hello { group, id, master_epoch, min, end, epochs, proves, address, offer, level };
    let mut input = BytesMut::new();
    let answer = introduce(target, &Frame::Hello(hello.clone()), &mut stream, &mut input).await?;
    let Frame::Welcome { epochs: theirs, start, synced, end: master_end, kept_from } = answer
    else {
        return Err(LeaderError::Unexpected.into());
    };
    match start {
        Start::Cut(position) => return Err(Ended::Cut(position)),
        Start::Anew if min < end => {
            let common = hello.epochs.common(end, &theirs, master_end);
            let is_outdated = offer == Offer::Willing && common == Some(end);
            in_place(|| incomplete::set_outdated(store.root(), is_outdated))?;
            return Err(Ended::Anew);
        }
        Start::Compare if offer == Offer::Willing => return Ok(WantsEvidence),
        Start::Compare => return Err(LeaderError::Unexpected.into()),
        Start::Anew | Start::GoOn => {}
    }
    // Only a controller can make a follower the master without an operator.
    let stays_intact = synced && target.master_epoch.is_some();
    if !stays_intact || start == Start::Anew {
        in_place(|| intact::revoke(store.root()))?;
    }
    let kept = in_place(|| Copier::new(store, kept_from))?;
    let mut ours = hello.epochs.clone();
    if matches!(offer, Offer::Made(_)) {
        // The log has proved to be a part of the master's, and so takes its epochs.
        ours.clone_from(&theirs);
        ours.truncate(end);
        in_place(|| ours.write(store.root()))?;
    }
    info!(master = target.address, end, encrypted = target.tls.is_some(), "following");
    told(News::Following);
    if target.master_epoch.is_some() {
        store.wait_for_confirmation();
    }
    let mut copy = Copy {
        store,
        hold,
        kept: &kept,
        receiver: Receiver::default(),
        theirs,
        ours,
        end,
        synced,
        master_end,
        has_caught_up: false,
        is_current: false,
        is_full: false,
        may_purge: false,
        stays_intact,
        intact_at: None,
        told,
    };
    copy.check_caught_up(master_end);

    let Err(ended) = tokio::select! {
        ended = copy.run(stream, input) => ended,
        never = Box::pin(kept.run(target, &hello)) => match never {},
    };
    copy.stop_expiry();
    if copy.may_purge && store.appended_position() == end {
        if let Err(too_low) = store.level().require(Feature::PurgesAtFullSlave) {
            return Err(Ended::Lost(format!("the disk is full; {too_low}")));
        }
        if let Err(reason) = Box::pin(purges::fetch(store, target, hello)).await {
            debug!(?reason, "cannot get the purges of the master");
        }
    }
    Err(ended)
}

struct Copy<'a, T> {
    store: &'a Arc<Store>,
    hold: &'a Hold,
    kept: &'a Copier,
    receiver: Receiver,
    theirs: Epochs,
    ours: Epochs,
    /// Where the log ends, as the master counts.
    end: u64,
    /// The master waits until this disk has what it sends.
    synced: bool,
    /// Where the master's log ended when it welcomed this follower.
    master_end: u64,
    has_caught_up: bool,
    /// Whether the log is confirmed up to `master_end`, so that it has the settings of all topics.
    is_current: bool,
    /// Whether an append has failed, which usually means that the disk is full.
    is_full: bool,
    /// Whether the disk is full, and the group does not rely on this log, so that it may apply purges ahead of it.
    may_purge: bool,
    /// Whether the log remains [`intact`] through a crash, once it has caught up.
    stays_intact: bool,
    /// The position that must be on disk before that is recorded.
    intact_at: Option<u64>,
    told: &'a mut T,
}

impl<T: FnMut(News)> Copy<'_, T> {
    async fn run(
        &mut self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        mut input: BytesMut,
    ) -> Result<Never, Ended> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let mut acked = None;
        let mut acked_at = clock::instant();
        // If the disk is full, the first frame ends the connection, and the master must still learn what to copy.
        if self.store.wanted_end() > 0 {
            send(&mut writer, &self.ack(self.store.durable_position())).await?;
        }
        loop {
            // All that is here already is answered at once.
            while let Some(frame) = Frame::decode(&mut input)? {
                self.take(frame, &mut writer).await?;
                (self.told)(News::Heard);
            }
            let synced = self.store.durable_position();
            if let Some(end) = self.intact_at.take_if(|end| synced >= *end) {
                intact::note_flushed(self.store.root(), end);
            }
            let all = synced >= self.store.appended_position();
            let ack = self.ack(synced);
            if acked.as_ref() != Some(&ack) {
                send(&mut writer, &ack).await?;
                acked = Some(ack);
                acked_at = clock::instant();
            }
            let durable = async {
                if all || !self.synced {
                    std::future::pending().await
                } else {
                    self.store.durable(synced + 1).await
                }
            };
            // One read takes what has come of many frames, and one answer tells of all of them.
            if input.capacity() - input.len() < READ_BYTES / 4 {
                input.reserve(READ_BYTES);
            }
            tokio::select! {
                read = tokio::time::timeout(SILENCE_MAX, reader.read_buf(&mut input)) => {
                    if read.map_err(|_| LeaderError::Silent)?? == 0 {
                        return Err(Ended::Lost("the master has closed the connection".into()));
                    }
                    // A master that hears nothing lets go of its follower.
                    if input.len() < 64 {
                        acked = None;
                    } else if acked_at.elapsed() >= 2 * BEAT {
                        // On a slow link, one frame can take longer than the master waits.
                        acked = None;
                        (self.told)(News::Heard);
                    }
                }
                flushed = durable => flushed?,
            }
        }
    }

    /// The positions of this log, as the master counts, if the log is durable up to `synced`.
    fn ack(&self, synced: u64) -> Frame {
        let all = synced >= self.store.appended_position();
        let synced = if all { self.end } else { synced.min(self.end) };
        let wanted = self.store.wanted_end();
        Frame::Ack { received: self.end, synced, wanted, lacks_kept: self.kept.is_lacking() }
    }

    /// Whether this log is confirmed up to where the master's ended at the start of the connection.
    fn has_reached_master(&self, confirmed: u64) -> bool {
        self.end.min(confirmed) >= self.master_end
    }

    /// Stops all deletions after the connection has ended, because topics may now get a retention unnoticed.
    fn stop_expiry(&mut self) {
        if !self.is_full {
            self.hold.move_to(self.store.min_position());
            (self.told)(News::MayExpire(false));
        }
    }

    /// Follows the master's hold. Its first position on a connection relies on copies up to `master_end`.
    fn move_hold(&self, held_from: u64, confirmed: u64) {
        if self.has_reached_master(confirmed) || held_from < self.hold.position() {
            self.hold.move_to(held_from);
        }
    }

    /// After a failed append, releases the originals of copies that end before `copies_end`, if no other log file can
    /// be deleted. The disk would otherwise never have room for the copies.
    fn make_room(
        &mut self,
        held_from: u64,
        confirmed: u64,
        copies_end: u64,
    ) -> std::io::Result<()> {
        self.is_full = true;
        // Such a log may not have the settings of the topics yet, which say what must be kept.
        if self.kept.is_lacking() {
            return Ok(());
        }
        (self.told)(News::MayExpire(true));

        let store = self.store;
        let held = self.hold.position();
        let holds_first_file = held < store.min_position() + store.last_file().bytes;
        // A master confirms more than this log has only if the controller would not elect this replica.
        let may_be_elected = confirmed <= self.end;
        self.may_purge = !may_be_elected && store.stats().disk_full;
        if held_from <= held || !holds_first_file || !store.is_wanted(self.hold) || may_be_elected {
            return Ok(());
        }

        in_place(|| incomplete::record(store, held, copies_end))?;
        warn!(
            until = copies_end,
            "this slave deletes old log files to make room for the copies of their state and delayed messages; it \
             cannot become the master until it has these copies"
        );
        self.hold.move_to(held_from);
        Ok(())
    }

    async fn take(
        &mut self,
        frame: Frame,
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), Ended> {
        match frame {
            Frame::Data { confirmed, held_from, range } => {
                let start = range.position.saturating_sub(self.receiver.held_bytes());
                let copies_end = range.end().max(self.master_end);
                let begun = self.begin_epochs(start, writer).await;
                let appended = begun.and_then(|()| Ok(self.receiver.append(self.store, range)?));
                if appended.is_err() {
                    self.make_room(held_from, confirmed, copies_end)?;
                }
                self.end = appended?.unwrap_or(self.end);
                self.move_hold(held_from, confirmed);
                self.confirm(confirmed);
                self.check_caught_up(self.master_end);
            }
            Frame::Beat { confirmed, held_from, end } => {
                // A master beats only when it has sent its whole log.
                self.receiver.finish(self.store)?;
                self.begin_epochs(end, writer).await?;
                self.end = self.end.max(end);
                self.move_hold(held_from, confirmed);
                self.confirm(confirmed);
                self.check_caught_up(end);
            }
            Frame::QueueEnds(ends) => {
                for end in ends {
                    self.store.continue_queue(&end)?;
                }
            }
            Frame::Level(level) => in_place(|| self.store.raise_level(level))?,
            Frame::Refused(reason) => return Err(Ended::Refused(reason)),
            Frame::Hello(_)
            | Frame::Welcome { .. }
            | Frame::Ack { .. }
            | Frame::Question(_)
            | Frame::Proof(_)
            | Frame::KeptHello(_)
            | Frame::PurgesHello(_)
            | Frame::ReadKept { .. }
            | Frame::KeptBytes(_) => {
                return Err(LeaderError::Unexpected.into());
            }
        }
        Ok(())
    }

    /// `acknowledged` is a position behind every message that the master had acknowledged.
    fn check_caught_up(&mut self, acknowledged: u64) {
        if !self.has_caught_up && self.end >= acknowledged && !self.kept.is_lacking() {
            self.has_caught_up = true;
            self.intact_at = self.stays_intact.then(|| self.store.appended_position());
            (self.told)(News::CaughtUp);
        }
    }

    /// Epochs are on disk before the first byte of them, and those without any, too.
    async fn begin_epochs(
        &mut self,
        position: u64,
        writer: &mut (impl AsyncWrite + Unpin),
    ) -> Result<(), Ended> {
        let mut known = self.theirs.clone();
        known.truncate(position);
        if known != self.ours {
            debug!(epochs = ?known.all(), "the replicated log has entered a new master epoch");
            let ack = self.ack(self.store.durable_position());
            let pending = PendingWrite::default();
            let is_cancelled = pending.0.clone();
            let store = self.store.clone();
            let epochs = known.clone();
            let write = move || {
                let is_cancelled = is_cancelled.lock();
                if *is_cancelled { Ok(()) } else { epochs.write(store.root()) }
            };
            with_heartbeats(writer, &ack, write).await??;
            self.ours = known;
        }
        Ok(())
    }

    fn confirm(&mut self, confirmed: u64) {
        let more = if confirmed == u64::MAX {
            self.store.confirm_always()
        } else {
            self.store.wait_for_confirmation();
            self.store.confirm(confirmed)
        };
        if !more.is_empty() {
            (self.told)(News::Visible(more));
        }

        if !self.is_current && self.has_reached_master(confirmed) {
            self.is_current = true;
            (self.told)(News::MayExpire(true));
            self.kept.begin();
        }
    }
}

/// Dropping this value cancels a write in the blocking pool, or waits until it has ended. Otherwise the write could
/// replace the epoch file of this broker's next role.
#[derive(Debug, Default)]
struct PendingWrite(Arc<Mutex<bool>>);

impl Drop for PendingWrite {
    fn drop(&mut self) {
        *self.0.try_lock().unwrap_or_else(|| in_place(|| self.0.lock())) = true;
    }
}
