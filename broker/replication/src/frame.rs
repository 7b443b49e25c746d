//! The frames that a master and its followers exchange on the replication port.
//!
//! A follower begins with eight bytes that a stock master passes over and ours answers with [`GREETING`], so that it
//! learns whom it has reached. Then both sides send frames: length (4), kind (1), fields.

use std::ops::Range;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use protocol::level::Level;
use store::{Epoch, Epochs, LogFile, LogRange, QueueEnd};

/// The first bytes of a follower. A stock slave begins with the position it wants, which is never negative.
pub const PROBE: [u8; 8] = [0xFF; 8];
/// What a master of ours answers: a name and the version of what follows.
pub const GREETING: [u8; 8] = *b"FerroHA\x01";

/// Bytes of a frame without those of the log it carries.
const HEAD_BYTES_MAX: usize = 64;
/// The largest frame taken: some records, of which one may be as large as a log file.
pub const FRAME_BYTES_MAX: usize = 64 << 20;
/// Epochs and queues named in one frame at most.
const LIST_MAX: usize = 1 << 20;

/// Who follows, and what it has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The name of the broker group (`brokerName`).
    pub group: String,
    pub id: i64,
    /// The epoch of the master it was told to follow; 0 where roles are fixed.
    pub master_epoch: i32,
    /// Where its log begins and ends.
    pub min: u64,
    pub end: u64,
    pub epochs: Epochs,
    /// It can prove that it belongs to the cluster.
    pub proves: bool,
    /// Where it serves clients.
    pub address: String,
    pub offer: Offer,
    /// The highest cluster level that it supports.
    pub level: Level,
}

/// What a follower offers for a comparison of the logs by their records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offer {
    /// The follower collects its evidence after [`Start::Compare`].
    Willing,
    Made(Evidence),
}

/// The records by which a master recognizes a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Evidence {
    pub last_record: Option<Mark>,
    /// The last record that is not a part of the broker's own state.
    pub last_message: Option<Mark>,
}

/// Identifies one record of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    pub position: u64,
    pub size: u32,
    pub checksum: u32,
}

impl Mark {
    pub fn end(&self) -> u64 {
        self.position.saturating_add(self.size.into())
    }
}

/// How a follower gets a log that is the same as its master's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// It has a part of it and goes on from there.
    GoOn,
    /// It has something else behind this position, and cuts that off first.
    Cut(u64),
    /// It has nothing in common with it, and begins with an empty log.
    Anew,
    /// Its epochs belong to another history, so it connects again with its [`Evidence`].
    Compare,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    Hello(Hello),
    /// The master's answer: its epochs, and where the follower begins.
    Welcome {
        epochs: Epochs,
        start: Start,
        /// Only what is on the follower's disk counts, so that it writes there without waiting for more.
        synced: bool,
        /// Where the master's log ends at this moment.
        end: u64,
        /// A log that begins after this position needs the master's kept files; `u64::MAX` if none does.
        kept_from: u64,
    },
    /// The master's other answer, with the reason.
    Refused(String),
    /// Queues that a follower with an empty log cannot know of.
    QueueEnds(Vec<QueueEnd>),
    /// A part of the log.
    Data {
        confirmed: u64,
        held_from: u64,
        range: LogRange,
    },
    /// A sign of life of a master that has nothing to send.
    Beat {
        confirmed: u64,
        held_from: u64,
        end: u64,
    },
    /// What a follower has.
    Ack {
        received: u64,
        synced: u64,
        /// The end of the held log files that it has to delete, or 0.
        wanted: u64,
        /// It has not copied the master's kept files yet.
        lacks_kept: bool,
    },
    /// A master wants to know whether its follower belongs here.
    Question(String),
    /// The follower's answer, and the master's to what that asks in turn.
    Proof(String),
    /// Begins a second connection of a follower, for kept files. The master answers with their list.
    KeptHello(Hello),
    /// Asks for a part of a kept file.
    ReadKept {
        name: String,
        range: Range<u64>,
    },
    /// The list of the kept files, or a part of one. Both have their own checksums.
    KeptBytes(Bytes),
    /// Begins a connection of a follower whose disk is too full for the log. The master answers with its purges, as
    /// `QueueEnds`, and then with a `Beat`. It needs [`Feature::PurgesAtFullSlave`](protocol::level::Feature).
    PurgesHello(Hello),
    /// The log that follows has this cluster level. A master does not announce the first level.
    Level(Level),
}

