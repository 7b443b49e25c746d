//! Runs the Rust program of the tutorial.
//!
//! A copy of it is compiled into this test program, which starts itself to capture the output.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use integration_tests::cluster::{Process, Standalone, ferromq};

#[allow(clippy::print_stdout, reason = "an example prints its results")]
mod program;

/// In the child process, this variable has the address of the proxy.
const PROXY: &str = "FERROMQ_TUTORIAL_PROXY";

fn proxy() -> String {
    std::env::var(PROXY).unwrap()
}

#[test]
fn the_copy_is_the_program_of_the_page() -> Result<()> {
    let page = include_str!("../../../../docs/start/tutorial.md");
    let (_, rest) = page.split_once("```rust,no_run\n").context("the page has no program")?;
    let (shown, _) = rest.split_once("```").context("the block does not end")?;

    let copy = include_str!("tutorial/program.rs")
        .replace("&super::proxy()", "\"127.0.0.1:8081\"")
        .replace("pub(super) ", "");
    ensure!(copy.ends_with(shown), "tutorial/program.rs differs from the page");
    Ok(())
}

#[test]
fn the_program_of_the_tutorial_receives_its_message() -> Result<()> {
    if std::env::var_os(PROXY).is_some() {
        return Ok(program::main()?);
    }

    let folder = tempfile::tempdir()?;
    let server = Standalone::start(folder.path(), &[])?;
    let nameserver = server.nameserver.to_string();
    for line in ["topic create orders", "group create billing"] {
        let output = ferromq().args(line.split(' ')).args(["-n", &nameserver]).output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
    }

    let mut command = Command::new(std::env::current_exe()?);
    command.args(["the_program_of_the_tutorial_receives", "--nocapture"]);
    command.env(PROXY, server.proxy.to_string());
    let mut child = Process::start(command)?;
    child.line(|line| line.contains("received three socks").then_some(()))?;
    ensure!(child.ended()?.success(), "{}", child.said());
    Ok(())
}
