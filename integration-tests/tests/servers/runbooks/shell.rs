//! A standalone server, and a shell in which `ferromq` finds it.

use std::process::Command;

use integration_tests::cluster::{self, Process, Standalone, wait_until};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) struct Shell {
    pub(crate) server: Standalone,
    pub(crate) folder: TempDir,
}

impl Shell {
    pub(crate) fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let program = cluster::ferromq().get_program().to_owned();
        std::os::unix::fs::symlink(program, folder.path().join("ferromq")).unwrap();
        let shell = Self { server: start_server(&folder), folder };
        shell.wait_for("ferromq cluster broker list", "broker-a");
        shell
    }

    pub(crate) fn restart(&mut self) {
        self.server.process.kill();
        self.server.process.ended().unwrap();
        self.server = start_server(&self.folder);
        self.wait_for("ferromq cluster broker list", "broker-a");
    }

    fn command(&self, script: &str) -> Command {
        let mut command = Command::new("sh");
        let folder = self.folder.path();
        command.args(["-ec", script]).current_dir(folder);
        command.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH").unwrap()));
        command.env("NAMESRV_ADDR", self.server.nameserver.to_string());
        command.env("FERROMQ_CONTEXTS", folder.join("contexts.toml"));
        command.env("FERROMQ_PROGRESS", "false");
        command
    }

    /// Whether a script succeeds, with its standard output and its standard error.
    pub(crate) fn run(&self, script: &str) -> (bool, String, String) {
        let output = self.command(script).output().unwrap();
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.success(), text(&output.stdout), text(&output.stderr))
    }

    #[track_caller]
    pub(crate) fn ok(&self, script: &str) -> String {
        let (is_ok, out, err) = self.run(script);
        assert!(is_ok, "{script}\n{out}{err}");
        out
    }

    #[track_caller]
    pub(crate) fn fails(&self, script: &str, words: &str) {
        let (is_ok, out, err) = self.run(script);
        assert!(!is_ok && err.contains(words), "{script}\n{out}{err}");
    }

    /// The first row that a command prints as JSON, or null.
    #[track_caller]
    pub(crate) fn row(&self, command: &str) -> Value {
        serde_json::from_str::<Value>(&self.ok(&format!("{command} -o json"))).unwrap()[0].clone()
    }

    pub(crate) fn wait_for(&self, script: &str, words: &str) {
        wait_until(script, || self.run(script).1.contains(words));
    }

    pub(crate) fn spawn(&self, command: &str) -> Process {
        Process::start(self.command(&format!("exec {command}"))).unwrap()
    }
}

fn start_server(folder: &TempDir) -> Standalone {
    let settings = [("mappedFileSizeCommitLog", "16777216")];
    Standalone::start(&folder.path().join("data"), &settings).unwrap()
}