/// Bytes that are no frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    #[error("invalid replication frame length of {0} bytes")]
    Length(usize),
    #[error("unknown replication frame type {0}")]
    Kind(u8),
    #[error("the replication frame is truncated")]
    Short,
    #[error("the replication frame has an incorrect checksum")]
    Checksum,
    /// The frame ends before the fields that every supported release sends.
    #[error("a replica of this group runs FerroMQ 0.4.0 or earlier; upgrade it to 0.5.0 first")]
    Unsupported,
}

impl Frame {
    /// The frame's first bytes, and those of the log that follow them, which are not copied.
    pub fn encode(&self) -> (BytesMut, Bytes) {
        self.encode_with(&|range| crc32fast::hash(&range.bytes))
    }

    /// Like [`Self::encode`], with a function that returns the CRC32 of a part of the log.
    pub(crate) fn encode_with(&self, checksum: &dyn Fn(&LogRange) -> u32) -> (BytesMut, Bytes) {
        let mut out = BytesMut::with_capacity(HEAD_BYTES_MAX);
        out.put_u32(0);
        let mut tail = Bytes::new();
        match self {
            Self::Hello(hello) => put_hello(&mut out, 1, hello),
            Self::Welcome { epochs, start, synced, end, kept_from } => {
                out.put_u8(2);
                put_start(&mut out, *start);
                put_epochs(&mut out, epochs);
                out.put_u8(u8::from(*synced));
                out.put_u64(*end);
                out.put_u64(*kept_from);
            }
            Self::Refused(reason) => {
                out.put_u8(3);
                put_text(&mut out, reason);
            }
            Self::QueueEnds(ends) => {
                out.put_u8(4);
                put_queue_ends(&mut out, ends);
            }
            Self::Data { confirmed, held_from, range } => {
                out.put_u8(5);
                out.put_u64(*confirmed);
                out.put_u64(*held_from);
                out.put_u64(range.position);
                out.put_u64(range.file.base);
                out.put_u64(range.file.bytes);
                out.put_u32(checksum(range));
                tail = range.bytes.clone();
            }
            Self::Beat { confirmed, held_from, end } => {
                out.put_u8(6);
                out.put_u64(*confirmed);
                out.put_u64(*held_from);
                out.put_u64(*end);
            }
            Self::Ack { received, synced, wanted, lacks_kept } => {
                out.put_u8(7);
                out.put_u64(*received);
                out.put_u64(*synced);
                out.put_u64(*wanted);
                out.put_u8(u8::from(*lacks_kept));
            }
            Self::Question(text) | Self::Proof(text) => {
                out.put_u8(if matches!(self, Self::Question(_)) { 8 } else { 9 });
                put_text(&mut out, text);
            }
            Self::KeptHello(hello) => put_hello(&mut out, 10, hello),
            Self::PurgesHello(hello) => put_hello(&mut out, 13, hello),
            Self::Level(level) => {
                out.put_u8(14);
                out.put_u32(level.0);
            }
            Self::ReadKept { name, range } => {
                out.put_u8(11);
                put_text(&mut out, name);
                out.put_u64(range.start);
                out.put_u64(range.end);
            }
            Self::KeptBytes(bytes) => {
                out.put_u8(12);
                tail = bytes.clone();
            }
        }
        let length =
            u32::try_from(out.len() - 4 + tail.len()).expect("frames are smaller than 4 GiB");
        out[..4].copy_from_slice(&length.to_be_bytes());
        (out, tail)
    }

