//! `ferromq backup`: parses flags and prints. The crate `backup` does the work.

mod effects;
mod keys;
mod location;
mod restore;
mod terminal;
mod topic;

use std::io::Write;

use ::backup::{CreateOptions, Manifest, Repository, Selection};
use admin::text::counted;
use anyhow::{Result, bail};
use cli::notice;
use cli::output::{Format, Table};
use cli::time::{self, Moment};
use remoting::clock;
use serde_json::json;

use location::LocationFlags;
use terminal::{observed, size, size_cell, with_status};

/// Back up a running cluster, and restore its brokers.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Output format
    #[arg(short, long, global = true, value_enum, default_value_t, help_heading = "Output")]
    output: Format,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Back up every broker group of a running cluster; only data that the location lacks is copied
    Create(Box<Create>),
    /// List the backups in a location, with the times that each can restore
    List(LocationFlags),
    /// Show the broker groups of a backup
    Show(One),
    /// Read the objects of all backups or of one, and name those that are damaged or missing
    Verify(One),
    /// Write the store of one broker group into an empty directory on this machine, or copy one topic into a running cluster
    Restore(Box<restore::Args>),
    /// Delete backups, and free the space that no other backup uses
    Delete(Delete),
}

#[derive(Debug, clap::Args)]
struct Create {
    #[command(flatten)]
    location: LocationFlags,
    /// Read everything from the brokers again, and replace the stored objects that are damaged
    #[arg(long)]
    full: bool,
    /// Leave out this broker group, for example because it was retired; repeat the flag for several groups
    #[arg(long = "without-broker", value_name = "GROUP")]
    without: Vec<String>,
    /// Has no effect, because a backup never contains the key of the users' secrets
    #[arg(long)]
    without_users_key: bool,
    #[command(flatten)]
    target: cli::Target,
}

#[derive(Debug, clap::Args)]
struct One {
    #[command(flatten)]
    location: LocationFlags,
    /// The id of a backup; by default, `show` uses the newest backup and `verify` uses all
    id: Option<String>,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("which").args(["ids", "keep", "until"]).required(true).multiple(true))]
struct Delete {
    #[command(flatten)]
    location: LocationFlags,
    /// The ids of the backups to delete
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Delete all backups except this many of the newest
    #[arg(long, value_name = "BACKUPS", value_parser = clap::value_parser!(u32).range(1..))]
    keep: Option<u32>,
    /// Delete the backups that were taken up to this time, such as 30d; the newest backup is always kept
    #[arg(long, value_name = "TIME", value_parser = Moment::parse)]
    until: Option<Moment>,
    /// Show the changes without applying them
    #[arg(long, help_heading = "Changes")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(short, long, help_heading = "Changes")]
    yes: bool,
}

/// This function does not yield until its work is done, so Ctrl-C ends the process with a failure status.
pub(crate) async fn run(args: Args, out: &mut dyn Write) -> Result<()> {
    let Args { output, command } = args;
    match command {
        Command::Create(args) => create(&args, output, out),
        Command::List(location) => list(&location.open()?, output, out),
        Command::Show(args) => show(&args, output, out),
        Command::Verify(args) => verify(&args, output, out),
        Command::Restore(args) => Box::pin(restore::run(&args, output, out)).await,
        Command::Delete(args) => delete(args, output, out),
    }
}

fn create(args: &Create, output: Format, out: &mut dyn Write) -> Result<()> {
    // The command often runs on the machine of a broker.
    machine::run_in_background();
    let cluster = args.target.cluster()?;
    let repository = Repository::open_or_create(&args.location.location()?).map_err(with_status)?;
    let options = CreateOptions { full: args.full, without: args.without.clone() };
    let backup = observed(|observer| ::backup::create(&cluster, &repository, &options, observer))?;
    if output.is_for_people() {
        let message = format!(
            "created the backup {} of {} in {}: {}, of which {} are new",
            backup.id,
            backup.brokers().join(", "),
            repository.location(),
            size(backup.bytes()),
            // The new bytes also count the objects that describe the data.
            size(backup.new_bytes.min(backup.bytes()))
        );
        output.print_change(true, &message, out)?;
    } else {
        let all = repository.backups().map_err(with_status)?.backups;
        table(&all, std::slice::from_ref(&backup), output).print(output, out)?;
    }
    out.flush()?;
    keys::announce(&backup);
    Ok(())
}

