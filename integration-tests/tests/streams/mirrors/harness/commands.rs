//! Runs `ferromq` commands against a site.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use integration_tests::cluster::{PATIENCE, ferromq};
use remoting::clock;
use serde_json::{Value, json};

use super::Site;

const WITH_PROXY: &[&str] =
    &["mirror", "flow", "apply", "event", "connector", "export", "doctor", "rule", "schema"];

/// The standard output and the standard error of a command.
pub(crate) fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

impl Site {
    /// A command whose arguments are separated by spaces.
    pub(crate) fn command(&self, line: &str) -> Command {
        let mut command = ferromq();
        command.args(line.split(' ')).env("FERROMQ_CONTEXTS", "/nonexistent");
        command.env("NAMESRV_ADDR", self.nameserver.to_string());
        if WITH_PROXY.contains(&line.split(' ').next().unwrap()) {
            command.args(["--proxy", &self.proxy().to_string()]);
        }
        if let Some(user) = &self.user {
            command.env("FERROMQ_ACCESS_KEY", &user.access_key);
            command.env("FERROMQ_SECRET_KEY", user.secret.reveal());
        }
        command
    }

    pub(crate) fn run(&self, line: &str, input: &str) -> Output {
        let mut command = self.command(line);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        std::thread::scope(|scope| {
            // The command may end without reading its input.
            scope.spawn(move || stdin.write_all(input.as_bytes()).is_ok());
            child.wait_with_output().unwrap()
        })
    }

    /// Runs a command that must succeed, and returns its standard output.
    #[track_caller]
    pub(crate) fn ok(&self, line: &str, input: &str) -> String {
        let output = self.run(line, input);
        assert!(output.status.success(), "{line}: {}", printed(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command that must fail with all of these texts.
    #[track_caller]
    pub(crate) fn fails(&self, line: &str, input: &str, expected: &[&str]) {
        let output = self.run(line, input);
        let text = printed(&output);
        let has_all = expected.iter().all(|part| text.contains(part));
        assert!(!output.status.success() && has_all, "{line}: expected {expected:?} in: {text}");
    }

    #[track_caller]
    pub(crate) fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.ok(&format!("{line} -o json"), "")).unwrap()
    }

    /// Applies a YAML text or a JSON value.
    #[track_caller]
    pub(crate) fn apply(&self, file: impl ToString) -> String {
        self.ok("apply -f -", &file.to_string())
    }

    /// Stores the credentials of another site, which [`Site::remote`] refers to.
    #[track_caller]
    pub(crate) fn connect_to(&self, other: &Site) {
        self.apply(json!({"connections": [other.connection()]}));
    }

    /// Saves a mirror at this site. `fields` are the other fields of the definition, such as `topics`.
    #[track_caller]
    pub(crate) fn mirror(&self, name: &str, from: Value, to: Value, mut fields: Value) -> String {
        (fields["name"], fields["from"], fields["to"]) = (json!(name), from, to);
        self.apply(json!({"mirrors": [fields]}))
    }

    /// The field `status` of `mirror show`.
    #[track_caller]
    pub(crate) fn status(&self, mirror: &str) -> Value {
        self.json(&format!("mirror show {mirror}"))["status"].take()
    }

    /// Waits until the status of a mirror fulfils a condition, and returns it.
    #[track_caller]
    pub(crate) fn wait_for_status(&self, mirror: &str, holds: impl Fn(&Value) -> bool) -> Value {
        let started = clock::instant();
        loop {
            let output = self.run(&format!("mirror show {mirror} -o json"), "");
            let mut shown: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            if !shown["status"].is_null() && holds(&shown["status"]) {
                return shown["status"].take();
            }
            assert!(started.elapsed() < 2 * PATIENCE, "timed out: {}", printed(&output));
            super::pause(started.elapsed());
        }
    }
}
