//! Finds the groups, rule targets and flows that have dead letters.

use admin::Admin;
use anyhow::Result;
use api_types::dead_letters::{ConsumerKind, ConsumerName, DeadLetterSource, DeadLetterSources};
use serde_json::{Value, json};

use crate::events::named;
use crate::events::server::{self, Server, encoded};
use crate::manage::common::Output;
use crate::output::Table;
use crate::printable::Printable;
use crate::progress::Stdout;
use crate::{discovery, failure, names};

const COLUMNS: &str = "kind name rule target count oldest newest reason";

#[derive(Debug, Default)]
pub(super) struct Sources {
    pub(super) items: Vec<DeadLetterSource>,
    pub(super) warnings: Vec<String>,
}

impl Sources {
    fn add(&mut self, other: Self) {
        self.items.extend(other.items);
        self.warnings.extend(other.warnings);
    }
}

/// The sources of one kind that have `part` in one of their names.
pub(super) fn read(server: &Server, kind: &str, part: &str) -> Result<Sources> {
    let path = format!("/v1/dead-letters?kind={kind}&q={}&sort=name&limit=1000", encoded(part));
    let mut items = Vec::new();
    let mut page: DeadLetterSources = server::read(&server.get(&path)?)?;
    loop {
        items.append(&mut page.items);
        let Some(after) = &page.next else { break };
        page = server::read(&server.get(&format!("{path}&after={}", encoded(after)))?)?;
    }

    let unread = page.missing.iter().map(|it| format!("cannot read {}: {}", it.broker, it.error));
    Ok(Sources { items, warnings: page.warnings.into_iter().chain(unread).collect() })
}

/// Prints the number of dead letters of each group, rule target and flow.
pub(crate) fn overview(server: &Server) -> Result<()> {
    server.watching(|| {
        let Sources { items, warnings } = all(server)?;
        let table = Table::of(COLUMNS, &Vec::from_iter(items.iter().map(row)));
        Ok(server.common.print(&Output::Table(table, warnings), &mut Printable(Stdout))?)
    })
}

/// The brokers count the dead letters of groups, so these need no proxy.
fn all(server: &Server) -> Result<Sources> {
    let target = &server.common.target;
    let context = target.context()?;
    let is_named = target.proxy.is_some() || context.proxy.is_some();
    // A user who knows only a proxy may have no way to the brokers.
    if is_named && target.given().is_none() && context.namesrv.is_empty() {
        let mut sources = read(server, "group", "")?;
        named::show(server, group_names(&mut sources));
        sources.add(of_pipelines(server)?);
        return Ok(sources);
    }

    let (mut sources, proxy) = discovery::block_on(async || {
        let admin = Admin::from(target.cluster()?);
        let mut sources = of_groups(&admin).await?;
        if server.out.format().is_for_people() {
            names::show(admin.cluster(), group_names(&mut sources)).await;
        }
        Ok((sources, server.in_cluster(&admin, target).await?))
    })?;

    let reason = match proxy.as_ref().map(of_pipelines) {
        Some(Ok(more)) => {
            sources.add(more);
            return Ok(sources);
        }
        Some(Err(error)) => failure::describe(&error).0,
        None => "no proxy was found; add --proxy HOST:PORT if the cluster has one".to_owned(),
    };
    sources.warnings.push(format!("buses and flows are not listed: {reason}"));
    Ok(sources)
}

async fn of_groups(admin: &Admin) -> Result<Sources> {
    let counts = admin.dead_letter_counts().await?;
    let items = counts.value.into_iter().map(|(name, letters)| DeadLetterSource {
        consumer: ConsumerName::new(ConsumerKind::Group, name),
        count: letters.count,
        oldest_ms: letters.oldest_ms,
        newest_ms: letters.newest_ms,
        reasons: Vec::new(),
    });
    Ok(Sources { items: items.collect(), warnings: counts.warnings })
}

fn of_pipelines(server: &Server) -> Result<Sources> {
    let mut sources = read(server, "rule", "")?;
    sources.items.sort_by(|a, b| a.consumer.bus.cmp(&b.consumer.bus));
    sources.add(read(server, "flow", "")?);
    Ok(sources)
}

fn group_names(groups: &mut Sources) -> Vec<&mut String> {
    groups.items.iter_mut().map(|source| &mut source.consumer.name).collect()
}

/// The kind and the name are the flag and its value that select the dead letters.
fn row(source: &DeadLetterSource) -> Value {
    let ConsumerName { kind, name, bus, target } = &source.consumer;
    let (kind, name, rule) = match kind {
        ConsumerKind::Group => ("group", Some(name), None),
        ConsumerKind::Rule => ("bus", bus.as_ref(), Some(name)),
        ConsumerKind::Flow => ("flow", Some(name), None),
    };
    json!({
        "kind": kind,
        "name": name,
        "rule": rule,
        "target": target,
        "count": source.count,
        "oldestMs": source.oldest_ms,
        "newestMs": source.newest_ms,
        "reason": source.reasons.first().map(|it| &it.reason),
    })
}