    /// Takes the next whole frame off the front of what was read, if there is one.
    pub fn decode(input: &mut BytesMut) -> Result<Option<Self>, FrameError> {
        let Some(length) = input.first_chunk::<4>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        if length == 0 || length > FRAME_BYTES_MAX {
            return Err(FrameError::Length(length));
        }
        if input.len() < 4 + length {
            // Room for the rest at once, but not more than was believed for so long.
            input.reserve((4 + length - input.len()).min(4 << 20));
            return Ok(None);
        }
        input.advance(4);
        Self::fields(input.split_to(length).freeze()).map(Some)
    }

    fn fields(mut input: Bytes) -> Result<Self, FrameError> {
        let input = &mut input;
        let short = |_| FrameError::Short;
        let unsupported = |_| FrameError::Unsupported;
        let kind = input.try_get_u8().map_err(short)?;
        let next = |input: &mut Bytes| input.try_get_u64().map_err(short);
        Ok(match kind {
            1 => Self::Hello(hello(input)?),
            2 => {
                let kind = input.try_get_u8().map_err(short)?;
                let position = next(input)?;
                let start = match kind {
                    0 => Start::GoOn,
                    1 => Start::Cut(position),
                    3 => Start::Compare,
                    _ => Start::Anew,
                };
                let epochs = epochs(input)?;
                let synced = input.try_get_u8().map_err(unsupported)? != 0;
                let end = input.try_get_u64().map_err(unsupported)?;
                let kept_from = input.try_get_u64().map_err(unsupported)?;
                Self::Welcome { epochs, start, synced, end, kept_from }
            }
            3 => Self::Refused(text(input)?),
            4 => {
                let count = count(input)?;
                let end = |_| {
                    Ok(QueueEnd {
                        topic: text(input)?.into(),
                        queue_id: input.try_get_i32().map_err(short)?,
                        end: input.try_get_i64().map_err(short)?,
                    })
                };
                Self::QueueEnds((0..count).map(end).collect::<Result<_, _>>()?)
            }
            5 => {
                let confirmed = next(input)?;
                let held_from = next(input)?;
                let position = next(input)?;
                let file = LogFile { base: next(input)?, bytes: next(input)? };
                let crc = input.try_get_u32().map_err(short)?;
                let bytes = std::mem::take(input);
                if crc32fast::hash(&bytes) != crc {
                    return Err(FrameError::Checksum);
                }
                Self::Data { confirmed, held_from, range: LogRange { position, file, bytes } }
            }
            6 => Self::Beat { confirmed: next(input)?, held_from: next(input)?, end: next(input)? },
            7 => Self::Ack {
                received: next(input)?,
                synced: next(input)?,
                wanted: input.try_get_u64().map_err(unsupported)?,
                lacks_kept: input.try_get_u8().map_err(unsupported)? == 1,
            },
            8 => Self::Question(text(input)?),
            9 => Self::Proof(text(input)?),
            10 => Self::KeptHello(hello(input)?),
            11 => Self::ReadKept { name: text(input)?, range: next(input)?..next(input)? },
            12 => Self::KeptBytes(std::mem::take(input)),
            13 => Self::PurgesHello(hello(input)?),
            14 => Self::Level(Level(input.try_get_u32().map_err(short)?)),
            kind => return Err(FrameError::Kind(kind)),
        })
    }
}

fn put_hello(out: &mut BytesMut, kind: u8, hello: &Hello) {
    out.put_u8(kind);
    put_text(out, &hello.group);
    out.put_i64(hello.id);
    out.put_i32(hello.master_epoch);
    out.put_u64(hello.min);
    out.put_u64(hello.end);
    put_epochs(out, &hello.epochs);
    out.put_u8(hello.proves.into());
    put_text(out, &hello.address);
    put_offer(out, hello.offer);
    out.put_u32(hello.level.0);
}

fn hello(input: &mut Bytes) -> Result<Hello, FrameError> {
    let short = |_| FrameError::Short;
    Ok(Hello {
        group: text(input)?,
        id: input.try_get_i64().map_err(short)?,
        master_epoch: input.try_get_i32().map_err(short)?,
        min: input.try_get_u64().map_err(short)?,
        end: input.try_get_u64().map_err(short)?,
        epochs: epochs(input)?,
        proves: input.try_get_u8().map_err(|_| FrameError::Unsupported)? == 1,
        address: text(input).map_err(|_| FrameError::Unsupported)?,
        offer: offer(input)?,
        level: input.try_get_u32().map_or(Level::FIRST, Level),
    })
}

