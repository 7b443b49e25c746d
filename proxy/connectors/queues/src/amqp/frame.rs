//! The frames of AMQP 0-9-1 and the numbers of its methods.

use bytes::Buf;
use connector::SinkError;

use crate::wire::{Fields, Wire, malformed};

pub(super) const METHOD: u8 = 1;
pub(super) const HEADER: u8 = 2;
pub(super) const BODY: u8 = 3;
pub(super) const HEARTBEAT: u8 = 8;
const END: u8 = 0xce;
/// The bytes of a frame beside its payload.
pub(super) const OVERHEAD: usize = 8;
/// RabbitMQ forwards a content header of any size, also one above the negotiated size of frames.
const RECEIVED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A class and a method.
pub(super) type Method = (u16, u16);
pub(super) const START: Method = (10, 10);
pub(super) const START_OK: Method = (10, 11);
pub(super) const TUNE: Method = (10, 30);
pub(super) const TUNE_OK: Method = (10, 31);
pub(super) const OPEN: Method = (10, 40);
pub(super) const CLOSE: Method = (10, 50);
pub(super) const BLOCKED: Method = (10, 60);
pub(super) const CHANNEL_OPEN: Method = (20, 10);
pub(super) const CHANNEL_CLOSE: Method = (20, 40);
pub(super) const CHANNEL_CLOSE_OK: Method = (20, 41);
pub(super) const EXCHANGE_DECLARE: Method = (40, 10);
pub(super) const QUEUE_DECLARE: Method = (50, 10);
pub(super) const QOS: Method = (60, 10);
pub(super) const CONSUME: Method = (60, 20);
pub(super) const CONSUME_OK: Method = (60, 21);
pub(super) const CANCEL: Method = (60, 30);
pub(super) const PUBLISH: Method = (60, 40);
pub(super) const RETURN: Method = (60, 50);
pub(super) const DELIVER: Method = (60, 60);
pub(super) const ACK: Method = (60, 80);
pub(super) const REJECT: Method = (60, 90);
pub(super) const NACK: Method = (60, 120);
pub(super) const CONFIRM_SELECT: Method = (85, 10);

/// Takes the type and the payload of the next frame, if it has arrived.
pub(super) fn take(wire: &mut Wire) -> Result<Option<(u8, Fields)>, SinkError> {
    let Some(&[kind, _, _, a, b, c, d]) = wire.input.first_chunk::<7>() else { return Ok(None) };
    let size = u32::from_be_bytes([a, b, c, d]) as usize;
    if ![METHOD, HEADER, BODY, HEARTBEAT].contains(&kind) || size > RECEIVED_BYTES_MAX {
        return Err(malformed());
    }
    if wire.input.len() < size + OVERHEAD {
        return Ok(None);
    }
    wire.input.advance(OVERHEAD - 1);
    let payload = wire.input.split_to(size).freeze();
    if wire.input.get_u8() != END {
        return Err(malformed());
    }
    Ok(Some((kind, Fields(payload))))
}

pub(super) fn put(wire: &mut Wire, kind: u8, channel: u8, parts: &[&[u8]]) {
    let size: usize = parts.iter().map(|part| part.len()).sum();
    wire.put(&[kind, 0, channel]);
    wire.put(&(size as u32).to_be_bytes());
    parts.iter().for_each(|part| wire.put(part));
    wire.put(&[END]);
}

/// A short string. The caller has checked its length with [`check_short`].
pub(super) fn short(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

/// A long string, or a table whose entries are encoded.
pub(super) fn long(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

pub(super) fn check_short(text: &str) -> Result<(), String> {
    match text.len() {
        0..=255 => Ok(()),
        bytes => Err(format!("the value has {bytes} bytes, and AMQP allows 255")),
    }
}
