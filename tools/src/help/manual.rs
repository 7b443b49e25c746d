//! Checks the commands that the manual, the examples, the demo and the console teach.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Arg, Command, CommandFactory as _};

use super::{documented, visible_commands};
use crate::Cli;
use crate::spelling::normalize;

/// The folders and files that teach commands, besides the README files.
const TEACHING: [&str; 9] = [
    "docs",
    "deploy",
    "proxy/console/src",
    "tools/cli/src/explain.tsv",
    "tools/src/demo",
    "tools/src/demo.rs",
    "tools/src/help/commands.txt",
    "ARCHITECTURE.md",
    "CONTRIBUTING.md",
];

/// Tests run in the folder of their package.
pub(super) fn repository() -> &'static Path {
    Path::new("..")
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        if entry.file_type().unwrap().is_file() {
            all.push(entry.path());
        } else if entry.file_type().unwrap().is_dir()
            && !name.starts_with('.')
            && !["target", "node_modules", "dist", "data"].contains(&name.as_str())
        {
            all.extend(files(&entry.path()));
        }
    }
    all
}

/// The name and text of each file that teaches commands. The upgrade notes name removed commands on purpose.
fn teaching_texts() -> Vec<(String, String)> {
    let mut texts = Vec::new();
    for file in files(repository()) {
        let name = file.strip_prefix(repository()).unwrap();
        let teaches = name.ends_with("README.md") || TEACHING.iter().any(|it| name.starts_with(it));
        if teaches
            && !name.ends_with("upgrading.md")
            && !name.starts_with("docs/operate/upgrading")
            && let Ok(text) = fs::read_to_string(&file)
        {
            texts.push((name.display().to_string(), text));
        }
    }
    texts
}

/// The arguments of each call of this program in a shell script.
pub(super) fn calls(script: &str) -> Vec<Vec<String>> {
    let script = script.replace("\\\n", " ").replace("; ferromq", "\nferromq").replace("PID", "1");
    let script = script.replace("cargo run --release -- ", "ferromq ");
    let script = script.replace("source <(", "").replace("bash)", "bash");
    let is_ours = |word: &String| word == "ferromq" || word.ends_with("release/ferromq");

    let mut calls = Vec::new();
    for line in script.lines().filter(|line| line.contains("ferromq ")) {
        let words = shlex::split(line).unwrap_or_else(|| panic!("cannot split {line}"));
        let commands = words.split(|word| matches!(word.as_str(), "|" | "&&" | "<" | ">"));
        calls.extend(commands.filter(|it| it.first().is_some_and(is_ours)).map(<[_]>::to_vec));
    }
    calls
}

/// The calls in a text that have an unknown command, or a flag that the help of their command does not list.
fn unlisted_words(program: &Command, text: &str) -> Vec<String> {
    let text = text.replace("\\\n", " ");
    let mut found = Vec::new();
    for line in text.lines() {
        for (at, _) in line.match_indices("ferromq ") {
            let call = line[at..].split('`').next().unwrap_or_default();
            let words = shlex::split(call)
                .unwrap_or_else(|| call.split([' ', '"', '\'']).map(str::to_owned).collect());
            let words = words.split(|word| ["|", "&&", "--"].contains(&word.as_str())).next();

            let is_code = line[..at].ends_with('`');
            let unlisted = first_unlisted(program, words.unwrap_or_default(), is_code);
            found.extend(unlisted.map(|word| format!("`{word}` in `{call}`")));
        }
    }
    found
}

/// Outside of code, an unknown word is prose.
fn first_unlisted(program: &Command, typed: &[String], is_code: bool) -> Option<String> {
    let words = normalize(program, typed);
    let mut words = words.iter().skip(1).map(|word| word.to_string_lossy().into_owned());

    let mut command = program;
    while command.has_subcommands() {
        let word = words.next()?;
        let Some(below) = command.find_subcommand(&word) else {
            // RocketMQ's programs, such as `mqbroker`, are not in the tree, and a server logs `ferromq is ready`.
            let is_command =
                word.chars().all(|letter| letter.is_ascii_lowercase() || letter == '-')
                    && !word.starts_with('-')
                    && !word.starts_with("mq")
                    && !["", "is"].contains(&word.as_str());
            return (is_code && is_command).then_some(word);
        };
        command = below;
    }

    words.find(|word| {
        let flag = word.split('=').next().unwrap_or_default();
        command.get_arguments().any(|arg| arg.is_hide_set() && has_name(arg, flag))
    })
}

fn has_name(arg: &Arg, flag: &str) -> bool {
    arg.get_long().is_some_and(|long| flag == format!("--{long}"))
        || arg.get_short().is_some_and(|short| flag == format!("-{short}"))
}

fn built_program() -> Command {
    let mut program = documented(Cli::command());
    program.build();
    program
}

#[test]
fn every_command_in_the_manual_has_flags_that_exist() {
    let plain = Cli::command();
    let mut program = plain.clone();
    let mut faults = Vec::new();
    let mut count = 0;
    for (name, page) in teaching_texts().iter().filter(|(name, _)| name.ends_with(".md")) {
        let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
        for call in blocks.flat_map(calls) {
            let words = normalize(&plain, &call);
            // `--help` ends the parser, too.
            let error = program.try_get_matches_from_mut(words).err().filter(|it| it.use_stderr());
            faults.extend(error.map(|error| format!("{name}: {call:?}: {error}")));
            count += 1;
        }
    }

    assert!(faults.is_empty(), "{}", faults.join("\n"));
    assert!(count > 80, "only {count} commands were found");
}

#[test]
fn no_text_teaches_a_word_that_the_help_lacks() {
    let program = built_program();
    let mut texts = teaching_texts();
    for (path, command) in visible_commands(&program, "ferromq") {
        texts.push((format!("the help of {path}"), command.clone().render_long_help().to_string()));
    }

    let mut faults = Vec::new();
    for (name, text) in texts {
        faults.extend(unlisted_words(&program, &text).iter().map(|word| format!("{name}: {word}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn unknown_commands_and_needless_flags_are_found() {
    let program = built_program();
    for (text, count) in [
        ("Run `ferromq bus list`, or `ferromq topic describe orders`.", 2),
        ("`ferromq -n a:1 cluster broker list`, `ferromq mqbroker`, `ferromq COMMAND`", 0),
        ("ferromq event list \\\n --dry-run", 1),
        ("hint: \"ferromq topic list --yes\",", 1),
        ("ferromq event bus list | grep --yes", 0),
        ("The `broker` key, `store size` and ferromq itself", 0),
    ] {
        assert_eq!(unlisted_words(&program, text).len(), count, "{text}");
    }
}

#[test]
fn every_mqadmin_command_is_in_the_manual() {
    let page = fs::read_to_string(repository().join("docs/migrate/mqadmin.md")).unwrap();
    for command in cli::stock::COMMANDS {
        assert!(page.contains(&format!("`{}`", command.name)), "{} is missing", command.name);
    }
}
