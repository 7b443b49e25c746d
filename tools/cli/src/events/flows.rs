//! `ferromq flow`: its subcommands, and those of them that change a flow.

mod alter;
mod copies;
mod draft;
pub(crate) mod exact;
pub(super) mod mistakes;
mod show;

use admin::text::counted;
use anyhow::Result;
use clap::{Args, Subcommand};
use flow::api::{FlowLosses, FlowRedrive};
use remoting::clock;
use serde_json::{Value, json};

use super::change;
use super::print::say;
use super::server::{DryRun, Server, read};
use crate::time::Moment;
pub(crate) use exact::flow_path;

#[derive(Debug, Clone, Args)]
#[command(
    after_help = "`ferromq apply -f FILE` creates or changes the flows of a file, and runs them."
)]
pub struct FlowArgs {
    #[command(flatten)]
    pub(super) server: Server,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Clone, Subcommand)]
enum Command {
    /// Print a template for a new flow, or list the templates. This needs no server.
    #[command(after_help = "Edit the file, and create the flow with `ferromq apply -f FILE`.")]
    New {
        /// The name of the template.
        #[arg(long, value_name = "NAME")]
        template: Option<String>,
    },
    /// Run a flow on the samples in its `tests` or on stored messages, or try its connections. Nothing is written.
    Test(draft::TestArgs),
    /// List the flows with their state and lag.
    #[command(visible_alias = "ls")]
    List,
    /// Show the state, tasks and definition of a flow.
    Show {
        /// The name of the flow.
        name: String,
    },
    /// Stop a flow. It keeps its positions and state.
    Pause {
        /// The name of the flow.
        name: String,
    },
    /// Continue a paused flow from its positions.
    Resume {
        /// The name of the flow.
        name: String,
    },
    /// Discard the state of a flow and move its positions in the source.
    Reset {
        /// The name of the flow.
        name: String,
        /// The new position: `start` (as in the definition), `earliest`, `latest`, a time such as
        /// 2026-07-30T12:00:00, an age such as 10m, or `current` to discard only the state.
        #[arg(long, value_name = "POSITION", default_value = "start", value_parser = position)]
        to: String,
    },
    /// Delete a flow with its positions, state and dead letters. Source and target topics are kept.
    #[command(visible_alias = "rm")]
    Delete {
        /// The name of the flow.
        name: String,
        /// Delete the flow even if it cannot remove what it has created at other servers, such as a replication slot.
        #[arg(long = "skip-cleanup")]
        force: bool,
    },
    /// Run the statements for which the copies of tables wait, at their SQL targets.
    Alter(alter::AlterArgs),
    /// Turn the waiting events that block a target into dead letters.
    Skip(copies::SkipArgs),
    /// Read tables of a database again beside their changes, and remove the rows that they lack from their copies.
    Snapshot(copies::SnapshotArgs),
    /// Compare the tables of a database with their copies in SQL targets, while both change.
    Verify(copies::VerifyArgs),
    /// List the keys of a flow's stateful steps with their state.
    State {
        /// The name of the flow.
        name: String,
        /// List only the keys that begin with this text.
        #[arg(long, default_value = "", hide_default_value = true)]
        prefix: String,
        /// The maximum number of keys.
        #[arg(long, default_value_t = 100)]
        limit: usize,
    },
}

/// Converts the value of `--to` to the form of the HTTP API.
fn position(text: &str) -> Result<String, String> {
    match text {
        "start" | "earliest" | "latest" | "current" => Ok(text.to_owned()),
        time => Ok(Moment::parse(time)?.at(clock::now_ms()).to_string()),
    }
}

