//! The body of a request that appends copies of messages from another cluster (code 300032).
//!
//! ```text
//! copy:  message of a group append | born time i64 | due time i64 | reconsume count i32 |
//!        address length u8 | address | port u16
//! ```
//!
//! The due time is 0 for a message that is visible at once. The address of the born host has 0, 4 or 16 bytes. The
//! header and the response are those of a group append.

use std::net::{IpAddr, SocketAddr};

use crate::append::{Condition, GROUP_MESSAGES_MAX, GroupEntry, GroupError};
use crate::append::{check_size, header, take};
use crate::frame::Command;
use crate::record::Record;
use crate::request::RequestCode;

const ENTRY_OVERHEAD: usize = 23;

/// A message that the broker stores unchanged. Its properties do not delay it, make it transactional, select a queue by
/// priority, or move it to the dead letters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyEntry<'a> {
    pub message: GroupEntry<'a>,
    /// 0 stands for the time of the request.
    pub born_ms: i64,
    /// `None` stands for the sender of the request.
    pub born_host: Option<SocketAddr>,
    pub reconsume_times: i32,
    /// If set, the message enters its queue at this time, or as soon as possible if the time has passed.
    pub due_ms: Option<i64>,
}

impl<'a> From<GroupEntry<'a>> for CopyEntry<'a> {
    /// A message that the sender itself produces, such as a checkpoint.
    fn from(message: GroupEntry<'a>) -> Self {
        Self { message, born_ms: 0, born_host: None, reconsume_times: 0, due_ms: None }
    }
}

impl<'a> CopyEntry<'a> {
    /// The copy of a record, for another queue and with other properties.
    pub fn of(record: &Record<'a>, topic: &'a str, queue_id: i32, properties: &'a [u8]) -> Self {
        let plain = GroupEntry::plain(topic, queue_id, record.body, properties);
        Self {
            message: GroupEntry { flag: record.flag, sys_flag: record.sys_flag, ..plain },
            born_ms: record.born_timestamp,
            born_host: Some(record.born_host),
            reconsume_times: record.reconsume_times,
            due_ms: None,
        }
    }

    /// The size of the copy in the request body.
    pub fn encoded_bytes(&self) -> usize {
        let address = self.born_host.map_or(0, |host| if host.is_ipv4() { 4 } else { 16 });
        self.message.encoded_bytes() + ENTRY_OVERHEAD + address
    }

    fn encode_origin(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.born_ms.to_be_bytes());
        out.extend_from_slice(&self.due_ms.map_or(0, |due_ms| due_ms.max(1)).to_be_bytes());
        out.extend_from_slice(&self.reconsume_times.to_be_bytes());
        put_host(out, self.born_host);
    }

    fn decode(rest: &mut &'a [u8], previous_topic: &'a str) -> Option<Self> {
        let message = GroupEntry::decode(rest, previous_topic)?;
        let born_ms = i64::from_be_bytes(take(rest)?);
        let due_ms = Some(i64::from_be_bytes(take(rest)?)).filter(|due_ms| *due_ms != 0);
        let reconsume_times = i32::from_be_bytes(take(rest)?);
        let born_host = take_host(rest)?;
        Some(Self { message, born_ms, born_host, reconsume_times, due_ms })
    }
}

#[inline]
pub(crate) fn put_host(out: &mut Vec<u8>, host: Option<SocketAddr>) {
    let mut address = |octets: &[u8]| {
        out.push(octets.len() as u8);
        out.extend_from_slice(octets);
    };
    match host.map(|host| host.ip()) {
        None => address(&[]),
        Some(IpAddr::V4(ip)) => address(&ip.octets()),
        Some(IpAddr::V6(ip)) => address(&ip.octets()),
    }
    out.extend_from_slice(&host.map_or(0, |host| host.port()).to_be_bytes());
}

/// Returns `None` if the bytes are malformed.
#[inline]
pub(crate) fn take_host(rest: &mut &[u8]) -> Option<Option<SocketAddr>> {
    let ip = match take(rest)? {
        [0] => None,
        [4] => Some(IpAddr::from(take::<4>(rest)?)),
        [16] => Some(IpAddr::from(take::<16>(rest)?)),
        _ => return None,
    };
    let port = u16::from_be_bytes(take(rest)?);
    Some(ip.map(|ip| SocketAddr::new(ip, port)))
}

/// Builds the request that appends `copies` on the broker group named `broker`.
pub fn request(
    broker: &str,
    condition: Option<Condition<'_>>,
    copies: &[CopyEntry<'_>],
    now_ms: i64,
) -> Result<Command<'static>, GroupError> {
    let code = RequestCode::AppendCopies.to_wire();
    Ok(Command::request(code, &header(broker, condition, now_ms)).with_body(encode(copies)?))
}

/// Encodes the body of a request.
pub fn encode(copies: &[CopyEntry<'_>]) -> Result<Vec<u8>, GroupError> {
    let bytes = copies.iter().map(CopyEntry::encoded_bytes).sum();
    check_size(bytes)?;
    if copies.len() > GROUP_MESSAGES_MAX {
        return Err(GroupError::TooMany);
    }
    let mut out = Vec::with_capacity(bytes);
    for (index, copy) in copies.iter().enumerate() {
        copy.message.encode_into(&mut out).ok_or(GroupError::FieldTooLong(index))?;
        copy.encode_origin(&mut out);
    }
    Ok(out)
}

/// Decodes the body of a request.
pub fn decode(mut body: &[u8]) -> Result<Vec<CopyEntry<'_>>, GroupError> {
    check_size(body.len())?;
    let mut copies = Vec::<CopyEntry<'_>>::with_capacity((body.len() / 128).min(256));
    while !body.is_empty() {
        if copies.len() == GROUP_MESSAGES_MAX {
            return Err(GroupError::TooMany);
        }
        let copy = CopyEntry::decode(&mut body, copies.last().map_or("", |it| it.message.topic));
        copies.push(copy.ok_or(GroupError::Malformed(copies.len()))?);
    }
    Ok(copies)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: GroupEntry<'static> =
        GroupEntry { topic: "t", queue_id: 1, flag: 0, sys_flag: 0, body: b"x", properties: b"" };

    #[test]
    fn a_copy_has_its_documented_bytes() {
        let born_host = "1.2.3.4:5".parse().ok();
        let copy = CopyEntry {
            message: MESSAGE,
            born_ms: 6,
            born_host,
            reconsume_times: 7,
            due_ms: Some(8),
        };
        let origin = b"\0\0\0\0\0\0\0\x06\0\0\0\0\0\0\0\x08\0\0\0\x07\x04\x01\x02\x03\x04\0\x05";
        let expected = [&crate::append::encode(&[MESSAGE]).unwrap()[..], origin].concat();
        assert_eq!(encode(&[copy]).unwrap(), expected);
    }

    #[test]
    fn a_body_decodes_only_if_it_is_complete() {
        for host in ["", "1.2.3.4:5", "[::1]:5"] {
            let copy = CopyEntry { born_host: host.parse().ok(), ..MESSAGE.into() };
            let body = encode(&[copy]).unwrap();
            assert_eq!((decode(&body), body.len()), (Ok(vec![copy]), copy.encoded_bytes()));
            for length in 1..body.len() {
                assert_eq!(decode(&body[..length]), Err(GroupError::Malformed(0)), "{length}");
            }
        }
    }
}
