//! The bodies of ShareFetch and ShareAcknowledge, and their checks.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_core::context::Decode;
use kafka_core::error::Refusal;
use kafka_core::share::locks::PartitionId;
use kafka_protocol::ResponseError;
use kafka_wire::{Reader, Result as Decoded};
use protocol::pop_queues::{Decision, RECORDS_MAX, SettledRange};
use protocol::read_queues::WAIT_MAX_MS;

use crate::share_sessions::OPEN;

/// Limit (Kafka): Length of the member id of a share consumer.
const MEMBER_BYTES_MAX: usize = 255;

pub(crate) struct ShareFetch(pub(super) Request);
pub(crate) struct ShareAcknowledge(pub(super) Request);

/// Either request. A ShareAcknowledge is a ShareFetch that neither takes records nor changes the
/// partitions.
pub(super) struct Request {
    pub(super) group: String,
    pub(super) member: String,
    pub(super) epoch: i32,
    /// The request may have acknowledgements of the type Renew.
    pub(super) is_renewal: bool,
    /// The partitions that the request names, each with its acknowledgements.
    pub(super) partitions: BTreeMap<PartitionId, Vec<Batch>>,
    pub(super) fetch: Option<Fetch>,
}

pub(super) struct Fetch {
    pub(super) wait: Duration,
    pub(super) records_max: u32,
    pub(super) bytes_max: u32,
    pub(super) forgotten: Vec<PartitionId>,
}

/// The acknowledgements of the offsets from `first` to `last`.
#[derive(Debug)]
pub(super) struct Batch {
    first: i64,
    last: i64,
    /// One type for all offsets, or one for each.
    types: Vec<i8>,
}

impl Decode for ShareFetch {
    fn decode(reader: &mut Reader, version: i16) -> Decoded<Self> {
        let group = reader.string()?;
        let member = reader.string()?;
        let epoch = reader.i32()?;

        let wait_ms = reader.i32()?.clamp(0, WAIT_MAX_MS as i32);
        let _bytes_min = reader.i32()?;
        let bytes_max = reader.i32()?.max(0) as u32;
        let records_max = reader.i32()?.clamp(0, RECORDS_MAX as i32) as u32;
        // The limit is always exact, which both of Kafka's modes allow.
        let _batch_size = reader.i32()?;
        reader.skip(usize::from(version >= 2))?;
        let is_renewal = version >= 2 && reader.bool()?;

        let partitions = partitions(reader)?;
        let forgotten = reader.structs(|reader| {
            let topic = reader.uuid()?;
            reader.array(|reader| Ok(PartitionId { topic, index: reader.i32()? }))
        })?;

        let wait = Duration::from_millis(wait_ms as u64);
        let fetch = Some(Fetch { wait, records_max, bytes_max, forgotten: forgotten.concat() });
        Ok(Self(Request { group, member, epoch, is_renewal, partitions, fetch }))
    }
}

impl Decode for ShareAcknowledge {
    fn decode(reader: &mut Reader, version: i16) -> Decoded<Self> {
        let group = reader.string()?;
        let member = reader.string()?;
        let epoch = reader.i32()?;
        let is_renewal = version >= 2 && reader.bool()?;
        let partitions = partitions(reader)?;
        Ok(Self(Request { group, member, epoch, is_renewal, partitions, fetch: None }))
    }
}

fn partitions(reader: &mut Reader) -> Decoded<BTreeMap<PartitionId, Vec<Batch>>> {
    let batch = |reader: &mut Reader| {
        Ok(Batch { first: reader.i64()?, last: reader.i64()?, types: reader.array(Reader::i8)? })
    };
    let topics = reader.structs(|reader| {
        let topic = reader.uuid()?;
        reader.structs(|reader| {
            let id = PartitionId { topic, index: reader.i32()? };
            Ok((id, reader.structs(batch)?))
        })
    })?;

    let mut partitions = BTreeMap::<_, Vec<_>>::new();
    for (id, batches) in topics.into_iter().flatten() {
        partitions.entry(id).or_default().extend(batches);
    }
    Ok(partitions)
}

fn invalid(message: impl ToString) -> Refusal {
    Refusal::new(ResponseError::InvalidRequest, message)
}

impl Request {
    /// The checks that come before the session changes.
    pub(super) fn check(&self) -> Result<(), Refusal> {
        if !(1..=MEMBER_BYTES_MAX).contains(&self.member.len()) {
            return Err(invalid(format!("the member id must have 1 to {MEMBER_BYTES_MAX} bytes")));
        }

        let acknowledges = self.partitions.values().any(|batches| !batches.is_empty());
        match &self.fetch {
            None if self.epoch == OPEN => Err(Refusal::new(
                ResponseError::InvalidShareSessionEpoch,
                "only a ShareFetch can open a share session",
            )),
            Some(_) if self.epoch == OPEN && acknowledges => {
                Err(invalid("the first request of a share session cannot acknowledge records"))
            }
            Some(fetch) if self.is_renewal && (fetch.records_max > 0 || !fetch.wait.is_zero()) => {
                Err(invalid("a ShareFetch that renews locks cannot also fetch records"))
            }
            _ => Ok(()),
        }
    }
}

/// The decisions of the batches of one partition.
pub(super) fn decisions(batches: &[Batch], is_renewal: bool) -> Result<Vec<SettledRange>, Refusal> {
    let mut ranges = Vec::<SettledRange>::new();
    for &Batch { first, last, ref types } in batches {
        let before = ranges.last().map_or(-1, |range| range.last);
        if first <= before || last < first || last == i64::MAX {
            return Err(invalid("the acknowledged offsets must ascend, and must not overlap"));
        }
        if types.len() != 1 && types.len() as i64 != last - first + 1 {
            return Err(invalid("a batch needs one acknowledgement type, or one for each offset"));
        }

        for (offset, code) in (first..=last).zip(types) {
            let decision = decision(*code, is_renewal)?;
            let end = if types.len() == 1 { last } else { offset };
            match ranges.last_mut() {
                Some(range) if range.decision == decision && range.last + 1 == offset => {
                    range.last = end;
                }
                _ => ranges.push(SettledRange { first: offset, last: end, decision }),
            }
        }
    }
    Ok(ranges)
}

fn decision(code: i8, is_renewal: bool) -> Result<Decision, Refusal> {
    match code {
        // A gap is an offset without a record, which needs no further delivery either.
        0 | 1 => Ok(Decision::Accept),
        2 => Ok(Decision::Release),
        3 => Ok(Decision::Reject),
        4 if is_renewal => Ok(Decision::Renew),
        4 => Err(invalid("the acknowledgement type Renew needs version 2, with IsRenewAck")),
        _ => Err(invalid(format!("the acknowledgement type {code} is unknown"))),
    }
}
