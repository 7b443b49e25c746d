//! Suggests commands for a mistyped or guessed word. Clap compares a word only with its siblings.

use std::ffi::OsString;

use clap::Command;
use clap::builder::StyledStr;
use clap::error::{ContextKind, ContextValue, ErrorKind};

use super::{GLOBAL_FLAGS, path_of, visible_commands};

const SUGGESTIONS_MAX: usize = 3;
const WORD_CHARS_MAX: usize = 32;
/// The verbs that people try for a flow or a mirror, and for which `apply` is the command.
const APPLY_VERBS: [&str; 8] =
    ["create", "add", "update", "edit", "run", "start", "deploy", "apply"];

/// The end of a command's path, and the words that other tools use for that command.
const SYNONYMS: [(&str, &str); 26] = [
    ("pub", "produce producer publish send write"),
    ("sub", "consume subscribe receive read tail peek"),
    ("group", "consumer consumer-group subscription"),
    ("group reset", "offset seek rewind"),
    ("topic", "queue partition stream retention"),
    ("dead", "dlq dead-letter deadletter retry"),
    ("user allow", "acl permission auth security"),
    ("message find", "search grep"),
    ("message timer", "delay delayed scheduled"),
    ("schema", "registry subject format"),
    ("sql", "query select"),
    ("flow", "pipeline transform"),
    ("connector", "connect source sink"),
    ("mirror", "replicate replication"),
    ("apply", "import load"),
    ("context", "ctx profile"),
    ("status", "health info stats top"),
    ("server standalone", "start run serve console kafka"),
    ("nameserver", "namesrv"),
    ("tools admin", "mqadmin"),
    ("list", "ls"),
    ("show", "describe get info inspect view"),
    ("create", "add new register save"),
    ("update", "alter edit set"),
    ("test", "check preview validate try dry-run"),
    ("delete", "remove rm del drop"),
];

/// Replaces the suggestions in the error for an unknown command.
pub(super) fn add_to(error: &mut clap::Error, program: &Command, words: &[OsString]) {
    let Some(ContextValue::String(word)) = error.get(ContextKind::InvalidSubcommand) else {
        return;
    };

    let parent_path = path_before(word, program, words);
    let tips = Vec::from_iter(tips(program, &parent_path, word).into_iter().map(StyledStr::from));
    error.remove(ContextKind::SuggestedSubcommand);
    error.remove(ContextKind::Suggested);
    if !tips.is_empty() {
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(tips));
    }
}

/// The path of the command that the words before `word` name.
fn path_before(word: &str, program: &Command, words: &[OsString]) -> String {
    let mut parent = program;
    let mut path = String::new();
    for earlier in words.iter().skip(1).take_while(|earlier| *earlier != word) {
        if let Some(below) = parent.find_subcommand(earlier).filter(|it| it.get_name() != "help") {
            path = path_of(&path, below);
            parent = below;
        }
    }
    path
}

/// A plain sentence for a global flag that a command lacks, and for dead letters that are selected without their owner.
pub(super) fn plain_error(
    error: &clap::Error,
    program: &Command,
    words: &[OsString],
) -> Option<clap::Error> {
    let is_global = |flag: &str| {
        flag.starts_with('-') && GLOBAL_FLAGS.split([' ', ',', '\n']).any(|word| word == flag)
    };
    let sentence = match (error.kind(), error.get(ContextKind::InvalidArg)?) {
        (ErrorKind::UnknownArgument, ContextValue::String(flag)) if is_global(flag) => {
            let command = format!("ferromq {}", path_before(flag, program, words));
            let command = command.trim_end();
            format!("`{command}` has no flag {flag}; `{command} -h` lists its flags\n")
        }
        (ErrorKind::MissingRequiredArgument, ContextValue::Strings(missing))
            if missing.iter().any(|flags| flags.contains("--group <GROUP>|--bus <BUS>")) =>
        {
            "add --group, --bus or --flow; `ferromq dead list` shows where dead letters are\n"
                .to_owned()
        }
        _ => return None,
    };
    Some(clap::Error::raw(error.kind(), sentence))
}

