//! Answers a shell that completes a command line, and decides which names each argument takes.

use std::ffi::{OsStr, OsString};

use clap::{Arg, Command};
use clap_complete::CompleteEnv;
use clap_complete::engine::{self, ArgValueCompleter, CompletionCandidate};
use cli::complete;

use super::{documented, path_of};
use crate::spelling::normalize;

/// The variable with which a completion script names its shell.
pub(crate) const VARIABLE: &str = "COMPLETE";

type Completer = fn(&OsStr) -> Vec<CompletionCandidate>;

/// The kinds of names. An argument takes them if it has this name, or is the `name` of a subcommand of this command.
const KINDS: [(&str, Completer); 15] = [
    ("topic", complete::topics),
    ("group", complete::groups),
    ("broker", complete::brokers),
    ("user", complete::users),
    ("role", complete::roles),
    ("context", complete::contexts),
    ("bus", complete::buses),
    ("rule", complete::rules),
    ("webhook", complete::webhooks),
    ("archive", complete::archives),
    ("flow", complete::flows),
    ("mirror", complete::mirrors),
    ("connection", complete::connections),
    ("subject", complete::subjects),
    ("type", complete::event_types),
];

/// Commands and their arguments that have the name of a kind, but another meaning.
const HOMONYMS: [(&str, &str); 4] = [
    ("event put", "subject"),
    ("connector", "type"),
    ("mirror create", "group"),
    ("tools bench", "broker"),
];

/// If a shell has called the program to complete a word, prints the candidates and exits.
pub(crate) fn answer_shell(program: fn() -> Command) {
    if std::env::var_os(VARIABLE).is_none() {
        return;
    }
    let arguments = Vec::from_iter(std::env::args_os());
    let start = arguments.iter().position(|word| word == "--").map_or(arguments.len(), |at| at + 1);
    let (call, line) = arguments.split_at(start);

    // Clap's adapters for the shells pass the words to its engine unchanged, and print hidden candidates. They
    // therefore get a stand-in whose only argument yields our candidates.
    let words = words_to_cursor(line);
    let completer = ArgValueCompleter::new(move |_: &OsStr| candidates(program(), &words));
    let stand_in =
        || Command::new("ferromq").arg(Arg::new("word").num_args(1..).add(completer.clone()));
    let placeholders = line.iter().map(|_| OsString::from("word"));

    let adapter = CompleteEnv::with_factory(|| stand_in().disable_help_flag(true)).var(VARIABLE);
    let directory = std::env::current_dir().ok();
    match adapter.try_complete(call.iter().cloned().chain(placeholders), directory.as_deref()) {
        Ok(false) => {}
        Ok(true) => std::process::exit(0),
        Err(error) => error.exit(),
    }
}

/// The words of the line, up to the one that is being completed. Without an index, that is the last one.
fn words_to_cursor(line: &[OsString]) -> Vec<String> {
    let mut words = Vec::from_iter(line.iter().map(|word| word.to_string_lossy().into_owned()));
    let index = std::env::var("_CLAP_COMPLETE_INDEX").ok().and_then(|text| text.parse().ok());
    let index = words.len().min(index.unwrap_or_else(|| words.len().saturating_sub(1)));
    words.resize(index + 1, String::new());
    words
}

/// The candidates for the last of the words.
fn candidates(program: Command, words: &[String]) -> Vec<CompletionCandidate> {
    const CURSOR: &str = "\0";
    let Some((begun, earlier)) = words.split_last() else { return Vec::new() };

    let earlier = complete::rejoined(earlier);
    let mut line = normalize(&program, earlier.iter().map(String::as_str).chain([CURSOR]));
    let index = line.iter().position(|word| word == CURSOR).unwrap_or(0);
    line.truncate(index);
    line.push(begun.into());

    let mut program = with_leading_flags(with_completers(documented(program), ""));
    let directory = std::env::current_dir().ok();
    let mut found =
        engine::complete(&mut program, line, index, directory.as_deref()).unwrap_or_default();
    // Clap also marks files as hidden whose name begins with a dot. They have no id.
    found.retain(|candidate| !candidate.is_hide_set() || candidate.get_id().is_none());
    found
}

