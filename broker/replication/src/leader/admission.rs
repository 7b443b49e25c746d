//! Decides whether a master accepts a follower: its credentials, its group and id, and whether its
//! log would be lost.

use std::net::SocketAddr;

use bytes::BytesMut;
use remoting::blocking::in_place;
use remoting::blocking::spawn_blocking;
use remoting::detect::{Prefixed, Stream};
use store::Epochs;
use tracing::{info, warn};

use super::{Beginning, Leader, Settings, kept, purges};
use crate::authentication::{self, Entry, Side};
use crate::frame::{Frame, FrameError, Hello, Offer, Start};
use crate::history::{self, Log};
use crate::wire::{LeaderError, read_frame, send};
use crate::{SILENCE_MAX, evidence};

/// Where a follower begins, and the state of the master's log from which that follows.
struct Admitted {
    start: Start,
    epochs: Epochs,
    min: u64,
    end: u64,
    /// A log that reaches `end` does not need the part before this position.
    held_from: u64,
}

impl Leader {
    /// Reads the first frame of a follower, and serves its connection if it is accepted.
    pub(super) async fn welcome(
        &self,
        mut stream: Prefixed<Stream>,
        remote: SocketAddr,
    ) -> Result<(), LeaderError> {
        let mut input = BytesMut::new();
        let first = tokio::time::timeout(SILENCE_MAX, read_frame(&mut stream, &mut input));
        let first = first.await.map_err(|_| LeaderError::Silent)?;
        let wants_purges = matches!(first, Ok(Frame::PurgesHello(_)));
        let (hello, wants_kept) = match first {
            Ok(Frame::Hello(hello) | Frame::PurgesHello(hello)) => (hello, false),
            Ok(Frame::KeptHello(hello)) => (hello, true),
            Err(error @ LeaderError::Frame(FrameError::Unsupported)) => {
                send(&mut stream, &Frame::Refused(error.to_string())).await?;
                return Err(error);
            }
            _ => return Err(LeaderError::Unexpected),
        };

        let unproven = self.ask_who_it_is(&hello, &mut stream, &mut input).await?;
        let admitted = match unproven.map(str::to_owned).or_else(|| self.refusal(&hello)) {
            Some(reason) => Err(reason),
            None if wants_kept => return kept::serve(&self.store, stream, input).await,
            None => self.admit(&hello).await?,
        };
        let Admitted { start, epochs, min, end, held_from } = match admitted {
            Ok(admitted) => admitted,
            Err(reason) => {
                warn!(%remote, id = hello.id, reason, "rejecting a follower");
                self.count_refusal();
                return Ok(send(&mut stream, &Frame::Refused(reason)).await?);
            }
        };
        if wants_purges {
            // The offsets of a purge mean nothing in a log that differs from this one.
            let is_part = start == Start::GoOn;
            return if is_part {
                purges::serve(&self.store, stream, hello.end).await
            } else {
                Ok(())
            };
        }
        if let Some(roster) = self.roster.as_ref().filter(|_| start != Start::Compare) {
            in_place(|| roster.lock().add(hello.id, &hello.address, self.now_ms()));
        }
        info!(%remote, id = hello.id, end = hello.end, ?start, "follower connected");

        let is_empty = hello.min == hello.end;
        let synced = self.settings.synced;
        let kept_from = kept::needed_from(&self.store, is_empty).await?;
        let welcome = Frame::Welcome { epochs, start, synced, end, kept_from };
        send(&mut stream, &welcome).await?;

        let (from, queue_ends) = match start {
            Start::GoOn => (hello.end, Vec::new()),
            // The follower derives the ends of the queues that have messages from the log.
            Start::Anew if is_empty => (min, self.store.queue_ends()),
            // It comes again when it has done that.
            Start::Cut(_) | Start::Anew | Start::Compare => return Ok(()),
        };
        self.replicate(stream, input, remote, &hello, Beginning { from, queue_ends, held_from })
            .await
    }

