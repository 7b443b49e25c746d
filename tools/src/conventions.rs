//! Enforces the conventions of `docs/command-line.md` on the whole command tree.

use clap::{Arg, Command, CommandFactory as _};

use crate::Cli;
use crate::spelling::normalize;

/// The short flags that have one meaning in all commands.
const SHORT_FLAGS: [(char, &str); 3] = [('n', "namesrv"), ('o', "output"), ('y', "yes")];
/// Names that the conventions replace. They may exist only as hidden aliases.
const REPLACED_FLAGS: [&str; 8] =
    ["count", "max", "hours", "minutes", "seconds", "json", "force", "format"];
const REPLACED_VERBS: [&str; 8] = ["set", "get", "save", "edit", "remove", "del", "rm", "ls"];
const TIME_FLAGS: [&str; 5] = ["since", "until", "at", "to", "timestamp"];

/// Every command with its path. `admin` has the flags of RocketMQ's `mqadmin`.
fn commands() -> Vec<(String, Command)> {
    let mut root = Cli::command();
    root.build();
    let mut all = Vec::new();
    let mut open = vec![("ferromq".to_owned(), root)];
    while let Some((path, command)) = open.pop() {
        for below in command.get_subcommands() {
            if !["help", "admin"].contains(&below.get_name()) && !below.is_hide_set() {
                open.push((format!("{path} {}", below.get_name()), below.clone()));
            }
        }
        all.push((path, command));
    }
    all
}

fn accepts(arg: &Arg, value: &str) -> bool {
    let alone = Arg::new("value").value_parser(arg.get_value_parser().clone());
    Command::new("test").arg(alone).try_get_matches_from(["test", value]).is_ok()
}

/// The conventions that a visible flag or argument breaks.
fn faults(arg: &Arg) -> Vec<&'static str> {
    let long = arg.get_long().unwrap_or_default();
    let value = arg.get_value_names().and_then(<[_]>::first).map_or("", |it| it.as_str());
    let is_time = value == "TIME" || ["since", "until"].contains(&long);
    let is_short_taken =
        |(short, name): &(char, &str)| arg.get_short() == Some(*short) && long != *name;
    let rules = [
        (arg.get_help().is_none(), "it has no help text"),
        (REPLACED_FLAGS.contains(&long), "its name must be a hidden alias"),
        (SHORT_FLAGS.iter().any(is_short_taken), "its short flag has another meaning"),
        (long == "output" && arg.get_short() != Some('o'), "it needs the short flag -o"),
        (long == "yes" && arg.get_short() != Some('y'), "it needs the short flag -y"),
        (long == "limit" && (!accepts(arg, "5") || accepts(arg, "x")), "it must take a number"),
        (["SECONDS", "HOURS", "MINUTES", "MS"].contains(&value), "it must take a DURATION"),
        (
            value == "DURATION" && (!accepts(arg, "1h30m") || accepts(arg, "x")),
            "it must use the parser of durations",
        ),
        (
            is_time && !TIME_FLAGS.contains(&long),
            "a time is --since, --until, --at or --to, or the --timestamp of a record",
        ),
        (
            is_time && !["1h30m", "2026-07-30T12:00:00Z"].iter().all(|it| accepts(arg, it)),
            "it must use the parser of times",
        ),
    ];
    rules.into_iter().filter(|(is_broken, _)| *is_broken).map(|(_, fault)| fault).collect()
}

#[test]
fn every_command_follows_the_conventions() {
    let commands = commands();
    let mut all = Vec::new();
    assert!(commands.len() > 100);
    for (path, command) in commands {
        let has = |long| command.get_arguments().any(|it| it.get_long() == Some(long));
        if command.get_about().is_none() {
            all.push(format!("{path} has no help text"));
        }
        if REPLACED_VERBS.contains(&command.get_name()) {
            all.push(format!("{path}: the verbs are list, show, create, update and delete"));
        }
        if has("yes") && !has("dry-run") {
            all.push(format!("{path} has --yes, so it needs --dry-run"));
        }
        for arg in command.get_arguments().filter(|it| !it.is_hide_set()) {
            all.extend(faults(arg).into_iter().map(|fault| format!("{path} {arg}: {fault}")));
        }
    }
    assert!(all.is_empty(), "{}", all.join("\n"));
}

#[test]
fn released_commands_and_flags_keep_working() {
    let mut root = Cli::command();
    let mut missing = Vec::new();
    root.build();
    for line in include_str!("conventions/released.txt").lines().skip(1) {
        let (path, flags) = line.split_once(':').unwrap();
        let words = normalize(&root, ["ferromq"].into_iter().chain(path.split(' ')));
        let command = words[1..].iter().try_fold(&root, Command::find_subcommand);
        let command = command.unwrap_or_else(|| panic!("`{path}` is missing"));
        for flag in flags.split_whitespace() {
            let name = flag.trim_end_matches('=');
            let is_it = |arg: &Arg| {
                let longs =
                    arg.get_all_aliases().unwrap_or_default().into_iter().chain(arg.get_long());
                let shorts = arg
                    .get_all_short_aliases()
                    .unwrap_or_default()
                    .into_iter()
                    .chain(arg.get_short());
                let mut names =
                    longs.map(|it| format!("--{it}")).chain(shorts.map(|it| format!("-{it}")));
                names.any(|it| it == name) && arg.get_action().takes_values() == flag.ends_with('=')
            };
            if !command.get_arguments().any(is_it) {
                missing.push(format!("{path} {flag}"));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn released_values_without_a_unit_keep_working() {
    for line in [
        "event list --hours 0.5 -n 3",
        "event replay again --hours 2 --until 0.5",
        "rule create big --hours 1",
        "timer list --from 5 --until 60 --max 1",
        "topic list --watch 5",
        "store restore --since 12",
        "demo cluster --again 0",
        "bench send --duration 0.5 --warmup 0 --count 5 --delays 10,20 --json",
    ] {
        let words = normalize(&Cli::command(), ["ferromq"].into_iter().chain(line.split(' ')));
        Cli::command()
            .try_get_matches_from(words)
            .unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}