fn put_queue_ends(out: &mut BytesMut, ends: &[QueueEnd]) {
    out.put_u32(u32::try_from(ends.len()).expect("queues are limited"));
    for QueueEnd { topic, queue_id, end } in ends {
        put_text(out, topic);
        out.put_i32(*queue_id);
        out.put_i64(*end);
    }
}

fn put_start(out: &mut BytesMut, start: Start) {
    let (kind, position) = match start {
        Start::GoOn => (0, 0),
        Start::Cut(position) => (1, position),
        Start::Anew => (2, 0),
        Start::Compare => (3, 0),
    };
    out.put_u8(kind);
    out.put_u64(position);
}

fn put_offer(out: &mut BytesMut, offer: Offer) {
    match offer {
        Offer::Willing => out.put_u8(1),
        Offer::Made(evidence) => {
            out.put_u8(2);
            for mark in [evidence.last_record, evidence.last_message] {
                // No record is empty, so the size 0 stands for an absent one.
                let mark = mark.unwrap_or(Mark { position: 0, size: 0, checksum: 0 });
                out.put_u64(mark.position);
                out.put_u32(mark.size);
                out.put_u32(mark.checksum);
            }
        }
    }
}

fn offer(input: &mut Bytes) -> Result<Offer, FrameError> {
    match input.try_get_u8() {
        Ok(1) => Ok(Offer::Willing),
        Ok(2) => {
            Ok(Offer::Made(Evidence { last_record: mark(input)?, last_message: mark(input)? }))
        }
        _ => Err(FrameError::Unsupported),
    }
}

fn mark(input: &mut Bytes) -> Result<Option<Mark>, FrameError> {
    let short = |_| FrameError::Short;
    let position = input.try_get_u64().map_err(short)?;
    let size = input.try_get_u32().map_err(short)?;
    let checksum = input.try_get_u32().map_err(short)?;
    Ok((size > 0).then_some(Mark { position, size, checksum }))
}

fn put_text(out: &mut BytesMut, text: &str) {
    let length = text.len().min(usize::from(u16::MAX));
    out.put_u16(length as u16);
    out.put_slice(&text.as_bytes()[..length]);
}

fn text(input: &mut Bytes) -> Result<String, FrameError> {
    let length = usize::from(input.try_get_u16().map_err(|_| FrameError::Short)?);
    if input.len() < length {
        return Err(FrameError::Short);
    }
    Ok(String::from_utf8_lossy(&input.split_to(length)).into_owned())
}

fn count(input: &mut Bytes) -> Result<usize, FrameError> {
    let count = input.try_get_u32().map_err(|_| FrameError::Short)? as usize;
    if count > LIST_MAX { Err(FrameError::Length(count)) } else { Ok(count) }
}

fn put_epochs(out: &mut BytesMut, epochs: &Epochs) {
    out.put_u32(u32::try_from(epochs.all().len()).expect("epochs are few"));
    for Epoch { number, start } in epochs.all() {
        out.put_i32(*number);
        out.put_u64(*start);
    }
}

