//! Help pages, and the errors of the parser.
//!
//! A command line is parsed with the plain tree of commands. Only help, errors, man pages and completion use the
//! tree from [`documented`], so they add nothing to the start of a command.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::Write as _;

use clap::error::ErrorKind;
use clap::{Arg, Command};

pub(crate) mod completion;
mod entries;
#[cfg(test)]
mod manual;
#[cfg(test)]
mod reference;
mod suggest;
mod wrap;

use entries::{Entries, OPTIONAL_FLAGS};

const GROUPS: [(&str, &[&str]); 4] = [
    ("Start", &["server", "demo", "context"]),
    ("Messages", &["pub", "sub", "topic", "group", "message", "dead", "schema", "sql"]),
    ("Pipelines", &["event", "rule", "flow", "mirror", "connector"]),
    ("Operate", &["status", "doctor", "cluster", "user", "apply", "export", "backup", "tools"]),
];

const GLOBAL_FLAGS: &str =
    "  --context NAME   -n, --namesrv ADDRESSES   --proxy ADDRESS   --cluster NAME
  -o, --output FORMAT   --watch   --dry-run   -y, --yes   --tls";

/// The flags that `--help` lists and `-h` omits.
const TLS_FLAGS: [&str; 6] = ["tls", "trust", "tls-server-name", "insecure", "tls-cert", "tls-key"];

/// Adds the examples to all commands, and hides the flags that do not apply to a command. They are still accepted.
pub(crate) fn documented(program: Command) -> Command {
    let entries = Entries::load();
    let program = program.mut_subcommands(|command| document(command, "", &[], &entries));
    with_first_page(program)
}

/// Prints the help or the error with which the parser has ended for `words`, and exits.
pub(crate) fn exit(program: Command, words: &[OsString], error: clap::Error) -> ! {
    let mut program = documented(program);
    let mut error = program.try_get_matches_from_mut(words).err().unwrap_or(error);
    if error.kind() == ErrorKind::InvalidSubcommand {
        suggest::add_to(&mut error, &program, words);
    }
    if let Some(plain) = suggest::plain_error(&error, &program, words) {
        plain.exit();
    }

    let is_help = matches!(
        error.kind(),
        ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
    );
    let descriptor = if error.use_stderr() { libc::STDERR_FILENO } else { libc::STDOUT_FILENO };
    let Some(columns) = wrap::columns(descriptor).filter(|_| is_help) else { error.exit() };

    let is_plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
        || std::env::var_os("TERM").is_none_or(|terminal| terminal == "dumb");
    let page = error.render();
    let page = if is_plain { page.to_string() } else { page.ansi().to_string() };
    let page = wrap::page(&page, columns);
    let _ = match error.use_stderr() {
        true => std::io::stderr().write_all(page.as_bytes()),
        false => std::io::stdout().write_all(page.as_bytes()),
    };
    std::process::exit(error.exit_code())
}

/// Documents a command and those below it. `parent` is the path of its parent, such as `event bus`.
fn document(mut command: Command, parent: &str, inherited: &[Arg], entries: &Entries) -> Command {
    // Clap would copy global flags later, with the visibility that they have in the parent.
    for flag in inherited {
        if command.get_arguments().all(|own| own.get_id() != flag.get_id()) {
            command = command.arg(flag.clone());
        }
    }
    let globals =
        Vec::from_iter(command.get_arguments().filter(|arg| arg.is_global_set()).cloned());
    let path = path_of(parent, &command);
    command = command.mut_subcommands(|below| document(below, &path, &globals, entries));

    let entry = entries.get(&path);
    let applies = |flag: &str| match entry {
        Some(entry) => entry.flags.contains(&flag),
        None => !command.has_subcommands(),
    };
    let needless = Vec::from_iter(OPTIONAL_FLAGS.into_iter().filter(|flag| !applies(flag)));
    command = command.mut_args(|arg| match arg.get_long() {
        Some(long) if needless.contains(&long) => arg.hide(true),
        Some(long) if arg.is_global_set() && TLS_FLAGS.contains(&long) => arg.hide_short_help(true),
        _ => arg,
    });

    match entry {
        Some(entry) if !entry.examples.is_empty() => with_examples(command, &entry.examples),
        _ => command,
    }
}

fn path_of(parent: &str, command: &Command) -> String {
    format!("{parent} {}", command.get_name()).trim_start().to_owned()
}

/// The commands below `parent` that help lists, each with its path and before its own subcommands.
fn visible_commands<'a>(parent: &'a Command, parent_path: &str) -> Vec<(String, &'a Command)> {
    let mut all = Vec::new();
    for command in parent.get_subcommands() {
        if command.get_name() != "help" {
            let path = path_of(parent_path, command);
            let below = visible_commands(command, &path);
            all.push((path, command));
            all.extend(below);
        }
    }
    all
}

