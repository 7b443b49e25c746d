//! `ferromq tools explain`, shell completions and man pages.

use std::io::Write;

use anyhow::{Context as _, Result};
use clap_complete::env::Shells;
use cli::explain;
use cli::failure::Failure;
use cli::output::{Format, Table};
use serde_json::json;

use crate::config;
use crate::help::completion;

/// Explain a response code, a configuration key or a metric.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The code, key or metric, such as 17, TOPIC_NOT_EXIST, fileReservedTime or rocketmq_consumer_lag_messages
    word: String,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Format,
}

pub(crate) fn run(args: Args, out: &mut dyn Write) -> Result<()> {
    let keys = config::explain(&args.word);
    let entry = explain::find(&args.word).or_else(|| proxy_key(&args.word));
    let entry = entry.or_else(|| metric(&args.word));
    if entry.is_none() && keys.is_empty() {
        let meant = config::meant(&args.word);
        return Err(Failure::NotFound(format!(
            "unknown code, key or metric `{}`{meant}",
            args.word
        ))
        .into());
    }
    if !args.output.is_for_people() {
        let mut table = Table::new("kind name title meaning advice settings");
        let [kind, name, title, meaning, advice] = match entry {
            Some(it) => [it.kind, it.name, it.title, it.meaning, it.advice],
            None => ["key", args.word.as_str(), "", "", ""],
        };
        table.row([
            json!(kind),
            json!(name),
            json!(title),
            json!(meaning),
            json!(advice),
            json!(keys),
        ]);
        return Ok(table.print(args.output, out)?);
    }
    if let Some(it) = entry {
        let title = if it.title.is_empty() { String::new() } else { format!(" {}", it.title) };
        writeln!(out, "{}{title}: {}.", it.name, it.meaning)?;
        if !it.advice.is_empty() {
            writeln!(out, "{}.", it.advice)?;
        }
    }
    for line in keys {
        writeln!(out, "{line}")?;
    }
    Ok(())
}

/// Finds a metric by its own name, or by its name in Prometheus with or without the suffix of a histogram series.
fn metric(word: &str) -> Option<explain::Entry> {
    let is_meant = |metric: &&telemetry::Metric| {
        let suffix = word.strip_prefix(&metric.shown());
        metric.name == word || matches!(suffix, Some("" | "_bucket" | "_sum" | "_count"))
    };
    let metric = crate::monitoring::all_metrics().find(is_meant)?;
    Some(explain::Entry {
        kind: "metric",
        name: metric.name,
        title: "",
        meaning: metric.help,
        advice: "",
    })
}

fn proxy_key(word: &str) -> Option<explain::Entry> {
    let setting =
        proxy::config::keys().find(|it| it.honoured && explain::is_same_name(it.key, word))?;
    Some(explain::Entry {
        kind: "key",
        name: setting.key,
        title: "",
        meaning: setting.help,
        advice: "",
    })
}

/// Print a shell completion script.
#[derive(Debug, clap::Args)]
pub(crate) struct Completions {
    /// The shell to print the script for
    #[arg(value_parser = ["bash", "zsh", "fish", "elvish", "powershell"])]
    shell: String,
}

pub(crate) fn completions(args: Completions, out: &mut dyn Write) -> Result<()> {
    let shells = Shells::builtins();
    let shell = shells.completer(&args.shell).context("no such shell")?;
    // The program itself is asked at every Tab: it knows the cluster.
    shell.write_registration(completion::VARIABLE, "ferromq", "ferromq", "ferromq", out)?;
    Ok(())
}

/// Write a man page for each command to a directory.
#[derive(Debug, clap::Args)]
pub(crate) struct Man {
    /// Folder for the files; it is created if it does not exist
    #[arg(long, value_name = "DIR")]
    out: std::path::PathBuf,
}

pub(crate) fn man(args: Man, cli: clap::Command) -> Result<()> {
    let folder = &args.out;
    std::fs::create_dir_all(folder)?;
    clap_mangen::generate_to(cli, folder)
        .with_context(|| format!("cannot write to {}", folder.display()))?;
    Ok(())
}
