//! The commands `ferromq cluster broker add`, `ferromq cluster broker retire` and `ferromq cluster broker forget-mirror`.

use std::io::Write;
use std::time::Duration;

use admin::hazard::listed;
use admin::scaling::owner::Owners;
use admin::scaling::{
    AddOptions, AddPlan, DEFAULT_GRACE, Dependent, RetireOptions, RetirePlan, RetireReport,
};
use admin::text::counted;
use admin::{Admin, ErrorKind};
use clap_complete::engine::ArgValueCompleter;
use remoting::clock;

use super::common::{Common, Output, print_record};
use crate::failure::Failure;
use crate::names;
use crate::output::{Format, Table};
use crate::progress::Progress;
use crate::terminal::notice;
use crate::{complete, time};

/// The shortest pause between two rounds of `--wait`.
const ROUND_PAUSE: Duration = Duration::from_secs(2);
/// The number of rows of one kind in a table.
const LISTED_MAX: usize = 10;

#[derive(Debug, clap::Args)]
pub struct AddArgs {
    /// Name of the new broker group; its master must be running
    #[arg(value_name = "GROUP", add = ArgValueCompleter::new(complete::brokers))]
    broker: String,
    /// Leave the topics with ordered messages on their current broker groups
    #[arg(long)]
    skip_ordered: bool,
}

#[derive(Debug, clap::Args)]
pub struct RetireArgs {
    /// Name of the broker group
    #[arg(value_name = "GROUP", add = ArgValueCompleter::new(complete::brokers))]
    broker: String,
    /// Broker group that receives the data [default: the first group in service]
    #[arg(long = "to-broker", value_name = "GROUP", add = ArgValueCompleter::new(complete::brokers))]
    target: Option<String>,
    /// Continue until the group can be switched off
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time
    #[arg(long, value_name = "DURATION", value_parser = time::duration, requires = "wait")]
    timeout: Option<Duration>,
    /// How long producers with an old route can still send to the group [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = time::duration)]
    grace: Option<Duration>,
    /// Do not move the messages of topics that no consumer group reads; they are lost with the group
    #[arg(long)]
    skip_unconsumed: bool,
    /// Return the group to service; data that has moved stays on the target
    #[arg(long, conflicts_with_all = ["wait", "target", "grace", "skip_unconsumed"])]
    cancel: bool,
}

pub(super) async fn add(
    common: &Common,
    args: &AddArgs,
    owners: Owners,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = Admin::from(common.target.cluster()?);
    let options = AddOptions { skip_ordered: args.skip_ordered, owners };
    let plan = Box::pin(admin.plan_add_broker(&args.broker, options)).await?;
    common.look_up_names(&admin).await;
    let AddPlan { broker, topics, groups, users, ordered_topics: ordered, .. } = &plan;
    plan.warnings.iter().for_each(|warning| notice(warning));
    let skipped: &[String] = if args.skip_ordered { ordered } else { &[] };
    for (kind, names) in [
        ("compacted", &plan.compacted_topics[..]),
        ("deduplicated", &plan.deduplicated_topics),
        ("static", &plan.static_topics),
        ("fifo", &plan.fifo_topics),
        ("ordered", skipped),
    ] {
        if !names.is_empty() {
            notice(&format!("{kind} topics stay where they are: {}", listed(names, ", ")));
        }
    }
    let [topics, groups] = [counted(topics.len(), "topic"), counted(groups.len(), "group")];
    let what = match users.len() {
        0 => format!("{topics} and {groups}"),
        count => format!("{topics}, {groups} and {}", counted(count, "user")),
    };
    if !args.skip_ordered && !ordered.is_empty() {
        notice(&format!(
            "order keys will move to other queues in {}; use --skip-ordered to leave these topics alone",
            listed(ordered, ", ")
        ));
    }
    let mut output = Output::dry_run(&format!("give {broker} {what}"), &plan.hazards);
    if common.guard(None, &plan.hazards)? {
        let progress = Progress::start("adding the broker group");
        Box::pin(plan.apply(&|step| progress.label(step))).await?;
        output = Output::Change(format!("gave {broker} {what}"));
    }
    match common.output {
        Format::Json => Ok(print_record(&plan, Format::Json, out)?),
        _ => Ok(common.print(&output, out)?),
    }
}

pub(super) async fn retire(
    common: &Common,
    args: &RetireArgs,
    owners: Owners,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = Admin::from(common.target.cluster()?);
    let target = args.target.clone();
    let grace = args.grace.unwrap_or(DEFAULT_GRACE);
    let options = RetireOptions {
        target,
        grace,
        skip_unconsumed: args.skip_unconsumed,
        cancel: args.cancel,
        owners,
    };
    let plan = Box::pin(admin.plan_retire_broker(&args.broker, options)).await?;
    common.look_up_names(&admin).await;
    let RetirePlan { broker, target, has_begun, .. } = &plan;
    if args.cancel {
        return cancel(&plan, common, out).await;
    }
    if common.dry_run || !has_begun && !common.yes && common.output.is_for_people() {
        print(&Box::pin(plan.report()).await?, common.output, out)?;
        out.flush()?;
    }
    let action = format!("stop new writes to {broker} and move its data to {target}");
    if !common.guard((!has_begun).then_some(&action), &plan.hazards)? {
        if common.output.is_for_people() {
            common.print(&Output::dry_run(&action, &plan.hazards), out)?;
        }
        return Ok(());
    }
    let report = Box::pin(advance(&plan, args)).await?;
    print(&report, common.output, out)?;
    if !report.ready {
        let advice = if args.wait { "" } else { ", or add --wait" };
        let message = format!("{broker} cannot be switched off yet; run the command again{advice}");
        return Err(Failure::Unfinished(message));
    }
    if common.output.is_for_people() {
        writeln!(out, "{broker} is retired and can be switched off")?;
    }
    Ok(())
}

