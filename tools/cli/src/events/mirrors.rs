//! `ferromq mirror`: its subcommands, and the simple changes.

mod create;
mod show;
mod switch;

use std::path::{Path, PathBuf};
use std::time::Duration;

use admin::text::counted;
use anyhow::{Result, ensure};
use clap::{Args, Subcommand};
use mirror::api::{Mirror, MirrorCheckList, MirrorLosses};
use mirror::report::Phase;
use serde_json::json;

use super::apply::files::Files;
use super::change;
use super::print::{labelled, say, text};
use super::server::{DryRun, JSON, Server, encoded, read};
use crate::progress::Progress;
use crate::terminal::notice;

#[derive(Debug, Clone, Args)]
pub struct MirrorArgs {
    #[command(flatten)]
    pub(super) server: Server,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Clone, Subcommand)]
enum Command {
    /// List the mirrors with their state and lag.
    #[command(visible_alias = "ls")]
    List,
    /// Show the lag, problems, topics and groups of a mirror, and the report of its switch.
    Show {
        /// The name of the mirror.
        name: String,
        /// Also list the retry and dead-letter topics that do not lag.
        #[arg(short, long)]
        all: bool,
        /// The maximum number of rows in each table, beginning with the largest lag.
        #[arg(long, default_value_t = show::ROWS_DEFAULT)]
        limit: usize,
    },
    /// Check the addresses, credentials and permissions of a saved mirror.
    Check {
        /// The name of the mirror.
        name: String,
    },
    /// Try the addresses, credentials and permissions of the mirrors in a file, without saving them.
    Test {
        /// Test only the mirror with this name.
        name: Option<String>,
        /// A YAML or JSON file with `mirrors`; `-` reads standard input.
        #[arg(short, long, value_name = "FILE")]
        file: PathBuf,
    },
    /// Create a mirror. To change one, use `ferromq apply`.
    Create(Box<create::CreateArgs>),
    /// Stop copying. The mirror keeps its positions.
    Pause {
        /// The name of the mirror.
        name: String,
    },
    /// Continue a paused mirror, or cancel a promotion that still waits.
    Resume {
        /// The name of the mirror.
        name: String,
    },
    /// Switch to the target without losing a message: wait until nothing lags, set the offsets, and end the mirror.
    Promote {
        /// The name of the mirror.
        name: String,
        /// How long to wait until nothing lags. After that, the mirror continues to run.
        #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = crate::time::duration)]
        timeout: Duration,
        /// Wait only for the present lag, not for producers, consumers and open transactions at the source, nor for
        /// groups that the source does not list. Messages that arrive later may not be copied.
        #[arg(long)]
        ignore_clients: bool,
    },
    /// Switch to the target without the source, end the mirror, and report the messages that were not copied.
    Failover {
        /// The name of the mirror.
        name: String,
    },
    /// Continue a mirror that a switch has ended, from its checkpoints. Use it when the applications return to the source.
    Restart {
        /// The name of the mirror.
        name: String,
    },
    /// Continue a stopped topic after the messages that the source has deleted or that the target refuses, or
    /// continue without a broker that was removed from the source.
    SkipGap {
        /// The name of the mirror.
        name: String,
        /// The topic, without a namespace [default: every stopped topic]
        #[arg(short, long)]
        topic: Option<String>,
    },
    /// Delete a mirror with its checkpoints and held messages. The copied topics and groups are kept.
    #[command(visible_alias = "rm")]
    Delete {
        /// The name of the mirror.
        name: String,
    },
}

pub(crate) fn mirror_path(name: &str) -> String {
    format!("/v1/mirrors/{}", encoded(name))
}

