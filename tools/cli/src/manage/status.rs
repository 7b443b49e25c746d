//! The `ferromq status` command, which shows a cluster on one screen.

use std::io::Write;

use admin::Admin;
use admin::status::ClusterStatus;
use serde_json::json;

use super::common::print_record;
use crate::failure::Failure;
use crate::names;
use crate::output::{Format, Table, text, title};
use crate::printable::one_line;
use crate::target::Target;
use crate::watch::Watch;

/// The number of findings on the screen.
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

pub async fn run(args: Args, out: &mut dyn Write) -> Result<(), Failure> {
    let admin = Admin::from(args.target.cluster()?);
    let mut rounds = args.watch.rounds();
    loop {
        let mut status = match Box::pin(admin.status()).await {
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
        let Some(pause) = rounds.pause() else { return Ok(()) };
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
    for finding in findings.iter().take(FINDINGS_MAX) {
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
