//! Lists, prints, saves and deletes the subjects of the schema registry.

use anyhow::Result;
use serde_json::{Value, json};

use super::flags::{CheckFlags, Settings};
use crate::events::catalog::{impact, requests};
use crate::events::change::{self, Resource};
use crate::events::print::{joined, list, say, say_lines, text, time};
use crate::events::server::{DryRun, JSON, Server, encoded, refusal};
use crate::events::{diff, named};
use crate::failure::Failure;
use crate::terminal::notice;

pub(super) fn path(subject: &str) -> String {
    format!("/v1/subjects/{}", encoded(subject))
}

/// The subjects without their schemas.
pub(super) fn all(server: &Server, with_deleted: bool) -> Result<Vec<Value>> {
    let all = requests::all(server, "/v1/subjects", "")?.0;
    let is_shown =
        |row: &&Value| with_deleted || row["liveVersions"] != 0 || row["deletedVersions"] == 0;
    Ok(list(&all).filter(is_shown).cloned().collect())
}

pub(super) fn print_all(server: &Server, subjects: &[Value]) -> Result<()> {
    let row = |subject: &Value| {
        ["name", "format", "version", "id", "enforce", "compatibility", "channel"]
            .map(|field| text(&subject[field]))
    };
    let head = ["SUBJECT", "FORMAT", "VERSION", "ID", "ENFORCE", "COMPATIBILITY", "CHANNEL"];
    named::table(server, head, &subjects.into(), row)
}

pub(super) fn list_versions(server: &Server, subject: &str) -> Result<()> {
    let row = |version: &Value| {
        let state = if version["deleted"] == true { "deleted" } else { "live" };
        [
            text(&version["version"]),
            text(&version["id"]),
            text(&version["format"]),
            state.into(),
            time(&version["createdMs"]),
            references(version).join(", "),
        ]
    };
    let versions = list(&server.get(&path(subject))?["versions"]).cloned().collect();
    server.out.table(["VERSION", "ID", "FORMAT", "STATE", "CREATED", "REFERENCES"], &versions, row)
}

pub(super) fn show(server: &Server, subject: &str, number: Option<u32>) -> Result<()> {
    let stored = server.get(&path(subject))?;
    let found = version(&stored, number, 0)?;
    server.out.tell(found, || say_lines(&layout(found)))
}

pub(super) fn show_id(server: &Server, id: u32) -> Result<()> {
    let found = with_id(server, id)?;
    server.out.tell(&found, || say_lines(&layout(&found)))
}

pub(super) fn check(server: &Server, subject: &str, flags: &CheckFlags) -> Result<()> {
    let mut request = flags.request()?;
    request["subject"] = subject.into();
    if server.existing(&path(subject))?.is_none() {
        notice(&format!(
            "note: the subject {subject} does not exist, so this would be its first version"
        ));
    }
    impact::report_check(server, &impact::ask(server, &request)?)
}

pub(super) fn print_diff(
    server: &Server,
    subject: &str,
    old: Option<u32>,
    new: Option<u32>,
) -> Result<()> {
    let stored = server.get(&path(subject))?;
    let from = version(&stored, old, 1)?;
    let to = version(&stored, new, 0)?;

    let whole = |version: &Value| {
        [
            vec![format!("version {}", version["version"])],
            references(version),
            vec![layout(version)],
        ]
        .concat()
        .join("\n")
    };
    let lines = diff::of_texts(&whole(from), &whole(to));
    server
        .out
        .tell(&json!({"from": from, "to": to, "lines": lines}), || say_lines(&lines.join("\n")))
}

pub(super) fn live(subject: &Value) -> Vec<&Value> {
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
            "the subject {name} has {wanted}; `ferromq schema list --subject {name}` shows its versions"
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

/// `body` is empty, or has the fields that `FileFlags::read` returns.
pub(super) fn save(
    server: &Server,
    subject: &str,
    mut body: Value,
    settings: &Settings,
    is_update: bool,
) -> Result<()> {
    let must_exist = is_update && subject != registry::name::GLOBAL;
    let resource = Resource::new(server, path(subject), "subject", subject);
    let before =
        if must_exist || server.is_dry_run() { resource.stored(must_exist)? } else { None };
    let imports = body.as_object_mut().and_then(|it| it.remove("imports")).unwrap_or_default();
    if list(&imports).next().is_some() {
        // No import is saved for a schema that is invalid or incompatible.
        let mut request = json!({"format": body["format"], "schema": body["schema"], "references": body["references"]});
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
    let body = settings.added_to(body);
    let stored = server.existing(&path(subject)).ok().flatten().unwrap_or_default();
    if stored["ofTopic"] == false
        && stored["enforce"] != "off"
        && server.validate("PUT", &path(subject), JSON, &body.to_string())?["ofTopic"] == true
    {
        server.confirm(&format!(
            "give {subject} to its topic, and stop enforcing it on the default bus"
        ))?;
    }
    let saved = resource.put(before.as_ref(), &body.to_string())?;
    if body["enforce"] == "reject" && (saved["ofTopic"] == true || subject.starts_with("topic:")) {
        notice(
            "note: remoting producers of this topic need a proxy as their nameserver, because brokers refuse unchecked messages",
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

pub(super) fn delete(
    server: &Server,
    subject: &str,
    number: Option<u32>,
    is_permanent: bool,
) -> Result<()> {
    let (only, part) = number
        .map(|it| (format!("&version={it}"), format!("version {it} of ")))
        .unwrap_or_default();
    let request = format!("{}?permanent={is_permanent}{only}", path(subject));
    let noun = format!("{part}the subject {subject}");
    let before = server.existing(&path(subject))?.unwrap_or_default();
    let after = server.validate("DELETE", &request, JSON, "")?;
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