pub(super) fn run(MirrorArgs { server, command }: &MirrorArgs) -> Result<()> {
    match command {
        Command::List => show::mirrors(server),
        Command::Show { name, all, limit } => {
            show::mirror(server, &server.get(&mirror_path(name))?, *all, *limit)
        }
        Command::Check { name } => check(server, Some(name), None),
        Command::Test { name, file } => check(server, name.as_deref(), Some(file.as_path())),
        Command::Create(args) => create::run(server, args, &mirror_path(&args.name)),
        Command::Pause { name } => set_phase(server, name, "pause"),
        Command::Resume { name } => set_phase(server, name, "resume"),
        Command::Promote { name, timeout, ignore_clients } => {
            switch::promote(server, name, *timeout, *ignore_clients)
        }
        Command::Failover { name } => switch::failover(server, name),
        Command::Restart { name } => switch::restart(server, name),
        Command::SkipGap { name, topic } => skip_gap(server, name, topic.as_deref()),
        Command::Delete { name } => {
            let mut losses = losses_of_deletion(server, name)?;
            // The checkpoints come with a long explanation, which reads best at the end.
            losses.reverse();
            let action = format!("delete the mirror `{name}`");
            if server.is_dry_run() {
                let details = losses.iter().map(|it| format!("delete {it}")).collect();
                return Err(DryRun { action, details }.into());
            }
            server.confirm(&format!("delete {}", losses.join(" and ")))?;
            change::warn(&change::send(server, "DELETE", &mirror_path(name), "", &action)?);
            let line = format!("deleted the mirror `{name}`");
            server.out.tell(&json!({ "deleted": name }), || say(&line))
        }
    }
}

fn set_phase(server: &Server, name: &str, verb: &str) -> Result<()> {
    let path = format!("{}/{verb}", mirror_path(name));
    let mirror = change::send(server, "POST", &path, "", &format!("{verb} the mirror `{name}`"))?;
    server.out.tell(&mirror, || match read::<Mirror>(&mirror)?.phase == Some(Phase::Promoting) {
        true => say(&format!(
            "the promotion of the mirror `{name}` is cancelled, unless it has already begun to stop the queues"
        )),
        false => say(&format!("{verb}d the mirror `{name}`")),
    })
}

fn skip_gap(server: &Server, name: &str, topic: Option<&str>) -> Result<()> {
    let query = topic.map(|topic| format!("?topic={}", encoded(topic))).unwrap_or_default();
    let path = format!("{}/skip-gap{query}", mirror_path(name));
    let before = server.validate("POST", &path, JSON, "")?;
    let status = read::<Mirror>(&before)?.status;
    for problem in status.unwrap_or_default().problems {
        if problem.kind.stops() && (topic.is_none() || problem.topic.as_deref() == topic) {
            notice(&problem.message);
        }
    }
    server.confirm("continue without these messages, which will never reach the target")?;
    let action = format!("skip the gaps of the mirror `{name}`");
    let after = change::send(server, "POST", &path, "", &action)?;
    server.out.tell(&after, || say(&format!("skipped the gaps of the mirror `{name}`")))
}

fn check(server: &Server, name: Option<&str>, file: Option<&Path>) -> Result<()> {
    let mut subjects = Vec::from_iter(name.map(|name| (name.to_owned(), String::new())));
    if let Some(file) = file {
        let files = Files::read(&[file.to_owned()])?;
        let drafts =
            files.entries("mirrors").filter(|it| name.is_none_or(|name| it["name"] == name));
        subjects = drafts.map(|it| (text(&it["name"]), it.to_string())).collect();
        let named = name.map(|name| format!(" `{name}`")).unwrap_or_default();
        ensure!(!subjects.is_empty(), "{} has no mirror{named}", file.display());
        ensure!(subjects.iter().all(|it| !it.0.is_empty()), "each mirror needs a `name`");
    }
    let progress = Progress::start("checking both sites");
    let mut rows = Vec::new();
    let mut items = Vec::new();
    let mut failed = 0;
    for (name, body) in subjects {
        let response = server.query(&format!("{}/check", mirror_path(&name)), &body)?;
        items.extend(labelled(&response["checks"], "mirror", &name));
        for check in read::<MirrorCheckList>(&response)?.checks {
            failed += usize::from(!check.ok);
            let result = if check.ok { "ok" } else { "problem" };
            rows.push([name.clone(), result.to_owned(), check.subject, check.message]);
        }
    }
    drop(progress);
    server.out.listing(["MIRROR", "RESULT", "SUBJECT", "DETAIL"], &items.into(), rows)?;
    ensure!(failed == 0, "{} failed", counted(failed, "check"));
    Ok(())
}

/// Describes the data that deleting a mirror would drop.
pub(crate) fn losses_of_deletion(server: &Server, name: &str) -> Result<Vec<String>> {
    let planned = server.validate("DELETE", &mirror_path(name), JSON, "")?;
    Ok(read::<MirrorLosses>(&planned)?.losses)
}