fn with_examples(command: Command, examples: &[String]) -> Command {
    let header = command.get_styles().get_header();
    let note = command.get_after_help().map(|note| format!("{note}\n\n")).unwrap_or_default();
    let text = format!("{note}{header}Examples:{header:#}\n{}", examples.join("\n"));
    command.after_help(text)
}

/// Lists the commands of the program under headings. Clap itself has one heading for all commands.
fn with_first_page(program: Command) -> Command {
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
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
        template.push('\n');
    }

    let _ = writeln!(template, "{header}Global flags, before or after the command:{header:#}");
    let _ = writeln!(template, "{GLOBAL_FLAGS}");
    template
        .push_str("`ferromq COMMAND -h` shows flags and examples, and `ferromq -V` the version.");
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Cli;
    use crate::spelling::normalize;

    fn page(line: &str) -> String {
        let program = documented(Cli::command());
        let words = normalize(&program, line.split(' '));
        program.try_get_matches_from(words).unwrap_err().to_string()
    }

    #[test]
    fn the_first_page_lists_every_command_on_one_screen() {
        let help = page("ferromq --help");
        let program = Cli::command();
        let visible = Vec::from_iter(program.get_subcommands());
        for command in &visible {
            let name = command.get_name();
            let about = command.get_about().unwrap().to_string();
            let rows = help.lines().filter(|line| line.starts_with(&format!("  {name} ")));
            assert_eq!(Vec::from_iter(rows.map(|row| row.ends_with(&about))), [true], "{name}");
        }

        let named: usize = GROUPS.iter().map(|(_, names)| names.len()).sum();
        assert_eq!(named, visible.len());
        assert!(named <= 24);
        assert!(help.lines().count() <= 40 && help.lines().all(|line| line.len() <= 80), "{help}");
    }

    #[test]
    fn the_first_page_says_where_the_nested_subjects_are() {
        let help = page("ferromq --help");
        for (command, subjects) in [
            ("server", "configuration store"),
            ("context", "login"),
            ("group", "lag offsets"),
            ("message", "delayed transactions"),
            ("event", "buses webhooks archives catalog"),
            ("rule", "targets"),
            ("connector", "connections"),
            ("cluster", "brokers nameservers proxies clients"),
            ("user", "permissions roles"),
            ("tools", "completion mqadmin benchmarks"),
        ] {
            let row = help.lines().find(|line| line.starts_with(&format!("  {command} "))).unwrap();
            assert!(subjects.split(' ').all(|subject| row.contains(subject)), "{row}");
        }
    }

    #[test]
    fn a_page_lists_only_the_flags_that_apply() {
        for (command, expected) in [
            ("topic", ""),
            ("topic list", "--watch"),
            ("topic delete", "--dry-run --yes"),
            ("event bus create", "--dry-run"),
            ("cluster broker list", "--watch"),
            ("rule target list", "--watch"),
        ] {
            let help = page(&format!("ferromq {command} --help"));
            let listed =
                ["--watch", "--dry-run", "--yes"].into_iter().filter(|it| help.contains(it));
            assert_eq!(Vec::from_iter(listed).join(" "), expected, "{command}");
        }
    }

    #[test]
    fn only_the_long_page_has_the_tls_flags_and_both_have_examples() {
        let short = page("ferromq topic list -h");
        let long = page("ferromq topic list --help");

        assert!(long.contains("--tls-cert") && !short.contains("--tls"), "{short}");
        assert!([short, long].iter().all(|help| help.contains("Examples:\n  ferromq topic list")));
    }

    #[test]
    fn the_documented_tree_holds_together_and_accepts_the_global_flags_that_a_page_omits() {
        documented(Cli::command()).debug_assert();

        let words = ["ferromq", "topic", "list", "--yes", "--dry-run"];
        documented(Cli::command()).try_get_matches_from(words).unwrap();
    }

    #[test]
    fn man_pages_exist_for_exactly_the_visible_commands() {
        let folder = tempfile::tempdir().unwrap();
        let program = documented(Cli::command());
        clap_mangen::generate_to(program.clone(), folder.path()).unwrap();

        let commands = visible_commands(&program, "ferromq");
        for (path, _) in &commands {
            assert!(folder.path().join(format!("{}.1", path.replace(' ', "-"))).exists(), "{path}");
        }
        assert_eq!(folder.path().read_dir().unwrap().count(), commands.len() + 1);

        let list = std::fs::read_to_string(folder.path().join("ferromq-topic-list.1")).unwrap();
        assert!(list.contains("ferromq topic list") && !list.contains(r"dry\-run"), "{list}");
    }
}