pub(super) async fn forget_mirror(
    admin: &Admin,
    common: &Common,
    name: &str,
    site: Option<&str>,
) -> Result<Output, Failure> {
    let plan = admin.plan_forget_mirror(name, site).await?;
    let title = plan.title.clone();
    let action = format!("forget the {title}, so that no plan protects the messages that it lacks");
    if !common.guard(Some(&action), &[])? {
        return Ok(Output::dry_run(&action, &[]));
    }
    plan.apply().await?;
    Ok(Output::Change(format!("forgot the {title}; it registers again if it still runs")))
}

/// Runs one round, or with `--wait` as many as it takes.
async fn advance(plan: &RetirePlan, args: &RetireArgs) -> Result<RetireReport, Failure> {
    let waiting = Progress::start("waiting for messages to leave");
    let mut most_left = 0;
    let progress = Progress::start("retiring the broker group");
    let started = clock::instant();
    let mut shown = String::new();
    loop {
        let round = clock::instant();
        let outcome = Box::pin(plan.advance(&|step| progress.label(step))).await;
        let is_last = !args.wait || args.timeout.is_some_and(|it| started.elapsed() >= it);
        let reason = match outcome {
            Ok(report) if report.ready || is_last => return Ok(report),
            Ok(report) => {
                let left = messages_left(&report);
                most_left = most_left.max(left);
                waiting.set(most_left - left, (left > 0).then_some(most_left));

                listed(&Vec::from_iter(report.dependents.iter().map(Dependent::title)), ", ")
            }
            Err(error)
                if is_last
                    || matches!(error.kind(), ErrorKind::Invalid | ErrorKind::PermissionDenied) =>
            {
                return Err(error.into());
            }
            // A failover or a restart only delays the retirement.
            Err(error) => error.to_string(),
        };
        if reason != shown {
            notice(&format!("waiting: {reason}"));
            shown = reason;
        }
        progress.label("waiting");
        tokio::time::sleep(ROUND_PAUSE.max(round.elapsed().min(10 * ROUND_PAUSE))).await;
    }
}

/// The messages that must be consumed or moved before the broker group can be switched off.
fn messages_left(report: &RetireReport) -> u64 {
    use admin::scaling::DependentKind::{DeadLetters, Timers, Unconsumed, Unread};
    let kinds = [Unread, Timers, DeadLetters, Unconsumed];
    let of_messages = report.dependents.iter().filter(|dependent| kinds.contains(&dependent.kind));
    of_messages.filter_map(|dependent| dependent.count).map(i64::unsigned_abs).sum()
}

async fn cancel(plan: &RetirePlan, common: &Common, out: &mut dyn Write) -> Result<(), Failure> {
    let RetirePlan { broker, target, .. } = plan;
    if !plan.has_begun {
        return Err(Failure::NotFound(format!("{broker} is not being retired")));
    }
    let mut output = Output::dry_run(&format!("return {broker} to service"), &plan.hazards);
    if common.guard(None, &plan.hazards)? {
        Box::pin(plan.cancel()).await?;
        output = Output::Change(format!(
            "returned {broker} to service; the data that has moved stays on {target}"
        ));
    }
    Ok(common.print(&output, out)?)
}

fn print(report: &RetireReport, format: Format, out: &mut dyn Write) -> std::io::Result<()> {
    const COLUMNS: &str = "kind name count action detail";
    report.warnings.iter().for_each(|warning| notice(warning));
    let mut all = [&report.dependents[..], &report.left_behind].concat();
    for row in all.iter_mut().filter(|_| format.is_for_people()) {
        row.name = names::shown(&row.name);
        row.detail = names::shown(&row.detail);
    }
    match format {
        Format::Json | Format::Yaml => print_record(report, format, out),
        Format::Table | Format::Wide if all.is_empty() => Ok(()),
        Format::Wide | Format::Csv => Table::of(COLUMNS, &all).print(format, out),
        Format::Table => {
            let kinds = all.chunk_by(|one, other| one.kind == other.kind);
            let rows = Vec::from_iter(kinds.flat_map(|rows| rows.iter().take(LISTED_MAX)));
            Table::of(COLUMNS, &rows).print(format, out)?;
            match all.len() - rows.len() {
                0 => Ok(()),
                more => writeln!(out, "and {more} more; -o wide lists all"),
            }
        }
    }
}
