//! The protobuf codec, with buffers that start small. A message that would take too much memory for its size is rejected
//! before it is decoded.
//!
//! Each stream has a buffer for either way from its first moment on, and most streams are idle. A
//! buffer grows with what it has to hold.

use std::marker::PhantomData;

use bytes::{Buf as _, Bytes};
use prost::Message;
use protocol::grpc::*;
use protocol::varint;
use tonic::Status as Refused;
use tonic::codec::{BufferSettings, Codec, DecodeBuf, Decoder};
use tonic_prost::ProstCodec;

const BUFFER_BYTES: usize = 512;
/// What an answer in many parts gathers before it is passed on.
const YIELD_BYTES: usize = 32 * 1024;

/// Decodes a request. The bodies of its messages share the memory of `bytes`.
pub(crate) fn decode<Q: Asked + Message + Default>(bytes: Bytes) -> Result<Q, Refused> {
    check(&bytes, &Q::PARTS, Q::FIELDS_MAX)?;
    Q::decode(bytes).map_err(|error| Refused::internal(error.to_string()))
}

/// As `ProstCodec`, whose buffers have 8 KiB each, and which reads whatever it gets.
#[derive(Debug)]
pub struct Lean<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Lean<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T, U> Codec for Lean<T, U>
where
    T: Message + Send + 'static,
    U: Asked + Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as Codec>::Encoder;
    type Decoder = BoundedDecoder<<ProstCodec<T, U> as Codec>::Decoder>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        BoundedDecoder(ProstCodec::<T, U>::raw_decoder(BufferSettings::new(
            BUFFER_BYTES,
            YIELD_BYTES,
        )))
    }
}

/// Counts fields before it decodes them.
#[derive(Debug)]
pub struct BoundedDecoder<D>(D);

impl<D> Decoder for BoundedDecoder<D>
where
    D: Decoder<Error = Refused>,
    D::Item: Asked,
{
    type Item = D::Item;
    type Error = Refused;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<D::Item>, Refused> {
        if bytes.chunk().len() < bytes.remaining() {
            return Err(Refused::internal("the request buffer is not contiguous"));
        }
        check(bytes.chunk(), &D::Item::PARTS, D::Item::FIELDS_MAX)?;
        self.0.decode(bytes)
    }

    fn buffer_settings(&self) -> BufferSettings {
        self.0.buffer_settings()
    }
}

/// Fields of a request itself: 1,024 messages or acknowledgements, and what stands beside them.
const FIELDS_MAX: usize = 2048;
/// Fields of a request with all its parts. Two bytes may stand for a key, or a property of some 100 bytes.
const FIELDS_WITHIN_MAX: usize = 256 * 1024;