/// Adds the flags that may precede a command to the program itself.
fn with_leading_flags(program: Command) -> Command {
    let flags = program.find_subcommand("flow").into_iter().flat_map(Command::get_arguments);
    let flags = Vec::from_iter(flags.map(|flag| flag.clone().global(false)));
    program.args(flags)
}

fn with_completers(parent: Command, parent_path: &str) -> Command {
    parent.mut_subcommands(|command| {
        let path = path_of(parent_path, &command);
        with_completers(command, &path).mut_args(|arg| match kind_of(&path, &arg) {
            Some((_, completer)) if arg.get::<ArgValueCompleter>().is_none() => {
                arg.add(ArgValueCompleter::new(completer))
            }
            _ => arg,
        })
    })
}

/// The kind of names that an argument of the command at `path` takes.
fn kind_of(path: &str, arg: &Arg) -> Option<(&'static str, Completer)> {
    let placeholder = arg.get_value_names()?.first()?.to_lowercase();
    let name = match arg.get_long().unwrap_or(&placeholder) {
        _ if arg.is_positional() && path.ends_with(" create") => return None,
        "name" if arg.is_positional() => path.rsplit(' ').nth(1)?,
        name => {
            ["to-", "from-", "key-"].iter().find_map(|it| name.strip_prefix(it)).unwrap_or(name)
        }
    };
    let is_homonym = HOMONYMS.iter().any(|(start, word)| path.starts_with(start) && name == *word);
    KINDS.into_iter().find(|(kind, _)| *kind == name && !is_homonym)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn commands_and_the_flags_that_apply_are_offered() {
        for (line, expected) in [
            ("top", "topic"),
            ("--context demo topic li", "list"),
            ("-n a : 1 --context = flow topic list --si", "--size"),
            ("--tls rule list -o ya", "yaml"),
            ("--cont", "--context"),
            ("event bus cr", "create"),
            ("cluster broker dr", "drain"),
            ("topic list --dry", ""),
            ("topic delete orders --dry", "--dry-run"),
        ] {
            let words = Vec::from_iter(format!("ferromq {line}").split(' ').map(str::to_owned));
            let found = candidates(Cli::command(), &words);
            let found = Vec::from_iter(found.iter().map(|it| it.get_value().to_string_lossy()));
            assert_eq!(found.join(" "), expected, "{line}");
        }
    }

    #[test]
    fn an_argument_takes_the_names_of_its_kind() {
        let program = documented(Cli::command());
        for (path, id, expected) in [
            ("flow show", "name", Some("flow")),
            ("flow test", "names", Some("flow")),
            ("flow show", "context", Some("context")),
            ("context use", "name", Some("context")),
            ("rule pause", "name", Some("rule")),
            ("rule pause", "bus", Some("bus")),
            ("rule target list", "rule", Some("rule")),
            ("schema show", "subject", Some("subject")),
            ("dead list", "flow", Some("flow")),
            ("user show", "user", Some("user")),
            ("user role show", "role", Some("role")),
            ("mirror promote", "name", Some("mirror")),
            ("connector connection show", "name", Some("connection")),
            ("event bus delete", "name", Some("bus")),
            ("event bus create", "name", None),
            ("event put", "subject", None),
            ("rule create", "to_bus", Some("bus")),
        ] {
            let command = path.split(' ').try_fold(&program, Command::find_subcommand).unwrap();
            let arg = command.get_arguments().find(|arg| arg.get_id() == id).expect(path);
            assert_eq!(kind_of(path, arg).map(|(kind, _)| kind), expected, "{path} {id}");
        }
    }
}
