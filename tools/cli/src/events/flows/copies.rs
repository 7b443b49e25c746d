//! `flow snapshot`, `flow verify` and `flow skip`, which keep the copies of a database's tables right.

use std::time::Duration;

use admin::text::counted;
use anyhow::{Result, bail};
use clap::Args;
use flow::api::{
    Flow, FlowDifference, FlowLosses, FlowRemoval, FlowSkipRequest, FlowSnapshotPlan,
    FlowSnapshotRequest, FlowTableList, FlowVerification, FlowVerifyRequest,
};
use serde_json::{Value, json};

use super::exact::{self, Raw, flow_path};
use crate::events::change;
use crate::events::print::{self, say, words};
use crate::events::server::{Server, encoded};
use crate::output::Format;
use crate::progress::Progress;
use crate::terminal::notice;

/// A table with more differences than this is repaired by a snapshot of all its rows.
const REPAIRED_KEYS_MAX: usize = 1000;
const REPAIRED_BYTES_MAX: usize = 64 << 10;

#[derive(Debug, Clone, Args)]
pub(super) struct SnapshotArgs {
    /// The name of the flow.
    name: String,
    /// Tables such as `shop.orders`. A `*` stands for any text.
    #[arg(required = true)]
    tables: Vec<String>,
    /// Remove no rows from the copies.
    #[arg(long, conflicts_with = "truncate")]
    keep_rows: bool,
    /// Begin with a truncation, which empties the copies in all types of targets.
    #[arg(long)]
    truncate: bool,
    /// Return when the source has read the tables.
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, Clone, Args)]
pub(super) struct VerifyArgs {
    /// The name of the flow.
    name: String,
    /// Tables such as `shop.orders`. A `*` stands for any text. The default is all tables.
    tables: Vec<String>,
    /// Compare only this target.
    #[arg(long, value_name = "NAME")]
    target: Option<String>,
    /// Let the flow write the rows that differ again, and delete the extra ones.
    #[arg(long)]
    repair: bool,
    /// The maximum number of rows that are listed for each table.
    #[arg(long, default_value_t = 100)]
    limit: usize,
}

#[derive(Debug, Clone, Args)]
pub(super) struct SkipArgs {
    /// The name of the flow.
    name: String,
    /// The name of the target.
    target: String,
    /// Skip all waiting events with this subject, such as the table `shop.orders`, instead of the refused ones.
    #[arg(long)]
    subject: Option<String>,
}

/// The result for one table at one target.
#[derive(Debug, Default)]
struct Compared {
    rows: u64,
    differing: usize,
    changing: u64,
    /// The first differences.
    differences: Vec<FlowDifference>,
    warnings: Vec<String>,
}

pub(super) fn snapshot(server: &Server, args: &SnapshotArgs) -> Result<()> {
    let removal = match (args.keep_rows, args.truncate) {
        (true, _) => FlowRemoval::None,
        (_, true) => FlowRemoval::Truncation,
        _ => FlowRemoval::Deletes,
    };
    let request = FlowSnapshotRequest { tables: args.tables.clone(), keys: Vec::new(), removal };
    let (answer, tables) = request_snapshot(server, &args.name, &request)?;
    if args.wait {
        await_snapshots(server, &args.name, &tables)?;
    }
    let name = &args.name;
    let tables = tables.join(", ");
    server.out.tell(&answer, || match args.wait {
        true => say(&format!("the flow `{name}` has read {tables} again")),
        false => say(&format!(
            "requested a snapshot of {tables}; `ferromq flow show {name}` shows its progress"
        )),
    })
}

fn request_snapshot(
    server: &Server,
    name: &str,
    request: &FlowSnapshotRequest,
) -> Result<(Value, Vec<String>)> {
    let path = format!("{}/snapshot", flow_path(name));
    let body = json!(request).to_string();
    let plan: FlowSnapshotPlan =
        exact::send(server, "POST", &format!("{path}?dryRun=true"), &body)?.read()?;
    if !plan.losses.is_empty() {
        server.confirm(&format!("remove {}", plan.losses.join(", and ")))?;
    }
    let action = format!("take a snapshot of {}", plan.tables.join(", "));
    Ok((change::send(server, "POST", &path, &body, &action)?, plan.tables))
}

