//! Turns a command line into the one form that the parser knows.
//!
//! Commands that earlier releases had at the top level get their parent, and global flags that
//! precede a command are moved behind it. Help and errors therefore show only today's spelling.

use std::ffi::OsString;

use clap::{Arg, Command};

/// The earlier top-level commands of each parent. `broker` has two parents; see [`parent_of`].
const MOVED: [(&str, &[&str]); 8] = [
    ("server", &["standalone", "nameserver", "controller", "proxy", "config", "store"]),
    ("message", &["timer", "transaction"]),
    ("event", &["bus", "webhook", "archive", "catalog"]),
    ("rule", &["target"]),
    ("connector", &["connection"]),
    ("user", &["role"]),
    ("context", &["login", "logout"]),
    ("tools", &["explain", "completions", "man", "bench", "admin"]),
];

/// The global flags that have a value, and those that have none.
const OPTIONS: [&str; 12] = [
    "-n",
    "--namesrv",
    "--proxy",
    "--context",
    "--cluster",
    "--trust",
    "--tls-cert",
    "--tls-key",
    "-o",
    "--output",
    "-b",
    "--bus",
];
const SWITCHES: [&str; 4] = ["--tls", "--dry-run", "-y", "--yes"];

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
        let is_top_level = std::ptr::eq(command, program);
        if let Some(parent) = parent_of(word, after).filter(|_| is_top_level) {
            path.push(parent.into());
            command = program.find_subcommand(parent).unwrap_or(program);
        }
        match command.find_subcommand(word) {
            _ if word == "help" => {}
            Some(below) => command = below,
            None => break,
        }
        path.push(word.clone());
        rest = after;
    }

    let (own, escaped) = rest.split_at(rest.iter().take_while(|word| *word != "--").count());
    let mut own: Vec<_> = own.iter().map(|word| protect_query(command, word)).collect();
    if command.get_arguments().any(|flag| flag.get_long() == Some("limit")) {
        rename_limit(&mut own);
    }
    [vec![name.clone()], path, own, flags, escaped.to_vec()].concat()
}

/// The parent of a command that was at the top level. `after` are the words that follow the command.
fn parent_of(word: &OsString, after: &[OsString]) -> Option<&'static str> {
    if word == "broker" {
        let next = after.get(count_global_words(after));
        let has_verb = next.is_some_and(|next| !next.as_encoded_bytes().starts_with(b"-"));
        return Some(if has_verb { "cluster" } else { "server" });
    }

    let has_word = |(_, names): &&(&str, &[&str])| names.iter().any(|name| word == name);
    MOVED.iter().find(has_word).map(|(parent, _)| *parent)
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

/// `-n NUMBER` was the short form of `--limit`. The address of a nameserver is never a bare number.
fn rename_limit(words: &mut [OsString]) {
    let is_number = |text: &str| text.parse::<u64>().is_ok();
    for index in 0..words.len() {
        let Some(attached) = words[index].to_str().and_then(|word| word.strip_prefix("-n")) else {
            continue;
        };
        let value = attached.trim_start_matches('=');
        let next = words.get(index + 1).and_then(|word| word.to_str());

        if is_number(value) {
            words[index] = format!("--limit={value}").into();
        } else if attached.is_empty() && next.is_some_and(is_number) {
            words[index] = "--limit".into();
        }
    }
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
    fn earlier_spellings_and_leading_flags_are_translated() {
        for (typed, parsed) in [
            ("standalone -d data", "server standalone -d data"),
            ("broker", "server broker"),
            ("broker -n a:1 -c broker.conf", "server broker -n a:1 -c broker.conf"),
            ("broker -c list", "server broker -c list"),
            ("broker drain a", "cluster broker drain a"),
            ("-n a:1 broker list", "cluster broker list -n a:1"),
            ("help bus create", "help event bus create"),
            ("event -b shop list", "event list -b shop"),
            ("target -r big list", "rule target -r big list"),
            ("-ojson --context=a --tls topic show bus", "topic show bus -ojson --context=a --tls"),
            ("--watch 5s topic list", "topic list --watch 5s"),
            ("-n a:1 admin topicList", "tools admin topicList -n a:1"),
            ("--context store topic list", "topic list --context store"),
            ("--watch group lag billing", "group lag billing --watch"),
            ("topic -o json list", "topic -o json list"),
            ("--tls pub orders -- -1", "pub orders --tls -- -1"),
            ("pub bus -n", "pub bus -n"),
            ("-n", "-n"),
            ("event list -n 3 -n a:1", "event list --limit 3 -n a:1"),
            ("rule times big -n3", "rule times big --limit=3"),
            ("rule times big -n=3", "rule times big --limit=3"),
            ("event list -n10.0.0.1:9876", "event list -n10.0.0.1:9876"),
            ("topic list -n 3", "topic list -n 3"),
        ] {
            let words = normalize(&Cli::command(), ["ferromq"].into_iter().chain(typed.split(' ')));
            assert_eq!(words[1..].join(" ".as_ref()), parsed, "{typed}");
        }
    }
}
