//! Shifts the wall clock of a process with libfaketime.

use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cluster;

/// Makes the process load libfaketime. The caller gives the shift in `FAKETIME`, or names a file
/// with it in `FAKETIME_TIMESTAMP_FILE`.
pub fn preload(command: &mut Command) -> Result<&mut Command> {
    let folders = std::fs::read_dir("/usr/lib")?.flatten();
    let mut libraries = folders.map(|it| it.path().join("faketime/libfaketimeMT.so.1"));
    let library = libraries.find(|it| it.exists()).context("install the package libfaketime")?;

    // A static program ignores the library, and would run with the real clock.
    let linked = Command::new("ldd").arg(cluster::ferromq().get_program()).output()?;
    ensure!(
        !String::from_utf8_lossy(&linked.stdout).contains("statically linked"),
        "libfaketime cannot shift the clock of a static program; name another build in CARGO_BIN_EXE_ferromq"
    );

    Ok(command.env("LD_PRELOAD", library).env("FAKETIME_DONT_FAKE_MONOTONIC", "1"))
}
