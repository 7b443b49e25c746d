//! Enforces the conventions of `docs/reference/command-line.md` on the whole command tree.

use clap::builder::ValueParser;
use clap::{Arg, Command, CommandFactory as _};

use crate::Cli;

/// The only short flags, each with its long flag.
const SHORT_FLAGS: [(char, &str); 13] = [
    ('a', "all"),
    ('b', "bus"),
    ('c', "config"),
    ('d', "data"),
    ('f', "file"),
    ('g', "group"),
    ('h', "help"),
    ('k', "key"),
    ('n', "namesrv"),
    ('o', "output"),
    ('t', "topic"),
    ('V', "version"),
    ('y', "yes"),
];
/// Names that the conventions replace.
const REPLACED_FLAGS: [&str; 10] =
    ["count", "max", "hours", "minutes", "seconds", "json", "force", "format", "from", "without"];
const REPLACED_VERBS: [&str; 8] = ["set", "get", "save", "edit", "remove", "del", "rm", "ls"];
/// These commands end a membership. They delete no data, so `delete` would mislead.
const REMOVALS: [&str; 1] = ["ferromq cluster broker remove"];
/// A trial is `--dry-run` or `test`.
const TRIAL_VERBS: [&str; 6] = ["check", "preview", "dry-run", "validate", "try", "simulate"];
/// The commands that check something that exists. RocketMQ also calls it a check to ask the producer of a transaction.
const CHECKS: [&str; 6] = [
    "ferromq cluster level check",
    "ferromq server config check",
    "ferromq user check",
    "ferromq event catalog check",
    "ferromq mirror check",
    "ferromq message transaction check",
];
/// The arguments that are paths. They name the object of their command, not its input or output.
const STORES: [&str; 2] = ["root", "new"];
const TIME_FLAGS: [&str; 5] = ["since", "until", "at", "to", "timestamp"];

/// Every command with its path. `admin` has the flags of RocketMQ's `mqadmin`.
fn commands() -> Vec<(String, Command)> {
    let mut root = Cli::command();
    root.build();
    let mut all = Vec::new();
    let mut open = vec![("ferromq".to_owned(), root)];
    while let Some((path, command)) = open.pop() {
        for below in command.get_subcommands() {
            if !["help", "admin"].contains(&below.get_name()) {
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

fn is_about_brokers(help: &clap::builder::StyledStr) -> bool {
    help.to_string().to_lowercase().starts_with("broker group")
}

/// The conventions that a flag or argument breaks.
fn faults(arg: &Arg) -> Vec<&'static str> {
    let long = arg.get_long().unwrap_or_default();
    let value = arg.get_value_names().and_then(<[_]>::first).map_or("", |it| it.as_str());
    let is_time = value == "TIME" || ["since", "until"].contains(&long);
    let is_path = arg.get_value_parser().type_id() == ValueParser::path_buf().type_id();
    let short = SHORT_FLAGS.iter().find(|(_, name)| *name == long).map(|(short, _)| *short);
    // `--version` of a subcommand selects the version of a schema.
    let short = short.filter(|_| long != "version" || !arg.get_action().takes_values());
    let has_hidden_alias = arg.get_all_short_aliases().is_some()
        || arg.get_all_aliases().unwrap_or_default()
            != arg.get_visible_aliases().unwrap_or_default();
    let rules = [
        (arg.get_help().is_none(), "it has no help text"),
        (arg.is_hide_set() || has_hidden_alias, "the help must show it, with all its names"),
        (REPLACED_FLAGS.contains(&long), "the conventions have another name for it"),
        (arg.get_short() != short, "it must have the short flag of SHORT_FLAGS, or none"),
        (
            is_path && arg.is_positional() && !STORES.contains(&arg.get_id().as_str()),
            "a command reads -f FILE, and writes to --out PATH",
        ),
        (["file", "out"].contains(&long) && !is_path, "it must name a local file"),
        (
            long == "to" && !["TIME", "POSITION"].contains(&value),
            "it must take a time or a position",
        ),
        (
            ["group", "target"].contains(&long) && arg.get_help().is_some_and(is_about_brokers),
            "the flag for a broker group has `broker` in its name",
        ),
        (
            long == "output" && !["table", "json"].iter().all(|format| accepts(arg, format)),
            "it must accept table and json",
        ),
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
        if command.is_hide_set() || command.get_aliases().next().is_some() {
            all.push(format!("{path}: the help must show it, with all its names"));
        }
        if REPLACED_VERBS.contains(&command.get_name()) && !REMOVALS.contains(&path.as_str()) {
            all.push(format!("{path}: the verbs are list, show, create, update and delete"));
        }
        if TRIAL_VERBS.contains(&command.get_name()) && !CHECKS.contains(&path.as_str()) {
            all.push(format!("{path}: a trial is --dry-run or test"));
        }
        let selects_cluster = has("context") && !path.starts_with("ferromq context");
        if selects_cluster && !["namesrv", "proxy", "cluster", "tls"].into_iter().all(has) {
            all.push(format!("{path} needs all flags that select a cluster"));
        }
        if has("yes") && !has("dry-run") {
            all.push(format!("{path} has --yes, so it needs --dry-run"));
        }
        for arg in command.get_arguments() {
            all.extend(faults(arg).into_iter().map(|fault| format!("{path} {arg}: {fault}")));
        }
    }
    assert!(all.is_empty(), "{}", all.join("\n"));
}

#[test]
fn only_benchmarks_take_a_number_without_a_unit_as_a_time() {
    for (path, command) in commands().iter().filter(|(path, _)| !path.contains(" bench")) {
        // The timestamp of a record is a number of milliseconds since 1970.
        for arg in command.get_arguments().filter(|arg| arg.get_long() != Some("timestamp")) {
            let mut values = arg.get_value_names().into_iter().flatten();
            let is_time = values.any(|value| ["TIME", "DURATION"].contains(&value.as_str()));
            assert!(!is_time || !accepts(arg, "5"), "{path} {arg}");
        }
    }
}
