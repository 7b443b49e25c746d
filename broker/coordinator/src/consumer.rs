//! Reads and rewrites the start of a consumer's subscription and assignment, which is the same in
//! all versions.

use std::collections::{BTreeMap, BTreeSet};

use crate::heartbeats::Partitions;
use crate::messages::Profile;

/// The protocol type of consumers. Other groups, such as the workers of Kafka Connect, have other
/// formats.
pub const PROTOCOL_TYPE: &str = "consumer";
const STREAMS_ASSIGNOR: &str = "stream";

/// The join of a classic consumer, as far as the coordinator understands it.
pub(crate) struct Subscription<'p> {
    pub(crate) assignor: &'p str,
    pub(crate) names: BTreeSet<String>,
    pub(crate) owned: Partitions,
}

/// The topics of a subscription, or `None` if it is malformed.
pub fn topics(metadata: &[u8]) -> Option<BTreeSet<&str>> {
    array(&mut metadata.get(2..)?, text)
}

/// The preferred assignor of a member and its topics, unless the member needs more than partitions
/// from an assignment.
pub(crate) fn subscription<'p>(
    protocol_type: &str,
    profile: &'p Profile,
) -> Option<Subscription<'p>> {
    let (assignor, metadata) = profile.protocols.first()?;
    let is_consumer = protocol_type == PROTOCOL_TYPE && assignor != STREAMS_ASSIGNOR;
    let names = topics(&metadata.0).filter(|_| is_consumer)?;
    let names = names.into_iter().map(str::to_owned).collect();
    Some(Subscription { assignor, names, owned: owned(&metadata.0) })
}

/// The partitions that the sender of a subscription still has. Only cooperative members list any.
fn owned(metadata: &[u8]) -> Partitions {
    let read = || {
        let (version, mut rest) = metadata.split_first_chunk()?;
        let _topics: Vec<&str> = array(&mut rest, text)?;
        let user_bytes = number(&mut rest)?;
        rest.split_off(..usize::try_from(user_bytes).unwrap_or(0))?;
        (i16::from_be_bytes(*version) >= 1).then(|| topic_partitions(&mut rest))?
    };
    numbers(read().unwrap_or_default())
}

/// Like [`partitions`], with none for an assignment that is empty or malformed.
pub(crate) fn assigned(assignment: &[u8]) -> Partitions {
    numbers(split(assignment).unwrap_or_default().0)
}

/// An assignment of version 0 without user data, which every client reads.
pub(crate) fn assignment(partitions: &Partitions) -> Vec<u8> {
    let topics =
        partitions.iter().map(|(name, all)| (name.as_str(), all.iter().copied().collect()));
    join(&[0, 0], topics.collect(), &(-1_i32).to_be_bytes())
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

    Some(join(&assignment[..2], topics, rest))
}

fn join(version: &[u8], topics: Topics<'_>, rest: &[u8]) -> Vec<u8> {
    let mut out = version.to_vec();
    out.extend((topics.len() as i32).to_be_bytes());
    for (name, partitions) in topics {
        out.extend((name.len() as u16).to_be_bytes());
        out.extend(name.as_bytes());
        out.extend((partitions.len() as i32).to_be_bytes());
        out.extend(partitions.into_iter().flat_map(i32::to_be_bytes));
    }
    out.extend(rest);
    out
}

type Topics<'a> = Vec<(&'a str, Vec<i32>)>;

/// The partitions of an assignment, and the bytes behind them.
fn split(assignment: &[u8]) -> Option<(Topics<'_>, &[u8])> {
    let mut rest = assignment.get(2..)?;
    Some((topic_partitions(&mut rest)?, rest))
}

fn topic_partitions<'a>(rest: &mut &'a [u8]) -> Option<Topics<'a>> {
    array(rest, |rest| Some((text(rest)?, array(rest, number)?)))
}

fn numbers(topics: Topics<'_>) -> Partitions {
    let mut all = Partitions::new();
    for (name, partitions) in topics {
        all.entry(name.to_owned()).or_default().extend(partitions);
    }
    all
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
