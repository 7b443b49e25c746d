//! The commands for archives, which keep events of a bus for their own retention time.

mod export;

use admin::text::counted;
use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::change::{self, Resource};
use super::diff;
use super::flags::{Since, json_of, with_pattern};
use super::print::{list, say, text, time};
use super::server::{JSON, Server, encoded};
use crate::failure::Failure;

#[derive(Debug, Clone, Args)]
pub(super) struct ArchiveArgs {
    #[command(flatten)]
    pub(super) server: Server,
    #[command(subcommand)]
    command: ArchiveCommand,
}

#[derive(Debug, Clone, Args)]
struct Settings {
    /// The name of the archive, which is unique among all buses.
    name: String,
    /// The number of days for which events are kept.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    days: Option<u32>,
    /// Archive only the events that match this pattern.
    #[arg(long)]
    pattern: Option<String>,
    /// Archive only the events for which a condition is true, such as '$.data.total > 100'.
    #[arg(long, value_name = "CONDITION", conflicts_with = "pattern")]
    expr: Option<String>,
    /// A description of the archive.
    #[arg(long)]
    description: Option<String>,
}

#[derive(Debug, Clone, Subcommand)]
enum ArchiveCommand {
    /// List the archives.
    #[command(visible_alias = "ls")]
    List,
    /// Show the settings of an archive, its size, and the events that it has yet to copy.
    Show {
        /// The name of the archive.
        name: String,
    },
    /// Create an archive. Without --since, it includes the events that the bus still has.
    Create {
        #[command(flatten)]
        settings: Settings,
        /// The event bus [default: default]
        #[arg(short, long)]
        bus: Option<String>,
        #[command(flatten)]
        since: Since,
    },
    /// Change the retention, the filter or the description of an archive.
    Update {
        #[command(flatten)]
        settings: Settings,
        /// Remove the pattern or the condition, so that all events are archived.
        #[arg(long, conflicts_with_all = ["pattern", "expr"])]
        no_filter: bool,
    },
    /// Delete an archive with its events.
    #[command(visible_alias = "rm")]
    Delete {
        /// The name of the archive.
        name: String,
    },
    /// Write the events to Parquet files in one folder for each day. A repeated export adds only the missing events.
    Export {
        /// The name of the archive.
        name: String,
        /// Folder for the files; it is created if it does not exist
        #[arg(long, value_name = "DIR")]
        out: std::path::PathBuf,
    },
}

const VISIBLE: &str = "/v1/archives?visible=true";

pub(crate) fn path(name: &str) -> String {
    format!("/v1/archives/{}", encoded(name))
}

pub(super) fn run(ArchiveArgs { server, command }: &ArchiveArgs) -> Result<()> {
    let server = &server.exact();
    match command {
        ArchiveCommand::List => {
            let row = |it: &Value| {
                let days = it["retentionDays"].as_u64().filter(|days| *days > 0);
                let days = days.map_or_else(|| "-".to_owned(), |days| days.to_string());
                [
                    text(&it["name"]),
                    text(&it["bus"]),
                    days,
                    text(it.get("expr").unwrap_or_else(|| &it["pattern"])),
                    text(&it["description"]),
                ]
            };
            let head = ["ARCHIVE", "BUS", "DAYS", "FILTER", "DESCRIPTION"];
            server.out.table(head, &server.get(VISIBLE)?["archives"], row)
        }
        ArchiveCommand::Show { name } => show(server, name),
        ArchiveCommand::Create { settings, bus, since } => {
            // Only a user with permissions for all buses learns that an archive does not exist.
            let listed = server.get(VISIBLE)?;
            let before = list(&listed["archives"]).find(|it| it["name"] == *settings.name);
            if before.is_none() && settings.days.is_none() {
                return Err(Failure::Wrong(
                    "a new archive needs a retention; add --days".to_owned(),
                )
                .into());
            }
            let mut archive = before.cloned().unwrap_or_else(|| json!({}));
            bus.iter().for_each(|bus| archive["bus"] = json!(bus));
            since.given().into_iter().for_each(|from_ms| archive["fromMs"] = from_ms.into());
            create(server, &settings.name, before, &body(settings, archive)?)
        }
        ArchiveCommand::Update { settings, no_filter } => update(server, settings, *no_filter),
        ArchiveCommand::Delete { name } => {
            let planned = server.validate("DELETE", &path(name), JSON, "")?;
            if !server.is_dry_run() {
                change::warn(&planned);
            }
            let action = format!("delete the archive {name}");
            match losses(&planned).is_empty() {
                true => server.confirm_deletion(&action)?,
                false => confirm(server, &planned)?,
            }
            change::warn(&change::send(server, "DELETE", &path(name), "", &action)?);
            server.out.deleted(&format!("deleted the archive {name}"))
        }
        ArchiveCommand::Export { name, out } => export::run(server, name, out),
    }
}