fn await_snapshots(server: &Server, name: &str, tables: &[String]) -> Result<()> {
    let progress = Progress::start("waiting for the snapshot");
    let mut shown = Vec::new();
    loop {
        let flow: Flow<Raw> = exact::send(server, "GET", &flow_path(name), "")?.read()?;
        let status = flow.status.unwrap_or_default();
        if let Some(figures) = status.figures {
            let mut running = figures.snapshots;
            running.retain(|snapshot| tables.contains(&snapshot.table));
            if running.is_empty() {
                return Ok(());
            }

            // The number of a table's rows is not known in advance.
            let rows: u64 = running.iter().map(|snapshot| snapshot.rows).sum();
            progress.label(format!("reading tables, at row {rows}"));
            if tables.len() > 1 {
                let finished = tables.len().saturating_sub(running.len());
                progress.set(finished as u64, Some(tables.len() as u64));
            }
        }
        if flow.summary.paused {
            bail!("the flow `{name}` is paused; the snapshot continues when it is resumed");
        }
        status
            .waiting
            .iter()
            .filter(|it| !shown.contains(*it))
            .for_each(|it| notice(&format!("the flow waits: {it}")));
        shown = status.waiting;
        std::thread::sleep(Duration::from_millis(300));
    }
}

pub(super) fn verify(server: &Server, args: &VerifyArgs) -> Result<()> {
    let name = &args.name;
    let FlowTableList { tables, targets, omitted } = tables_and_targets(server, args)?;
    let mut results = Vec::new();
    let mut listed = Vec::new();
    let mut lines = Vec::new();
    let mut failures = 0;
    let progress = Progress::start("comparing tables");
    progress.set(0, Some((tables.len() * targets.len()) as u64));
    for (table, target) in tables.iter().flat_map(|table| targets.iter().map(move |it| (table, it)))
    {
        let mut outcome = compare(server, args, table, target);
        let repaired = if args.repair {
            repair_and_compare(server, args, (table, target), &mut outcome)?
        } else {
            0
        };
        progress.add(1);
        let mut found = match outcome {
            Ok(Some(found)) => found,
            Ok(None) => continue,
            Err(error) => {
                failures += 1;
                notice(&format!("{table} was not compared with the target `{target}`: {error}"));
                results.push(json!({"table": table, "target": target, "error": error.to_string()}));
                continue;
            }
        };
        found.differences.truncate(args.limit);
        let Compared { rows, differing, changing, differences, warnings } = found;
        warnings.iter().for_each(|it| notice(&format!("{table} at the target `{target}`: {it}")));
        failures += usize::from(differing > 0);
        let rows_compared = counted(rows, "row");
        let mut line = format!(
            "{table} at the target `{target}`: {rows_compared} compared, {differing} differ"
        );
        line.extend((repaired > 0).then(|| format!(", {repaired} repaired")));
        line.extend(
            (changing > 0).then(|| format!(", {changing} changed too often to be compared")),
        );
        results.push(json!({"table": table, "target": target, "rows": rows, "differing": differing,
            "repaired": repaired, "changing": changing, "differences": differences, "warnings": warnings}));
        lines.push(line);
        let row = |it: FlowDifference| {
            [table.clone(), target.clone(), it.key, words(it.kind), it.columns.join(", ")]
        };
        listed.extend(differences.into_iter().map(row));
    }
    drop(progress);

    let is_compared = |table: &String| results.iter().any(|result| result["table"] == *table);
    lines.extend(tables.iter().filter(|table| !is_compared(table)).map(|table| {
        format!("not compared: {table}, because no target's `when` selects the whole table")
    }));
    lines.extend(omitted.iter().map(|omission| format!("not compared: {}", omission.reason)));
    server.out.tell(&json!({"tables": results, "omitted": omitted}), || {
        let is_csv = server.out.format() == Format::Csv;
        if is_csv || !listed.is_empty() {
            print::table(
                server.out.format(),
                ["TABLE", "TARGET", "KEY", "DIFFERENCE", "COLUMNS"],
                listed,
            )?;
        }
        lines.iter().filter(|_| !is_csv).try_for_each(|line| say(line))
    })?;
    if let Some(omission) = omitted.iter().find(|omission| omission.stale) {
        bail!("the flow no longer reads {}, so its copies are out of date", omission.table);
    }
    if results.is_empty() {
        bail!("nothing was compared, because no target of the flow `{name}` gets these tables");
    }
    if failures > 0 {
        let advice =
            if args.repair { "" } else { "; `--repair` writes the rows that differ again" };
        bail!(
            "{failures} of {} copies differ from their source or were not compared{advice}",
            results.len()
        );
    }
    Ok(())
}

