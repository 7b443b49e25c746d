#![doc = include_str!("../README.md")]

use std::process::ExitCode;

use clap::{CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use clap_complete::CompleteEnv;

mod allocator;
mod backup;
mod bench;
mod config;
#[cfg(test)]
mod conventions;
mod demo;
mod explain;
mod flags;
mod help;
mod log;
mod monitoring;
mod reload;
mod restored;
mod roles;
mod stock;
mod store;
mod timer;

use flags::{BrokerRole, ControllerRole, ProxyRole, Role, Standalone};

/// Such as `0.5.0 (1a2b3c4d)`. `build.rs` finds the commit.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("SOURCE_COMMIT"), ")");

/// A message broker that is compatible with RocketMQ clients.
#[derive(Debug, Parser)]
#[command(name = "ferromq", version = VERSION, about)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a nameserver, a broker and a proxy in one process (the default).
    Standalone(Standalone),
    /// Run a nameserver, which provides topic routes to clients.
    Nameserver(Role),
    /// Run a controller, which elects masters. A nameserver can also embed a controller.
    Controller(ControllerRole),
    /// Run a broker, or manage running brokers.
    Broker(BrokerRole),
    /// Run a stateless proxy for gRPC, remoting, Kafka and HTTP clients.
    Proxy(ProxyRole),
    #[command(flatten)]
    Clusters(Box<cli::Command>),
    /// Check, show and convert configuration files.
    Config(config::command::Args),
    /// Explain a response code, a configuration key or a metric.
    Explain(explain::Args),
    /// Print a shell completion script for commands, topics and groups.
    Completions(explain::Completions),
    /// Write a man page for each command to a directory.
    Man(explain::Man),
    #[command(flatten)]
    Events(Box<cli::events::Command>),
    /// Run a small shop to explore in the console, or a cluster to try failover.
    Demo(demo::Args),
    /// Run benchmarks.
    Bench(bench::Args),
    /// Back up a running cluster, and restore its brokers.
    Backup(backup::Args),
    /// Inspect, import, export or restore the store of a stopped broker.
    Store(store::Args),
    /// List and cancel pending delayed messages.
    Timer(timer::Args),
}

/// A query that begins with a comment gets a leading space, so that it is not taken for a flag.
fn arguments() -> impl Iterator<Item = std::ffi::OsString> {
    let is_sql = std::env::args_os().nth(1).is_some_and(|it| it == "sql");
    std::env::args_os().map(move |word| match word.to_str() {
        Some(text) if is_sql && text.starts_with("--") && text.contains(['\n', '\r']) => {
            format!(" {text}").into()
        }
        _ => word,
    })
}

fn main() -> ExitCode {
    allocator::configure();
    if let Some(status) = stock::run() {
        return status;
    }
    // A shell that completes a command line asks the program itself.
    CompleteEnv::with_factory(Cli::command).complete();
    let mut matches = help::with_headings(Cli::command()).get_matches_from(arguments());
    let cli = Cli::from_arg_matches_mut(&mut matches);
    let cli = cli.unwrap_or_else(|error| error.format(&mut Cli::command()).exit());
    let outcome = match cli.command.unwrap_or_else(|| Command::Standalone(Standalone::default())) {
        Command::Standalone(args) => roles::run(roles::standalone(args)),
        Command::Nameserver(args) => roles::run(roles::nameserver(args)),
        Command::Controller(args) => roles::run(roles::controller(args)),
        Command::Broker(BrokerRole { manage: Some(command), .. }) => {
            return cli::run_broker(command);
        }
        Command::Broker(BrokerRole { manage: None, said }) => roles::run(roles::broker(said)),
        Command::Proxy(args) => roles::run(roles::proxy(args)),
        Command::Clusters(command) => return cli::run(*command),
        Command::Config(args) => {
            return cli::run_simply(async |out| config::command::run(args, out));
        }
        Command::Explain(args) => return cli::run_simply(async |out| explain::run(args, out)),
        Command::Completions(args) => {
            return cli::run_simply(async |out| explain::completions(args, out));
        }
        Command::Man(args) => {
            return cli::run_simply(async |_| explain::man(args, Cli::command()));
        }
        Command::Events(command) => {
            return cli::run_simply(async |_| cli::events::run(*command));
        }
        Command::Demo(args) => roles::run(demo::run(args)),
        Command::Backup(args) => return cli::run_simply(async |out| backup::run(args, out).await),
        Command::Bench(args) => bench::run(args),
        Command::Store(args) => store::run(args),
        Command::Timer(args) => {
            return cli::run_simply(async |out| timer::run(args, out).await);
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => log::failure(&error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_holds_together() {
        Cli::command().debug_assert();
    }

    /// `deploy/download/archive.py` reads the first two words.
    #[test]
    fn the_version_is_followed_by_the_commit() {
        let line = Cli::command().render_version();
        let start = concat!("ferromq ", env!("CARGO_PKG_VERSION"), " (");
        let commit = line.strip_prefix(start).and_then(|rest| rest.strip_suffix(")\n")).unwrap();

        let is_hash = commit.len() >= 8 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
        assert!(is_hash || commit == "unknown commit", "{line}");
    }

    /// The arguments of each call of this program in the shell examples of a page.
    fn examples(page: &str) -> Vec<Vec<String>> {
        let page = page.replace("\\\n", " ").replace("; ferromq", "\nferromq").replace("PID", "1");
        let page = page.replace("cargo run --release -- ", "ferromq ");
        let blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
        let lines = blocks.flat_map(str::lines).filter(|line| line.contains("ferromq "));
        let mut calls = Vec::new();
        for line in lines {
            let words = shlex::split(line).unwrap_or_else(|| panic!("cannot split {line}"));
            let commands = words.split(|word| matches!(word.as_str(), "|" | "&&" | "<" | ">"));
            let is_ours = |word: &String| word == "ferromq" || word.ends_with("release/ferromq");
            calls.extend(commands.filter(|it| it.first().is_some_and(is_ours)).map(<[_]>::to_vec));
        }
        calls
    }

    #[test]
    fn every_command_in_the_manual_has_flags_that_exist() {
        let root = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let docs = std::fs::read_dir(root.join("docs")).unwrap().map(|it| it.unwrap().path());
        let others = ["README.md", "tools/README.md", "deploy/README.md"].map(|it| root.join(it));
        let mut count = 0;
        for page in docs.filter(|path| path.is_file()).chain(others) {
            for call in examples(&std::fs::read_to_string(&page).unwrap()) {
                if let Err(error) = Cli::try_parse_from(&call) {
                    // `--help` ends the parser, too.
                    assert!(!error.use_stderr(), "{}: {call:?}: {error}", page.display());
                }
                count += 1;
            }
        }
        assert!(count > 80, "only {count} commands were found");
    }
}
