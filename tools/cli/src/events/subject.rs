//! The commands for the subjects of the schema registry.

use std::path::PathBuf;

use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::catalog::{impact, requests};
use super::change::{self, Resource};
use super::diff;
use super::print::{joined, list, say, say_lines, text, time};
use super::schema::file::FileFlags;
use super::schema::{CheckFlags, Settings};
use super::server::{DryRun, JSON, Server, encoded, refusal};
use crate::failure::Failure;
use crate::terminal::notice;

#[derive(Debug, Clone, Args)]
pub struct SubjectArgs {
    #[command(flatten)]
    pub(super) server: Server,
    #[command(subcommand)]
    command: SubjectCommand,
}

#[derive(Debug, Clone, Subcommand)]
enum SubjectCommand {
    /// List the subjects, or the versions of one subject.
    #[command(visible_alias = "ls")]
    List {
        /// List the versions of this subject, with the deleted ones.
        subject: Option<String>,
        /// Also list the subjects that have no live version.
        #[arg(long)]
        deleted: bool,
    },
    /// Print a schema; by default the newest version of a subject.
    Show {
        /// The subject, such as `orders-value` for the topic `orders`.
        #[arg(required_unless_present = "id")]
        subject: Option<String>,
        /// The version to print.
        #[arg(long)]
        version: Option<u32>,
        /// Print the schema that has this id.
        #[arg(long, conflicts_with_all = ["subject", "version"])]
        id: Option<u32>,
    },
    /// Create a subject, or save a new version or new settings of an existing one.
    Create(SaveArgs),
    /// Save a new version or new settings of an existing subject.
    Update(SaveArgs),
    /// Check whether a new version is compatible, and name the consumers that it would break, without saving it.
    Check {
        /// The subject, such as `orders-value` for the topic `orders`.
        subject: String,
        #[command(flatten)]
        flags: CheckFlags,
    },
    /// Show the differences between two versions.
    Diff {
        /// The subject, such as `orders-value` for the topic `orders`.
        subject: String,
        /// The older version [default: the one before the newest]
        from: Option<u32>,
        /// The newer version [default: the newest]
        to: Option<u32>,
    },
    /// Delete a subject or one version. Messages that have their ids stay readable.
    #[command(visible_alias = "rm")]
    Delete {
        /// The subject, such as `orders-value` for the topic `orders`.
        subject: String,
        /// Delete only this version.
        #[arg(long)]
        version: Option<u32>,
        /// Remove versions that are already deleted. Messages that have their ids can then no longer be decoded.
        #[arg(long)]
        permanent: bool,
    },
}

#[derive(Debug, Clone, Args)]
struct SaveArgs {
    /// The subject, such as `orders-value` for the topic `orders`. `__GLOBAL` has the default compatibility and mode.
    subject: String,
    /// A file with a JSON Schema, an Avro schema or Protobuf messages; `-` reads standard input.
    #[arg(short, long, required_unless_present_any = ["enforce", "compatibility", "description", "mode"])]
    file: Option<PathBuf>,
    #[command(flatten)]
    flags: FileFlags,
    #[command(flatten)]
    settings: Settings,
    /// `readonly` refuses new versions and deletions. `import` accepts versions with given ids through Confluent's API.
    #[arg(long, value_parser = ["readwrite", "readonly", "import"])]
    mode: Option<String>,
}

fn path(subject: &str) -> String {
    format!("/v1/subjects/{}", encoded(subject))
}

