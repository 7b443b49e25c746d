//! A group of any kind: its notes, its stored records, and the choice between the two protocols.
//!
//! At most one of the two state machines has members. An empty group takes the kind of the next
//! client that joins, and keeps its notes. A change to or from a share group needs
//! [`Request::Convert`], because both would use the same offsets. A group of consumers also changes
//! between the two protocols while it has members.

use std::mem::take;

use serde::{Deserialize, Serialize};

use crate::classic::Classic;
use crate::heartbeats::Heartbeat;
use crate::messages::{Description, Error, Kind, Note, Reply, Request, Sender};
use crate::modern::Modern;
use crate::notes::Notes;
use crate::timing::Timing;

/// Its JSON is the stored form, so the names of the fields must not change. The members of a group
/// that is not classic are stored as [parts](Self::unsaved_parts).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    #[serde(flatten)]
    classic: Classic,
    /// It is `None` while the group is classic.
    #[serde(skip_serializing_if = "Option::is_none")]
    modern: Option<Modern>,
    #[serde(skip)]
    pub notes: Notes,
    /// The driver sets it from the group's settings. Classic members choose their own.
    #[serde(skip)]
    pub timing: Timing,
    /// The driver sets it if the cluster level allows members of both protocols.
    #[serde(skip)]
    pub mixes_protocols: bool,
    /// The driver must store the group and its unsaved parts in one atomic step before it sends a
    /// reply, and then calls [`Self::mark_saved`].
    #[serde(skip)]
    pub is_unsaved: bool,
    /// Grows whenever the description changes, or a waiting request may get another reply.
    #[serde(skip)]
    pub version: u64,
    /// The keys of the parts that remain stored from an earlier kind of the group.
    #[serde(skip)]
    dropped_parts: Vec<String>,
    /// The group has had no request, so it takes any kind.
    #[serde(skip)]
    is_new: bool,
}

impl Group {
    pub fn new(name: String) -> Self {
        let mut group = Self { is_unsaved: true, is_new: true, ..Self::default() };
        group.classic.name = name;
        group
    }

    /// Continues a stored group. Each member gets a full session timeout.
    pub fn restore(stored: &[u8], now_ms: i64) -> serde_json::Result<Self> {
        let mut group: Self = serde_json::from_slice(stored)?;
        group.classic.resume(now_ms);
        group.collect_changes();
        Ok(group)
    }

    /// Adds all stored parts to a restored group, each with its key.
    pub fn restore_parts(&mut self, parts: Vec<(String, Vec<u8>)>, now_ms: i64) {
        match &mut self.modern {
            Some(modern) => modern.restore(parts, now_ms),
            // The group is stored as a classic one, so the parts are outdated.
            None => self.dropped_parts.extend(parts.into_iter().map(|(key, _)| key)),
        }
        self.collect_changes();
    }

    /// The key and the value of each part that has changed. An empty value removes the part, and an
    /// empty group has none left.
    pub fn unsaved_parts(&self) -> Vec<(String, Vec<u8>)> {
        let dropped = self.dropped_parts.iter().map(|key| (key.clone(), Vec::new()));
        dropped.chain(self.modern.iter().flat_map(Modern::unsaved_parts)).collect()
    }

    pub fn mark_saved(&mut self) {
        self.is_unsaved = false;
        self.notes.unsaved.clear();
        self.dropped_parts.clear();
        if let Some(modern) = &mut self.modern {
            modern.unsaved.clear();
        }
    }

    pub fn kind(&self) -> Kind {
        self.modern.as_ref().map_or(Kind::Classic, |modern| modern.kind)
    }

    pub fn is_empty(&self) -> bool {
        self.classic.is_empty() && self.modern.as_ref().is_none_or(Modern::is_empty)
    }

    pub fn handle(&mut self, request: &Request, now_ms: i64) -> Result<Reply, Error> {
        let reply = self.answer(request, now_ms);
        self.is_new = false;
        self.return_to_classic(now_ms);
        self.collect_changes();
        reply
    }

