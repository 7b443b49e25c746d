//! The lanes of a group, which give a part of its messages to chosen consumers.
//!
//! A message belongs to the first lane whose filter selects it. Otherwise the hash of its key is
//! one of 100 buckets, of which the lanes have consecutive ranges. The rest is the main lane.

use std::collections::BTreeMap;

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;

use crate::properties::{self, KEY_SEPARATOR, name as property};
use crate::sql::Sql;
use crate::wildcard;

/// The attribute of a group that has its lanes, in the form of [`encode`].
pub const ATTRIBUTE: &str = "lanes";
/// The name of the lane that has all other consumers and messages.
pub const MAIN_NAME: &str = "main";

/// Limit (Consuming): Lanes of one group, without the main lane.
pub const LANES_MAX: usize = 8;
/// Limit (Consuming): Definitions of all lanes of one group.
const TEXT_BYTES_MAX: usize = 8192;
const NAME_BYTES_MAX: usize = 64;
const BUCKETS: u64 = 100;

/// Commas separate the attributes of a request.
const ESCAPED: &AsciiSet = &CONTROLS.add(b',').add(b'%');

/// The position of a lane in its group, counted from 1; [`MAIN`] for the main lane.
pub type Index = u8;
pub const MAIN: Index = 0;

/// The definition of a lane. It has either `share` or `filter`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Lane {
    pub name: String,
    /// The percentage of the keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<u8>,
    /// An SQL92 expression over the properties of a message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    /// Patterns for the users and the client ids of its consumers. One match is enough.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<String>,
}

/// The validated lanes of a group.
#[derive(Clone, Debug, Default)]
pub struct Lanes {
    lanes: Vec<Lane>,
    filters: Vec<(Index, Sql)>,
    /// The lane of each bucket that is not in the main lane.
    buckets: Vec<Index>,
}

/// The value of [`ATTRIBUTE`]: JSON with escaped commas.
pub fn encode(lanes: &[Lane]) -> String {
    let json = serde_json::to_string(lanes).expect("a lane has only text and numbers");
    utf8_percent_encode(&json, ESCAPED).to_string()
}

impl Lanes {
    /// The lanes of a group, if it has any.
    pub fn of(attributes: &BTreeMap<String, String>) -> Option<Self> {
        Self::parse(attributes.get(ATTRIBUTE)?).ok()
    }

    /// Reads the value of [`ATTRIBUTE`].
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("the lanes have more than {TEXT_BYTES_MAX} bytes; shorten them"));
        }
        let lanes = serde_json::from_str(&percent_decode_str(text).decode_utf8_lossy());
        Self::new(lanes.map_err(|error| format!("the lanes are malformed: {error}"))?)
    }

    pub fn new(lanes: Vec<Lane>) -> Result<Self, String> {
        if lanes.len() > LANES_MAX {
            return Err(format!("a group can have at most {LANES_MAX} lanes; delete one first"));
        }

        let mut filters = Vec::new();
        let mut buckets = Vec::new();
        for (index, lane) in (1..).zip(&lanes) {
            let name = &lane.name;
            check_name(name)?;
            if lanes.iter().filter(|other| other.name == *name).count() > 1 {
                return Err(format!("two lanes have the name `{name}`; rename one"));
            }
            let mut patterns = lane.users.iter().chain(&lane.clients).peekable();
            if patterns.peek().is_none() || patterns.any(|pattern| pattern.trim().is_empty()) {
                return Err(format!(
                    "the lane `{name}` needs a user or a client id by which its consumers enter it"
                ));
            }

            match (lane.share, &lane.filter) {
                (Some(share), None) => buckets.resize(buckets.len() + usize::from(share), index),
                (None, Some(filter)) => {
                    let invalid =
                        |error| format!("the filter of the lane `{name}` is invalid: {error}");
                    filters.push((index, Sql::parse(filter).map_err(invalid)?));
                }
                _ => return Err(format!("the lane `{name}` needs either a share or a filter")),
            }
        }

        if buckets.len() as u64 > BUCKETS {
            let sum = buckets.len();
            return Err(format!("the shares of the lanes add up to {sum} %; the limit is 100 %"));
        }
        Ok(Self { lanes, filters, buckets })
    }

    pub fn definitions(&self) -> &[Lane] {
        &self.lanes
    }

    pub fn name(&self, index: Index) -> &str {
        let lane = usize::from(index).checked_sub(1).and_then(|at| self.lanes.get(at));
        lane.map_or(MAIN_NAME, |lane| &lane.name)
    }

    /// The first lane that admits a consumer. `user` is empty if the consumer has named none.
    pub fn of_consumer(&self, client: &str, user: &str) -> Index {
        let matches = |patterns: &[String], name: &str| {
            !name.is_empty() && patterns.iter().any(|pattern| wildcard::matches(pattern, name))
        };
        let admits = |lane: &Lane| matches(&lane.users, user) || matches(&lane.clients, client);
        (1..).zip(&self.lanes).find(|(_, lane)| admits(lane)).map_or(MAIN, |(index, _)| index)
    }

    /// The lane of the message with these properties and this offset.
    pub fn of_message(&self, properties: &[u8], offset: i64) -> Index {
        if let Some((index, _)) = self.filters.iter().find(|(_, sql)| sql.wants(properties)) {
            return *index;
        }
        if self.buckets.is_empty() {
            return MAIN;
        }

        let offset = offset.to_be_bytes();
        let bucket = XxHash3_64::oneshot(key_of(properties).unwrap_or(&offset)) % BUCKETS;
        self.buckets.get(bucket as usize).copied().unwrap_or(MAIN)
    }
}

