//! Repeats a failed start of third-party software. Tests and their cases are never repeated.

use anyhow::{Context, Result};

/// Calls `launch`, and calls it once more if it fails.
///
/// `launch` must only start the software and wait until it is ready. It must not check FerroMQ's
/// behavior or data, because the second call would hide a race.
pub fn start<T>(name: &str, mut launch: impl FnMut() -> Result<T>) -> Result<T> {
    let error = match launch() {
        Ok(started) => return Ok(started),
        Err(error) => error,
    };

    // `.ci/run` lists the lines with this prefix at its end.
    #[expect(clippy::print_stderr, reason = "a repeated start must be visible")]
    {
        eprintln!("REPEATED the start of {name}: {error:#}");
    }
    launch().with_context(|| format!("{name} failed to start twice"))
}
