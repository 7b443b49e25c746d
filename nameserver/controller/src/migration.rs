//! Finds the log that a controller of an earlier release has written.

use std::path::Path;

use crate::raft::Members;

/// The keys with which a lone controller continues the log in `default_lone`, unless it has one in its own `folder`.
/// Earlier releases ignored the path and the id in a file, and always wrote to that place.
pub(crate) fn keys_of_lone_log(
    members: &Members,
    folder: &Path,
    default_lone: &Path,
) -> Option<[(&'static str, String); 3]> {
    let is_lone = !members.is_jraft && members.all.len() == 1;
    if !is_lone || folder.exists() || !default_lone.exists() {
        return None;
    }

    Some([
        ("controllerDLegerPeers", format!("n0-{}", members.all[&members.own])),
        ("controllerDLegerSelfId", "n0".to_owned()),
        ("controllerStorePath", default_lone.parent()?.display().to_string()),
    ])
}
