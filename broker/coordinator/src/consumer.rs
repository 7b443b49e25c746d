//! Reads and rewrites the start of a consumer's subscription and assignment, which is the same in
//! all versions.

use std::collections::{BTreeMap, BTreeSet};

/// The protocol type of consumers. Other groups, such as the workers of Kafka Connect, have other
/// formats.
pub const PROTOCOL_TYPE: &str = "consumer";

/// The topics of a subscription, or `None` if it is malformed.
pub fn topics(metadata: &[u8]) -> Option<BTreeSet<&str>> {
    array(&mut metadata.get(2..)?, text)
}

/// The partitions of an assignment by topic, or `None` if it is malformed.
pub fn partitions(assignment: &[u8]) -> Option<BTreeMap<&str, Vec<i32>>> {
    Some(split(assignment)?.0.into_iter().collect())
}

/// Whether a member can do without some of its partitions. The user data of Kafka Streams and of
/// other assignors must match the partitions, whereas that of a sticky assignor is only a hint for
/// the next rebalance.
pub fn is_divisible(protocol_type: &str, protocol: &str, assignment: &[u8]) -> bool {
    let Some((_, mut rest)) = split(assignment) else { return false };
    let has_user_data = number(&mut rest).is_some_and(|length| length > 0);
    let is_sticky = matches!(protocol, "sticky" | "cooperative-sticky");
    protocol_type == PROTOCOL_TYPE && (is_sticky || !has_user_data)
}

/// An assignment with only the partitions that `keep` accepts, or `None` if it is malformed.
pub fn retain(assignment: &[u8], keep: impl Fn(&str, i32) -> bool) -> Option<Vec<u8>> {
    let (mut topics, rest) = split(assignment)?;
    topics.retain_mut(|(name, partitions)| {
        partitions.retain(|partition| keep(name, *partition));
        !partitions.is_empty()
    });

    let mut out = assignment[..2].to_vec();
    out.extend((topics.len() as i32).to_be_bytes());
    for (name, partitions) in topics {
        out.extend((name.len() as u16).to_be_bytes());
        out.extend(name.as_bytes());
        out.extend((partitions.len() as i32).to_be_bytes());
        out.extend(partitions.into_iter().flat_map(i32::to_be_bytes));
    }
    out.extend(rest);
    Some(out)
}

type Topics<'a> = Vec<(&'a str, Vec<i32>)>;

/// The partitions of an assignment, and the bytes behind them.
fn split(assignment: &[u8]) -> Option<(Topics<'_>, &[u8])> {
    let mut rest = assignment.get(2..)?;
    let topics = array(&mut rest, |rest| Some((text(rest)?, array(rest, number)?)))?;
    Some((topics, rest))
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