/// The events that a validated change would drop.
pub(crate) fn losses(planned: &Value) -> Vec<String> {
    list(&planned["losses"]).map(text).collect()
}

pub(super) fn confirm(server: &Server, planned: &Value) -> Result<()> {
    let losses = losses(planned);
    if losses.is_empty() { Ok(()) } else { server.confirm(&format!("drop {}", losses.join(", "))) }
}

/// The request that saves `archive` with the given settings.
fn body(
    Settings { days, pattern, expr, description, .. }: &Settings,
    mut archive: Value,
) -> Result<String> {
    if pattern.as_deref().is_some_and(|it| json_of(it, "pattern").is_ok_and(|it| it == json!({}))) {
        let message = "the pattern is empty; to archive all events, leave out --pattern, \
                       or run `ferromq event archive update NAME --no-filter`";
        return Err(Failure::Wrong(message.to_owned()).into());
    }
    days.iter().for_each(|days| archive["retentionDays"] = json!(days));
    description.iter().for_each(|description| archive["description"] = json!(description));
    if pattern.is_some() || expr.is_some() {
        remove_filter(&mut archive);
    }
    expr.iter().for_each(|expr| archive["expr"] = json!(expr));
    with_pattern(&archive, pattern.as_deref())
}

fn remove_filter(archive: &mut Value) {
    if let Some(fields) = archive.as_object_mut() {
        fields.remove("pattern");
        fields.remove("expr");
    }
}

/// Repeating a creation is allowed, but it must not change the archive.
fn create(server: &Server, name: &str, before: Option<&Value>, body: &str) -> Result<()> {
    if let Some(before) = before {
        let after = server.validate("PUT", &path(name), JSON, body)?;
        if !diff::lines(before, &after).is_empty() {
            let message = format!(
                "the archive {name} already exists with other settings; change it with `ferromq event archive update`"
            );
            return Err(Failure::Wrong(message).into());
        }
    }
    Resource::new(server, path(name), "archive", name).save(before, body).map(drop)
}

fn update(server: &Server, settings: &Settings, no_filter: bool) -> Result<()> {
    let resource = Resource::new(server, path(&settings.name), "archive", &settings.name);
    let before = server.get(&resource.path)?;
    let mut archive = before.clone();
    if no_filter {
        remove_filter(&mut archive);
    }
    let body = body(settings, archive)?;
    confirm(server, &server.validate("PUT", &resource.path, JSON, &body)?)?;
    resource.save(Some(&before), &body).map(drop)
}

fn show(server: &Server, name: &str) -> Result<()> {
    let mut archive = server.get(&path(name))?;
    archive["status"] = server.get(&format!("{}/status", path(name)))?;
    let status = &archive["status"];
    change::warn(status);
    let days = counted(&archive["retentionDays"], "day");
    let topic = text(&status["topic"]);
    let storage = match status["storage"].as_str() {
        Some("copies") => format!("{days}, as copies in the topic {topic}"),
        Some("bus") => format!("{days}, in the bus's topic {topic}"),
        _ => "that of the bus".to_owned(),
    };
    let bound = if status["isExact"] == true { "" } else { "at most " };
    let mebibytes = status["bytes"].as_f64().unwrap_or(0.0) / 1_048_576.0;
    let nonzero =
        |field: &str| if status[field] == 0 { String::new() } else { text(&status[field]) };
    let facts = [
        ("archive", name.to_owned()),
        ("description", text(&archive["description"])),
        ("bus", text(&archive["bus"])),
        ("pattern", text(&archive["pattern"])),
        ("expr", text(&archive["expr"])),
        ("since", time(&archive["fromMs"])),
        ("retention", storage),
        ("events", format!("{bound}{} ({mebibytes:.1} MiB)", status["events"])),
        ("waiting", nonzero("waiting")),
        ("missed", nonzero("missed")),
        ("created", time(&archive["createdMs"])),
    ];
    let mut given = facts.iter().filter(|(_, value)| !value.is_empty());
    server
        .out
        .tell(&archive, || given.try_for_each(|(label, value)| say(&format!("{label:13}{value}"))))
}