fn list(repository: &Repository, output: Format, out: &mut dyn Write) -> Result<()> {
    let listing = repository.backups().map_err(with_status)?;
    table(&listing.backups, &listing.backups, output).print(output, out)?;
    out.flush()?;
    for (id, defect) in &listing.unreadable {
        notice(&format!("warning: the manifest of the backup {id} {defect}"));
    }
    Ok(())
}

fn table(all: &[Manifest], shown: &[Manifest], output: Format) -> Table {
    let mut table = Table::new("id restorableFrom time groups bytes newBytes");
    for backup in shown {
        table.row([
            json!(backup.id),
            json!(time::text(::backup::earliest_ms(all, backup))),
            json!(time::text(backup.time_ms())),
            json!(backup.brokers()),
            size_cell(backup.bytes(), output),
            size_cell(backup.new_bytes, output),
        ]);
    }
    table
}

fn show(args: &One, output: Format, out: &mut dyn Write) -> Result<()> {
    let backup = args.location.open()?.find(args.id.as_deref()).map_err(with_status)?;
    let mut table =
        Table::new("id cluster broker time bytes usersKey | start end parent keptBytes keys");
    for group in &backup.groups {
        table.row([
            json!(backup.id),
            json!(group.cluster),
            json!(group.broker),
            json!(time::text(group.time_ms)),
            size_cell(group.bytes, output),
            json!(group.has_users_key()),
            json!(group.start),
            json!(group.end),
            json!(group.parent),
            size_cell(group.kept_bytes, output),
            json!(Vec::from_iter(group.keys.iter().filter_map(|key| key.id.as_ref()))),
        ]);
    }
    table.print(output, out)?;
    out.flush()?;
    keys::announce(&backup);
    Ok(())
}

fn verify(args: &One, output: Format, out: &mut dyn Write) -> Result<()> {
    let repository = args.location.open()?;
    let found = observed(|observer| ::backup::verify(&repository, args.id.as_deref(), observer))?;
    if found.problems.is_empty() && output.is_for_people() {
        let backups = counted(found.backups.len(), "backup");
        let objects = found.objects;
        return Ok(writeln!(
            out,
            "verified {backups}: all {objects} objects ({}) are intact",
            size(found.bytes)
        )?);
    }
    Table::of("object defect contents backups", &found.problems).print(output, out)?;
    if !found.problems.is_empty() {
        bail!(
            "found {}; `ferromq backup create --full` replaces the objects whose data the brokers still have",
            counted(found.problems.len(), "damaged or missing object")
        );
    }
    Ok(())
}

fn delete(args: Delete, output: Format, out: &mut dyn Write) -> Result<()> {
    let repository = args.location.open()?;
    let until_ms = args.until.map(|until| until.at(clock::now_ms()));
    let selection = Selection { ids: args.ids, keep: args.keep.map(|it| it as usize), until_ms };
    let plan = ::backup::plan_delete(&repository, &selection).map_err(with_status)?;
    let which = match &plan.ids[..] {
        [] => "no backup".to_owned(),
        [id] => format!("the backup {id}"),
        [first, .., last] => format!("{} backups ({first} to {last})", plan.ids.len()),
    };
    let action =
        format!("delete {which}, keep {} and free {}", plan.remaining, size(plan.freed_bytes));
    if args.dry_run {
        let message = format!("dry run, nothing was changed: would {action}");
        return Ok(output.print_change(false, &message, out)?);
    }
    if !args.yes && !plan.ids.is_empty() {
        cli::require_confirmation(&action)?;
    }
    let freed = observed(|observer| ::backup::delete(&repository, &plan, observer))?;
    let message = format!("deleted {which}, kept {} and freed {}", plan.remaining, size(freed));
    Ok(output.print_change(!plan.ids.is_empty() || freed > 0, &message, out)?)
}
