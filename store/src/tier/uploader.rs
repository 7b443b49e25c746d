//! Shared parts of the writer's steps: its state, its errors, and the requests that guard its writes.

use std::collections::{HashMap, HashSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::queue::QueueRef;
use crate::tier::manifest::{Entry, Fence, Manifest, Version, epoch_name};
use crate::tier::object::Index;
use crate::tier::remote::RemoteError;
use crate::tier::state::Tier;

/// The initial delay before a retry. It doubles after each failure.
pub(super) const RETRY: Duration = Duration::from_millis(100);

/// The state of the upload thread between two steps.
#[derive(Debug)]
pub(super) struct Uploader {
    pub(super) fence: Fence,
    pub(super) term: u64,
    /// The name and contents of a new epoch object, until the object store has proved that it refuses to overwrite it.
    pub(super) unconfirmed: Option<(String, String)>,
    /// The manifest that is being published.
    pub(super) next: Option<NextManifest>,
    /// Objects that no manifest lists, with the time since which they are unlisted.
    pub(super) garbage: Vec<(String, i64)>,
    pub(super) objects: u64,
    pub(super) listed_ms: i64,
    pub(super) expired_ms: i64,
    pub(super) followed_ms: i64,
    /// On a replica: the newest manifest read, and the time of the last listing.
    pub(super) followed: Option<(Version, i64)>,
    pub(super) retry: Duration,
    /// Pairs of a log end position and the oldest position that the broker needed at that time to rebuild its state.
    pub(super) needs: Vec<(u64, u64)>,
    /// The positions of the objects to rewrite without their expired or deleted messages.
    pub(super) to_rewrite: Vec<u64>,
    pub(super) purge: Purge,
    /// The queues in the last uploaded list of end offsets. `new_queues_ms` is the time of the last check for new queues.
    pub(super) with_ends: HashSet<QueueRef>,
    pub(super) new_queues_ms: i64,
    pub(super) ends_name: Option<String>,
    /// `None` until the object store has been read in this epoch.
    pub(super) kept: Option<KeptCopies>,
}

/// The copies of kept files in the object store.
#[derive(Debug)]
pub(super) struct KeptCopies {
    /// The objects, by the position and the checksum of their files.
    pub(super) files: HashMap<(u64, u32), Entry>,
    /// The version of their newest manifest.
    pub(super) version: Option<Version>,
    /// The contents of that manifest, or `None` if a new one is needed in any case.
    pub(super) published: Option<Manifest>,
}

/// The removal of deleted topics from objects that also contain live messages.
#[derive(Debug, Default)]
pub(super) struct Purge {
    /// The purge covers the deletions before this log position.
    pub(super) before: u64,
    pub(super) begun_ms: i64,
    /// The end of the last affected object that a restore still needs unchanged.
    pub(super) needed_end: Option<u64>,
}

/// A manifest that is about to be published.
#[derive(Debug)]
pub(super) struct NextManifest {
    pub(super) manifest: Manifest,
    /// The object that this manifest adds or replaces.
    pub(super) new: Option<(Entry, Arc<Index>)>,
}

/// The error of a writer step.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("{0}")]
    Remote(#[from] RemoteError),
    #[error("{0}")]
    Io(#[from] io::Error),
    /// The step failed in a way that an immediate retry would not fix.
    #[error("{0}")]
    Refused(String),
    /// The writer's epoch object is missing, as after an unmount. Data written now would be hidden by the next mount.
    #[error(
        "the objects that this broker wrote are missing from the object store; mount its volume again, or restore \
         the objects"
    )]
    EpochMissing,
    #[error(
        "the object store overwrote an object despite the condition that forbids this (If-None-Match, or the \
         vendor's header), so it cannot prevent two concurrent writers. Upgrade the server, use an OSS or COS \
         bucket without versioning, or set objectStoreForbidOverwriteHeader to the header that the server \
         supports (`none` for a broker without replicas)"
    )]
    Overwrites,
}

impl Uploader {
    pub(super) fn new() -> Uploader {
        Uploader {
            fence: Fence::new(),
            term: 0,
            unconfirmed: None,
            next: None,
            garbage: Vec::new(),
            objects: 0,
            listed_ms: 0,
            expired_ms: 0,
            followed_ms: 0,
            followed: None,
            retry: RETRY,
            needs: Vec::new(),
            to_rewrite: Vec::new(),
            purge: Purge::default(),
            with_ends: HashSet::new(),
            new_queues_ms: 0,
            ends_name: None,
            kept: None,
        }
    }
}

/// Whether a writer has taken this epoch.
pub(super) fn has_epoch(tier: &Tier, epoch: u64) -> Result<bool, RemoteError> {
    match tier.settings.remote.read(&epoch_name(epoch), None) {
        Ok(_) => Ok(true),
        Err(RemoteError::Missing) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Creates an object. An existing object with the same bytes counts as success, because a response may have been lost.
pub(super) fn create(tier: &Tier, name: &str, bytes: &[u8]) -> Result<(), RemoteError> {
    match tier.settings.remote.create(name, bytes) {
        Err(RemoteError::Exists) if *tier.settings.remote.read(name, None)? == *bytes => Ok(()),
        other => other,
    }
}

/// Creates the new epoch object again, to check that the server refuses. Otherwise two writers could get the same epoch.
pub(super) fn confirm_epoch(tier: &Tier, uploader: &mut Uploader) -> Result<(), StepError> {
    let remote = &tier.settings.remote;
    if let Some((name, text)) =
        uploader.unconfirmed.as_ref().filter(|_| remote.creates_exclusively())
    {
        match remote.create(name, text.as_bytes()) {
            Err(RemoteError::Exists) => {}
            Err(error) => return Err(error.into()),
            Ok(()) => return Err(StepError::Overwrites),
        }
    }
    uploader.unconfirmed = None;
    Ok(())
}
