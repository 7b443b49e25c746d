//! The records of one producer's staged batches in one partition. `protocol::kafka::staging`
//! describes them.

use std::net::SocketAddr;
use std::ops::Range;

use broker_state::compaction::keys::{Expected, Keys};
use broker_state::error::{not_pushed, unreadable};
use bytes::Bytes;
use protocol::kafka::producer_state::{FirstPiece, Staged, State};
use protocol::kafka::staging::{self, LABELS_FLAG, PIECE_BYTES_MAX, deletion_key, piece_key};
use protocol::kafka::{producers_topic, staged_topic};
use protocol::properties::{self, name::KEYS};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use store::{Access, Batch, NewMessage, QueueRef};

use crate::broker::Broker;
use crate::produce::read_key::queue_of_key;

#[derive(Clone, Copy)]
pub(super) struct Pieces<'a> {
    broker: &'a Broker,
    /// The key of the producer's state.
    key: &'a str,
    pub(super) queue: QueueRef,
}

/// A batch that was read from its pieces, or one piece.
pub(super) struct Found {
    pub(super) born_host: SocketAddr,
    /// It is 0 for a piece that does not end its batch.
    pub(super) records: i32,
    pub(super) has_labels: bool,
    pub(super) body: Bytes,
}

/// The flag of the last piece of a batch.
pub(super) fn flag_of(batch: &staging::Batch<'_>) -> i32 {
    batch.records | if batch.has_labels { LABELS_FLAG } else { 0 }
}

impl Found {
    fn new(born_host: SocketAddr, flag: i32, body: Bytes) -> Self {
        Self { born_host, records: flag & !LABELS_FLAG, has_labels: flag & LABELS_FLAG != 0, body }
    }

    pub(super) fn copy_of(batch: &staging::Batch<'_>) -> Self {
        let staging::Batch { born_host, records, has_labels, body } = *batch;
        Self { born_host, records, has_labels, body: Bytes::copy_from_slice(body) }
    }

    pub(super) fn batch(&self) -> staging::Batch<'_> {
        let Self { born_host, records, has_labels, .. } = *self;
        staging::Batch { born_host, records, has_labels, body: &self.body }
    }
}

impl<'a> Pieces<'a> {
    /// Returns `None` if the broker has no topic for staged batches.
    pub(super) fn of(broker: &'a Broker, key: &'a str) -> Result<Option<Self>, Refusal> {
        match queue_of_key(broker, &staged_topic(&broker.config.load().name), key) {
            Ok(queue) => Ok(Some(Self { broker, key, queue })),
            Err(refusal) if refusal.code == ReplyCode::TopicNotExist => Ok(None),
            Err(refusal) => Err(refusal),
        }
    }

    /// Whether the pieces end where a writer has read it. A failover can have removed the last ones,
    /// which the offset of the state reveals only if the state counts them.
    pub(super) fn end_at(&self, keys: &Keys, Staged { number, end, unsaved, .. }: Staged) -> bool {
        let is_absent =
            |index| keys.meets(piece_key(self.key, number, index).as_bytes(), Expected::Nothing);
        is_absent(end) && (unsaved == 0 || !is_absent(end.saturating_sub(1)))
    }

