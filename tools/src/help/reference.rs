//! Generates `docs/reference/commands.md` from the tree of commands.

use std::fmt::Write as _;

use clap::{Arg, Command, CommandFactory as _};

use super::manual::repository;
use super::{GROUPS, TLS_FLAGS, documented, visible_commands};
use crate::Cli;

const INTRODUCTION: &str = "# Commands

<!-- written by `UPDATE_DOCS=1 cargo test -p ferromq help::reference` -->

This page lists every command with its flags. `ferromq COMMAND --help` explains the flags and shows examples.
[Command line](command-line.md) describes the conventions, and the [global flags](command-line.md#global-flags) that select a cluster and the output format, which the tables omit.
";

const OMITTED_FLAGS: [&str; 6] = ["help", "namesrv", "proxy", "context", "cluster", "output"];

fn page(program: &Command) -> String {
    let commands = visible_commands(program, "");
    let mut page = INTRODUCTION.to_owned();
    for name in GROUPS.iter().flat_map(|(_, names)| *names) {
        let _ = writeln!(page, "\n## {name}\n\n| command | purpose | flags |\n| --- | --- | --- |");
        for (path, command) in &commands {
            if path.split(' ').next() == Some(*name) && !command.is_subcommand_required_set() {
                let _ = writeln!(page, "{}", row(path, command));
            }
        }
    }
    page
}

fn row(path: &str, command: &Command) -> String {
    let mut usage = format!("ferromq {path}");
    for arg in command.get_positionals().filter(|arg| !arg.is_hide_set()) {
        let _ = write!(usage, " {}", arg.to_string().replace(['<', '>'], ""));
    }

    let about = command.get_about().cloned().unwrap_or_default().to_string();
    let flags = Vec::from_iter(command.get_arguments().filter_map(|arg| flag(path, arg)));
    format!("| `{usage}` | {}. | {} |", about.replace('|', "\\|"), flags.join(", "))
}

fn flag(path: &str, arg: &Arg) -> Option<String> {
    let long = arg.get_long().filter(|_| !arg.is_hide_set())?;
    // These commands have flags of their own with the names of global flags.
    let is_own =
        long != "help" && ["server", "context create"].iter().any(|it| path.starts_with(it));
    if !is_own && (OMITTED_FLAGS.contains(&long) || TLS_FLAGS.contains(&long)) {
        return None;
    }

    let short = arg.get_short().map(|short| format!("-{short}/")).unwrap_or_default();
    Some(format!("`{short}--{long}`"))
}

#[test]
fn the_list_of_commands_is_current() {
    let mut program = documented(Cli::command());
    program.build();
    let page = page(&program);

    let file = repository().join("docs/reference/commands.md");
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&file, &page).unwrap();
    }
    let is_current = std::fs::read_to_string(&file).is_ok_and(|stored| stored == page);
    assert!(
        is_current,
        "docs/reference/commands.md is out of date; run this test with UPDATE_DOCS=1"
    );
}
