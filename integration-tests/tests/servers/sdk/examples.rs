//! Runs every example of the SDK against a server with a certificate of its own.
//!
//! The examples are compiled into this test program, which starts itself once for each of them.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, anyhow, ensure};
use integration_tests::cluster::{Process, Standalone, ferromq, workspace};
use rustix::process::{Pid, Signal, kill_process};

#[path = "../../../../client/sdk/examples"]
#[allow(unreachable_pub, reason = "each file is also a program")]
mod programs {
    pub mod credentials;
    pub mod lite_topics;
    pub mod producer;
    pub mod push_consumer;
    pub mod simple_consumer;
    pub mod stream;
    pub mod traces;
    pub mod transaction;
}

type Main = fn() -> Result<(), Box<dyn Error>>;

/// The examples in the order in which they run, the start of a line that each prints, and whether it runs until Ctrl-C.
const EXAMPLES: [(&str, Main, &str, bool); 8] = [
    ("producer", programs::producer::main, "stored ", false),
    ("credentials", programs::credentials::main, "stored ", false),
    ("push_consumer", programs::push_consumer::main, "received order", true),
    ("stream", programs::stream::main, "received order", true),
    ("simple_consumer", programs::simple_consumer::main, "received order", false),
    ("transaction", programs::transaction::main, "committed order-4711", false),
    ("lite_topics", programs::lite_topics::main, "received hello, session-17", false),
    ("traces", programs::traces::main, "processed in trace ", false),
];

/// In a child process, this variable names the example to run.
const EXAMPLE: &str = "FERROMQ_SDK_EXAMPLE";

#[test]
fn every_example_runs_and_verifies_the_server() -> Result<()> {
    if let Ok(name) = std::env::var(EXAMPLE) {
        let (_, main, ..) = EXAMPLES.iter().find(|it| it.0 == name).context("no such example")?;
        return main().map_err(|error| anyhow!("{error}"));
    }
    let sources = workspace().join("client/sdk/examples");
    let files: BTreeSet<_> = std::fs::read_dir(&sources)?.flatten().map(|it| it.path()).collect();
    assert_eq!(files, EXAMPLES.map(|it| sources.join(format!("{}.rs", it.0))).into());

    let folder = tempfile::tempdir()?;
    let server = start_server(folder.path())?;
    for (name, _, expected, until_interrupted) in EXAMPLES {
        let source = std::fs::read_to_string(sources.join(format!("{name}.rs")))?;
        let is_open = source.contains(".insecure()") || source.contains(".plaintext()");
        ensure!(!is_open, "{name} does not verify the server");
        let mut example = start_example(name, &server, folder.path())?;
        let rest = example.line(|line| Some(line.split_once(expected)?.1.to_owned()))?;
        if until_interrupted {
            interrupt(&example)?;
        }
        ensure!(example.ended()?.success(), "{name}: {}", example.said());
        ensure!(name != "traces" || example.said().contains(&format!("sent in trace {rest}")));
    }
    Ok(())
}

fn start_server(folder: &Path) -> Result<Standalone> {
    for name in ["localhost", "client"] {
        let made = rcgen::generate_simple_self_signed([name.to_owned()])?;
        std::fs::write(folder.join(name), made.cert.pem() + &made.signing_key.serialize_pem())?;
    }
    std::fs::write(folder.join("secret"), "sesame\n")?;
    let pem = folder.join("localhost").display().to_string();
    let settings = [("tls.server.certPath", &*pem), ("tls.server.keyPath", &*pem)];
    let server = Standalone::start(&folder.join("data"), &settings)?;
    for line in [
        "topic create orders",
        "topic create checkouts",
        "topic create payments --kind transaction",
        "topic create chats --kind lite",
        "group create agents --attribute lite.bind.topic=chats",
        "group create warehouse",
        "group create billing",
        "group create auditors",
        "group create shipping",
    ] {
        let nameserver = server.nameserver.to_string();
        let output = ferromq().args(line.split(' ')).args(["-n", &nameserver]).output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
    }
    Ok(server)
}

fn start_example(name: &str, server: &Standalone, folder: &Path) -> Result<Process> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["every_example_runs", "--nocapture"]).env(EXAMPLE, name);
    command.env("FERROMQ_PROXY", format!("localhost:{}", server.proxy.port()));
    for (variable, file) in [
        ("SSL_CERT_FILE", "localhost"),
        ("FERROMQ_TLS_CERT", "client"),
        ("FERROMQ_TLS_KEY", "client"),
        ("FERROMQ_SECRET_FILE", "secret"),
    ] {
        command.env(variable, folder.join(file));
    }
    Process::start(command)
}

/// Sends Ctrl-C. On Linux, it first waits until the process handles that signal.
fn interrupt(process: &Process) -> Result<()> {
    #[cfg(target_os = "linux")]
    integration_tests::cluster::until("a handler for Ctrl-C", || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).ok()?;
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?;
        let caught = u64::from_str_radix(caught.trim(), 16).ok()?;
        (caught & (1 << (Signal::INT.as_raw() - 1)) != 0).then_some(())
    })?;
    let id = Pid::from_raw(process.id().cast_signed()).context("no process id")?;
    Ok(kill_process(id, Signal::INT)?)
}