pub(super) fn run(SubjectArgs { server, command }: &SubjectArgs) -> Result<()> {
    match command {
        SubjectCommand::List { subject: None, deleted } => {
            let all = requests::all(server, "/v1/subjects", "")?.0;
            let shown = list(&all)
                .filter(|it| *deleted || it["liveVersions"] != 0 || it["deletedVersions"] == 0);
            let row = |it: &Value| {
                ["name", "format", "version", "id", "enforce", "compatibility", "channel"]
                    .map(|field| text(&it[field]))
            };
            let head =
                ["SUBJECT", "FORMAT", "VERSION", "ID", "ENFORCE", "COMPATIBILITY", "CHANNEL"];
            super::named::table(server, head, &shown.cloned().collect(), row)
        }
        SubjectCommand::List { subject: Some(subject), .. } => {
            let row = |it: &Value| {
                let state = if it["deleted"] == true { "deleted" } else { "live" };
                [
                    text(&it["version"]),
                    text(&it["id"]),
                    text(&it["format"]),
                    state.into(),
                    time(&it["createdMs"]),
                    references(it).join(", "),
                ]
            };
            let versions = list(&server.get(&path(subject))?["versions"]).cloned().collect();
            server.out.table(
                ["VERSION", "ID", "FORMAT", "STATE", "CREATED", "REFERENCES"],
                &versions,
                row,
            )
        }
        SubjectCommand::Show { subject, version: number, id } => {
            let found = match subject {
                Some(subject) => version(&server.get(&path(subject))?, *number, 0)?.clone(),
                None => with_id(server, id.unwrap_or_default())?,
            };
            server.out.tell(&found, || say_lines(&layout(&found)))
        }
        SubjectCommand::Create(args) => save(server, args, false),
        SubjectCommand::Update(args) => save(server, args, args.subject != "__GLOBAL"),
        SubjectCommand::Check { subject, flags } => {
            let mut request = flags.request()?;
            request["subject"] = subject.as_str().into();
            if server.existing(&path(subject))?.is_none() {
                notice(&format!(
                    "note: the subject {subject} does not exist, so this would be its first version"
                ));
            }
            impact::report_check(server, &impact::ask(server, &request)?)
        }
        SubjectCommand::Diff { subject, from, to } => {
            let stored = server.get(&path(subject))?;
            let [from, to] = [version(&stored, *from, 1)?, version(&stored, *to, 0)?];
            let whole = |it: &Value| {
                [vec![format!("version {}", it["version"])], references(it), vec![layout(it)]]
                    .concat()
                    .join("\n")
            };
            let lines = diff::of_texts(&whole(from), &whole(to));
            server.out.tell(&json!({"from": from, "to": to, "lines": lines}), || {
                say_lines(&lines.join("\n"))
            })
        }
        SubjectCommand::Delete { subject, version, permanent } => {
            delete(server, subject, *version, *permanent)
        }
    }
}

fn live(subject: &Value) -> Vec<&Value> {
    list(&subject["versions"]).filter(|it| it["deleted"] != true).collect()
}

/// The version with a number or, without one, the live version that is `back` places before the newest.
fn version(subject: &Value, number: Option<u32>, back: usize) -> Result<&Value, Failure> {
    let (found, wanted) = match number {
        Some(number) => (
            list(&subject["versions"]).find(|it| it["version"] == number),
            format!("no version {number}"),
        ),
        None => (
            live(subject).into_iter().nth_back(back),
            format!("no {}live version", "second ".repeat(back)),
        ),
    };
    let name = text(&subject["name"]);
    found.ok_or_else(|| {
        Failure::NotFound(format!(
            "the subject {name} has {wanted}; `ferromq subject list {name}` shows its versions"
        ))
    })
}

fn with_id(server: &Server, id: u32) -> Result<Value> {
    let (status, body) =
        server.send("GET", &format!("/v1/schema-registry/schemas/ids/{id}"), JSON, "")?;
    let found: Value = serde_json::from_slice(&body).unwrap_or_default();
    if status != 200 {
        return Err(refusal(
            status,
            &json!({"error": found.get("message").or_else(|| found.get("error"))}),
        ));
    }
    let format = text(&found["schemaType"]).to_lowercase();
    Ok(
        json!({"id": id, "format": format, "schema": found["schema"], "references": found["references"]}),
    )
}

/// The schema of a version as text for people.
fn layout(version: &Value) -> String {
    let schema = text(&version["schema"]).replace("\r\n", "\n");
    if version["format"] == "protobuf" {
        schema.trim_end().to_owned()
    } else {
        json::indented(&schema)
    }
}

fn references(version: &Value) -> Vec<String> {
    let one =
        |it: &Value| format!("{}={}:{}", text(&it["name"]), text(&it["subject"]), it["version"]);
    list(&version["references"]).map(one).collect()
}

