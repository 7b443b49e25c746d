//! The stored formats of a backup. `docs/internals/storage-format.md` describes them, and `golden/` has examples that must stay readable.

use std::fmt;

use protocol::level::Level;
use serde::{Deserialize, Serialize};

use crate::keys::NeededKey;

const MAGIC: &str = "ferromq-backup";

/// The format of a backup follows the cluster level of its logs, so a release refuses a log that it would misread. Format
/// 1 needs no conversion: it is format 2 without the optional fields of kept files.
fn format_of(level: Level) -> u32 {
    level.0 + 1
}

/// One backup of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Manifest {
    pub id: String,
    /// The bytes that this backup added to the location.
    pub new_bytes: u64,
    pub groups: Vec<Group>,
}

/// The copy of one broker group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Group {
    pub cluster: String,
    pub broker: String,
    #[serde(default, skip_serializing_if = "Level::is_first")]
    pub level: Level,
    /// The master's time when the backup began.
    pub time_ms: i64,
    /// The earliest time whose whole state is in this copy of the log.
    pub complete_ms: i64,
    /// The range of the log.
    pub start: u64,
    pub end: u64,
    /// The size of the log, the kept files and the archived objects.
    pub bytes: u64,
    /// The size of the kept files.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub kept_bytes: u64,
    /// The earlier backup whose log this one continues without a gap.
    pub parent: Option<String>,
    /// When the command sent the request that began the copy, and when it had the answer, by its own clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) request_ms: Option<(i64, i64)>,
    /// The periods whose records a failover or a restore has removed from this log, each from its first time to before
    /// its second.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) gaps_ms: Vec<(i64, i64)>,
    /// One `LogFile` for each file of the log.
    pub(crate) log: Vec<Object>,
    /// One `ArchivedFile` for each object of `archive`.
    pub(crate) archived: Vec<Object>,
    /// The parts of tiered storage's manifest.
    pub(crate) archive: Vec<Object>,
    /// One `ArchivedFile` for each file of `kept`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) kept_files: Vec<Object>,
    /// The parts of the manifest of the kept files, if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) kept: Vec<Object>,
    /// The parts of the list of queue offsets.
    pub(crate) offsets: Vec<Object>,
    /// The key of the users' secrets. It is empty, except in a backup that has no `keys`.
    pub(crate) users_key: Vec<Object>,
    /// The keys that a restore needs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<NeededKey>,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Where a broker has the messages of its deleted log files. Both places have the same formats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tier {
    Kept,
    Remote,
}

impl Tier {
    pub(crate) const ALL: [Self; 2] = [Self::Kept, Self::Remote];

    /// Describes a file of this place.
    pub(crate) fn describe(self, name: &str) -> String {
        match self {
            Self::Kept => format!("the kept file {name}"),
            Self::Remote => format!("{name} of tiered storage"),
        }
    }
}

/// A reference to an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Object {
    pub(crate) sha256: Digest,
    pub(crate) bytes: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogFile {
    pub(crate) position: u64,
    pub(crate) size: u64,
    pub(crate) pieces: Vec<Piece>,
}

/// Consecutive bytes of a log file. They are whole records, unless the log is damaged there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Piece {
    pub(crate) position: u64,
    pub(crate) object: Object,
    /// The earliest store time of its records, if it has any.
    pub(crate) oldest_ms: Option<i64>,
    /// Whether the rest of the file is padding.
    pub(crate) closes: bool,
    pub(crate) damaged: bool,
}

/// An object of tiered storage, or a kept file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ArchivedFile {
    pub(crate) name: String,
    pub(crate) crc32: u32,
    pub(crate) parts: Vec<Object>,
}

impl Manifest {
    /// The latest time to which every group can be restored.
    pub fn time_ms(&self) -> i64 {
        self.groups.iter().map(|group| group.time_ms).min().unwrap_or(0)
    }

    pub fn bytes(&self) -> u64 {
        self.groups.iter().map(|group| group.bytes).sum()
    }

    pub fn group(&self, broker: &str) -> Option<&Group> {
        self.groups.iter().find(|group| group.broker == broker)
    }

    pub fn brokers(&self) -> Vec<&str> {
        self.groups.iter().map(|group| group.broker.as_str()).collect()
    }

    /// How much the times of the copies of the groups can differ; `None` if there is one group. A restore to a time
    /// depends on the clocks of the brokers.
    pub(crate) fn window_ms(&self, is_to_time: bool) -> Option<i64> {
        let spread =
            |times: Vec<i64>| Some(times.iter().max()?.saturating_sub(*times.iter().min()?));
        let of_clocks = spread(self.groups.iter().map(|it| it.time_ms).collect())?;
        let requests = self.groups.iter().filter_map(|it| it.request_ms);
        let window_ms = match spread(requests.flat_map(<[i64; 2]>::from).collect()) {
            Some(of_requests) if is_to_time => of_requests.saturating_add(of_clocks),
            Some(of_requests) => of_requests,
            None => of_clocks,
        };
        (self.groups.len() > 1).then_some(window_ms)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let json = serde_json::to_string_pretty(self).expect("a manifest is plain data") + "\n";
        let version = format_of(self.groups.iter().map(|it| it.level).max().unwrap_or_default());
        format!("{MAGIC} {version} {}\n{json}", Digest::of(json.as_bytes())).into_bytes()
    }

