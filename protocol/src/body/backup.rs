//! The bodies of FerroMQ's requests with which `ferromq backup` copies the log of a master.

use serde::{Deserialize, Serialize};

use crate::level::Level;

/// The maximum number of bytes in one [`BackupRead`].
pub const READ_BYTES_MAX: u64 = 4 << 20;

/// The body of `BeginBackup`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupBegin {
    /// Whether the session includes [`BackupPart::UsersKey`].
    pub users_key: bool,
    /// Whether the command copies kept files. A broker that has some refuses a command that does not.
    pub kept: bool,
    /// The highest cluster level that the command supports.
    pub level: Level,
}

/// The reply to `BeginBackup`: the log as it was at that moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct BackupSession {
    pub session: u64,
    pub cluster: String,
    pub broker: String,
    /// The position and size of each log file, oldest first.
    pub files: Vec<(u64, u64)>,
    /// The end of the log.
    pub end: u64,
    /// The broker's time, which is not earlier than the store time of any record before `end`.
    pub time_ms: i64,
    /// These files contain the whole state for every time from this one on. It is 0 if no file was ever deleted.
    pub complete_ms: i64,
    /// Whether the session includes [`BackupPart::Kept`].
    pub has_kept: bool,
    /// The cluster level of the log up to `end`.
    pub level: Level,
    /// The id of the key that encrypts the secrets of users. It is empty if the broker has no users.
    pub users_key_id: String,
    /// The file of that key on the broker's machine.
    pub users_key_file: String,
    /// That key, sealed with the cluster credentials. It is empty if the broker has none.
    pub sealed_users_key: String,
}

/// The data that a session offers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BackupPart {
    Log,
    /// The queue offsets that the log does not contain.
    Offsets,
    /// The manifest of tiered storage, reduced to the objects that precede the first log file.
    Archive,
    /// An object of that manifest, by name.
    ArchivedObject(String),
    /// The manifest of the kept files that precede the first log file.
    Kept,
    /// A file of that manifest, by name.
    KeptFile(String),
    /// The key that encrypts the secrets of users. It is empty if the broker has no users, and from cluster level 2 on.
    UsersKey,
}

/// The body of `ReadBackup`. The reply is shorter than `bytes` at the end of the part, or of a log file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupRead {
    pub session: u64,
    pub part: BackupPart,
    pub position: u64,
    pub bytes: u64,
    /// The session no longer needs the log before this position, so retention may delete it.
    pub keep_from: u64,
}

/// The body of `EndBackup`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupEnd {
    pub session: u64,
}
