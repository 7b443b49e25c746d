//! Reads the start of a consumer's subscription and assignment, which is the same in all versions.

use std::collections::{BTreeMap, BTreeSet};

/// The protocol type of consumers. Other groups, such as the workers of Kafka Connect, have other formats.
pub const PROTOCOL_TYPE: &str = "consumer";

/// The topics of a subscription, or `None` if it is malformed.
pub fn topics(metadata: &[u8]) -> Option<BTreeSet<&str>> {
    array(&mut metadata.get(2..)?, text)
}

/// The partitions of an assignment by topic, or `None` if it is malformed.
pub fn partitions(assignment: &[u8]) -> Option<BTreeMap<&str, Vec<i32>>> {
    array(&mut assignment.get(2..)?, |rest| Some((text(rest)?, array(rest, number)?)))
}

fn array<'a, T, C: FromIterator<T>>(
    rest: &mut &'a [u8],
    item: fn(&mut &'a [u8]) -> Option<T>,
) -> Option<C> {
    (0..number(rest)?).map(|_| item(rest)).collect()
}

fn number(rest: &mut &[u8]) -> Option<i32> {
    rest.split_off(..4)?.try_into().ok().map(i32::from_be_bytes)
}

fn text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?);
    std::str::from_utf8(rest.split_off(..usize::from(length))?).ok()
}