fn save(server: &Server, args: &SaveArgs, is_update: bool) -> Result<()> {
    let SaveArgs { subject, file, flags, settings, mode } = args.clone();
    let resource = Resource::new(server, path(&subject), "subject", &subject);
    let before = if is_update || server.is_dry_run() { resource.stored(is_update)? } else { None };
    let mut body = file.map_or_else(|| Ok(json!({})), |it| flags.read(&it))?;
    let imports = body.as_object_mut().and_then(|it| it.remove("imports")).unwrap_or_default();
    if list(&imports).next().is_some() {
        // No import is saved for a schema that is invalid or incompatible.
        let mut request = body.clone();
        (request["subject"], request["imports"], request["compatibility"]) =
            (json!(subject), imports.clone(), json!(settings.compatibility));
        impact::require_compatible(&impact::ask(server, &request)?)?;
        if server.is_dry_run() {
            let names = joined(&list(&imports).map(|it| it["name"].clone()).collect());
            return Err(
                DryRun::new(format!("save the subject {subject} and its imports {names}")).into()
            );
        }
    }
    for import in list(&imports) {
        notice(&summary(&server.ask(
            "PUT",
            &path(&text(&import["name"])),
            JSON,
            &import.to_string(),
        )?));
    }
    body["mode"] = mode.into();
    let body = settings.added_to(body);
    let stored = server.existing(&path(&subject)).ok().flatten().unwrap_or_default();
    if stored["ofTopic"] == false
        && stored["enforce"] != "off"
        && server
            .validate("PUT", &path(&subject), JSON, &body.to_string())?
            .is_some_and(|it| it["ofTopic"] == true)
    {
        server.confirm(&format!(
            "give {subject} to its topic, and stop enforcing it on the default bus"
        ))?;
    }
    let saved = resource.put(before.as_ref(), &body.to_string())?;
    if body["enforce"] == "reject" && (saved["ofTopic"] == true || subject.starts_with("topic:")) {
        notice(
            "note: only proxies check messages; `ferromq pub` and remoting clients need a proxy as their nameserver",
        );
    }
    server.out.tell(&saved, || say(&summary(&saved)))
}

fn summary(subject: &Value) -> String {
    let newest = live(subject).pop().map_or_else(
        || "no version".to_owned(),
        |it| format!("version {} with the id {}", it["version"], it["id"]),
    );
    let setting =
        |field| Some(format!(", {field} {}", subject[field].as_str().filter(|it| *it != "off")?));
    let settings: String =
        ["enforce", "compatibility", "mode"].into_iter().filter_map(setting).collect();
    format!("{} has {newest}{settings}", text(&subject["name"]))
}

fn delete(server: &Server, subject: &str, number: Option<u32>, is_permanent: bool) -> Result<()> {
    let (only, part) = number
        .map(|it| (format!("&version={it}"), format!("version {it} of ")))
        .unwrap_or_default();
    let request = format!("{}?permanent={is_permanent}{only}", path(subject));
    let noun = format!("{part}the subject {subject}");
    let before = server.existing(&path(subject))?.unwrap_or_default();
    let after = server.validate("DELETE", &request, JSON, "")?.unwrap_or_default();
    let chosen =
        list(&before["versions"]).filter(|it| number.is_none_or(|number| it["version"] == number));
    let ids = joined(&chosen.map(|it| it["id"].clone()).collect());
    let newest = live(&after).pop();
    let is_enforced = before["enforce"] != "off";
    let mut effects = vec![format!("delete {noun}")];
    if is_permanent {
        effects.push(format!("make stored messages with the ids {ids} unreadable, unless another version has the same id"));
    } else if let Some(newest) = newest {
        effects.extend(
            is_enforced.then(|| format!("treat new messages with the id {ids} as invalid")),
        );
        effects.extend(
            (live(&before).pop() != Some(newest))
                .then(|| format!("make version {} the newest", newest["version"])),
        );
    } else {
        effects.extend(is_enforced.then(|| "end its enforcement".to_owned()));
        effects.extend(
            live(&before)
                .iter()
                .any(|it| it["format"] != "json")
                .then(|| "stop using it to decode messages that have no id".to_owned()),
        );
    }
    server.confirm(&effects.join(" and "))?;
    change::send(server, "DELETE", &request, "", &effects[0])?;
    server.out.deleted(&format!("deleted {noun}"))
}
