//! The commands of RocketMQ's `mqadmin` with the same flags and output, because scripts parse it.
//!
//! They run as `ferromq tools admin NAME FLAGS`, or as `mqadmin NAME FLAGS` if the program is started under that name.

use std::io::Write;

use crate::failure::{Exit, Failure};
use crate::target::Target;

mod access;
mod brokers;
mod call;
mod clients;
mod clusters;
mod cold;
mod controllers;
mod exception;
mod exports;
mod groups;
mod java;
mod lite;
mod messages;
mod nameservers;
mod offsets;
mod options;
mod reading;
mod replicas;
mod sending;
mod static_topics;
mod table;
mod topics;

pub use call::Command;
use call::{Call, usage};
use exception::print_failure;
pub use table::COMMANDS;

/// Runs one command line and returns its exit status. RocketMQ itself exits with 1 for a wrong option, and otherwise with 0.
pub async fn run(
    words: &[String],
    target: &Target,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> Result<Option<Exit>, Failure> {
    let (name, rest) = match words {
        [] => return list(out).map(|()| None),
        [help] if matches!(help.as_str(), "help" | "-h" | "--help") => {
            return list(out).map(|()| None);
        }
        [help, name] if help == "help" => (name, &["-h".to_owned()][..]),
        [name, rest @ ..] => (name, rest),
    };
    let Some(command) = find(name) else {
        writeln!(out, "The sub command {name} not exist.")?;
        return Ok(Some(Exit::Usage));
    };
    let known = options::options(command.options);
    let given = match options::parse(&known, rest) {
        Ok(given) if given.contains_key("h") => return usage(command, &known, out).map(|()| None),
        Ok(given) => given,
        Err(said) => {
            writeln!(err, "{said}")?;
            usage(command, &known, out)?;
            return Ok(Some(Exit::Usage));
        }
    };
    let mut target = target.clone();
    if let Some(nameservers) = given.get("n") {
        target.namesrv = Some(nameservers.clone());
    }
    // These commands select their cluster with their own options.
    let cluster = target.cluster()?.with_scope(admin::scope::Scope::All);
    let mut call = Call { cluster, command, given, out, err: &mut *err };
    let done = table::run(command.name, &mut call).await;
    let Err(failure) = done else { return Ok(None) };
    if let Failure::Io(_) = failure {
        return Err(failure);
    }
    writeln!(
        err,
        "org.apache.rocketmq.tools.command.SubCommandException: {} command failed",
        command.class
    )?;
    write!(err, "Caused by: ")?;
    print_failure(&failure, err)?;
    Ok(Some(failure.exit()))
}

/// Finds a command by name, ignoring case as `mqadmin` does.
pub fn find(name: &str) -> Option<&'static Command> {
    COMMANDS.iter().find(|it| it.name.eq_ignore_ascii_case(name))
}

fn list(out: &mut dyn Write) -> Result<(), Failure> {
    writeln!(out, "The most commonly used mqadmin commands are:")?;
    for Command { name, about, .. } in COMMANDS {
        writeln!(out, "   {name:<35} {about}")?;
    }
    writeln!(out, "\nSee 'mqadmin help <command>' for more information on a specific command.")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn said(line: &str) -> (Option<Exit>, String, String) {
        let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
        let mut out = Vec::new();
        let mut err = Vec::new();
        let exit = run(&words, &Target::default(), &mut out, &mut err).await.unwrap();
        (exit, String::from_utf8(out).unwrap(), String::from_utf8(err).unwrap())
    }

    #[tokio::test]
    async fn commands_are_listed_and_explained() {
        assert_eq!(COMMANDS.len(), 96);
        let (exit, out, _) = said("").await;
        assert_eq!((exit, out.lines().count()), (None, 99));
        let (exit, out, _) = said("help topicroute").await;
        assert!(
            exit.is_none()
                && out.starts_with("usage: mqadmin topicRoute [-h] [-l] [-n <arg>] -t <arg>\n"),
            "{out}"
        );
        assert_eq!(said("nothing").await.1, "The sub command nothing not exist.\n");
        let (exit, _, err) = said("topicRoute").await;
        assert_eq!((exit, err.as_str()), (Some(Exit::Usage), "Missing required option: t\n"));
    }

    #[tokio::test]
    async fn a_nameserver_that_is_not_there_is_named() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let nobody = listener.local_addr().unwrap();
        drop(listener);
        let (exit, _, err) = said(&format!("topicList -n {nobody}")).await;
        assert_eq!(exit, Some(Exit::Unreachable));
        assert!(err.contains(&format!("connect to {nobody} failed")), "{err}");
    }
}
