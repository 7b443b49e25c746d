//! `ferromq message timer`: lists and cancels pending delayed messages.

use std::io::Write;
use std::time::Duration;

use admin::Admin;
use admin::pending::{CancelPlan, PendingTimer, Selection};
use admin::text::counted;
use anyhow::Result;
use clap::{Args as ClapArgs, Subcommand};
use cli::failure::Failure;
use cli::output::{Format, Table};
use cli::time::Moment;
use remoting::clock;
use serde_json::json;

/// The messages that one request asks each broker for.
const PAGE: usize = 1000;
/// The broker id of a master.
const MASTER: i64 = 0;

/// List and cancel pending delayed messages.
#[derive(Debug, ClapArgs)]
pub(crate) struct Args {
    #[command(flatten)]
    target: cli::Target,
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = "Output")]
    output: Format,
    #[command(flatten)]
    watch: cli::Watch,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List pending delayed messages, ordered by due time.
    List {
        /// List only messages for this topic.
        #[arg(short, long)]
        topic: Option<String>,
        /// List only messages that are due at or after this time; a duration such as 1h30m counts from now.
        #[arg(long, value_name = "TIME", value_parser = due)]
        since: Option<Moment>,
        /// List only messages that are due by this time; a duration such as 1h30m counts from now.
        #[arg(long, value_name = "TIME", value_parser = due)]
        until: Option<Moment>,
        /// Maximum number of messages to list.
        #[arg(long, value_name = "N", default_value_t = 32)]
        limit: usize,
    },
    /// Cancel the pending messages with a message id or key.
    Cancel {
        /// The topic of the messages.
        #[arg(short, long)]
        topic: String,
        /// A message id or a key.
        key: String,
        /// Show how many messages would be cancelled, without cancelling them.
        #[arg(long)]
        dry_run: bool,
    },
}

/// Selects pending messages.
#[derive(Debug, Default)]
struct Query<'a> {
    topic: Option<&'a str>,
    /// A message id or a key.
    key: Option<&'a str>,
    from_ms: Option<i64>,
    until_ms: Option<i64>,
    /// 0 means no limit.
    max: usize,
}

/// The result of a [`Query`].
#[derive(Debug)]
struct Waiting {
    /// Ordered by due time.
    timers: Vec<PendingTimer>,
    /// The number of pending messages, regardless of the query.
    pending: u64,
}

pub(crate) async fn run(mut args: Args, out: &mut dyn Write) -> Result<()> {
    let cluster = args.target.cluster()?;
    if let Command::List { topic: Some(topic), .. } | Command::Cancel { topic, .. } =
        &mut args.command
    {
        cli::names::resolve(&cluster, topic).await?;
    }

    let admin = Admin::from(cluster.clone());
    let mut rounds = args.watch.rounds();
    match args.command {
        Command::List { topic, since, until, limit: max } => loop {
            let now_ms = clock::now_ms();
            let [from_ms, until_ms] = [since, until].map(|moment| Some(moment?.at(now_ms)));
            let of_all = topic.is_none() && from_ms.is_none() && until_ms.is_none();
            let query = Query { topic: topic.as_deref(), key: None, from_ms, until_ms, max };
            let mut waiting = match list(&admin, &query).await {
                Ok(waiting) => waiting,
                Err(error) => {
                    let pause = rounds.pause_after(error.as_ref()).ok_or(error)?;
                    tokio::time::sleep(pause).await;
                    continue;
                }
            };
            // The total of a broker may include cancelled messages; a whole list is exact.
            if of_all && (max == 0 || waiting.timers.len() < max) {
                waiting.pending = waiting.timers.len() as u64;
            }
            if args.output.is_for_people() {
                let topics = waiting.timers.iter_mut().map(|timer| &mut timer.topic);
                cli::names::show(&cluster, topics.collect()).await;
            }
            let warnings = cli::missing_groups(&cluster, &[]).await;
            args.watch.clear(out)?;
            match args.output {
                Format::Table => print_for_people(&waiting, now_ms, out)?,
                format => fields(&waiting).print(format, out)?,
            }
            out.flush()?;
            warnings.iter().for_each(|warning| cli::notice(warning));
            let Some(pause) = rounds.pause() else { break };
            tokio::time::sleep(pause).await;
        },
        Command::Cancel { topic, key, dry_run } => {
            let plan = admin.plan_cancel_timers(&topic, &key).await.map_err(Failure::from)?;
            let said = cancel(&admin, &topic, plan, dry_run).await?;
            args.output.print_change(!dry_run, &said, out)?;
        }
    }
    Ok(())
}

