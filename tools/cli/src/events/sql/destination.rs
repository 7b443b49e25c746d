//! The place to which a result is written. A file gets its name only when it is complete.

use std::fs::File;
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};

use crate::printable::Printable;
use crate::progress::Stdout;

const BUFFER_BYTES: usize = 256 << 10;

pub(super) struct Destination {
    out: BufWriter<Box<dyn Write + Send>>,
    partial: Option<PartialFile>,
}

/// A temporary file, which is removed unless it has been renamed.
struct PartialFile {
    file: File,
    temporary: PathBuf,
    path: PathBuf,
}

impl Destination {
    pub(super) fn open(path: Option<&Path>) -> Result<Self> {
        let context =
            || format!("cannot write {}", path.unwrap_or_else(|| Path::new("-")).display());
        let (out, partial): (Box<dyn Write + Send>, _) = match path {
            None if io::stdout().is_terminal() => (Box::new(Printable(Stdout)), None),
            None => (Box::new(Stdout), None),
            // A pipe or a device must not be replaced.
            Some(path) if path.metadata().is_ok_and(|it| !it.is_file()) => {
                (Box::new(File::options().write(true).open(path).with_context(context)?), None)
            }
            Some(path) => {
                let partial = PartialFile::create(path).with_context(context)?;
                (Box::new(partial.file.try_clone()?), Some(partial))
            }
        };
        Ok(Self { out: BufWriter::with_capacity(BUFFER_BYTES, out), partial })
    }

    pub(super) fn is_file(&self) -> bool {
        self.partial.is_some()
    }

    /// The folder for other temporary files.
    pub(super) fn folder(&self) -> PathBuf {
        let folder = self.partial.as_ref().and_then(|it| it.temporary.parent());
        folder.map_or_else(std::env::temp_dir, Path::to_owned)
    }

    pub(super) fn finish(mut self) -> Result<()> {
        self.out.flush()?;
        let Some(PartialFile { file, temporary, path }) = &self.partial else { return Ok(()) };
        machine::atomic_file::replace_with(file, temporary, path)
            .with_context(|| format!("cannot write {}", path.display()))
    }
}

impl Write for Destination {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

impl PartialFile {
    fn create(path: &Path) -> io::Result<Self> {
        // A symbolic link keeps pointing to the file.
        let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        // If the process is killed, this name does not match a pattern such as `*.csv`.
        let temporary = path.with_file_name(format!(".{name:.50}.{}.partial", std::process::id()));
        let partial = Self { file: File::create_new(&temporary)?, temporary, path };
        if let Ok(replaced) = partial.path.metadata() {
            partial.file.set_permissions(replaced.permissions())?;
        }
        Ok(partial)
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // After the rename, there is no such file.
        let _ = std::fs::remove_file(&self.temporary);
    }
}
