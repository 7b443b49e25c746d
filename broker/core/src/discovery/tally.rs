//! Counts sent messages by topic, type and producer: first in their connection, and after the commit in their thread.

use std::collections::HashMap;
use std::net::IpAddr;

use auth::Principal;
use protocol::body::catalog::{CLIENT_FIELD, ProducerKind};
use protocol::frame::Command;
use protocol::header::send::Send;

/// The type of an event that was made from a plain message.
const PLAIN_TYPE: &[u8] = b"rocketmq.message";
/// Limit (Discovery): Name of a type or producer. A longer name, or one with control characters, is
/// counted as `other`.
pub(super) const NAME_BYTES_MAX: usize = 256;
const SLOTS: usize = 64;
/// A connection releases larger buffers after a commit.
const KEPT_BYTES_MAX: usize = 4096;

/// The properties of a message that discovery reads.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Labels<'a> {
    pub tag: &'a [u8],
    pub event_type: &'a [u8],
    pub source: &'a [u8],
}

/// The name of a producer, and where the name comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Producer<'a>(pub ProducerKind, pub &'a [u8]);

impl<'a> Producer<'a> {
    /// The producer of a send. An address without a name is that of the connection.
    #[inline]
    pub(crate) fn of(
        request: &'a Command<'_>,
        send: &Send<'a>,
        user: Option<&'a Principal>,
    ) -> Self {
        let is_proxy = send.default_topic.is_empty() && send.producer_group == send.topic;
        match user {
            // Only super users and processes of the cluster may speak for a client.
            _ if is_proxy && user.is_none_or(Principal::is_super) => {
                match request.fields.get(CLIENT_FIELD).map(str::as_bytes) {
                    Some([b'u', name @ ..]) => Self(ProducerKind::User, name),
                    Some([b'a', name @ ..]) => Self(ProducerKind::Address, name),
                    _ => Self(ProducerKind::Cluster, b""),
                }
            }
            Some(user) if !user.is_member() => Self(ProducerKind::User, user.name().as_bytes()),
            _ if send.producer_group.is_empty() => Self(ProducerKind::Address, b""),
            _ => Self(ProducerKind::Group, send.producer_group.as_bytes()),
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Counts {
    pub messages: u64,
    pub bytes: u64,
    pub queue_id: i32,
    pub first_ms: i64,
    pub last_ms: i64,
}

/// Messages with the same key. The key is the topic, the type and the producer, at these positions of `Pending::keys`.
#[derive(Debug)]
struct Run {
    ends: [usize; 4],
    name: Fingerprint,
    producer: Fingerprint,
    kind: ProducerKind,
    counts: Counts,
}

/// The messages of one connection that wait for their commit. Adding one takes no lock and reuses the buffers.
#[derive(Debug)]
pub(crate) struct Pending {
    keys: Vec<u8>,
    runs: Vec<Run>,
    /// By a hash of the type, the index of a run of the current topic, plus 1.
    slots: [u16; SLOTS],
    peer: IpAddr,
}

/// The length and both ends of a name. Comparing them costs less than a call to compare the bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Fingerprint {
    length: usize,
    first: u64,
    last: u64,
}

impl Fingerprint {
    /// A fingerprint contains all bytes of a name up to this length.
    const EXACT_BYTES_MAX: usize = 16;

    #[inline]
    fn of(name: &[u8]) -> Self {
        let (first, last) =
            if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
                (u64::from_le_bytes(*first), u64::from_le_bytes(*last))
            } else if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
                (u64::from(u32::from_le_bytes(*first)), u64::from(u32::from_le_bytes(*last)))
            } else if let (Some(first), Some(last)) = (name.first(), name.last()) {
                (u64::from(u16::from_le_bytes([*first, name[name.len() / 2]])), u64::from(*last))
            } else {
                (0, 0)
            };
        Self { length: name.len(), first, last }
    }

    /// Types share beginnings (`order.`) or endings (`.created`), so the hash uses both.
    #[inline]
    fn slot(self) -> usize {
        let word = self.first.rotate_left(29) ^ self.last;
        (word.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - SLOTS.ilog2())) as usize
    }
}

impl Pending {
    pub(crate) fn new(peer: IpAddr) -> Self {
        Self { keys: Vec::new(), runs: Vec::new(), slots: [0; SLOTS], peer }
    }

    /// Must be called before a message whose topic differs from that of the previous one.
    pub(crate) fn change_topic(&mut self) {
        self.slots = [0; SLOTS];
    }

