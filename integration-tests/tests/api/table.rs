//! The behavior that all routes share, the sign-in, the files of the console, and the routes of events and flows.

mod console;
mod events;
mod numbers;
mod permissions;
mod sign_in;
mod teams;
mod versions;

use std::io::Write as _;
use std::net::SocketAddr;
use std::process::Stdio;

use integration_tests::cluster::{Standalone, ferromq, wait_until};
use tempfile::TempDir;

use crate::client::Api;

const ROOT: (&str, &str) = ("root", "sesame");
const FIRST_USER: (&str, &str) =
    ("initAuthenticationUser", r#"{"username":"root","password":"sesame"}"#);
const SMALL_LOG: (&str, &str) = ("mappedFileSizeCommitLog", "16777216");

/// Starts a server, and waits until it has read the configuration of its event bridge.
fn start(settings: &[(&str, &str)]) -> (Standalone, Api, TempDir) {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[&[SMALL_LOG], settings].concat()).unwrap();
    let api = Api::new(server.proxy);
    wait_until("the event bridge", || api.as_user(ROOT.0, ROOT.1).get("/v1/buses").status != 503);
    (server, api, data)
}

/// Runs a command as the first user.
fn run(nameserver: SocketAddr, args: &str, input: &str) {
    let mut command = ferromq();
    command.args(args.split(' ')).env("NAMESRV_ADDR", nameserver.to_string());
    command.envs([("FERROMQ_ACCESS_KEY", ROOT.0), ("FERROMQ_SECRET_KEY", ROOT.1)]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{args}: {}", String::from_utf8_lossy(&output.stderr));
}
