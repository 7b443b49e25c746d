//! Passes each condition and each value of a valid flow to [`Review`], which finds the likely mistakes.

use events::filter::Language;
use events::review::{Review, Sample};
use json::node::Value;

use crate::condition::LANGUAGES;
use crate::expression::escaped_constant;
use crate::field::Field;
use crate::test_case::TestCase;

pub(crate) fn of(flow: &Field<'_>, tests: &[TestCase]) -> Review {
    let mut review = Review::default();
    let source = flow.get("source").filter(|source| {
        matches!(source.node.get("type").and_then(|kind| kind.as_str()), Some("rocketmq" | "bus"))
    });
    if let Some(config) = source.and_then(|source| source.get("config")) {
        condition(&mut review, &config);
    }

    for step in items(flow, "steps") {
        for (kind, settings) in step.entries().unwrap_or_default() {
            self::step(&mut review, kind, &settings);
        }
    }
    // The time is read after the stateless steps, which can set its attribute.
    members(&mut review, flow, &["time"]);

    for target in items(flow, "targets") {
        if let Some(when) = target.get("when") {
            condition(&mut review, &when);
        }
        items(&target, "edits").iter().for_each(|one| edit(&mut review, one));
        members(&mut review, &target, &["config"]);
    }

    review.confirm(&Sample::from_iter(tests.iter().flat_map(|test| &test.inputs)));
    review
}

fn step(review: &mut Review, kind: &str, settings: &Field<'_>) {
    match kind {
        "filter" => condition(review, settings),
        "map" => {
            transforms(review, settings);
            value(review, settings);
        }
        "set" => {
            value(review, settings);
            settings
                .entries()
                .unwrap_or_default()
                .iter()
                .for_each(|(name, _)| review.provide(name));
        }
        "edits" => settings.items().unwrap_or_default().iter().for_each(|one| edit(review, one)),
        "split" if settings.node.as_str().is_some() => value(review, settings),
        "split" | "parse" | "lookup" | "call" | "dedupe" => {
            members(review, settings, &["path", "with", "key", "url", "headers", "body"]);
        }
        "js" => function(review, settings),
        "state" | "window" | "join" => stateful(review, settings),
        _ => {}
    }
}

fn stateful(review: &mut Review, settings: &Field<'_>) {
    members(review, settings, &["key", "columns"]);
    if let Some(until) = settings.get("until") {
        condition(review, &until);
    }

    let aggregates = settings.get("fields").and_then(|fields| fields.entries().ok());
    let aggregates = aggregates.into_iter().flatten().map(|(_, aggregate)| aggregate);
    let sides = ["left", "right"].into_iter().filter_map(|side| settings.get(side));
    for part in aggregates.chain(sides) {
        for (key, field) in part.entries().unwrap_or_default() {
            if key == "when" { condition(review, &field) } else { value(review, &field) }
        }
    }

    if let Some(js) = settings.get("js") {
        function(review, &js);
    }
}

/// A function can set any attribute that its text mentions.
fn function(review: &mut Review, js: &Field<'_>) {
    let text = js.node.as_str().unwrap_or_default();
    text.split(|char: char| !char.is_alphanumeric() && char != '_')
        .for_each(|word| review.provide(word));
}

fn edit(review: &mut Review, edit: &Field<'_>) {
    let text = |key| edit.node.get(key).and_then(|node| node.as_str()).unwrap_or_default();
    members(review, edit, &["value"]);

    if text("op") == "insert" {
        review.provide(text("path").trim_start_matches("$."));
    }
    members(review, edit, &["path"]);
    if text("op") == "rename" && !text("path").starts_with("$.data") {
        review.provide(text("to"));
    }
}

fn condition(review: &mut Review, field: &Field<'_>) {
    if let Some(text) = field.node.as_str().filter(|text| text.starts_with("${{")) {
        review.condition(&field.path, text);
    }

    for (key, language) in LANGUAGES {
        let Some(given) = field.get(key) else { continue };
        match (language, given.node.as_str()) {
            (None, Some(text)) => review.condition(&given.path, text),
            (Some(language), Some(text)) => review.filter(&given.path, text, language),
            (_, None) => review.filter(&given.path, &given.node.to_json(), Language::Pattern),
        }
    }
}

fn members(review: &mut Review, parent: &Field<'_>, keys: &[&str]) {
    keys.iter().filter_map(|key| parent.get(key)).for_each(|field| value(review, &field));
}

fn value(review: &mut Review, field: &Field<'_>) {
    let is_transform = field.get("form").is_some() && field.get("template").is_some();
    // These settings take no constants, so a path in brackets is a path there.
    let is_path = field.path.ends_with(".path") || field.path.ends_with("].split");

    match &field.node.value {
        Value::Text(text) if is_path && text.starts_with("$[") => review.path(&field.path, text),
        _ if is_transform || escaped_constant(field.node).is_some() => {}
        Value::Text(text) => review.value(&field.path, text),
        _ => children(field).iter().for_each(|child| value(review, child)),
    }
}

/// Only a target reads `{form: JSONPATH, value: …}` as a path. In `map`, it is an object with two fields.
fn transforms(review: &mut Review, field: &Field<'_>) {
    let text = |key| field.node.get(key).and_then(|node| node.as_str());
    match (text("form"), text("value")) {
        (Some("JSONPATH"), Some(path)) => review.note(
            &field.path,
            format!(
                "the result is an object with the fields `form` and `value`; write `{path:.200}`"
            ),
        ),
        (Some("CONSTANT"), _) => {}
        _ => children(field).iter().for_each(|child| transforms(review, child)),
    }
}

fn children<'a>(field: &Field<'a>) -> Vec<Field<'a>> {
    match field.node.value {
        Value::List(_) => field.items().unwrap_or_default(),
        Value::Map(_) => field.entries().into_iter().flatten().map(|(_, child)| child).collect(),
        _ => Vec::new(),
    }
}

fn items<'a>(parent: &Field<'a>, key: &str) -> Vec<Field<'a>> {
    parent.get(key).as_ref().map(children).unwrap_or_default()
}
