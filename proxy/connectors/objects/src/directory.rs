//! Writes files to a local folder, so that each appears completely and survives a power failure.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use connector::Finding;

use crate::files::File;

/// The folder of unfinished files. Readers skip it because of the dot.
const STAGING: &str = ".ferromq-staging";
/// An unfinished file of this age belongs to a process that has crashed.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3600);

#[derive(Debug)]
pub(crate) struct Directory {
    /// The proxy's `eventFileDirectory`.
    pub(crate) base: PathBuf,
    /// The folder of the target's URL, within `base`.
    pub(crate) root: PathBuf,
}

impl Directory {
    /// Creates or replaces the files. It blocks.
    pub(crate) fn write(&self, files: &[File], now_ms: i64) -> io::Result<()> {
        let staging = self.root.join(STAGING);
        fs::create_dir_all(&staging)?;
        remove_abandoned(&staging, UNIX_EPOCH + Duration::from_millis(now_ms.unsigned_abs()))?;
        // An earlier attempt may have created a folder without syncing its parent, so all of them are synced.
        let mut folders =
            BTreeSet::from_iter(self.base.parent().filter(|it| it.is_dir()).map(Path::to_owned));
        for file in files {
            let path = self.root.join(&file.path);
            // The former owner of a task can still be writing the same file.
            let unfinished = staging.join(format!("{:032x}.tmp", rand::random::<u128>()));
            publish(&unfinished, &path, &file.contents).inspect_err(|_| {
                // If this fails too, a later write removes the file.
                let _ = fs::remove_file(&unfinished);
            })?;
            let parents = path.ancestors().skip(1).take_while(|it| it.starts_with(&self.base));
            folders.extend(parents.map(Path::to_owned));
        }
        for folder in folders {
            match fs::File::open(&folder) {
                Ok(folder) => folder.sync_all()?,
                // The proxy need not be allowed to read the folder above its own.
                Err(_) if !folder.starts_with(&self.base) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Examines the deepest existing part of the path. It blocks.
    pub(crate) fn check(&self) -> Option<Finding> {
        let path =
            self.root.ancestors().find(|path| path.exists()).unwrap_or_else(|| Path::new("."));
        let problem = match rustix::fs::access(path, rustix::fs::Access::WRITE_OK) {
            _ if !path.is_dir() => "it is not a folder".to_owned(),
            Ok(()) => return None,
            Err(error) => error.to_string(),
        };
        Some(Finding::error(format!("cannot create files in {}: {problem}", path.display())))
    }
}

fn publish(unfinished: &Path, path: &Path, contents: &[u8]) -> io::Result<()> {
    let mut file = fs::File::create_new(unfinished)?;
    file.write_all(contents)?;
    file.sync_all()?;
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::rename(unfinished, path)
}

fn remove_abandoned(staging: &Path, now: std::time::SystemTime) -> io::Result<()> {
    for entry in fs::read_dir(staging)?.flatten() {
        let modified = entry.metadata().and_then(|it| it.modified());
        if modified.is_ok_and(|at| now.duration_since(at).is_ok_and(|age| age > ABANDONED_AFTER)) {
            // Another proxy may remove the file at the same time.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}