    /// The error completes a sentence about the object.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, String> {
        let text = String::from_utf8_lossy(bytes);
        let (head, json) = text.split_once('\n').unwrap_or((&text, ""));
        let newest = format_of(Level::NEWEST);
        let is_known = |version: &str| version.parse().is_ok_and(|it| (1..=newest).contains(&it));
        match head.split(' ').collect::<Vec<_>>()[..] {
            [MAGIC, version, digest]
                if is_known(version) && digest == Digest::of(json.as_bytes()).to_string() =>
            {
                serde_json::from_str(json).map_err(|error| format!("is malformed: {error}"))
            }
            [MAGIC, version, ..] if is_known(version) => {
                Err("does not match its checksum".to_owned())
            }
            [MAGIC, version, ..] if version.parse::<u32>().is_ok() => Err(format!(
                "has backup format {version}, but this release reads format {newest}; use a newer release"
            )),
            _ => Err("is not the manifest of a backup".to_owned()),
        }
    }
}

impl Group {
    /// Whether the backup contains the key that decrypts the secrets of users.
    pub fn has_users_key(&self) -> bool {
        !self.users_key.is_empty()
    }

    /// One `ArchivedFile` for each file of a place.
    pub(crate) fn lists(&self, tier: Tier) -> &[Object] {
        match tier {
            Tier::Kept => &self.kept_files,
            Tier::Remote => &self.archived,
        }
    }

    /// The objects that the manifest names itself, with a description of each.
    pub(crate) fn roots(&self) -> impl Iterator<Item = (Object, &'static str)> + '_ {
        let lists = [
            (&self.log, "the list of pieces of a log file"),
            (&self.archived, "the list of parts of an object of tiered storage"),
            (&self.archive, "the manifest of tiered storage"),
            (&self.kept_files, "the list of parts of a kept file"),
            (&self.kept, "the manifest of the kept files"),
            (&self.offsets, "the offsets of queues"),
            (&self.users_key, "the key of the users' secrets"),
        ];
        lists.into_iter().flat_map(|(list, what)| list.iter().map(move |object| (*object, what)))
    }
}

impl Piece {
    pub(crate) fn end(&self) -> u64 {
        self.position + self.object.bytes
    }
}

impl Object {
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self { sha256: Digest::of(bytes), bytes: bytes.len() as u64 }
    }
}

/// A SHA-256 hash, which is written in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(crate) struct Digest([u8; 32]);

impl Digest {
    fn of(bytes: &[u8]) -> Self {
        let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
        // Without instructions for SHA-256, hashing is several times slower than copying.
        for step in bytes.chunks(machine::STEP_BYTES / 4) {
            digest.update(step);
            machine::give_way();
        }
        Self(digest.finish().as_ref().try_into().expect("SHA-256 has 32 bytes"))
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let bytes = const_hex::decode_to_array(text).ok()?;
        Some(Self(bytes)).filter(|digest| digest.to_string() == text)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&const_hex::encode(self.0))
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> Self {
        digest.to_string()
    }
}

impl TryFrom<String> for Digest {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Self::parse(&text).ok_or("a hash must have 64 hexadecimal digits")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_manifest_or_a_newer_format_is_refused() {
        let manifest = Manifest { id: "one".to_owned(), new_bytes: 7, groups: Vec::new() };
        let text = String::from_utf8(manifest.encode()).unwrap();
        assert_eq!(Manifest::decode(text.as_bytes()), Ok(manifest));
        for (changed, defect) in [
            (text.replace("one", "two"), "does not match its checksum"),
            (text[..40].to_owned(), "does not match its checksum"),
            (text.replace("backup 2", "backup 4"), "has backup format 4"),
            (String::new(), "is not the manifest"),
        ] {
            assert!(Manifest::decode(changed.as_bytes()).unwrap_err().starts_with(defect));
        }
    }

    #[test]
    fn a_hash_cannot_name_another_file() {
        let digest = Digest::of(b"abc");
        assert!(digest.to_string().starts_with("ba7816bf8f01cfea"));
        assert_eq!(Digest::parse(&digest.to_string()), Some(digest));
        for text in [
            format!("{digest}/../x"),
            format!("0x{digest}"),
            format!("+a{}", "0".repeat(62)),
            "é".repeat(32),
        ] {
            assert_eq!(Digest::parse(&text), None);
        }
    }
}
