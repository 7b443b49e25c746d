//! The `ferromq status` command, which shows a cluster on one screen.

use std::io::Write;

use admin::Admin;
use admin::doctor::Finding;
use admin::status::ClusterStatus;
use remoting::clock;
use serde_json::json;

use super::common::print_record;
use crate::background::{Background, CHECK_TIME_MAX};
use crate::failure::{Exit, Failure};
use crate::names;
use crate::output::{Format, Table, text, title};
use crate::printable::one_line;
use crate::target::Target;
use crate::watch::Watch;

/// The number of findings on the screen. Those about checks that did not run are all shown.
const FINDINGS_MAX: usize = 5;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    target: Target,
    /// Output format
    #[arg(short, long, value_enum, default_value_t, help_heading = "Output")]
    output: Format,
    #[command(flatten)]
    watch: Watch,
}

/// Prints the summary. The exit status is 1 if a check did not run.
pub async fn run(args: Args, out: &mut dyn Write) -> Result<Option<Exit>, Failure> {
    let deadline = clock::instant() + CHECK_TIME_MAX;
    let whole = Admin::from(args.target.unverified_cluster()?);
    let target = args.target.clone();
    let mut verdict = Some(Background::start(move || target.verify_proxy()));

    let mut rounds = args.watch.rounds();
    loop {
        let admin = whole.for_check();
        let status = Box::pin(admin.status()).await;
        if let Some(verdict) = verdict.take() {
            verdict.result(Some(deadline)).await.transpose()?;
        }
        let mut status = match status {
            Ok(status) => status,
            Err(error) => {
                let pause = rounds.pause_after(&error).ok_or(error)?;
                tokio::time::sleep(pause).await;
                continue;
            }
        };
        if args.output.is_for_people() {
            show_kafka_names(&admin, &mut status).await;
        }
        args.watch.clear(out)?;
        if args.output.is_for_people() {
            print(&status, args.output, out)?;
        } else {
            print_record(&status, args.output, out)?;
        }
        out.flush()?;
        let Some(pause) = rounds.pause() else {
            return Ok(status.findings.iter().any(Finding::is_incomplete).then_some(Exit::Failed));
        };
        tokio::time::sleep(pause).await;
    }
}

async fn show_kafka_names(admin: &Admin, status: &mut ClusterStatus) {
    let groups = status.lagging.iter_mut().map(|lagging| &mut lagging.group);
    let findings = status.findings.iter_mut().flat_map(|it| [&mut it.subject, &mut it.message]);
    names::show(admin.cluster(), groups.chain(findings).collect()).await;
}

fn print(status: &ClusterStatus, format: Format, out: &mut dyn Write) -> std::io::Result<()> {
    let ClusterStatus { nameservers, nameservers_up, proxies, findings, .. } = status;
    writeln!(out, "nameservers: {nameservers_up} of {nameservers} up; proxies: {proxies}\n")?;
    let totals = "topics groups inPerSecond outPerSecond lag delayed deadLetters";
    Table::of(totals, &[status]).print(format, out)?;
    writeln!(out)?;
    let brokers =
        "name role address state inSync behindBytes diskUsed sendsWaitFor | version error";
    Table::of(brokers, &status.brokers).print(format, out)?;
    writeln!(out)?;
    if !status.lagging.is_empty() {
        let mut rows = Vec::from_iter(status.lagging.iter().map(|group| json!(group)));
        for row in &mut rows {
            // `fallingBehind` becomes "falling behind".
            let state = title(&text(&row["state"])).to_lowercase();
            row["state"] = state.into();
        }
        Table::of("group state members lag waitSeconds", &rows).print(format, out)?;
        writeln!(out)?;
    }
    let shown =
        findings.iter().enumerate().filter(|(at, it)| *at < FINDINGS_MAX || it.is_incomplete());
    for (_, finding) in shown {
        let severity = format!("{:?}", finding.severity).to_lowercase();
        writeln!(
            out,
            "{severity}: {}",
            one_line(&format!("{}: {}", finding.subject, finding.message))
        )?;
    }
    match findings.len() {
        0 => writeln!(out, "no problems found"),
        count => writeln!(out, "run `ferromq doctor` for advice; findings: {count}"),
    }
}