/// The message group, or else the first key, or else the message id.
fn key_of(properties: &[u8]) -> Option<&[u8]> {
    let get = |name| properties::get(properties, name).filter(|value| !value.is_empty());
    let first_key =
        || get(property::KEYS)?.split(|byte| *byte == KEY_SEPARATOR).find(|key| !key.is_empty());
    get(property::SHARDING_KEY).or_else(first_key).or_else(|| get(property::UNIQ_KEY))
}

fn check_name(name: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    if name == MAIN_NAME {
        Err(format!("the lane `{MAIN_NAME}` has the remaining messages; choose another name"))
    } else if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(format!(
            "the name of a lane must have 1 to {NAME_BYTES_MAX} letters, digits, `-`, `_` or `.`"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lane(name: &str, share: u8) -> Lane {
        let users = vec![format!("{name}-*")];
        Lane { name: name.to_owned(), share: Some(share), users, ..Lane::default() }
    }

    fn keys_of(lanes: &[Lane], index: Index) -> Vec<u32> {
        let lanes = Lanes::parse(&encode(lanes)).unwrap();
        let properties = |key| properties::encode([("KEYS", &*format!("order-{key} other"))]);
        (0..20_000).filter(|key| lanes.of_message(&properties(*key), 0) == index).collect()
    }

    #[test]
    fn a_lane_gets_its_share_and_keeps_its_keys_when_the_share_grows() {
        let few = keys_of(&[lane("a", 5)], 1);
        let more = keys_of(&[lane("a", 20), lane("b", 30)], 1);
        assert!((900..1100).contains(&few.len()), "{}", few.len());
        assert!((3800..4200).contains(&more.len()), "{}", more.len());
        assert!(few.iter().all(|key| more.binary_search(key).is_ok()));
        assert!((5700..6300).contains(&keys_of(&[lane("a", 20), lane("b", 30)], 2).len()));
        assert_eq!(few[..3], [7, 15, 23], "brokers of all releases must agree");
    }

    #[test]
    fn a_filter_precedes_the_shares_and_a_consumer_enters_its_first_lane() {
        let filter = Some("region IN ('eu', '100%')".to_owned());
        let clients = vec!["pod-7@*".to_owned()];
        let text = encode(&[lane("a", 100), Lane { share: None, filter, clients, ..lane("b", 0) }]);
        assert!(!text.contains(','), "{text}");

        let lanes = Lanes::parse(&text).unwrap();
        let of_region = |region| lanes.of_message(&properties::encode([("region", region)]), 7);
        assert_eq!(["eu", "100%", "us"].map(of_region), [2, 2, 1]);
        for (client, user, name) in
            [("pod-7@1", "a-1", "a"), ("pod-7@1", "", "b"), ("pod-70@1", "c", "main")]
        {
            assert_eq!(lanes.name(lanes.of_consumer(client, user)), name);
        }
    }

    #[test]
    fn an_invalid_lane_is_refused_with_the_reason() {
        let filter = Some("a >".to_owned());
        for (lanes, words) in [
            (vec![lane("a", 60), lane("b", 41)], "add up to 101 %"),
            (vec![lane("a", 1), lane("a", 1)], "two lanes"),
            (vec![lane("main", 1)], "another name"),
            (vec![lane("a b", 1)], "letters"),
            (vec![Lane { users: Vec::new(), ..lane("a", 1) }], "needs a user"),
            (vec![Lane { filter: filter.clone(), ..lane("a", 1) }], "either a share or a filter"),
            (vec![Lane { filter, share: None, ..lane("a", 1) }], "is invalid"),
            (Vec::from_iter((0..9).map(|at| lane(&at.to_string(), 1))), "at most 8"),
        ] {
            let error = Lanes::new(lanes).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
