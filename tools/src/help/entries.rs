//! Reads `commands.txt`, which has the examples of each command and the optional flags that apply to it.

use std::collections::HashMap;

/// The flags that a command may inherit from its parent although they have no effect on it.
pub(super) const OPTIONAL_FLAGS: [&str; 3] = ["watch", "dry-run", "yes"];

#[derive(Debug, Default)]
pub(super) struct Entry {
    /// Those of [`OPTIONAL_FLAGS`] that apply.
    pub(super) flags: Vec<&'static str>,
    /// The examples with their indentation. An example has several lines if they end with a backslash.
    pub(super) examples: Vec<String>,
}

/// The entries by the path of their command, such as `topic list`.
#[derive(Debug)]
pub(super) struct Entries(HashMap<&'static str, Entry>);

impl Entries {
    pub(super) fn load() -> Self {
        let mut entries: Vec<(&str, Entry)> = Vec::new();
        let lines = include_str!("commands.txt").lines();
        for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
            if !line.starts_with(' ') {
                let mut parts = line.split(" --");
                let path = parts.next().unwrap_or_default();
                entries.push((path, Entry { flags: parts.collect(), examples: Vec::new() }));
            } else if let Some((_, entry)) = entries.last_mut() {
                match entry.examples.last_mut() {
                    Some(begun) if begun.ends_with('\\') => *begun = format!("{begun}\n{line}"),
                    _ => entry.examples.push(line.to_owned()),
                }
            }
        }
        Self(entries.into_iter().collect())
    }

    pub(super) fn get(&self, path: &str) -> Option<&Entry> {
        self.0.get(path)
    }
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::Cli;
    use crate::help::manual::calls;
    use crate::help::visible_commands;

    #[test]
    fn every_command_has_an_entry_whose_flags_exist() {
        let mut program = Cli::command();
        program.build();
        let mut entries = Entries::load().0;

        let mut faults = Vec::new();
        for (path, command) in visible_commands(&program, "") {
            let has = |flag: &str| command.get_arguments().any(|arg| arg.get_long() == Some(flag));
            let Some(entry) = entries.remove(path.as_str()) else {
                if !command.has_subcommands() && !path.starts_with("tools bench") {
                    faults.push(format!("add `{path}` to commands.txt"));
                }
                continue;
            };
            for flag in entry.flags.iter().filter(|it| !OPTIONAL_FLAGS.contains(it) || !has(it)) {
                faults.push(format!("`{path}` cannot list --{flag}"));
            }
        }

        faults.extend(entries.keys().map(|path| format!("`{path}` is not a visible command")));
        assert!(faults.is_empty(), "{}", faults.join("\n"));
    }

    /// The test of the manual checks that the examples have no hidden form.
    #[test]
    fn every_example_calls_its_command_and_fits_a_terminal() {
        let entries = Entries::load().0;
        let mut faults = Vec::new();
        for (path, entry) in &entries {
            assert!(entry.examples.len() <= 3, "`{path}` has more than three examples");
            for example in &entry.examples {
                assert!(example.contains(&format!("ferromq {path}")), "{path}: {example}");
                assert!(example.lines().all(|line| line.len() <= 80), "{example}");

                let calls = calls(example);
                assert!(!calls.is_empty(), "{example}");
                let errors = calls.iter().filter_map(|call| Cli::try_parse_from(call).err());
                faults.extend(errors.map(|error| format!("{example}\n{error}")));
            }
        }

        assert!(faults.is_empty(), "{}", faults.join("\n"));
        assert!(entries.values().filter(|entry| !entry.examples.is_empty()).count() >= 60);
    }
}