pub(super) fn run(FlowArgs { server, command }: &FlowArgs) -> Result<()> {
    match command {
        Command::New { template } => draft::new(server, template.as_deref()),
        Command::Test(args) => draft::test(server, args),
        Command::List => show::flows(server),
        Command::Show { name } => show::flow(server, name),
        Command::State { name, prefix, limit } => show::state(server, name, prefix, *limit),
        Command::Pause { name } => post(server, name, "pause", "paused"),
        Command::Resume { name } => post(server, name, "resume", "resumed"),
        Command::Reset { name, to } => reset(server, name, to),
        Command::Delete { name, force } => delete(server, name, *force),
        Command::Alter(args) => alter::alter(server, args),
        Command::Skip(args) => copies::skip(server, args),
        Command::Snapshot(args) => copies::snapshot(server, args),
        Command::Verify(args) => copies::verify(server, args),
    }
}

/// Asks before a redrive that loses data, and ends a dry run.
pub(super) fn confirm_redrive(server: &Server, planned: &FlowRedrive) -> Result<()> {
    for loss in &planned.losses {
        server.confirm(&format!("apply old changes, which overwrite {loss}"))?;
    }
    if server.is_dry_run() {
        let letters = counted(planned.redriven, "dead letter");
        return Err(DryRun::new(format!("redrive {letters}")).into());
    }
    Ok(())
}

pub(super) fn tell_redrive(server: &Server, name: &str, answer: &Value) -> Result<()> {
    let FlowRedrive { redriven, failed, late, warnings, .. } = read(answer)?;
    let mut text = format!("redrove {}", counted(redriven, "dead letter"));
    if failed > 0 {
        text += &format!("; {failed} could not be processed and are still dead letters");
    }
    if late > 0 {
        text += &format!(
            "\n{late} of these are late, because the watermark has passed them; to process them, run `ferromq flow \
             reset {name} --to TIME` with an earlier time, which computes all later results again"
        );
    }
    let mut lines = text.lines().chain(warnings.iter().map(String::as_str));
    server.out.tell(answer, || lines.try_for_each(say))
}

fn post(server: &Server, name: &str, action: &str, done: &str) -> Result<()> {
    let path = format!("{}/{action}", flow_path(name));
    let verb = action.split('?').next();
    let action = format!("{} the flow `{name}`", verb.unwrap_or_default());
    let answer = change::send(server, "POST", &path, "", &action)?;
    server.out.tell(&answer, || say(&format!("{done} the flow `{name}`")))
}

fn reset(server: &Server, name: &str, to: &str) -> Result<()> {
    let effect = match to {
        "current" => String::new(),
        "start" => " and restart it at the `start` of its source, which repeats or skips messages"
            .to_owned(),
        "earliest" => " and process all stored source messages again".to_owned(),
        "latest" => " and skip all unprocessed source messages".to_owned(),
        time => {
            let time = time.parse().map(clock::rfc3339).unwrap_or_default();
            format!(" and restart it at {time}, which repeats or skips messages")
        }
    };
    let path = format!("{}/reset?to={to}&dryRun=true", flow_path(name));
    let FlowLosses { losses } = exact::send(server, "POST", &path, "")?.read()?;
    let mut discarded = vec![format!("the state of the flow `{name}`")];
    discarded.extend(losses);
    server.confirm(&format!("discard {}{effect}", discarded.join(" and ")))?;
    post(server, name, &format!("reset?to={to}"), "reset")
}

fn delete(server: &Server, name: &str, is_forced: bool) -> Result<()> {
    let losses = losses_of_deletion(server, name)?;
    let action = format!("delete the flow `{name}`");
    match losses.is_empty() {
        true => server.confirm_deletion(&action)?,
        false => server.confirm(&format!("delete {}", losses.join(", ")))?,
    }
    let query = if is_forced { "?force=true" } else { "" };
    change::send(server, "DELETE", &format!("{}{query}", flow_path(name)), "", &action)?;
    server.out.tell(&json!({ "deleted": name }), || say(&format!("deleted the flow `{name}`")))
}

/// Describes the data that deleting a flow would drop.
pub(crate) fn losses_of_deletion(server: &Server, name: &str) -> Result<Vec<String>> {
    let answer = exact::send(server, "DELETE", &format!("{}?dryRun=true", flow_path(name)), "")?;
    Ok(answer.read::<FlowLosses>()?.losses)
}
