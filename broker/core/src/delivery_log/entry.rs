//! The stored form of one entry, and the rule that joins the entries of a message to deliveries.
//!
//! ```text
//! kind u8 | time | topic | queue id | group | instance | client, user | (offset, attempt)… | 0
//! ```
//!
//! Numbers are varints, and a text has its length first. Only a delivery has a client and a user. An
//! offset is stored as one more than the zigzag form of its distance from the previous one.

use std::collections::HashMap;

use broker_state::consumer::Consumer;
use protocol::body::{DeliveryOutcome, RecordedDelivery};
use protocol::varint::{from_zigzag, get, put, to_zigzag};

/// What has happened to messages. `C` is the consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Act<C> {
    Delivered(C),
    Pulled(C),
    Acknowledged,
    Returned,
    Released,
    Dead,
}

/// The fields that the messages of an entry share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Head<'a> {
    pub at_ms: i64,
    pub topic: &'a str,
    pub queue_id: i32,
    pub group: &'a str,
    /// The nonce of an instance of a broadcasting group, or 0.
    pub instance: i32,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry<'a> {
    pub head: Head<'a>,
    pub act: Act<Consumer>,
    /// The offset of each message, and the number of its delivery.
    pub messages: Vec<(i64, i32)>,
}

impl Act<Consumer> {
    pub fn as_ref(&self) -> Act<&Consumer> {
        match self {
            Self::Delivered(consumer) => Act::Delivered(consumer),
            Self::Pulled(consumer) => Act::Pulled(consumer),
            Self::Acknowledged => Act::Acknowledged,
            Self::Returned => Act::Returned,
            Self::Released => Act::Released,
            Self::Dead => Act::Dead,
        }
    }
}

pub fn write(
    out: &mut Vec<u8>,
    head: &Head<'_>,
    act: Act<&Consumer>,
    messages: impl Iterator<Item = (i64, i32)>,
) {
    let (kind, consumer) = match act {
        Act::Delivered(consumer) => (1, Some(consumer)),
        Act::Pulled(consumer) => (2, Some(consumer)),
        Act::Acknowledged => (3, None),
        Act::Returned => (4, None),
        Act::Released => (5, None),
        Act::Dead => (6, None),
    };
    out.push(kind);
    put(out, head.at_ms.cast_unsigned());
    put_text(out, head.topic);
    put(out, head.queue_id.cast_unsigned().into());
    put_text(out, head.group);
    put(out, head.instance.cast_unsigned().into());
    if let Some(Consumer { client, user }) = consumer {
        put_text(out, client);
        put_text(out, user);
    }

    let mut previous = 0;
    for (offset, attempt) in messages {
        put(out, to_zigzag(offset - previous) + 1);
        put(out, attempt.cast_unsigned().into());
        previous = offset;
    }
    out.push(0);
}

/// The entries of a record, up to the first malformed one.
pub fn all(mut input: &[u8]) -> impl Iterator<Item = Entry<'_>> {
    std::iter::from_fn(move || read(&mut input))
}

fn read<'a>(input: &mut &'a [u8]) -> Option<Entry<'a>> {
    let kind = *input.split_off_first()?;
    let head = Head {
        at_ms: get(input)?.cast_signed(),
        topic: get_text(input)?,
        queue_id: get(input)?.try_into().ok()?,
        group: get_text(input)?,
        instance: get(input)?.try_into().ok()?,
    };
    let mut consumer = || Some(Consumer::new(get_text(input)?, Some(get_text(input)?)));
    let act = match kind {
        1 => Act::Delivered(consumer()?),
        2 => Act::Pulled(consumer()?),
        3 => Act::Acknowledged,
        4 => Act::Returned,
        5 => Act::Released,
        6 => Act::Dead,
        _ => return None,
    };

    let mut messages = Vec::new();
    let mut offset = 0i64;
    while let Some(distance) = get(input)?.checked_sub(1) {
        offset = offset.checked_add(from_zigzag(distance)).filter(|offset| *offset >= 0)?;
        messages.push((offset, get(input)?.try_into().ok()?));
    }
    Some(Entry { head, act, messages })
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    put(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

fn get_text<'a>(input: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::try_from(get(input)?).ok()?;
    std::str::from_utf8(input.split_off(..length)?).ok()
}

