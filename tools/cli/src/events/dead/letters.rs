//! Prints the dead letters of a bus or a flow.

use anyhow::Result;
use api_types::dead_letters::{DeadLetterItem, DeadLetterPage};
use serde_json::{Map, Value, json};

use crate::events::named;
use crate::events::print::text;
use crate::events::server::{JSON, Server, encoded, read, refusal};
use crate::manage::common::Output;
use crate::output::{Format, Table};
use crate::printable::Printable;
use crate::progress::Stdout;

const RULE_COLUMNS: &str =
    "died position id rule target attempts reason body | type topic keys attributes bodyBase64";
const FLOW_COLUMNS: &str =
    "died position id failedAt origin reason body | type topic keys attributes bodyBase64";
/// The most items that a proxy puts on a page.
const PAGE_ITEMS_MAX: usize = 1000;
/// The positions in one request. Its URL must stay short.
const REQUEST_POSITIONS_MAX: usize = 50;
/// The part of a body that the default table shows.
const BODY_CHARS_MAX: usize = 60;

/// The dead letters of one rule or one flow in the HTTP API.
#[derive(Debug)]
pub(super) struct Route {
    pub(super) path: String,
    pub(super) rule: Option<String>,
    pub(super) target: Option<String>,
}

impl Route {
    /// The parameters for the target and for a selection, each followed by `&`.
    pub(super) fn query(&self, selection: &Map<String, Value>) -> String {
        let mut pairs = Vec::from_iter(self.target.clone().map(|target| ("target", target)));
        for (name, value) in selection {
            match value {
                Value::Array(ids) => pairs.extend(ids.iter().map(|id| ("id", text(id)))),
                value => pairs.push((name.as_str(), text(value))),
            }
        }
        pairs.iter().map(|(name, value)| format!("{name}={}&", encoded(value))).collect()
    }
}

/// The oldest dead letters of some routes.
#[derive(Debug, Default)]
struct Listing<'a> {
    letters: Vec<(&'a Route, DeadLetterItem)>,
    total: i64,
    warnings: Vec<String>,
}

pub(super) fn print(
    server: &Server,
    routes: &[Route],
    selection: &Map<String, Value>,
    limit: usize,
) -> Result<()> {
    let mut listing = Listing::default();
    for route in routes {
        listing.add(server, route, selection, limit)?;
    }

    let format = server.out.format();
    if format != Format::Table {
        routes.iter().try_for_each(|route| listing.complete(server, route))?;
    }

    let Listing { letters, total, mut warnings } = listing;
    if total > letters.len() as i64 {
        warnings.push(format!("{} of {total} dead letters are shown; see --limit", letters.len()));
    }

    let mut rows = Vec::from_iter(letters.iter().map(|(route, letter)| row(route, letter, format)));
    let cells = rows.iter_mut().filter_map(Value::as_object_mut).flatten();
    let with_names = cells.filter_map(|(name, value)| match value {
        Value::String(text) if name == "topic" || name == "origin" => Some(text),
        _ => None,
    });
    named::show(server, with_names.collect());

    let is_of_rules = routes.iter().all(|route| route.rule.is_some());
    let table = Table::of(if is_of_rules { RULE_COLUMNS } else { FLOW_COLUMNS }, &rows);
    Ok(server.common.print(&Output::Table(table, warnings), &mut Printable(Stdout))?)
}

impl<'a> Listing<'a> {
    /// Reads the oldest dead letters of a route, and keeps the `limit` oldest of all routes.
    fn add(
        &mut self,
        server: &Server,
        route: &'a Route,
        selection: &Map<String, Value>,
        limit: usize,
    ) -> Result<()> {
        let path = format!("{}?{}", route.path, route.query(selection));
        let end = self.letters.len() + limit;
        let mut after = String::new();
        let (total, searched) = loop {
            let count = PAGE_ITEMS_MAX.min(end - self.letters.len());
            let page = server.get(&format!("{path}limit={count}&after={}", encoded(&after)))?;
            let page: DeadLetterPage = read(&page)?;
            self.letters.extend(page.items.into_iter().map(|letter| (route, letter)));

            after = page.next.unwrap_or_default();
            if after.is_empty() || self.letters.len() >= end {
                break (page.total, page.searched);
            }
        };

        self.total += total;
        self.warnings.extend(searched.map(partly_searched));
        self.letters.sort_by_key(|(_, letter)| letter.died_ms);
        self.letters.truncate(limit);
        Ok(())
    }

    /// A list lacks the attributes and the end of a long body, so the dead letters are read again from the export.
    fn complete(&mut self, server: &Server, route: &Route) -> Result<()> {
        let of_route = self.letters.iter_mut().filter(|(own, _)| own.path == route.path);
        let mut shortened = Vec::from_iter(of_route.map(|(_, letter)| letter));

        for letters in shortened.chunks_mut(REQUEST_POSITIONS_MAX) {
            let positions = letters.iter().map(|letter| json!(letter.position)).collect();
            let query = route.query(&Map::from_iter([("ids".to_owned(), Value::Array(positions))]));
            let (status, body) =
                server.send("GET", &format!("{}/export?{query}", route.path), JSON, "")?;
            if status >= 300 {
                return Err(refusal(status, &serde_json::from_slice(&body).unwrap_or_default()));
            }

            for whole in serde_json::Deserializer::from_slice(&body).into_iter::<DeadLetterItem>() {
                let whole = whole?;
                if let Some(letter) = letters.iter_mut().find(|it| it.position == whole.position) {
                    **letter = whole;
                }
            }
        }
        Ok(())
    }
}

fn row(route: &Route, letter: &DeadLetterItem, format: Format) -> Value {
    let mut body = letter.decoded.as_ref().or(letter.body.as_ref()).cloned();
    if format == Format::Table {
        let whole = body.unwrap_or_else(|| format!("({} bytes)", letter.size));
        body = Some(match whole.char_indices().nth(BODY_CHARS_MAX) {
            Some((end, _)) => format!("{}…", &whole[..end]),
            None => whole,
        });
    }

    let stage = letter.stage.as_deref().unwrap_or_default();
    let step = if stage.ends_with(')') { "step " } else { "" };
    let line = letter.line.map(|line| format!(", line {line}")).unwrap_or_default();
    json!({
        "diedMs": letter.died_ms,
        "position": letter.position,
        "id": letter.id,
        "rule": route.rule,
        "target": stage,
        "attempts": letter.attempts,
        "failedAt": format!("{step}{stage}{line}"),
        "origin": letter.origin,
        "reason": letter.reason,
        "body": body,
        "type": letter.tag,
        "topic": letter.topic,
        "keys": letter.keys,
        "attributes": letter.attributes,
        "bodyBase64": letter.body_base64,
    })
}

pub(super) fn partly_searched(count: usize) -> String {
    format!(
        "only the oldest {count} dead letters were searched; redrive or purge some of them to reach the others"
    )
}
