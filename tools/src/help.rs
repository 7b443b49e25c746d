//! The first page of `--help`, which lists the commands under headings. Clap itself has one heading for all commands.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 4] = [
    ("Start", &["server", "demo", "context"]),
    ("Messages", &["pub", "sub", "topic", "group", "message", "dead", "schema", "sql"]),
    ("Pipelines", &["event", "rule", "flow", "mirror", "connector"]),
    ("Operate", &["status", "doctor", "cluster", "user", "apply", "export", "backup", "tools"]),
];

/// Replaces the list of subcommands in the help of the program with a grouped list.
pub(crate) fn with_headings(program: Command) -> Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let width =
        GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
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
        let visible: Vec<_> = program.get_subcommands().filter(|it| !it.is_hide_set()).collect();
        for command in &visible {
            let name = command.get_name();
            let about = command.get_about().unwrap().to_string();
            let rows = help.lines().filter(|it| it.starts_with(&format!("  {name} ")));
            assert_eq!(rows.map(|it| it.ends_with(&about)).collect::<Vec<_>>(), [true], "{name}");
        }

        let named: usize = GROUPS.iter().map(|(_, names)| names.len()).sum();
        assert_eq!(named, visible.len());
        assert!(named <= 24);
        assert!(help.lines().count() <= 40 && help.lines().all(|it| it.len() <= 80), "{help}");
    }
}
