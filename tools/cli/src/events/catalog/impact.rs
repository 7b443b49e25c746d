//! Asks for the consumers, owners and messages that a new schema affects, and describes them.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::events::numbers;
use crate::events::print::{list, say, text};
use crate::events::server::{Server, has_status};
use crate::output::Format;
use crate::terminal::notice;

pub(in crate::events) fn ask(server: &Server, request: &Value) -> Result<Value> {
    server.query("/v1/catalog/impact", &numbers::to_json(request))
}

pub(in crate::events) fn fault(fault: &Value) -> String {
    format!("`{}` {}", text(&fault["path"]), text(&fault["error"]))
}

pub(in crate::events) fn require_compatible(answer: &Value) -> Result<()> {
    let faults = Vec::from_iter(list(&answer["faults"]).map(fault));
    ensure!(faults.is_empty(), "not compatible: {}", faults.join("; "));
    Ok(())
}

/// Prints the result of a check, in JSON with the same fields as for the JSON Schema of a bus.
pub(in crate::events) fn report_check(server: &Server, impact: &Value) -> Result<()> {
    let verdict = require_compatible(impact);
    let answer =
        json!({"compatible": verdict.is_ok(), "faults": impact["faults"], "impact": impact});
    let last = verdict.is_ok().then(|| "compatible".to_owned());
    server
        .out
        .tell(&answer, || lines(impact).iter().chain(&last).try_for_each(|line| say(line)))?;
    verdict
}

pub(in crate::events) fn lines(impact: &Value) -> Vec<String> {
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
    lines.extend(list(&impact["changedFields"]).map(fault));
    for it in list(&impact["consumers"]) {
        let line =
            |one| format!("breaks the {} {}: {}", text(&it["kind"]), text(&it["name"]), fault(one));
        lines.extend(list(&it["breaks"]).map(line));
    }
    lines.extend(list(&impact["encodingFlows"]).map(|it| {
        format!(
            "the flow {} encodes with the newest version, so events that do not fit it will fail",
            text(it)
        )
    }));
    if impact["examined"] == 1 {
        let verdict = if impact["misfits"] == 0 { "would fit" } else { "would not fit" };
        lines.push(format!("the last message {verdict}"));
    } else if impact["examined"] != 0 {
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

/// Adds the impact to the answer of a check. People get it on standard error, beside the verdict.
pub(in crate::events) fn add_to_check(
    server: &Server,
    bus: &str,
    name: &str,
    schema: &Value,
    answer: &mut Value,
) {
    match ask(server, &json!({"channel": format!("bus:{bus}"), "type": name, "schema": schema})) {
        Ok(impact) if matches!(server.out.format(), Format::Json | Format::Yaml) => {
            answer["impact"] = impact
        }
        Ok(impact) => {
            // The standard output names the broken rules.
            let is_repeated = |line: &str| {
                list(&answer["rules"])
                    .any(|it| line.starts_with(&format!("breaks the rule {}:", text(&it["rule"]))))
            };
            lines(&impact).iter().filter(|it| !is_repeated(it)).for_each(|line| notice(line));
        }
        // A proxy can run without the catalogue.
        Err(error) if has_status(&error, &[404]) => {}
        Err(error) => notice(&format!("warning: cannot find the consumers of this type: {error}")),
    }
}
