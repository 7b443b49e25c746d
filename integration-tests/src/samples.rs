//! The measured values in a form for programs. `tools/figures` reads them.

use std::fs::File;
use std::io::Write as _;

use anyhow::{Context, Result};

/// Appends a line with three tab-separated fields to the file that `FERROMQ_SAMPLES` names, if that is set.
pub fn record(measure: &str, side: &str, value: f64) -> Result<()> {
    let Some(path) = std::env::var_os("FERROMQ_SAMPLES") else { return Ok(()) };
    let file = File::options().create(true).append(true).open(path);
    let mut file = file.context("cannot open the file in FERROMQ_SAMPLES")?;
    Ok(writeln!(file, "{measure}\t{side}\t{value}")?)
}
