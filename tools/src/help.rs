//! The first page of `--help`, which lists the commands under headings. Clap itself has one heading for all commands.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 8] = [
    ("Servers", &["standalone", "nameserver", "controller", "broker", "proxy", "demo"]),
    ("Messages", &["pub", "sub", "topic", "group", "message", "timer", "transaction", "sql"]),
    (
        "Events",
        &["event", "bus", "rule", "target", "webhook", "schema", "subject", "archive", "catalog"],
    ),
    ("Flows and mirrors", &["flow", "mirror", "connector", "connection"]),
    (
        "Configuration",
        &["apply", "export", "import", "user", "role", "login", "logout", "context", "config"],
    ),
    ("Diagnosis", &["status", "doctor", "cluster", "debug", "explain", "bench"]),
    ("Stored data", &["backup", "store"]),
    ("Other commands", &["admin", "completions", "man"]),
];

/// Replaces the list of subcommands in the help of the program with a grouped list.
pub(crate) fn with_headings(program: Command) -> Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let width = program.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "{header}{heading}:{header:#}");
        for command in names.iter().filter_map(|name| program.find_subcommand(name)) {
            let name = command.get_name();
            let about = command.get_about().cloned();
            let about = about.unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
        template.push('\n');
    }
    let _ = write!(template, "{header}Options:{header:#}\n{{options}}\n\n");
    template.push_str("`ferromq help COMMAND` describes a command.");
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;

    #[test]
    fn every_command_is_listed_once_under_a_heading() {
        let help = with_headings(Cli::command()).render_long_help().to_string();
        let program = Cli::command();
        for command in program.get_subcommands() {
            let name = command.get_name();
            let about = command.get_about().unwrap().to_string();
            let rows = help.lines().filter(|it| it.starts_with(&format!("  {name} ")));
            assert_eq!(rows.map(|it| it.ends_with(&about)).collect::<Vec<_>>(), [true], "{name}");
        }
        let named: usize = GROUPS.iter().map(|(_, names)| names.len()).sum();
        assert_eq!(named, program.get_subcommands().count());
        assert!(help.contains("\nServers:\n  standalone "), "{help}");
        assert!(help.contains("\nOptions:\n  -h, --help"), "{help}");
    }
}