fn epochs(input: &mut Bytes) -> Result<Epochs, FrameError> {
    let short = |_| FrameError::Short;
    let mut all = Epochs::default();
    for _ in 0..count(input)? {
        let number = input.try_get_i32().map_err(short)?;
        let start = input.try_get_u64().map_err(short)?;
        all.begin(Epoch { number, start }).map_err(|_| FrameError::Short)?;
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all() -> Vec<Frame> {
        let epochs = Epochs::new([Epoch { number: 1, start: 0 }, Epoch { number: 4, start: 90 }]);
        let file = LogFile { base: 1024, bytes: 2048 };
        let range = LogRange { position: 1100, file, bytes: Bytes::from_static(b"records") };
        let hello = Hello {
            level: Level::NEWEST,
            group: "broker-a".into(),
            id: 2,
            master_epoch: 4,
            min: 7,
            end: 99,
            epochs: epochs.clone(),
            proves: true,
            address: "10.0.0.2:10911".into(),
            offer: Offer::Willing,
        };
        let last_record = Some(Mark { position: 80, size: 19, checksum: 5 });
        let offer = Offer::Made(Evidence { last_record, last_message: None });
        vec![
            Frame::Hello(Hello { offer, ..hello.clone() }),
            Frame::KeptHello(hello.clone()),
            Frame::PurgesHello(hello.clone()),
            Frame::Level(Level::NEWEST),
            Frame::Hello(hello),
            Frame::Welcome {
                epochs: epochs.clone(),
                start: Start::Compare,
                synced: true,
                end: 99,
                kept_from: 7,
            },
            Frame::Welcome {
                epochs: epochs.clone(),
                start: Start::GoOn,
                synced: true,
                end: 99,
                kept_from: 7,
            },
            Frame::Welcome {
                epochs: epochs.clone(),
                start: Start::Cut(90),
                synced: false,
                end: 0,
                kept_from: u64::MAX,
            },
            Frame::Welcome {
                epochs,
                start: Start::Anew,
                synced: true,
                end: 0,
                kept_from: u64::MAX,
            },
            Frame::Refused("of another group".into()),
            Frame::QueueEnds(vec![QueueEnd { topic: "t".into(), queue_id: 3, end: 17 }]),
            Frame::Data { confirmed: 1, held_from: 2, range },
            Frame::Beat { confirmed: 1, held_from: 2, end: 3 },
            Frame::Ack { received: 5, synced: 4, wanted: 3, lacks_kept: true },
            Frame::ReadKept { name: "segments/1.0.2".into(), range: 3..9 },
            Frame::KeptBytes(Bytes::from_static(b"kept")),
            Frame::Question("who?".into()),
            Frame::Proof("I".into()),
        ]
    }

    #[test]
    fn frames_come_back_however_they_are_cut() {
        let mut wire = BytesMut::new();
        for frame in all() {
            let (head, tail) = frame.encode();
            wire.extend_from_slice(&head);
            wire.extend_from_slice(&tail);
        }
        for piece in [1, 7, 1000] {
            let mut input = BytesMut::new();
            let mut found = Vec::new();
            for bytes in wire.chunks(piece) {
                input.extend_from_slice(bytes);
                while let Some(frame) = Frame::decode(&mut input).unwrap() {
                    found.push(frame);
                }
            }
            assert_eq!(found, all());
        }
    }

    #[test]
    fn a_frame_without_a_required_field_is_refused_with_the_remedy() {
        for frame in all() {
            let last_bytes = match frame {
                // The level after the offer is optional.
                Frame::Hello(Hello { offer: Offer::Willing, .. }) => 5,
                Frame::Ack { .. } => 1,
                Frame::Welcome { .. } => 8,
                _ => continue,
            };
            let whole = frame.encode().0.freeze();
            let cut = whole.slice(4..whole.len() - last_bytes);
            assert_eq!(Frame::fields(cut), Err(FrameError::Unsupported), "{frame:?}");
        }
    }

    #[test]
    fn what_is_no_frame_is_refused_and_nothing_panics() {
        use rand::{RngExt, SeedableRng};
        let mut random = rand::rngs::StdRng::seed_from_u64(1);
        for frame in all() {
            let (head, tail) = frame.encode();
            let whole = [&head[..], &tail[..]].concat();
            for _ in 0..300 {
                let mut bytes = whole.clone();
                let at = random.random_range(0..bytes.len());
                bytes[at] ^= 1 << random.random_range(0..8);
                let mut input = BytesMut::from(&bytes[..]);
                while let Ok(Some(_)) = Frame::decode(&mut input) {}
            }
        }
        let mut input = BytesMut::from(&[0xFF; 8][..]);
        assert_eq!(Frame::decode(&mut input), Err(FrameError::Length(u32::MAX as usize)));
    }
}