    /// Pushes batches as the pieces from `first` on.
    pub(super) fn push(
        &self,
        batch: &mut Batch,
        number: u64,
        first: u32,
        batches: &[staging::Batch<'_>],
    ) -> Result<(), Refusal> {
        let now_ms = clock::now_ms();
        let mut index = first;
        for staged in batches {
            let end = index + staged.pieces();
            for body in staged.body.chunks(PIECE_BYTES_MAX) {
                let key = piece_key(self.key, number, index);
                index += 1;
                let flag = if index == end { flag_of(staged) } else { 0 };
                let plain = NewMessage::plain(self.broker.store_host, now_ms, body);
                let piece = NewMessage { flag, born_host: staged.born_host, ..plain };
                push_value(self.broker, batch, self.queue, &key, piece)?;
            }
        }
        Ok(())
    }

    pub(super) fn push_deletion(&self, batch: &mut Batch, staged: Staged) -> Result<(), Refusal> {
        if staged.has_first && staged.end == 1 {
            return Ok(());
        }
        let key = deletion_key(self.key, staged.number, staged.end);
        let tombstone = NewMessage::plain(self.broker.store_host, clock::now_ms(), &[]);
        push_value(self.broker, batch, self.queue, &key, tombstone)
    }

    /// Gives the piece in the stored state a record of its own. It blocks.
    pub(super) fn push_first(&self, batch: &mut Batch, number: u64) -> Result<(), Refusal> {
        let first = self.read_first(number)?;
        self.push(batch, number, 0, first.as_ref().map(Found::batch).as_slice())
    }

    /// Reads the batches of a range until they reach a limit, or up to a missing piece. It blocks.
    pub(super) fn read_step(
        &self,
        number: u64,
        indexes: Range<u32>,
        (bytes_max, batches_max): (usize, usize),
    ) -> Result<Vec<Found>, Refusal> {
        let mut batches = Vec::new();
        let mut bytes = 0;
        let mut parts = Vec::new();
        for index in indexes {
            let Some(mut piece) = self.read(number, index)? else { break };
            bytes += piece.body.len();
            if piece.records == 0 {
                parts.push(piece.body);
                continue;
            }

            if !parts.is_empty() {
                parts.push(piece.body);
                piece.body = std::mem::take(&mut parts).concat().into();
            }
            batches.push(piece);
            if bytes >= bytes_max || batches.len() >= batches_max {
                break;
            }
        }
        Ok(batches)
    }

    /// Reads one piece, whether or not the replicas have confirmed it. It blocks.
    pub(super) fn read(&self, number: u64, index: u32) -> Result<Option<Found>, Refusal> {
        // The piece can move from the state to its own record meanwhile, but not back.
        if index == 0
            && let Some(first) = self.read_first(number)?
        {
            return Ok(Some(first));
        }

        let key = piece_key(self.key, number, index);
        let Some(bytes) = self.newest(self.queue, &key)? else { return Ok(None) };
        let (record, _) = Record::decode(&bytes).map_err(unreadable)?;
        let found = || Found::new(record.born_host, record.flag, bytes.slice_ref(record.body));
        Ok((!record.is_tombstone()).then(found))
    }

    /// Reads the piece in the stored state, if it belongs to this transaction.
    fn read_first(&self, number: u64) -> Result<Option<Found>, Refusal> {
        let group = &self.broker.config.load().name;
        let queue = match queue_of_key(self.broker, &producers_topic(group), self.key) {
            Err(refusal) if refusal.code == ReplyCode::TopicNotExist => return Ok(None),
            queue => queue?,
        };
        let Some(bytes) = self.newest(queue, self.key)? else { return Ok(None) };
        let (record, _) = Record::decode(&bytes).map_err(unreadable)?;
        let Some(FirstPiece { flag, body }) = FirstPiece::of(record.body) else { return Ok(None) };

        let state = State::decode(record.body, group).map_err(unreadable)?;
        let found = || Found::new(record.born_host, flag, bytes.slice_ref(body));
        Ok((state.number() == number).then(found))
    }

    fn newest(&self, queue: QueueRef, key: &str) -> Result<Option<Bytes>, Refusal> {
        let Broker { state, store, .. } = self.broker;
        state.compaction.newest(store, queue, key.as_bytes(), Access::Blocking).map_err(unreadable)
    }

    /// Whether the keys that were read have a piece, which may be unreadable.
    pub(super) fn has(&self, number: u64, index: u32) -> bool {
        let key = piece_key(self.key, number, index);
        let keys = self.broker.state.compaction.keys(self.queue);
        !keys.lock().meets(key.as_bytes(), Expected::Nothing)
    }
}

/// Pushes a message of a compacted topic that has no property but its key.
pub(super) fn push_value(
    broker: &Broker,
    batch: &mut Batch,
    queue: QueueRef,
    key: &str,
    message: NewMessage<'_>,
) -> Result<(), Refusal> {
    let keys = properties::encode([(KEYS, key)]);
    let message = NewMessage { properties: &[&keys], ..message };
    broker.store.push(batch, queue, &message).map_err(not_pushed)?;
    Ok(())
}
