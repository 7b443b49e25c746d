//! The global transaction identifiers of MySQL and of MariaDB.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

const UUID_BYTES_MAX: usize = 36;
const TAG_BYTES_MAX: usize = 32;

/// For each origin, which is `UUID` or `UUID:TAG`, the sorted and separate ranges of its numbers, inclusive.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct GtidSet(BTreeMap<String, Vec<(u64, u64)>>);

/// MariaDB's position: for each domain, the server and the number of its last transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Domains(pub BTreeMap<u32, (u32, u64)>);

impl GtidSet {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("`{text}` is not a set of GTIDs");
        let mut set = Self::default();
        for entry in text.split(',').map(str::trim).filter(|entry| !entry.is_empty()) {
            let split = entry.split_once(':').filter(|(uuid, _)| uuid.len() <= UUID_BYTES_MAX);
            let (uuid, parts) = split.ok_or_else(invalid)?;
            let mut origin = uuid.to_owned();
            for part in parts.split(':') {
                if !part.starts_with(|it: char| it.is_ascii_digit()) {
                    if part.len() > TAG_BYTES_MAX {
                        return Err(invalid());
                    }
                    origin = format!("{uuid}:{part}");
                    continue;
                }
                let (first, last) = part.split_once('-').unwrap_or((part, part));
                let number = |text: &str| text.parse::<i64>().map_err(|_| invalid());
                let first = number(first)?;
                let last = number(last)?;
                if first > last {
                    return Err(invalid());
                }
                set.add(&origin, first as u64, last as u64);
            }
        }
        Ok(set)
    }

    pub(crate) fn add(&mut self, origin: &str, mut first: u64, mut last: u64) {
        let ranges = self.0.entry(origin.to_owned()).or_default();
        let start = ranges.partition_point(|(_, to)| to.saturating_add(1) < first);
        let count = ranges[start..].partition_point(|(from, _)| *from <= last.saturating_add(1));
        for (from, to) in ranges.drain(start..start + count) {
            (first, last) = (first.min(from), last.max(to));
        }
        ranges.insert(start, (first, last));
    }

    pub(crate) fn extend(&mut self, other: &Self) {
        for (origin, ranges) in &other.0 {
            ranges.iter().for_each(|(first, last)| self.add(origin, *first, *last));
        }
    }

    pub(crate) fn contains(&self, other: &Self) -> bool {
        other.0.iter().all(|(origin, ranges)| {
            let own = self.0.get(origin).map_or(&[][..], Vec::as_slice);
            ranges.iter().all(|(first, last)| {
                own.get(own.partition_point(|(_, to)| to < last))
                    .is_some_and(|(from, _)| from <= first)
            })
        })
    }

    /// The text of each origin with its ranges.
    pub(crate) fn entries(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|(origin, ranges)| {
            let ranges = ranges.iter().map(|(first, last)| match first == last {
                true => format!(":{first}"),
                false => format!(":{first}-{last}"),
            });
            format!("{origin}{}", ranges.collect::<String>())
        })
    }
}

impl fmt::Display for GtidSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.entries().collect::<Vec<_>>().join(","))
    }
}

impl TryFrom<String> for GtidSet {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text)
    }
}

impl From<GtidSet> for String {
    fn from(set: GtidSet) -> Self {
        set.to_string()
    }
}

impl Domains {
    /// Reads a list such as `0-1-5,1-2-9`, in which a domain can occur several times.
    pub(crate) fn list(text: &str) -> Option<Vec<(u32, (u32, u64))>> {
        let gtid = |text: &str| {
            let (domain, rest) = text.split_once('-')?;
            let (server, number) = rest.split_once('-')?;
            Some((domain.parse().ok()?, (server.parse().ok()?, number.parse().ok()?)))
        };
        text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(gtid).collect()
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(Self(Self::list(text)?.into_iter().collect()))
    }

    pub(crate) fn contains(&self, other: &Self) -> bool {
        other
            .0
            .iter()
            .all(|(domain, (_, number))| self.0.get(domain).is_some_and(|it| it.1 >= *number))
    }
}

impl fmt::Display for Domains {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gtids =
            self.0.iter().map(|(domain, (server, number))| format!("{domain}-{server}-{number}"));
        f.write_str(&gtids.collect::<Vec<_>>().join(","))
    }
}

impl TryFrom<String> for Domains {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        Self::parse(&text).ok_or_else(|| format!("`{text}` is not a list of GTIDs"))
    }
}

impl From<Domains> for String {
    fn from(gtids: Domains) -> Self {
        gtids.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_merge_and_tags_are_separate_origins() {
        let mut set = GtidSet::parse("b:1-3:5:9:blue:1-2,\na:7").unwrap();
        assert_eq!(set.to_string(), "a:7,b:1-3:5:9,b:blue:1-2");
        set.add("b", 4, 4);
        set.extend(&GtidSet::parse("a:1-2,b:blue:3").unwrap());
        assert_eq!(set.to_string(), "a:1-2:7,b:1-5:9,b:blue:1-3");
        let contains = |text| set.contains(&GtidSet::parse(text).unwrap());
        assert!(contains("b:2-5:9") && !contains("b:5-9") && !contains("c:1"));
        assert_eq!(GtidSet::parse("").unwrap().to_string(), "");
        assert!(GtidSet::parse("a:1-x").is_err());
    }

    #[test]
    fn reversed_ranges_and_long_names_are_refused() {
        let long = "a".repeat(37);
        for text in
            ["a:5-1", "a:1--5", format!("{long}:1").as_str(), format!("a:{long}:1").as_str()]
        {
            assert!(GtidSet::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_set_with_many_gaps_is_read_and_merged() {
        let numbers: Vec<String> = (0..50_000).map(|it| (2 * it + 1).to_string()).collect();
        let text = format!("a:{}", numbers.join(":"));
        let mut set = GtidSet::parse(&text).unwrap();
        assert_eq!(set.to_string(), text);
        set.add("a", 4, 99_996);
        assert_eq!(set.to_string(), "a:1:3-99997:99999");
    }
}
