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

/// The name and text of each file that teaches commands. The upgrade notes, with the folder of
/// earlier releases, name earlier forms on purpose.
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

/// The hidden commands and flags in a text: after `ferromq`, or in code that begins with two words of a command.
fn hidden_forms(program: &Command, text: &str) -> Vec<String> {
    let text = text.replace("\\\n", " ");
    let mut found = Vec::new();
    for line in text.lines() {
        let called = line.split("ferromq ").skip(1).map(|rest| (rest, 1));
        let quoted = line.split('`').skip(1).step_by(2).map(|code| (code, 2));
        for (rest, depth_min) in called.chain(quoted) {
            let call = rest.split('`').next().unwrap_or_default();
            let words = shlex::split(call)
                .unwrap_or_else(|| call.split([' ', '"', '\'']).map(str::to_owned).collect());
            let words = words.split(|word| ["|", "&&", "--"].contains(&word.as_str())).next();

            let (depth, hidden) = inspect(program, words.unwrap_or_default());
            if depth >= depth_min && !hidden.is_empty() {
                found.push(format!("`{}` in `{call}`", hidden.join(" ")));
            }
        }
    }
    found
}

/// The number of words that name a command, and the words that are hidden forms. Unknown words are prose.
fn inspect(program: &Command, typed: &[String]) -> (usize, Vec<String>) {
    let words = normalize(program, ["ferromq"].into_iter().chain(typed.iter().map(String::as_str)));
    let words = Vec::from_iter(words[1..].iter().map(|word| word.to_string_lossy().into_owned()));
    let is_moved = words.len() > typed.len();
    let mut hidden = Vec::from_iter(words.get(1).filter(|_| is_moved).cloned());

    let mut command = program;
    let mut depth = 0;
    while let Some(below) = words.get(depth).and_then(|word| command.find_subcommand(word)) {
        if below.is_hide_set() || !below.get_name_and_visible_aliases().contains(&&*words[depth]) {
            hidden.push(words[depth].clone());
        }
        command = below;
        depth += 1;
    }

    // A command with subcommands hides flags that apply only to some of them.
    if !command.has_subcommands() {
        let flags = words[depth..].iter().filter_map(|word| word.split('=').next());
        let is_hidden = |flag: &&str| command.get_arguments().any(|arg| is_hidden_name(arg, flag));
        hidden.extend(flags.filter(is_hidden).map(str::to_owned));
    }
    (depth - usize::from(is_moved), hidden)
}

fn is_hidden_name(arg: &Arg, flag: &str) -> bool {
    let is_long = |name: &str| flag.strip_prefix("--") == Some(name);
    let is_short = |name: char| flag == format!("-{name}");

    let is_listed = arg.get_long_and_visible_aliases().into_iter().flatten().any(is_long)
        || arg.get_short_and_visible_aliases().into_iter().flatten().any(is_short);
    let is_alias = arg.get_all_aliases().into_iter().flatten().any(is_long)
        || arg.get_all_short_aliases().into_iter().flatten().any(is_short);
    if is_listed { arg.is_hide_set() } else { is_alias }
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
fn no_text_teaches_a_hidden_form() {
    let program = built_program();
    let mut texts = teaching_texts();
    for (path, command) in visible_commands(&program, "ferromq") {
        texts.push((format!("the help of {path}"), command.clone().render_long_help().to_string()));
    }

    let mut faults = Vec::new();
    for (name, text) in texts {
        faults.extend(hidden_forms(&program, &text).iter().map(|form| format!("{name}: {form}")));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn each_kind_of_hidden_form_is_found() {
    let program = built_program();
    for (text, count) in [
        ("Run `ferromq bus list`, or `timer list`.", 2),
        ("ferromq -n a:1 broker list", 1),
        ("ferromq import a.toml; ferromq debug bundle", 2),
        ("ferromq event list \\\n --hours=1", 1),
        ("hint: \"ferromq topic list --yes\",", 1),
        ("ferromq event bus list | grep --hours", 0),
        ("The `broker` key, `store size` and ferromq itself", 0),
    ] {
        assert_eq!(hidden_forms(&program, text).len(), count, "{text}");
    }
}

#[test]
fn every_mqadmin_command_is_in_the_manual() {
    let page = fs::read_to_string(repository().join("docs/migrate/mqadmin.md")).unwrap();
    for command in cli::stock::COMMANDS {
        assert!(page.contains(&format!("`{}`", command.name)), "{} is missing", command.name);
    }
}
