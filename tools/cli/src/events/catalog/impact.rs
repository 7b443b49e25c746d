//! Asks for the consumers, owners and messages that a new schema affects, and describes them.

use anyhow::Result;
use serde_json::{Value, json};

use crate::events::numbers;
use crate::events::print::{list, text};
use crate::events::server::{Server, has_status};
use crate::output::Format;
use crate::terminal::notice;

pub(super) fn ask(server: &Server, channel: &str, name: &str, schema: &Value) -> Result<Value> {
    server.query(
        "/v1/catalog/impact",
        &numbers::to_json(&json!({"channel": channel, "type": name, "schema": schema})),
    )
}

pub(super) fn lines(impact: &Value) -> Vec<String> {
    let mut lines = Vec::new();
    for it in list(&impact["consumers"]) {
        let services: String =
            list(&it["services"]).map(|it| format!(", for the service {}", text(it))).collect();
        lines.push(format!(
            "the {} {} receives this type{services}",
            text(&it["kind"]),
            text(&it["name"])
        ));
    }
    let more = impact["consumerCount"].as_u64().unwrap_or(0).saturating_sub(lines.len() as u64);
    lines.extend((more > 0).then(|| format!("{more} more consumers receive this type")));
    for it in list(&impact["services"]) {
        let verbs: Vec<_> =
            ["sends", "receives"].into_iter().filter(|verb| it[verb] == true).collect();
        let owner = it["owner"]
            .as_str()
            .map_or_else(|| "it has no owner".to_owned(), |it| format!("its owner is {it}"));
        let contact = it["contact"].as_str().map(|it| format!(" ({it})")).unwrap_or_default();
        lines.push(format!(
            "the service {} {} this type; {owner}{contact}",
            text(&it["name"]),
            verbs.join(" and ")
        ));
    }
    if impact["examined"] != 0 {
        lines.push(format!(
            "{} of the last {} messages would not fit",
            impact["misfits"], impact["examined"]
        ));
    }
    let paths = impact["paths"].as_object().into_iter().flatten();
    lines.extend(paths.map(|(path, count)| format!("  {count} at `{path}`")));
    lines.extend(list(&impact["missing"]).map(|it| {
        format!(
            "warning: the catalogue lacks the broker `{}`: {}",
            text(&it["broker"]),
            text(&it["error"])
        )
    }));
    lines
}

/// Adds the impact to the answer of `schema check`. People get it on standard error, because scripts compare the
/// standard output of that command.
pub(in crate::events) fn add_to_check(
    server: &Server,
    bus: &str,
    name: &str,
    schema: &Value,
    answer: &mut Value,
) {
    match ask(server, &format!("bus:{bus}"), name, schema) {
        Ok(impact) if matches!(server.out.format(), Format::Json | Format::Yaml) => {
            answer["impact"] = impact
        }
        Ok(impact) => lines(&impact).iter().for_each(|line| notice(line)),
        // A proxy of an earlier release has no catalogue.
        Err(error) if has_status(&error, &[404]) => {}
        Err(error) => notice(&format!("warning: cannot find the consumers of this type: {error}")),
    }
}