    /// Checks the sender of a transaction's offsets. A producer need not name a member.
    pub fn admit_transaction(
        &mut self,
        sender: &Sender,
        notes: &[&Note],
        now_ms: i64,
    ) -> Result<(), Error> {
        self.admit_offsets()?;
        self.is_new = false;

        let is_anonymous = sender.generation < 0 && sender.member.is_empty();
        let admitted = match self.active_modern() {
            _ if is_anonymous => Ok(()),
            Some(modern) => modern.admit_commit(sender, notes),
            None => self.classic.admit_transaction(sender, now_ms),
        };

        // Producers know only the error of the classic protocol.
        admitted.map_err(|error| match error {
            Error::StaleEpoch => Error::IllegalGeneration,
            error => error,
        })
    }

    /// Removes silent members, and continues a rebalance that is due.
    pub fn tick(&mut self, now_ms: i64) {
        match &mut self.modern {
            Some(modern) => {
                modern.timing = self.timing;
                modern.tick(now_ms);
            }
            None => self.classic.tick(now_ms),
        }
        self.return_to_classic(now_ms);
        self.collect_changes();
    }

    /// Removes all members.
    pub fn evict(&mut self, now_ms: i64) {
        match &mut self.modern {
            Some(modern) => modern.evict(now_ms),
            None => self.classic.evict(now_ms),
        }
        self.collect_changes();
    }

    /// The number of rebalances in the consumer protocol that have ended since the last call.
    pub fn take_rebalances(&mut self) -> i64 {
        self.modern.as_mut().map_or(0, |modern| take(&mut modern.rebalances))
    }

    pub fn describe(&self, with_members: bool) -> Description {
        match &self.modern {
            Some(modern) => modern.describe(&self.classic.name, with_members),
            None => self.classic.describe(with_members),
        }
    }

    fn answer(&mut self, request: &Request, now_ms: i64) -> Result<Reply, Error> {
        let name = &self.classic.name;
        let mixed = self.modern.as_mut().filter(|it| it.kind == Kind::Consumer && !it.is_empty());
        match (request, mixed.filter(|_| self.mixes_protocols)) {
            (Request::Join(join), Some(mixed)) => mixed.join(name, join, now_ms),
            (Request::Sync { sender, .. }, Some(mixed)) => mixed.sync(name, sender, now_ms),
            (Request::Heartbeat(sender), Some(mixed)) => {
                mixed.classic_heartbeat(sender, None, now_ms)
            }
            (Request::HeartbeatWith(sender, found), Some(mixed)) => {
                mixed.classic_heartbeat(sender, Some(found), now_ms)
            }
            (Request::Withhold { sender, digest }, Some(mixed)) => {
                mixed.withhold(sender, *digest, now_ms)
            }
            (Request::Withheld(sender), Some(mixed)) => mixed.withheld(sender, now_ms),
            (Request::Beat(Kind::Consumer, heartbeat), None)
                if request.joins() && self.mixes_protocols && !self.classic.is_empty() =>
            {
                self.leave_classic(heartbeat, now_ms)
            }
            _ => self.answer_unmixed(request, now_ms),
        }
    }

    /// Changes a classic group to the consumer protocol, if this heartbeat adds its sender.
    fn leave_classic(&mut self, heartbeat: &Heartbeat, now_ms: i64) -> Result<Reply, Error> {
        let modern = self.classic.seats().and_then(|seats| Modern::with_seats(seats, now_ms));
        let mut modern = modern.ok_or(Error::OtherKind(Kind::Classic))?;
        modern.timing = self.timing;

        let reply = modern.heartbeat(heartbeat, now_ms)?;
        if matches!(reply, Reply::Beat(_)) {
            self.classic.evict(now_ms);
            self.modern = Some(modern);
        }
        Ok(reply)
    }

    fn return_to_classic(&mut self, now_ms: i64) {
        let Some(modern) = &self.modern else { return };
        if let Some(classic) = modern.to_classic(&self.classic.name, now_ms) {
            self.dropped_parts.extend(modern.part_keys());
            self.classic = classic;
            self.modern = None;
        }
    }