/// Reads pages until the query has its messages. Fails if a registered master does not answer.
async fn list(admin: &Admin, query: &Query<'_>) -> Result<Waiting> {
    let Query { topic, key, from_ms, until_ms, max } = *query;
    let max = if max == 0 { usize::MAX } else { max };
    let groups = admin.cluster().info().await.map_err(Failure::from)?.broker_addr_table;
    let has_master =
        |name: &str| groups.get(name).is_some_and(|it| it.broker_addrs.contains_key(&MASTER));

    let mut timers = Vec::new();
    let mut next = None;
    loop {
        let limit = PAGE.min(max - timers.len());
        let after = next.as_deref();
        let selection = Selection { topic, key, after, limit, is_visible: &|_| true };
        let page = admin.timers(selection, from_ms, until_ms).await.map_err(Failure::from)?;
        if let Some(silent) = page.missing.into_iter().find(|group| has_master(&group.broker)) {
            return Err(Failure::from(admin::Error::from(silent)).into());
        }

        timers.extend(page.items);
        if page.next.is_none() || timers.len() >= max {
            timers.sort_by_key(|timer| timer.due_ms);
            return Ok(Waiting { timers, pending: page.total });
        }
        next = page.next;
    }
}

/// Parses a due time. A duration lies in the future.
fn due(text: &str) -> Result<Moment, String> {
    Ok(match Moment::parse(text)? {
        Moment::Ago(ms) => Moment::Ago(-ms),
        time @ Moment::At(_) => time,
    })
}

/// Cancels the messages, and describes the result.
async fn cancel(admin: &Admin, topic: &str, plan: CancelPlan, dry_run: bool) -> Result<String> {
    for hazard in &plan.hazards {
        cli::notice(&format!("warning: this change will {}", hazard.summary().effect));
    }
    let key = plan.key.clone();
    let count = if dry_run {
        let query = Query { topic: Some(topic), key: Some(&key), ..Query::default() };
        list(admin, &query).await?.timers.len()
    } else {
        plan.apply().await.map_err(Failure::from)?
    };
    match count {
        0 => {
            let said = format!("no pending message for {topic} has the message id or key {key}");
            Err(Failure::NotFound(said).into())
        }
        _ if dry_run => Ok(format!("dry run, nothing was changed: would cancel {count}")),
        _ => Ok(format!("{count} cancelled")),
    }
}

fn fields(waiting: &Waiting) -> Table {
    let mut table = Table::new("due topic id keys tag bytes broker");
    for it in &waiting.timers {
        table.row([
            json!(cli::time::text(it.due_ms)),
            json!(it.topic),
            json!(it.id),
            json!(it.keys.join(" ")),
            json!(it.tag),
            json!(it.bytes),
            json!(it.broker),
        ]);
    }
    table
}

fn print_for_people(waiting: &Waiting, now_ms: i64, out: &mut dyn Write) -> std::io::Result<()> {
    writeln!(out, "{} pending", counted(waiting.pending, "delayed message"))?;
    let mut table = Table::new("dueIn topic id keys bytes broker");
    for PendingTimer { due_ms, topic, id, keys, bytes, broker, .. } in &waiting.timers {
        let left = Duration::from_millis((due_ms - now_ms).max(0).unsigned_abs());
        table.row([
            json!(rounded(left)),
            json!(topic),
            json!(id),
            json!(keys.join(" ")),
            json!(bytes),
            json!(broker),
        ]);
    }
    if table.is_empty() { Ok(()) } else { table.print(Format::Table, out) }
}

/// Rounds up to seconds, or to minutes from one hour on.
fn rounded(left: Duration) -> String {
    let step_ms = if left < Duration::from_secs(3600) { 1000 } else { 60_000 };
    let steps = (left.as_millis() as u64).div_ceil(step_ms);
    cli::time::duration_text(Duration::from_millis(steps * step_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_rounded_up() {
        for (ms, text) in [(44_378, "45s"), (119_780, "2m"), (172_799_806, "2d")] {
            assert_eq!(rounded(Duration::from_millis(ms)), text);
        }
    }
}
