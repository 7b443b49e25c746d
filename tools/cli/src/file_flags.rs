//! The flags that name files: `-f FILE` is read, and `--out PATH` is written.
//!
//! Earlier releases took these files as arguments, which remain valid.

use std::path::{Path, PathBuf};

/// The file that a command reads.
#[derive(Debug, Clone, clap::Args)]
pub struct InputFile {
    /// File to read
    #[arg(short, long, value_name = "FILE", required_unless_present = "input_argument")]
    file: Option<PathBuf>,
    #[arg(hide = true, value_name = "FILE", conflicts_with = "file")]
    input_argument: Option<PathBuf>,
}

impl InputFile {
    pub fn path(&self) -> &Path {
        let path = self.file.as_deref().or(self.input_argument.as_deref());
        path.expect("the parser requires the flag or the argument")
    }
}

/// The file that a command writes instead of standard output.
#[derive(Debug, Clone, clap::Args)]
pub struct OutputFile {
    /// File to write [default: standard output]
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[arg(hide = true, value_name = "FILE", conflicts_with = "out")]
    output_argument: Option<PathBuf>,
}

impl OutputFile {
    pub fn path(&self) -> Option<&Path> {
        self.out.as_deref().or(self.output_argument.as_deref())
    }
}

/// The folder into which a command writes files.
#[derive(Debug, Clone, clap::Args)]
pub struct OutputFolder {
    /// Folder for the files; it is created if it does not exist
    #[arg(long, value_name = "DIR", required_unless_present = "output_argument")]
    out: Option<PathBuf>,
    #[arg(hide = true, value_name = "DIR", conflicts_with = "out")]
    output_argument: Option<PathBuf>,
}

impl OutputFolder {
    pub fn path(&self) -> &Path {
        let path = self.out.as_deref().or(self.output_argument.as_deref());
        path.expect("the parser requires the flag or the argument")
    }
}
