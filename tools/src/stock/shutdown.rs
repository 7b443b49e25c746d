//! `mqshutdown`: sends SIGTERM to the servers of one role that RocketMQ's commands have started.

use std::fs;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};

use super::arguments::{Arguments, ENABLE_PROXY, IN_CONTAINER};
use super::launch::print;
use super::program::Program;
use crate::log;

/// The argument of each role, its command, and its name in the output.
const ROLES: [(&str, Program, &str); 5] = [
    ("broker", Program::Broker, "mqbroker"),
    ("brokerContainer", Program::Container, "broker container"),
    ("namesrv", Program::Nameserver, "mqnamesrv"),
    ("controller", Program::Controller, "mqcontroller"),
    ("proxy", Program::Proxy, "mqproxy"),
];

pub(super) fn run(words: &[String]) -> ExitCode {
    let role = ROLES.iter().find(|(argument, ..)| words.first().is_some_and(|it| it == argument));
    let Some((_, role, name)) = role else {
        print(&format!("Usage: mqshutdown {}\n", ROLES.map(|(argument, ..)| argument).join(" | ")));
        return ExitCode::FAILURE;
    };
    let mut servers = match processes() {
        Ok(processes) => processes,
        Err(error) => return log::failure(&error),
    };
    servers.retain(|(_, words)| has_role(words, *role));
    if servers.is_empty() {
        print(&format!("No {name} running.\n"));
        return ExitCode::FAILURE;
    }
    let mut status = ExitCode::SUCCESS;
    for (pid, _) in servers {
        let id = pid.as_raw_nonzero();
        print(&format!("The {name}({id}) is running...\n"));
        match kill_process(pid, Signal::TERM).with_context(|| format!("cannot stop process {id}")) {
            Ok(()) => print(&format!("Send shutdown request to {name}({id}) OK\n")),
            Err(error) => status = log::failure(&error),
        }
    }
    status
}

/// Whether a process with this command line serves the role. As in RocketMQ, a broker with a proxy has both roles.
fn has_role(words: &[String], role: Program) -> bool {
    let Some((program, rest)) = Program::of_command_line(words) else { return false };
    let Ok(arguments) = Arguments::parse(program, rest) else { return false };
    let is_local = arguments.value("pm").is_some_and(|mode| mode.eq_ignore_ascii_case("local"));
    match (program, role) {
        _ if arguments.has(IN_CONTAINER) => false,
        (Program::Broker, Program::Proxy) => arguments.has(ENABLE_PROXY),
        (Program::Proxy, Program::Broker) => is_local,
        _ => program == role,
    }
}

/// The id and the command line of each process.
fn processes() -> Result<Vec<(Pid, Vec<String>)>> {
    let pid = |text: &str| Pid::from_raw(text.parse().ok().filter(|id| *id > 0)?);
    if !cfg!(target_os = "linux") {
        let listed = Command::new("ps").args(["-axww", "-o", "pid=,command="]).output();
        let text = String::from_utf8_lossy(&listed.context("cannot run ps")?.stdout).into_owned();
        let process = |line: &str| {
            let mut words = line.split_whitespace();
            Some((pid(words.next()?)?, words.map(str::to_owned).collect()))
        };
        return Ok(text.lines().filter_map(process).collect());
    }
    let own_namespace = fs::read_link("/proc/self/ns/pid").ok();
    let process = |entry: fs::DirEntry| {
        let id = pid(entry.file_name().to_str()?)?;
        // A host also sees the processes of its containers, which are other deployments.
        let namespace = fs::read_link(entry.path().join("ns/pid")).ok();
        if namespace.is_some() && namespace != own_namespace {
            return None;
        }
        let line = fs::read(entry.path().join("cmdline")).ok()?;
        Some((id, String::from_utf8_lossy(&line).split('\0').map(str::to_owned).collect()))
    };
    let entries = fs::read_dir("/proc").context("cannot list the processes in /proc")?;
    Ok(entries.flatten().filter_map(process).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_of_the_role_are_selected() {
        for (line, expected) in [
            ("/usr/bin/ferromq mqbroker -c broker.conf", "broker"),
            ("./mqbroker --enable-proxy", "broker proxy"),
            ("ferromq mqproxy -pm LOCAL", "broker proxy"),
            ("ferromq mqproxy -pc mqbroker", "proxy"),
            ("mqnamesrv", "namesrv"),
            ("mqcontroller -c mqnamesrv", "controller"),
            ("ferromq mqbrokercontainer -c file", "brokerContainer"),
            ("ferromq mqbroker --in-container -c file", ""),
            ("ferromq server broker", ""),
            ("ferromq mqshutdown broker", ""),
            ("sh mqbroker", ""),
            ("tail -f mqbroker", ""),
        ] {
            let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
            let roles = ROLES.iter().filter(|(_, role, _)| has_role(&words, *role));
            assert_eq!(roles.map(|it| it.0).collect::<Vec<_>>().join(" "), expected, "{line}");
        }
    }
}