fn tables_and_targets(server: &Server, args: &VerifyArgs) -> Result<FlowTableList> {
    let queries: Vec<String> =
        args.tables.iter().map(|it| format!("?table={}", encoded(it))).collect();
    let mut tables = Vec::new();
    let mut targets = Vec::new();
    let mut omitted = Vec::new();
    for query in if queries.is_empty() { vec![String::new()] } else { queries } {
        let path = format!("{}/tables{query}", flow_path(&args.name));
        let mut list: FlowTableList = exact::send(server, "GET", &path, "")?.read()?;
        list.tables.retain(|it| !tables.contains(it));
        tables.append(&mut list.tables);
        list.omitted.retain(|omission| !omitted.contains(omission));
        omitted.append(&mut list.omitted);
        targets = list.targets;
    }
    targets.retain(|it| args.target.as_ref().is_none_or(|name| name == it));
    if targets.is_empty() {
        bail!(
            "the flow `{}` has no such target of the type `postgres` or `mysql` in the mode `cdc`",
            args.name
        );
    }
    Ok(FlowTableList { tables, targets, omitted })
}

/// Returns `None` if the target does not get the table.
fn compare(
    server: &Server,
    args: &VerifyArgs,
    table: &str,
    target: &str,
) -> Result<Option<Compared>> {
    let mut request =
        FlowVerifyRequest { table: table.to_owned(), target: target.to_owned(), cursor: None };
    let path = format!("{}/verify", flow_path(&args.name));
    let mut found = Compared::default();
    loop {
        let part: FlowVerification =
            exact::send(server, "POST", &path, &json!(request).to_string())?.read()?;
        if part.copy.is_none() {
            return Ok(None);
        }
        let behind = part.behind.filter(|_| !part.differences.is_empty());
        let behind = behind.map(|it| {
            format!("the differences can be changes that are on their way, because {it}")
        });
        for warning in part.warnings.into_iter().chain(behind) {
            if !found.warnings.contains(&warning) {
                found.warnings.push(warning);
            }
        }
        (found.rows, found.changing) = (found.rows + part.rows, found.changing + part.changing);
        found.differing += part.differences.len();
        found.differences.extend(part.differences);
        found.differences.truncate(args.limit.max(REPAIRED_KEYS_MAX));
        request.cursor = part.next;
        if request.cursor.is_none() {
            return Ok(Some(found));
        }
    }
}

/// Replaces an outcome that has differences by that after a repair, and returns the number of repaired rows.
fn repair_and_compare(
    server: &Server,
    args: &VerifyArgs,
    (table, target): (&str, &str),
    outcome: &mut Result<Option<Compared>>,
) -> Result<usize> {
    let Some(found) = outcome.iter().flatten().find(|it| it.differing > 0) else { return Ok(0) };
    repair(server, &args.name, table, found)?;
    let before = found.differing;
    let mut last = usize::MAX;
    loop {
        *outcome = compare(server, args, table, target);
        let Ok(Some(left)) = &outcome else { return Ok(0) };
        // The rows of a snapshot can still be on their way to the target when the source has read them.
        if !(1..last).contains(&left.differing) || left.warnings.is_empty() {
            return Ok(before.saturating_sub(left.differing));
        }
        last = left.differing;
    }
}

fn repair(server: &Server, name: &str, table: &str, found: &Compared) -> Result<()> {
    // An extra row comes first, because it can occupy the unique value of a missing one.
    let mut keys: Vec<String> = found.differences.iter().rev().map(|it| it.key.clone()).collect();
    if found.differing > REPAIRED_KEYS_MAX
        || keys.iter().map(String::len).sum::<usize>() > REPAIRED_BYTES_MAX
    {
        keys.clear();
    }
    notice(&format!(
        "repairing {} rows of {table}; extra rows are deleted from the copy",
        found.differing
    ));
    let request =
        FlowSnapshotRequest { tables: vec![table.to_owned()], keys, removal: FlowRemoval::Deletes };
    let (_, tables) = request_snapshot(server, name, &request)?;
    await_snapshots(server, name, &tables)
}

pub(super) fn skip(server: &Server, SkipArgs { name, target, subject }: &SkipArgs) -> Result<()> {
    let request = FlowSkipRequest { target: target.clone(), subject: subject.clone() };
    let path = format!("{}/skip", flow_path(name));
    let body = json!(request).to_string();
    let FlowLosses { losses } =
        exact::send(server, "POST", &format!("{path}?dryRun=true"), &body)?.read()?;
    let action = format!("skip {}", losses.join(" and "));
    server.confirm(&action)?;
    let answer = change::send(server, "POST", &path, &body, &action)?;
    server.out.tell(&answer, || {
        say(&format!(
            "the skipped events become dead letters; `ferromq dead list --flow {name}` lists them"
        ))
    })
}
