//! Prints saved flows with their tasks, dead letters and state.

use anyhow::Result;
use json::{Json, indented};
use serde_json::Value;

use super::exact::{self, cell, items, member};
use super::flow_path;
use crate::events::print::{list, say, say_lines, text, time};
use crate::events::server::{Server, encoded};
use crate::output::Format;
use crate::terminal::notice;

/// Prints the array `key` of a response as a table, or exactly as JSON.
fn table<const N: usize>(
    server: &Server,
    (response, key): (&Json<'_>, &str),
    head: [&str; N],
    row: impl Fn(&Json<'_>) -> [String; N],
) -> Result<()> {
    exact::print(server, &cell(response, key), || {
        let rows: Value = items(response, key).iter().map(|item| row(item).to_vec()).collect();
        server.out.table(head, &rows, |row| std::array::from_fn(|at| text(&row[at])))
    })
}

fn seconds(value: &Value) -> String {
    value.as_f64().map(|seconds| format!("{seconds:.1}s")).unwrap_or_default()
}

pub(super) fn flows(server: &Server) -> Result<()> {
    let response = exact::send(server, "GET", "/v1/flows", "")?;
    let head = ["FLOW", "STATE", "LAG", "BACKLOG", "READ", "WRITTEN", "DEAD", "WAITING FOR"];
    let row = |flow: &Value| {
        let status = &flow["status"];
        let [state, backlog, read, written, dead] =
            ["state", "lagMessages", "read", "written", "dead"].map(|field| text(&status[field]));
        let (lag, reason) = (seconds(&status["lagSeconds"]), text(&status["waiting"][0]));
        [text(&flow["name"]), state, lag, backlog, read, written, dead, reason]
    };
    let flows = cell(&response.json()?, "flows");
    exact::print(server, &flows, || server.out.table(head, &response.value["flows"], row))
}

pub(super) fn flow(server: &Server, name: &str) -> Result<()> {
    let response = exact::send(server, "GET", &flow_path(name), "")?;
    let (flow, status) = (&response.value, &response.value["status"]);
    exact::print(server, &response.text, || {
        if server.out.format() == Format::Csv {
            return tasks(server, &status["tasks"]);
        }
        let modified = time(&flow["modifiedMs"]);
        say(&format!("flow:       {name} (revision {}, changed {modified})", flow["revision"]))?;
        say(&format!("state:      {}", text(&status["state"])))?;
        list(&status["waiting"]).try_for_each(|it| say(&format!("reason:     {}", text(it))))?;
        if let Some(is_exact) = status["exactlyOnce"].as_bool() {
            let [read, written, dead, late, skipped] =
                ["read", "written", "dead", "late", "skipped"].map(|field| &status[field]);
            let lag = seconds(&status["lagSeconds"]);
            say(&format!("lag:        {lag}, {} messages", status["lagMessages"]))?;
            say(&format!(
                "events:     {read} read, {written} written, {dead} dead ({late} late), {skipped} skipped"
            ))?;
            say(&format!("state size: {} bytes", status["stateBytes"]))?;
            let guarantee = if is_exact { "exactly once" } else { "at least once" };
            match status["sourcePromise"].as_str() {
                Some(promise) => say(&format!("guarantee:  from the source: {promise}"))?,
                None => {
                    say(&format!("guarantee:  {guarantee} into topics and buses of this cluster"))?
                }
            }
            for target in list(&status["exactTargets"]).map(text) {
                say(&format!("guarantee:  no repeated deliveries to the target `{target}`"))?;
            }
        }
        for source in list(&status["tasks"]).filter_map(|task| task.get("source")) {
            let position = source["position"].as_str().unwrap_or("none");
            let end = if source["atEnd"] == true { " (at the end)" } else { "" };
            say(&format!("position:   partition {}: {position}{end}", text(&source["partition"])))?;
        }
        say("")?;
        tasks(server, &status["tasks"])?;
        say_lines(&format!("\n{}", indented(&cell(&response.json()?, "definition"))))
    })
}

fn tasks(server: &Server, tasks: &Value) -> Result<()> {
    let row = |task: &Value| {
        let unread = |queue: &Value| Some(queue["end"].as_i64()? - queue["offset"].as_i64()?);
        let backlog: i64 = list(&task["positions"]).filter_map(unread).filter(|it| *it > 0).sum();
        let [name, proxy, waiting] = ["name", "proxy", "waiting"].map(|field| text(&task[field]));
        let (lag, watermark) = (seconds(&task["lagSeconds"]), time(&task["watermarkMs"]));
        let backlog =
            task.get("source").map_or_else(|| backlog.to_string(), |it| text(&it["backlog"]));
        [name, proxy, lag, backlog, watermark, waiting]
    };
    server.out.table(["TASK", "PROXY", "LAG", "BACKLOG", "WATERMARK", "WAITING FOR"], tasks, row)
}

/// The place at which an event failed, such as `step 2 (js), line 3`.
pub(super) fn place(letter: &Json<'_>) -> String {
    let [step, kind, target, line] = ["step", "kind", "target", "line"].map(|it| cell(letter, it));
    let place = match (step.is_empty(), target.is_empty()) {
        (false, _) => format!("step {step} ({kind})"),
        (true, false) => format!("target {target}"),
        (true, true) => kind,
    };
    if line.is_empty() { place } else { format!("{place}, line {line}") }
}

/// The data of an event as JSON, or in Base64 if it is binary.
pub(super) fn data(event: &Json<'_>) -> String {
    let data = member(event, "data").or_else(|| member(event, "data_base64"));
    data.map_or_else(|| "(no data)".to_owned(), Json::to_text)
}

pub(super) fn dead_letters(server: &Server, name: &str, limit: usize) -> Result<()> {
    let path = format!("{}/dead-letters?limit={limit}", flow_path(name));
    let response = exact::send(server, "GET", &path, "")?;
    let json = response.json()?;
    let row = |letter: &Json<'_>| {
        let stored = time(&cell(letter, "storedMs").parse::<i64>().ok().into());
        let data = member(letter, "event").map(data).unwrap_or_default();
        let data = match data.char_indices().nth(60) {
            Some((end, _)) if server.out.format() == Format::Table => format!("{}…", &data[..end]),
            _ => data,
        };
        [stored, place(letter), cell(letter, "position"), cell(letter, "reason"), data]
    };
    table(server, (&json, "deadLetters"), ["TIME", "FAILED AT", "SOURCE", "REASON", "DATA"], row)?;
    let (shown, total) = (items(&json, "deadLetters").len(), &response.value["total"]);
    if total.as_u64().is_some_and(|total| total > shown as u64) {
        notice(&format!(
            "these are the oldest {shown} of {total} dead letters; `--limit` lists more"
        ));
    }
    Ok(())
}

pub(super) fn state(server: &Server, name: &str, prefix: &str, limit: usize) -> Result<()> {
    let path = format!("{}/state?limit={limit}&prefix={}", flow_path(name), encoded(prefix));
    let response = exact::send(server, "GET", &path, "")?;
    let json = response.json()?;
    table(server, (&json, "keys"), ["STEP", "STATE"], |it| [cell(it, "step"), cell(it, "state")])?;
    if items(&json, "keys").len() >= limit {
        notice(&format!(
            "the list ends after {limit} keys; use `--limit` or `--prefix` to see others"
        ));
    }
    Ok(())
}