/// The deliveries of one message, from its entries in their order. An outcome belongs to the last
/// delivery to its group or instance.
pub fn deliveries<'a>(
    entries: impl Iterator<Item = Entry<'a>>,
    offset: i64,
) -> Vec<RecordedDelivery> {
    use DeliveryOutcome::{Acknowledged, Dead, Expired, Open, Pulled, Released, Returned};

    let mut deliveries = Vec::<RecordedDelivery>::new();
    let mut last_of = HashMap::new();
    for Entry { head, act, messages } in entries {
        let Some(&(_, attempt)) = messages.iter().find(|(at, _)| *at == offset) else { continue };
        let reader = (head.group, head.instance);
        let last = last_of.get(&reader).and_then(|at| deliveries.get_mut(*at));
        let (outcome, consumer) = match act {
            Act::Delivered(consumer) => (Open, Some(consumer)),
            Act::Pulled(consumer) => (Pulled, Some(consumer)),
            Act::Acknowledged => (Acknowledged, None),
            Act::Returned => (Returned, None),
            Act::Released => (Released, None),
            Act::Dead => (Dead, None),
        };

        let Some(Consumer { client, user }) = consumer else {
            // A proxy acknowledges the message that it has made a dead letter.
            if let Some(last) = last.filter(|last: &&mut RecordedDelivery| last.outcome != Dead) {
                last.outcome = outcome;
                last.outcome_ms = Some(head.at_ms);
            }
            continue;
        };
        if let Some(last) = last.filter(|last| last.outcome == Open) {
            last.outcome = Expired;
        }
        last_of.insert(reader, deliveries.len());
        deliveries.push(RecordedDelivery {
            group: head.group.to_owned(),
            client: client.into(),
            user: user.into(),
            at_ms: head.at_ms,
            attempt,
            outcome,
            outcome_ms: None,
        });
    }
    deliveries
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const HEAD: Head<'_> = Head { at_ms: 300, topic: "t", queue_id: 2, group: "g", instance: 0 };

    #[test]
    fn the_stored_form_never_changes() {
        let mut bytes = Vec::new();
        let consumer = Consumer::new("c", Some("u"));
        write(&mut bytes, &HEAD, Act::Delivered(&consumer), [(5, 1), (4, 3)].into_iter());
        assert_eq!(bytes, *b"\x01\xac\x02\x01t\x02\x01g\x00\x01c\x01u\x0b\x01\x02\x03\x00");
        for length in 0..bytes.len() {
            assert_eq!(all(&bytes[..length]).next(), None);
        }

        let others =
            [Act::Pulled(&consumer), Act::Acknowledged, Act::Returned, Act::Released, Act::Dead];
        for (kind, act) in (2u8..).zip(others) {
            let mut bytes = Vec::new();
            write(&mut bytes, &HEAD, act, std::iter::empty());
            let names: &[u8] = if kind == 2 { b"\x01c\x01u" } else { b"" };
            assert_eq!(
                bytes,
                [&[kind][..], b"\xac\x02\x01t\x02\x01g\x00", names, b"\x00"].concat()
            );
        }
    }

    #[test]
    fn each_outcome_joins_the_last_delivery_to_its_group_or_instance() {
        use DeliveryOutcome::*;

        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut bytes = Vec::new();
            let mut expected = Vec::new();
            // Each reader has the acts that end its present delivery.
            let mut readers = [("g", 0), ("h", 2), ("h", 4)].map(|reader| (reader, Vec::new()));
            let mut add = |(group, instance), act, offset| {
                let head = Head { group, instance, ..HEAD };
                write(&mut bytes, &head, act, [(offset + 64, 9), (offset, 1)].into_iter());
            };

            let consumer = Consumer::new("c", None);
            for _ in 0..30 {
                let (reader, ends) = &mut readers[random.random_range(0..3)];
                add(*reader, Act::Dead, 8);
                if let Some(act) = ends.pop() {
                    add(*reader, act, 7);
                    continue;
                }
                let (outcome, acts) = match random.random_range(0..5) {
                    0 => (Acknowledged, vec![Act::Acknowledged, Act::Returned]),
                    1 => (Dead, vec![Act::Acknowledged, Act::Dead]),
                    2 => (Returned, vec![Act::Returned]),
                    3 => (Released, vec![Act::Released]),
                    _ => (Expired, Vec::new()),
                };
                *ends = acts;
                add(*reader, Act::Delivered(&consumer), 7);
                expected.push((reader.0, outcome));
            }
            for (reader, ends) in readers {
                ends.into_iter().rev().for_each(|act| add(reader, act, 7));
                add(reader, Act::Delivered(&consumer), 7);
                expected.push((reader.0, Open));
            }

            let found = deliveries(all(&bytes), 7);
            let found = Vec::from_iter(found.iter().map(|it| (&*it.group, it.outcome)));
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}