    /// Has the follower prove that it belongs here, and proves the same. Says why it may not
    /// follow.
    async fn ask_who_it_is(
        &self,
        hello: &Hello,
        stream: &mut Prefixed<Stream>,
        input: &mut BytesMut,
    ) -> Result<Option<&'static str>, LeaderError> {
        let entry = self.entry.lock().clone();
        let credentials = match &entry {
            Entry::Anybody => return Ok(None),
            Entry::WithOrWithout(_) if !hello.proves => {
                warn!(
                    id = hello.id,
                    "a follower did not authenticate, and auth.mode=enforcing will reject it; set \
                     auth.enabled=true on the follower"
                );
                return Ok(None);
            }
            Entry::Nobody => {
                return Ok(Some("the master has no innerClientAuthenticationCredentials"));
            }
            Entry::With(credentials) | Entry::WithOrWithout(credentials) => credentials,
        };
        let question = authentication::question().ok_or(LeaderError::NoRandomness)?;
        send(stream, &Frame::Question(question.clone())).await?;
        let answer = tokio::time::timeout(SILENCE_MAX, read_frame(stream, input)).await;
        let Frame::Proof(answer) = answer.map_err(|_| LeaderError::Silent)?? else {
            return Err(LeaderError::Unexpected);
        };
        let Some(in_turn) = authentication::check(credentials, Side::Follower, &question, &answer)
        else {
            return Ok(Some(
                "the follower's innerClientAuthenticationCredentials differ from the master's",
            ));
        };
        let own = authentication::answer(credentials, Side::Master, &in_turn, "");
        send(stream, &own.ok_or(LeaderError::NoRandomness)?).await?;
        Ok(None)
    }

    fn refusal(&self, hello: &Hello) -> Option<String> {
        let Settings { group, id, epoch, .. } = &self.settings;
        if hello.group != *group {
            return Some(format!(
                "the master belongs to broker group {group}, but the follower belongs to {}",
                hello.group
            ));
        }
        if let Err(unsupported) = self.store.level().admit(hello.level) {
            return Some(unsupported.to_string());
        }
        if hello.id == *id {
            return Some(format!(
                "the master already uses broker id {id}; give the follower a different brokerId"
            ));
        }
        let epoch = epoch.unwrap_or(0);
        (hello.master_epoch != epoch).then(|| {
            format!(
                "the master is in epoch {epoch}, but the follower expects epoch {}",
                hello.master_epoch
            )
        })
    }

    /// Compares the follower's log with the master's. The inner error is the reason for a refusal.
    async fn admit(&self, hello: &Hello) -> Result<Result<Admitted, String>, LeaderError> {
        let looks_unrelated = self.looks_unrelated(hello, self.store.appended_position());
        let mut shared = Vec::new();
        if let Offer::Made(made) = hello.offer {
            let store = self.store.clone();
            let marks = [made.last_record, made.last_message];
            let find = move || {
                marks.into_iter().flatten().filter(|it| evidence::has(&store, it)).collect()
            };
            shared = spawn_blocking(find).await.map_err(std::io::Error::other)?;
        }
        let epochs = in_place(|| self.epochs_for_followers())?;
        // The hold is read first, because a holder moves after it has written its copies.
        let held_from = self.store.held_from();
        let min = self.store.min_position();
        let end = self.store.appended_position();
        let own = Log { epochs: &epochs, min, end };
        let start = history::start(hello, own, looks_unrelated, |mark| shared.contains(mark));
        let promote = match self.settings.epoch {
            Some(_) => "re-register the group and start the slave first",
            None => "make the slave the master",
        };
        Ok(start.map(|start| Admitted { start, epochs, min, end, held_from }).ok_or_else(|| {
            format!(
                "the slave has a different log than the master (the slave's ends at {}, the \
                 master's at {end}). The slave's log may be the only copy of its messages. To \
                 keep them, {promote}. To discard them, start the slave with an empty directory",
                hello.end
            )
        }))
    }

    /// Whether the follower has much that this master, whose log has this `end`, never had.
    fn looks_unrelated(&self, hello: &Hello, end: u64) -> bool {
        const REMEMBERED_MAX: usize = 1024;
        let has_log = hello.min < hello.end;
        // A log that is only a little longer is usual after epochs were numbered anew.
        let is_far_longer = has_log && hello.end / 2 > end;
        let epochs = self.epochs.lock().clone();
        let has_common = epochs.common(end, &hello.epochs, hello.end).is_some();
        let mut unrelated = self.unrelated.lock();
        if !has_log || !has_common {
            unrelated.remove(&hello.id);
            // With fixed roles, epochs are numbered by time. A slave with an earlier log shows that
            // this master has lost its store.
            let first = |epochs: &Epochs| epochs.all().first().map_or(i32::MAX, |it| it.number);
            let is_older = self.settings.epoch.is_none() && first(&hello.epochs) < first(&epochs);
            return is_far_longer || (has_log && is_older);
        }
        // Every group begins with epoch 1, also under controllers that have lost their disks. Once
        // the master's log has grown, nothing would tell the two apart.
        let is_later = hello.epochs.last().is_some_and(|last| last.number > 1);
        let is_other = self.settings.epoch == Some(1) && (is_far_longer || is_later);
        if is_other && unrelated.len() < REMEMBERED_MAX {
            unrelated.insert(hello.id);
        }
        is_other || unrelated.contains(&hello.id)
    }
}