/// Which fields of a message have parts of which there may be many, by number.
#[derive(Debug)]
pub struct Parts(&'static [(u64, Parts)]);

/// What is asked, of which two bytes may stand for hundreds in memory.
pub trait Asked {
    const PARTS: Parts;
    /// Fields of the request itself.
    const FIELDS_MAX: usize = FIELDS_MAX;
}

const NONE: Parts = Parts(&[]);
const QUEUE: Parts = Parts(&[(4, BROKER)]);
const BROKER: Parts = Parts(&[(3, ENDPOINTS)]);
const ENDPOINTS: Parts = Parts(&[(2, NONE)]);
const MESSAGE: Parts = Parts(&[(3, NONE)]);
const BACKOFF: Parts = Parts(&[(3, NONE)]);
const SETTINGS: Parts =
    Parts(&[(2, ENDPOINTS), (3, BACKOFF), (5, NONE), (6, NONE), (8, Parts(&[(2, ENDPOINTS)]))]);

macro_rules! asked {
    ($($request:ident [$($number:literal $parts:ident)*])*) => {$(
        impl Asked for $request {
            const PARTS: Parts = Parts(&[$(($number, $parts)),*]);
        }
    )*};
}

asked! {
    SendMessageRequest [1 MESSAGE]
    TelemetryCommand [2 SETTINGS 5 RECOVERED 7 VERIFIED]
    QueryRouteRequest [2 ENDPOINTS]
    QueryAssignmentRequest [3 ENDPOINTS]
    ReceiveMessageRequest [2 QUEUE]
    PullMessageRequest [2 QUEUE]
    UpdateOffsetRequest [2 QUEUE]
    GetOffsetRequest [2 QUEUE]
    QueryOffsetRequest [1 QUEUE]
    AckMessageRequest []
    ChangeInvisibleDurationRequest []
    EndTransactionRequest []
    ForwardMessageToDeadLetterQueueRequest []
    HeartbeatRequest []
    NotifyClientTerminationRequest []
    RecallMessageRequest []
    AdminSendMessageRequest []
    ChangeLogLevelRequest []
    DeleteSubscriptionRequest []
    DescribeGroupAccumulationRequest []
    DescribeSubscriptionRequest []
    DescribeTopicStatusRequest []
    GetConsumerRunningInfoRequest []
    GetProxyRuntimeStatsRequest []
    GetTopicRouteRequest []
    ListConsumerConnectionRequest []
    ListMessageRequest []
    ListSubscriptionRequest []
    PrintThreadStackTraceRequest []
    QueryTimeSpanRequest []
    ResetGroupOffsetRequest []
    VerifyMessageRequest []
}

/// It names as many lite topics as a client may want.
impl Asked for SyncLiteSubscriptionRequest {
    const PARTS: Parts = NONE;
    const FIELDS_MAX: usize = FIELDS_WITHIN_MAX;
}

const RECOVERED: Parts = Parts(&[(1, MESSAGE)]);
const VERIFIED: Parts = Parts(&[(2, MESSAGE)]);

fn check(bytes: &[u8], parts: &Parts, own_max: usize) -> Result<(), Refused> {
    // A field has at least one byte.
    if bytes.len() <= own_max {
        return Ok(());
    }
    let mut own = 0;
    let mut within = 0;
    count(
        bytes,
        parts,
        &mut |depth| {
            own += usize::from(depth == 0);
            within += 1;
            own <= own_max && within <= FIELDS_WITHIN_MAX
        },
        0,
    );
    if own > own_max || within > FIELDS_WITHIN_MAX {
        let message = format!(
            "the request has too many fields; the limit is {own_max} top-level fields and {FIELDS_WITHIN_MAX} including nested fields"
        );
        return Err(Refused::resource_exhausted(message));
    }
    Ok(())
}

/// Tells `seen` of each field, as long as it wants to know. What cannot be read ends the count: it also ends
/// the decoding.
fn count(
    mut bytes: &[u8],
    parts: &Parts,
    seen: &mut dyn FnMut(usize) -> bool,
    depth: usize,
) -> bool {
    while !bytes.is_empty() {
        if !seen(depth) {
            return false;
        }
        let Some(key) = varint::get(&mut bytes) else { return false };
        let length = match key & 7 {
            0 => match varint::get(&mut bytes) {
                Some(_) => 0,
                None => return false,
            },
            1 => 8,
            2 => match varint::get(&mut bytes) {
                Some(length) => length,
                None => return false,
            },
            // The beginning and the end of a group, which nobody has; what is within counts.
            3 | 4 => 0,
            5 => 4,
            _ => return false,
        };
        let Some((value, rest)) =
            usize::try_from(length).ok().and_then(|length| bytes.split_at_checked(length))
        else {
            return false;
        };
        let within = parts.0.iter().find(|(number, _)| key & 7 == 2 && *number == key >> 3);
        if let Some((_, parts)) = within
            && !count(value, parts, seen, depth + 1)
        {
            return false;
        }
        bytes = rest;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A field of these bytes.
    fn field(number: u8, value: &[u8]) -> Vec<u8> {
        let mut bytes = vec![number << 3 | 2];
        varint::put(&mut bytes, value.len() as u64);
        bytes.extend_from_slice(value);
        bytes
    }

    fn passes<A: Asked>(bytes: &[u8]) -> bool {
        match check(bytes, &A::PARTS, A::FIELDS_MAX) {
            Ok(()) => true,
            Err(refused) => {
                assert_eq!(refused.code(), tonic::Code::ResourceExhausted);
                false
            }
        }
    }

    #[test]
    fn what_would_become_too_much_in_memory_is_refused_before_it_is_decoded() {
        let empty = |number: u8, count: usize| [number << 3 | 2, 0].repeat(count);
        assert!(passes::<SendMessageRequest>(&empty(1, FIELDS_MAX)));
        assert!(!passes::<SendMessageRequest>(&empty(1, FIELDS_MAX + 1)));
        assert!(!passes::<AckMessageRequest>(&empty(3, 500_000)));
        assert!(passes::<SyncLiteSubscriptionRequest>(&empty(4, 10 * FIELDS_MAX)));
        assert!(!passes::<SyncLiteSubscriptionRequest>(&empty(4, 500_000)));
        let keys = field(1, &field(3, &empty(2, FIELDS_WITHIN_MAX)));
        assert!(!passes::<SendMessageRequest>(&keys));
        let properties = field(1, &empty(2, FIELDS_WITHIN_MAX));
        assert!(!passes::<SendMessageRequest>(&properties));
        let subscriptions = field(2, &field(6, &empty(2, FIELDS_WITHIN_MAX)));
        assert!(!passes::<TelemetryCommand>(&subscriptions));
        let addresses = field(2, &empty(2, FIELDS_WITHIN_MAX));
        assert!(!passes::<QueryRouteRequest>(&addresses));
    }

    #[test]
    fn a_body_is_no_part_and_a_full_request_passes() {
        let properties = (0..64).map(|n| (format!("k{n}"), "v".to_owned())).collect();
        let system = SystemProperties { keys: vec!["k".to_owned(); 64], ..Default::default() };
        let message = protocol::grpc::Message {
            user_properties: properties,
            system_properties: Some(system),
            body: [0x0a, 0].repeat(10_000).into(),
            ..Default::default()
        };
        let request = SendMessageRequest { messages: vec![message; 1024] };
        assert!(passes::<SendMessageRequest>(&request.encode_to_vec()));
    }

    #[test]
    fn what_is_no_protobuf_is_left_to_the_decoder() {
        for bytes in [&[0xff; 20][..], &[0x0a, 5, 1], &[0x0f], &[0x0a], &[0x0d, 1]] {
            assert!(passes::<SendMessageRequest>(bytes));
        }
    }
}
