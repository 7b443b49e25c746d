//! The progress display, the exit statuses and the texts that the commands of `ferromq backup` share.

use ::backup::Observer;
use anyhow::Result;
use cli::failure::Failure;
use cli::notice;
use cli::output::Format;
use cli::progress::Progress;
use serde_json::json;

/// Shows the progress of an operation in MiB, and its warnings.
struct Terminal(Progress);

impl Observer for Terminal {
    fn step(&self, label: &str) {
        self.0.label(label);
    }

    fn bytes(&self, done: u64, total: u64) {
        self.0.set(done >> 20, Some(total.div_ceil(1 << 20)));
    }

    fn warn(&self, warning: &str) {
        notice(&format!("warning: {warning}"));
    }
}

/// Runs an operation on a thread outside the runtime of the command line, and reports its progress.
pub(super) fn observed<T: Send>(
    operation: impl FnOnce(&dyn Observer) -> Result<T, ::backup::Error> + Send,
) -> Result<T> {
    let terminal = Terminal(Progress::start("reading the list of backups"));
    let result = std::thread::scope(|threads| threads.spawn(|| operation(&terminal)).join());
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map_err(with_status)
}

/// Converts an error to the failure that has its exit status.
pub(super) fn with_status(error: ::backup::Error) -> anyhow::Error {
    use ::backup::Error::{Cluster, Invalid, NotFound};
    match error {
        Invalid(text) => Failure::Wrong(text).into(),
        NotFound(text) => Failure::NotFound(text).into(),
        Cluster(error) => Failure::Admin(error).into(),
        error => error.into(),
    }
}

pub(super) fn size_cell(bytes: u64, output: Format) -> serde_json::Value {
    if output.is_for_people() { json!(size(bytes)) } else { json!(bytes) }
}

pub(super) fn size(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, bits)| bytes >> bits > 0) {
        Some((unit, bits)) => format!("{:.1} {unit}", bytes as f64 / (1_u64 << bits) as f64),
        None => format!("{bytes} bytes"),
    }
}