    #[inline]
    pub(crate) fn add(
        &mut self,
        topic: &str,
        labels: Labels<'_>,
        producer: Producer<'_>,
        queue_id: i32,
        bytes: usize,
    ) {
        let is_event = !labels.event_type.is_empty() && labels.event_type != PLAIN_TYPE;
        let name = if is_event { labels.event_type } else { labels.tag };
        let Producer(kind, producer) =
            if is_event { Producer(ProducerKind::Source, labels.source) } else { producer };
        let of_name = Fingerprint::of(name);
        let of_producer = Fingerprint::of(producer);
        let slot = of_name.slot();
        let is_stored = |part: &[u8], start: usize, end: usize| {
            part.len() <= Fingerprint::EXACT_BYTES_MAX || self.keys[start..end] == *part
        };
        if let Some(run) = self.runs.get_mut(usize::from(self.slots[slot]).wrapping_sub(1))
            && run.kind == kind
            && run.name == of_name
            && run.producer == of_producer
            && is_stored(name, run.ends[1], run.ends[2])
            && is_stored(producer, run.ends[2], run.ends[3])
        {
            run.counts.messages += 1;
            run.counts.bytes += bytes as u64;
            run.counts.queue_id = queue_id;
            return;
        }
        let counts = Counts { messages: 1, bytes: bytes as u64, queue_id, ..Counts::default() };
        self.start_run(slot, [topic.as_bytes(), name, producer], kind, counts);
    }

    /// Adds messages that have neither a tag nor an event type.
    pub(crate) fn add_unlabeled(
        &mut self,
        topic: &str,
        Producer(kind, producer): Producer<'_>,
        queue_id: i32,
        messages: u64,
        bytes: usize,
    ) {
        let counts = Counts { messages, bytes: bytes as u64, queue_id, ..Counts::default() };
        self.start_run(
            Fingerprint::of(b"").slot(),
            [topic.as_bytes(), b"", producer],
            kind,
            counts,
        );
    }

    #[inline(never)]
    fn start_run(&mut self, slot: usize, parts: [&[u8]; 3], kind: ProducerKind, counts: Counts) {
        let mut ends = [self.keys.len(); 4];
        for (part, end) in parts.iter().zip(&mut ends[1..]) {
            // One byte beyond the limit is enough to recognize a name that is too long.
            self.keys.extend_from_slice(&part[..part.len().min(NAME_BYTES_MAX + 1)]);
            *end = self.keys.len();
        }
        let name = Fingerprint::of(parts[1]);
        let producer = Fingerprint::of(parts[2]);
        self.runs.push(Run { ends, name, producer, kind, counts });
        self.slots[slot] = u16::try_from(self.runs.len()).unwrap_or(0);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        if self.is_empty() {
            return;
        }
        self.keys.clear();
        self.runs.clear();
        self.keys.shrink_to(KEPT_BYTES_MAX);
        self.runs.shrink_to(KEPT_BYTES_MAX / size_of::<Run>());
        self.change_topic();
    }
}

/// The messages that one thread has stored since the last merge.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// A key has the lengths of the topic and the type, and then the topic, the type and the producer.
    counts: HashMap<Box<[u8]>, (ProducerKind, Counts)>,
    key: Vec<u8>,
}

impl Tally {
    pub(super) fn len(&self) -> usize {
        self.counts.len()
    }

    pub(super) fn add(&mut self, pending: &Pending, now_ms: i64) {
        use std::io::Write as _;
        for Run { ends, kind, counts, .. } in &pending.runs {
            let [topic, name] = [ends[1] - ends[0], ends[2] - ends[1]].map(|it| it as u16);
            let [a, b] = topic.to_be_bytes();
            let [c, d] = name.to_be_bytes();
            self.key.clear();
            self.key.extend_from_slice(&[*kind as u8, a, b, c, d]);
            self.key.extend_from_slice(&pending.keys[ends[0]..ends[3]]);
            if *kind == ProducerKind::Address && ends[2] == ends[3] {
                let _ = write!(self.key, "{}", pending.peer.to_canonical());
            }
            let counts = Counts { first_ms: now_ms, last_ms: now_ms, ..*counts };
            if let Some((_, known)) = self.counts.get_mut(self.key.as_slice()) {
                let messages = known.messages + counts.messages;
                let bytes = known.bytes + counts.bytes;
                *known = Counts { messages, bytes, first_ms: known.first_ms, ..counts };
            } else {
                self.counts.insert(self.key.as_slice().into(), (*kind, counts));
            }
        }
    }

    /// Visits the topic, the type, the producer and the counts of each entry.
    pub(super) fn visit(&self, mut visit: impl FnMut(&[u8], &[u8], Producer<'_>, Counts)) {
        for (key, (kind, counts)) in &self.counts {
            let length = |at: usize| usize::from(u16::from_be_bytes([key[at], key[at + 1]]));
            let (topic, rest) = key[5..].split_at(length(1));
            let (name, producer) = rest.split_at(length(3));
            visit(topic, name, Producer(*kind, producer), *counts);
        }
    }
}
