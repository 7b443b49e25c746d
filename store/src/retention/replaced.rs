//! Deletes the previous log of a replica when the new one needs its space.

use std::path::Path;

use tracing::warn;

use crate::config::Config;

/// This empty file marks a replaced folder whose records the master had too. Any other may have the only copy of a
/// message, and stays.
pub const OUTDATED: &str = "outdated";

/// Returns whether it has deleted anything.
pub(crate) fn delete_outdated(config: &Config, kept: &Path) -> bool {
    let mut has_deleted = false;
    for folder in
        [config.commit_log.as_path(), kept].map(|folder| folder.with_extension("replaced"))
    {
        if folder.join(OUTDATED).exists() {
            let path = folder.display();
            match std::fs::remove_dir_all(&folder) {
                Ok(()) => {
                    warn!(%path, "deleted an outdated copy of the log, because the disk is nearly full");
                    has_deleted = true;
                }
                Err(error) => warn!(%path, %error, "cannot delete an outdated copy of the log"),
            }
        }
    }
    has_deleted
}
