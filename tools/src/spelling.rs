//! Moves the global flags that precede a command behind it, where the parser expects them.

use std::ffi::OsString;

use clap::{Arg, Command};

/// The global flags that have a value, and those that have none.
const OPTIONS: [&str; 13] = [
    "-n",
    "--namesrv",
    "--proxy",
    "--context",
    "--cluster",
    "--trust",
    "--tls-server-name",
    "--tls-cert",
    "--tls-key",
    "-o",
    "--output",
    "-b",
    "--bus",
];
const SWITCHES: [&str; 5] = ["--tls", "--insecure", "--dry-run", "-y", "--yes"];

/// Returns the words of a command line, which begins with the name of the program, in the order that `program` parses.
pub(crate) fn normalize(
    program: &Command,
    words: impl IntoIterator<Item = impl Into<OsString>>,
) -> Vec<OsString> {
    let words: Vec<OsString> = words.into_iter().map(Into::into).collect();
    let Some((name, mut rest)) = words.split_first() else { return words };

    let mut command = program;
    let mut path: Vec<OsString> = Vec::new();
    let mut flags = Vec::new();
    while command.has_subcommands() {
        let (leading, after) = rest.split_at(count_global_words(rest));
        let has_own_flags = command.get_arguments().any(Arg::is_global_set);
        if has_own_flags { &mut path } else { &mut flags }.extend_from_slice(leading);
        rest = after;

        let Some((word, after)) = rest.split_first() else { break };
        match command.find_subcommand(word) {
            _ if word == "help" => {}
            Some(below) => command = below,
            None => break,
        }
        path.push(word.clone());
        rest = after;
    }

    let (own, escaped) = rest.split_at(rest.iter().take_while(|word| *word != "--").count());
    let own = own.iter().map(|word| protect_query(command, word)).collect();
    [vec![name.clone()], path, own, flags, escaped.to_vec()].concat()
}

/// The number of words at the start that are global flags or their values.
fn count_global_words(words: &[OsString]) -> usize {
    let text = |index: usize| words.get(index).map(|word| word.to_string_lossy());
    let mut count = 0;
    while let Some(word) = text(count) {
        let has_attached_value = |flag: &&str| match word.strip_prefix(flag) {
            Some(value) => value.starts_with('=') || flag.len() == 2 && !value.is_empty(),
            None => false,
        };
        let has_interval = word == "--watch"
            && text(count + 1).is_some_and(|next| next.starts_with(|c: char| c.is_ascii_digit()));

        if OPTIONS.contains(&&*word) || has_interval {
            count += 2;
        } else if SWITCHES.contains(&&*word)
            || word == "--watch"
            || word.starts_with("--watch=")
            || OPTIONS.iter().any(has_attached_value)
        {
            count += 1;
        } else {
            break;
        }
    }
    count.min(words.len())
}

/// A query that begins with a comment gets a leading space, so that it is not taken for a flag.
fn protect_query(command: &Command, word: &OsString) -> OsString {
    let is_comment = |text: &&str| text.starts_with("--") && text.contains(['\n', '\r']);
    match word.to_str().filter(is_comment) {
        Some(text) if command.get_name() == "sql" => format!(" {text}").into(),
        _ => word.clone(),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn leading_flags_are_moved_behind_the_command() {
        for (typed, parsed) in [
            ("server broker -n a:1 -c broker.conf", "server broker -n a:1 -c broker.conf"),
            ("-n a:1 cluster broker list", "cluster broker list -n a:1"),
            ("help event bus create", "help event bus create"),
            ("event -b shop list", "event list -b shop"),
            ("-ojson --context=a --tls topic show bus", "topic show bus -ojson --context=a --tls"),
            ("--watch 5s topic list", "topic list --watch 5s"),
            ("-n a:1 tools admin topicList", "tools admin topicList -n a:1"),
            ("--context store topic list", "topic list --context store"),
            ("--watch group lag billing", "group lag billing --watch"),
            ("topic -o json list", "topic -o json list"),
            ("--tls pub orders -- -1", "pub orders --tls -- -1"),
            ("pub bus -n", "pub bus -n"),
            ("-n", "-n"),
        ] {
            let words = normalize(&Cli::command(), ["ferromq"].into_iter().chain(typed.split(' ')));
            assert_eq!(words[1..].join(" ".as_ref()), parsed, "{typed}");
        }
    }
}