/// A line for each of the best matches. Among equal matches, subcommands of `parent` win, and then short paths.
fn tips(program: &Command, parent: &str, word: &str) -> Vec<String> {
    if word == "version" {
        return vec!["`ferromq --version`: Print the version".to_owned()];
    }

    if matches!(parent, "flow" | "mirror") && APPLY_VERBS.contains(&word) {
        return vec![format!(
            "`ferromq apply -f FILE`: Create or change the {parent}s of a file, and run them"
        )];
    }

    let word = String::from_iter(word.chars().take(WORD_CHARS_MAX)).to_lowercase();
    let mut matches = Vec::new();
    for (path, command) in visible_commands(program, "") {
        if let Some(edits) = edits_to_command(&word, &path, command) {
            let is_elsewhere = path != path_of(parent, command);
            matches.push(((edits, is_elsewhere), path, command));
        }
    }

    let best = matches.iter().map(|(rank, ..)| *rank).min();
    matches.retain(|(rank, ..)| Some(*rank) == best);
    matches.sort_by_key(|(_, path, _)| path.matches(' ').count());
    let tips = matches.into_iter().take(SUGGESTIONS_MAX).map(|(_, path, command)| {
        format!("`ferromq {path}`: {}", command.get_about().cloned().unwrap_or_default())
    });
    tips.collect()
}

/// The number of typing errors between a word and the name or a synonym of a command, if they are few.
fn edits_to_command(word: &str, path: &str, command: &Command) -> Option<usize> {
    let is_meant = |end: &str| path == end || path.ends_with(&format!(" {end}"));
    let synonyms = SYNONYMS.iter().filter(|(end, _)| is_meant(end));
    let names = synonyms.flat_map(|(_, words)| words.split(' ')).chain([command.get_name()]);

    let close = names.map(|name| (edits(word, name), name.len().div_ceil(5)));
    close.filter(|(edits, edits_max)| edits <= edits_max).map(|(edits, _)| edits).min()
}

/// The edit distance, in which a plural costs nothing, and two swapped letters or an abbreviation cost one edit.
fn edits(word: &str, name: &str) -> usize {
    let is_plural = |long: &str, short: &str| matches!(long.strip_prefix(short), Some("s" | "es"));
    if word == name || is_plural(word, name) || is_plural(name, word) {
        return 0;
    }

    let is_abbreviated = word.chars().count() >= 3 && name.starts_with(word);
    if is_abbreviated { 1 } else { strsim::osa_distance(word, name) }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn a_guessed_or_mistyped_word_leads_to_its_command() {
        for (typed, expected) in [
            ("topics", "topic"),
            ("Topic", "topic"),
            ("produce", "pub"),
            ("consume orders", "sub"),
            ("dlq", "dead"),
            ("acls", "user allow"),
            ("lag", "group lag"),
            ("bsu", "event bus"),
            ("buses", "event bus"),
            ("roles", "user role"),
            ("brokers", "server broker, cluster broker"),
            ("subjects", "schema"),
            ("version", "--version"),
            ("help flwo", "flow"),
            ("topic lag", "group lag"),
            ("topic craete", "topic create"),
            ("event bus remove", "event bus delete"),
            ("flow create", "apply -f FILE"),
            ("flow run", "apply -f FILE"),
            ("mirror update", "apply -f FILE"),
            ("standalone -d data", "server standalone"),
            ("broker -c broker.conf", "server broker, cluster broker"),
            ("bench send", "tools bench"),
            ("import cluster.toml", "apply"),
            ("topic describe orders", "topic show"),
            ("message tail orders", "sub"),
            ("group redrive billing", "dead redrive"),
            ("flow preview count", "flow test"),
            ("xylophone", ""),
        ] {
            let mut program = Cli::command();
            let words = Vec::from_iter(format!("ferromq {typed}").split(' ').map(OsString::from));
            let mut error = program.try_get_matches_from_mut(&words).unwrap_err();
            add_to(&mut error, &program, &words);

            let text = error.to_string();
            let tips = text.split("tip: ").skip(1);
            let commands = tips.map(|tip| tip.split('`').nth(1).unwrap().replace("ferromq ", ""));
            assert_eq!(Vec::from_iter(commands).join(", "), expected, "{text}");
        }
    }

    #[test]
    fn a_global_flag_that_a_command_lacks_gets_a_plain_error() {
        let mut program = Cli::command();
        let words = ["ferromq", "pub", "t", "x", "--dry-run"].map(OsString::from);
        let error = program.try_get_matches_from_mut(&words).unwrap_err();

        let text = plain_error(&error, &program, &words).unwrap().to_string();
        assert!(
            text.contains("`ferromq pub` has no flag --dry-run") && !text.contains("tip"),
            "{text}"
        );
    }

    #[test]
    fn every_synonym_belongs_to_a_visible_command() {
        let program = Cli::command();
        let commands = visible_commands(&program, "");
        for (end, _) in SYNONYMS {
            assert!(commands.iter().any(|(path, _)| path.ends_with(end)), "{end}");
        }
    }
}
