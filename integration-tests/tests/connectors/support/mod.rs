//! The tools that the tests of all connectors share.

mod certificates;
mod changes;
mod cluster;
mod daemon;
pub(crate) mod manual;
mod profile;
mod relay;

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use integration_tests::cluster::{Observation, PATIENCE, workspace};
pub(crate) use integration_tests::shell::printed;
use remoting::clock;

pub(crate) use self::certificates::certificates;
pub(crate) use self::changes::send_changes;
pub(crate) use self::cluster::Cluster;
pub(crate) use self::daemon::{Daemon, Folder, free_port};
pub(crate) use self::profile::profiled;
pub(crate) use self::relay::Relay;

/// Whether the tests use their large sizes.
pub(crate) fn is_whole() -> bool {
    match std::env::var("FERROMQ_CONNECTORS").as_deref() {
        Ok("whole") => true,
        Ok(other) => panic!("FERROMQ_CONNECTORS is `{other}`; the only value is `whole`"),
        Err(_) => false,
    }
}

/// A path in the folder into which `integration-tests/connectors/install` puts programs.
#[track_caller]
pub(crate) fn installed(path: &str) -> PathBuf {
    let path = workspace().join("integration-tests/connectors/target").join(path);
    assert!(
        path.exists(),
        "{} is missing; run integration-tests/connectors/install",
        path.display()
    );
    path
}

/// Runs a program with this standard input. It must succeed. Returns its standard output.
#[track_caller]
pub(crate) fn run(command: &mut Command, input: impl AsRef<[u8]>) -> String {
    let output = try_run(command, input);
    assert!(output.status.success(), "{command:?}: {}", printed(&output));
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a program that may fail, or whose output is binary.
#[track_caller]
pub(crate) fn try_run(command: &mut Command, input: impl AsRef<[u8]>) -> Output {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap_or_else(|error| {
        panic!("cannot start {command:?}: {error}; run integration-tests/connectors/install")
    });
    let mut stdin = child.stdin.take().unwrap();
    let input = input.as_ref();
    std::thread::scope(|scope| {
        // The program may end without reading its input.
        scope.spawn(move || stdin.write_all(input).is_ok());
        child.wait_with_output().unwrap()
    })
}

/// Polls `check`, which returns a `bool` or an `Option`, until its condition holds.
#[track_caller]
pub(crate) fn wait<O: Observation>(what: &str, check: impl FnMut() -> O) -> O::Value {
    try_wait(check).unwrap_or_else(|| panic!("timed out: {what}"))
}

/// Like [`wait`], but returns `None` at the time limit. The pauses grow, because most checks start a program.
pub(crate) fn try_wait<O: Observation>(mut check: impl FnMut() -> O) -> Option<O::Value> {
    const PAUSE_MAX: Duration = Duration::from_millis(400);
    let seconds = std::env::var("FERROMQ_CONNECTOR_PATIENCE");
    let limit = seconds.map_or(3 * PATIENCE, |text| Duration::from_secs(text.parse().unwrap()));
    let started = clock::instant();
    let mut pause = Duration::from_millis(25);
    loop {
        let value = check().value();
        if value.is_some() || started.elapsed() >= limit {
            return value;
        }
        std::thread::sleep(pause);
        pause = (pause * 3 / 2).min(PAUSE_MAX);
    }
}
