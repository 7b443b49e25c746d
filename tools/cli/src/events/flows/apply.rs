//! Saves the `flows` of a file for `ferromq apply`. They are sent separately from the other lists, so that users who are
//! not super users can apply a file that has only flows.

use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use super::draft::FlowFile;
use super::exact::{self, member};
use super::flow_path;
use crate::events::print::{list, say, text};
use crate::events::server::{JSON, Server};
use crate::events::{diff, numbers};
use crate::terminal::notice;

/// The flows of the files, which a proxy has validated.
#[derive(Debug)]
pub(in crate::events) struct PendingFlows {
    path: String,
    definitions: Vec<String>,
    /// The response to the dry run.
    planned: Value,
}

impl PendingFlows {
    /// `files` are the paths and texts of the files that have flows.
    pub(in crate::events) fn check<'a>(
        server: &Server,
        files: impl Iterator<Item = (&'a Path, &'a str)>,
        reset_state: bool,
        reset_positions: bool,
    ) -> Result<Self> {
        let files =
            files.map(|(path, text)| FlowFile::parse(path, text)).collect::<Result<Vec<_>>>()?;
        let definitions =
            files.iter().flat_map(|it| &it.definitions).map(|it| it.to_json()).collect();
        let path = format!("/v1/flows?resetState={reset_state}&resetPositions={reset_positions}");
        let mut flows = Self { path, definitions, planned: Value::Null };
        if !files.is_empty() {
            let sent =
                exact::send(server, "POST", &format!("{}&dryRun=true", flows.path), &flows.body());
            flows.planned = sent
                .map_err(|error| files.iter().fold(error, |error, file| file.locate(error)))?
                .value;
        }
        Ok(flows)
    }

    fn body(&self) -> String {
        format!(r#"{{"flows":[{}]}}"#, self.definitions.join(","))
    }

    /// Describes the data that saving the flows would drop.
    pub(in crate::events) fn losses(&self) -> Vec<String> {
        list(&self.planned["flows"]).flat_map(|flow| list(&flow["losses"])).map(text).collect()
    }

    /// For a dry run: a line for each flow, followed by the fields that differ.
    pub(in crate::events) fn plan(&self, server: &Server) -> Result<Vec<String>> {
        let mut lines = Vec::new();
        for (flow, definition) in list(&self.planned["flows"]).zip(&self.definitions) {
            lines.push(report(flow, "would be "));
            if !["create", "none"].iter().any(|it| flow["change"] == *it)
                && let Some(stored) = server.existing(&flow_path(&text(&flow["name"])))?
            {
                lines.extend(diff::lines(&stored["definition"], &numbers::parse(definition)?));
            }
        }
        Ok(lines)
    }

    /// Saves the flows, and returns their number if there are any.
    pub(in crate::events) fn save(&self, server: &Server) -> Result<Option<usize>> {
        if self.definitions.is_empty() {
            return Ok(None);
        }
        let saved = server.ask("POST", &self.path, JSON, &self.body())?;
        for flow in list(&saved["flows"]) {
            let line = report(flow, "");
            if server.out.format().is_for_people() {
                say(&line)?;
            }
        }
        Ok(Some(list(&saved["flows"]).count()))
    }
}

/// Prints the warnings about a saved flow, and returns the line that describes its change.
fn report(flow: &Value, tense: &str) -> String {
    let name = text(&flow["name"]);
    for warning in list(&flow["warnings"]) {
        notice(&format!("warning: flow `{name}`: {}", text(warning)));
    }
    if flow["paused"] == true {
        notice(&format!("the flow `{name}` is paused; `ferromq flow resume {name}` continues it"));
    }
    let state = if flow["discardsState"] == true { ", with empty state" } else { "" };
    match flow["change"].as_str() {
        Some("create") => format!("flow `{name}` {tense}created{state}"),
        Some("none") => format!("flow `{name}` unchanged{state}"),
        _ => format!("flow `{name}` {tense}updated{state}"),
    }
}

/// Empties the list `flows` in a JSON manifest. All other text keeps its line.
pub(in crate::events) fn without_flows(manifest: &str) -> String {
    let parsed = json::parse(manifest.as_bytes()).ok();
    let flows = parsed.as_ref().and_then(|lists| member(lists, "flows"));
    let Some(flows) = flows.filter(|it| manifest[it.at..].starts_with('[')) else {
        return manifest.to_owned();
    };
    let lines = "\n".repeat(manifest[flows.at..flows.end].matches('\n').count());
    format!("{}[{lines}]{}", &manifest[..flows.at], &manifest[flows.end..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_flows_keeps_the_lines_of_the_other_lists() {
        let manifest = "{\"flows\": [\n{\"name\": \"a\"}\n],\n\"rules\": [1.10]}";
        assert_eq!(without_flows(manifest), "{\"flows\": [\n\n],\n\"rules\": [1.10]}");
        assert_eq!(without_flows("{\"flows\": {}}"), "{\"flows\": {}}");
    }
}
