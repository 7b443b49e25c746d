//! `ferromq message timer`: lists and cancels pending delayed messages.

use std::io::Write;
use std::time::{Duration, SystemTime};

use admin::Admin;
use admin::cluster::Cluster;
use admin::pending::{CancelPlan, Selection};
use anyhow::Result;
use clap::{Args as ClapArgs, Subcommand};
use cli::failure::Failure;
use cli::output::{Format, Table};
use cli::printable::one_line;
use cli::time::Moment;
use client::timers::{Query, Timer, Timers, Waiting};
use remoting::clock;
use remoting::peer::CallError;
use serde_json::json;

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
        #[arg(long, alias = "from", value_name = "TIME", value_parser = due)]
        since: Option<Moment>,
        /// List only messages that are due by this time; a duration such as 1h30m counts from now.
        #[arg(long, value_name = "TIME", value_parser = due)]
        until: Option<Moment>,
        /// Maximum number of messages to list.
        #[arg(long, alias = "max", value_name = "N", default_value_t = 32)]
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

pub(crate) async fn run(mut args: Args, out: &mut dyn Write) -> Result<()> {
    let cluster = args.target.cluster()?;
    if let Command::List { topic: Some(topic), .. } | Command::Cancel { topic, .. } =
        &mut args.command
    {
        cli::names::resolve(&cluster, topic).await?;
    }

    let timers = Timers::new(&cluster.nameservers.join(";"))?.over(cluster.connections());
    let mut rounds = args.watch.rounds();
    match args.command {
        Command::List { topic, since, until, limit: max } => loop {
            let time = |ms: i64| SystemTime::UNIX_EPOCH + Duration::from_millis(ms.max(0) as u64);
            let now_ms = clock::now_ms();
            let [from, until] = [since, until].map(|it| Some(time(it?.at(now_ms))));
            let now = time(now_ms);
            let of_all = topic.is_none() && from.is_none() && until.is_none();
            let query = Query { topic: topic.clone(), from, until, max };
            let mut waiting = match list(&timers, &cluster, &query).await {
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
                Format::Table => write!(out, "{}", table(&waiting, now))?,
                format => fields(&waiting).print(format, out)?,
            }
            out.flush()?;
            warnings.iter().for_each(|warning| cli::notice(warning));
            let Some(pause) = rounds.pause() else { break };
            tokio::time::sleep(pause).await;
        },
        Command::Cancel { topic, key, dry_run } => {
            let plan = Admin::from(cluster.clone()).plan_cancel_timers(&topic, &key).await;
            let said =
                cancel(&timers, &cluster, &topic, plan.map_err(Failure::from)?, dry_run).await?;
            args.output.print_change(!dry_run, &said, out)?;
        }
    }
    Ok(())
}

/// The pending messages of the selected cluster. `timers` lists those of all clusters of the nameservers.
async fn list(timers: &Timers, cluster: &Cluster, query: &Query) -> Result<Waiting> {
    if cluster.scope.name().is_none() {
        return timers.list(query).await.map_err(with_status);
    }
    let own = cluster.info().await.map_err(Failure::from)?.broker_addr_table;
    let mut waiting = timers.list(&Query { max: 0, ..query.clone() }).await.map_err(with_status)?;
    waiting.timers.retain(|it| own.contains_key(&it.broker));
    if query.max > 0 {
        waiting.timers.truncate(query.max);
    }
    let first = Selection { topic: None, key: None, after: None, limit: 1, is_visible: &|_| true };
    let page = Admin::from(cluster.clone()).timers(first, None, None).await;
    waiting.pending = page.map_err(Failure::from)?.total;
    Ok(waiting)
}

/// Parses a due time. A duration lies in the future, and a small number without a unit means seconds.
fn due(text: &str) -> Result<Moment, String> {
    match (Moment::parse(text), text.parse::<u64>()) {
        (Ok(Moment::Ago(ms)), _) => Ok(Moment::Ago(-ms)),
        (Err(error), Ok(seconds)) => {
            let ms = i64::try_from(seconds).ok().and_then(|seconds| seconds.checked_mul(-1000));
            ms.map(Moment::Ago).ok_or(error)
        }
        (parsed, _) => parsed,
    }
}

/// Cancels the messages, and describes the result.
async fn cancel(
    timers: &Timers,
    cluster: &Cluster,
    topic: &str,
    plan: CancelPlan,
    dry_run: bool,
) -> Result<String> {
    for hazard in &plan.hazards {
        cli::notice(&format!("warning: this change will {}", hazard.summary().effect));
    }
    let key = plan.key.clone();
    let count = if dry_run {
        let query = Query { topic: Some(topic.to_owned()), ..Query::default() };
        let all = list(timers, cluster, &query).await?.timers;
        all.iter().filter(|it| it.message_id == key || it.keys.contains(&key)).count()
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

/// An error of the SDK as the failure that has its exit status.
fn with_status(error: client::Error) -> anyhow::Error {
    match error {
        client::Error::Unreachable { endpoints: address, reason } => {
            let reason = reason.replace(&format!("cannot connect to {address}: "), "");
            Failure::Admin(CallError::Connect { address, reason }.into()).into()
        }
        client::Error::Refused { code, reason: remark } => Failure::Admin(admin::Error::Refused {
            address: String::new(),
            request: 0,
            code,
            remark,
        })
        .into(),
        other => other.into(),
    }
}

fn fields(waiting: &Waiting) -> Table {
    let mut table = Table::new("due topic id keys tag bytes broker");
    for it in &waiting.timers {
        let due = it.due.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        table.row([
            json!(cli::time::text(due.as_millis() as i64)),
            json!(it.topic),
            json!(it.message_id),
            json!(it.keys.join(" ")),
            json!(it.tag),
            json!(it.bytes),
            json!(it.broker),
        ]);
    }
    table
}

fn table(waiting: &Waiting, now: SystemTime) -> String {
    let mut text = format!("{} wait\n", waiting.pending);
    for Timer { due, topic, message_id, keys, bytes, broker, .. } in &waiting.timers {
        let left = due.duration_since(now).unwrap_or_default();
        let keys = keys.join(" ");
        let left = rounded(left);
        let line = format!("in {left:>9}  {topic}  {message_id}  {keys}  {bytes} bytes  {broker}");
        text += &one_line(&line);
        text.push('\n');
    }
    text
}

/// Rounds up to seconds, or to minutes from one hour on.
fn rounded(left: Duration) -> String {
    let step_ms = if left < Duration::from_secs(3600) { 1000 } else { 60_000 };
    let steps = (left.as_millis() as u64).div_ceil(step_ms);
    cli::time::duration_text(Duration::from_millis(steps * step_ms))
}

#[cfg(test)]
mod tests {
    use cli::failure::Exit;

    use super::*;

    #[test]
    fn the_remaining_time_is_rounded_up() {
        for (ms, text) in [(44_378, "45s"), (119_780, "2m"), (172_799_806, "2d")] {
            assert_eq!(rounded(Duration::from_millis(ms)), text);
        }
    }

    #[test]
    fn failures_have_the_exit_status_of_other_commands() {
        let exit = |error| with_status(error).downcast::<Failure>().unwrap().exit();
        let away = client::Error::Unreachable { endpoints: String::new(), reason: String::new() };
        assert_eq!(exit(away), Exit::Unreachable);
        let refused = client::Error::Refused { code: 16, reason: String::new() };
        assert_eq!(exit(refused), Exit::NotAllowed);
    }
}