    fn answer_unmixed(&mut self, request: &Request, now_ms: i64) -> Result<Reply, Error> {
        match request {
            Request::Join(join) => {
                self.become_kind(Kind::Classic)?;
                self.classic.join(join, now_ms)
            }
            Request::Sync { sender, assignments } => self.classic.sync(sender, assignments, now_ms),
            Request::Heartbeat(sender) | Request::HeartbeatWith(sender, _) => {
                self.classic.heartbeat(sender, now_ms)
            }
            Request::Withhold { sender, digest } => self.classic.withhold(sender, *digest, now_ms),
            Request::Withheld(sender) => self.classic.withheld(sender, now_ms),
            Request::Beat(kind, heartbeat) => {
                if request.joins() {
                    self.become_kind(*kind)?;
                }
                let modern = self.modern.as_mut().filter(|modern| modern.kind == *kind);
                let modern = modern.ok_or(Error::UnknownMember)?;
                modern.timing = self.timing;
                modern.heartbeat(heartbeat, now_ms)
            }
            Request::Become(kind) => self.become_kind(*kind).map(|()| Reply::Done),
            Request::Convert(kind) => self.convert(*kind).map(|()| Reply::Done),
            Request::Revoke { sender, partitions } => {
                let modern = self.active_modern().ok_or(Error::UnknownMember)?;
                modern.revoke(sender, partitions, now_ms).map(|()| Reply::Done)
            }
            Request::Leave(senders) => Ok(Reply::Left(match self.active_modern() {
                Some(modern) => modern.leave(senders, now_ms),
                None => self.classic.leave(senders, now_ms),
            })),
            Request::Commit { sender, notes } => {
                self.admit_offsets()?;
                match self.active_modern() {
                    Some(modern) => modern.admit_commit(sender, &Vec::from_iter(notes))?,
                    None => self.classic.admit_commit(sender, now_ms)?,
                }
                for note in notes {
                    self.notes.set(note)?;
                }
                Ok(Reply::Done)
            }
            Request::Notes | Request::NotesFor(_) => {
                if let (Request::NotesFor(sender), Some(modern)) = (request, &self.modern) {
                    modern.admit_fetch(sender)?;
                }
                Ok(Reply::Notes(self.notes.all.values().cloned().collect()))
            }
            Request::Describe => {
                // A group can be deleted as soon as its last session has ended.
                self.tick(now_ms);
                Ok(Reply::Described(self.describe(true)))
            }
        }
    }

    /// A share group takes no commits, even without members. Its committed offset is its start
    /// offset, so a commit would skip records that no member has accepted.
    fn admit_offsets(&self) -> Result<(), Error> {
        if self.kind() == Kind::Share { Err(Error::OtherKind(Kind::Share)) } else { Ok(()) }
    }

    /// The state machine of the consumer protocol and of share groups, if it has members.
    fn active_modern(&mut self) -> Option<&mut Modern> {
        self.modern.as_mut().filter(|modern| !modern.is_empty())
    }

    fn become_kind(&mut self, kind: Kind) -> Result<(), Error> {
        if !self.is_new && (self.kind() == Kind::Share) != (kind == Kind::Share) {
            return Err(Error::OtherKind(self.kind()));
        }
        self.convert(kind)
    }

    fn convert(&mut self, kind: Kind) -> Result<(), Error> {
        if self.kind() == kind {
            return Ok(());
        }
        if !self.is_empty() {
            return Err(Error::OtherKind(self.kind()));
        }

        self.dropped_parts = self.unsaved_parts().into_iter().map(|(key, _)| key).collect();
        self.modern = (!kind.is_classic()).then(|| Modern::new(kind));
        self.is_unsaved = true;
        self.version += 1;
        Ok(())
    }

    fn collect_changes(&mut self) {
        self.is_unsaved |= take(&mut self.classic.is_unsaved) || !self.dropped_parts.is_empty();
        self.version += u64::from(take(&mut self.classic.has_changed));

        if let Some(modern) = &mut self.modern {
            self.is_unsaved |= !modern.unsaved.is_empty();
            self.version += u64::from(take(&mut modern.has_changed));
        }
    }
}
