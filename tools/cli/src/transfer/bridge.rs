//! Exports and imports event buses, destinations and rules through a proxy's HTTP API.

use std::collections::BTreeMap;

use admin::import::{Action, Change, ImportPlan};
use admin::setup::{Definition, Kind, Setup};
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::events::change::warn;
use crate::events::print::counted;
use crate::events::server::{JSON, Server, encoded, has_status};
use crate::events::waiting::{self, rule_path};
use crate::progress::Progress;

const REQUESTS_IN_FLIGHT: usize = 8;
/// The value that a proxy shows instead of a secret.
const MASKED: &str = "********";
/// Fields that are not exported. They repeat the entry's name, or are timestamps that would make equal clusters differ.
const OMITTED: [&str; 6] = ["name", "bus", "path", "createdMs", "modifiedMs", "scheduledMs"];

/// Reads all buses, destinations and rules. Without a proxy, the result is empty.
pub(super) fn load(proxy: Option<&Server>) -> Result<Setup> {
    let Some(proxy) = proxy else { return Ok(Setup::default()) };
    let (buses, mut rules) = (list(proxy, "/v1", "buses")?, BTreeMap::new());
    for bus in buses.keys() {
        for (name, rule) in list(proxy, &format!("/v1/buses/{}", encoded(bus)), "rules")? {
            rules.insert(format!("{bus}/{name}"), rule);
        }
    }
    Ok(Setup {
        webhooks: webhooks(proxy, &buses)?,
        buses,
        destinations: list(proxy, "/v1", "destinations")?,
        rules,
        archives: super::archives::load(proxy)?,
        flows: super::flows::load(proxy)?,
        mirrors: super::mirrors::load(proxy)?,
        declarations: super::declarations::load(proxy)?,
        ..Setup::default()
    })
}

fn webhooks(
    proxy: &Server,
    buses: &BTreeMap<String, Definition>,
) -> Result<BTreeMap<String, Definition>> {
    let mut all = BTreeMap::new();
    for bus in buses.keys() {
        match list(proxy, &format!("/v1/buses/{}", encoded(bus)), "webhooks") {
            Ok(found) => {
                all.extend(found.into_iter().map(|(name, it)| (format!("{bus}/{name}"), it)))
            }
            // An older proxy does not have this route.
            Err(error) if has_status(&error, &[404]) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(all)
}

/// The command that the user must run if a change creates a webhook source whose secrets the file does not contain.
pub(super) fn missing_secret(plan: &ImportPlan, change: &Change) -> Option<String> {
    let is_new = (change.kind, change.action) == (Kind::Webhook, Action::Create);
    let verify = plan.desired.webhooks.get(&change.name).filter(|_| is_new)?.0.get("verify")?;
    let (bus, name) = change.name.split_once('/')?;
    let mut flags = String::new();
    for (field, flag) in [("secret", "--secret-file"), ("encryptionKey", "--encryption-key-file")] {
        if verify[field] == MASKED {
            flags += &format!(" {flag} FILE");
        }
    }
    let kind = verify["type"].as_str().filter(|_| !flags.is_empty())?;
    if let Some(header) = verify["header"].as_str() {
        flags += &format!(" --header {header}");
    }
    Some(format!("ferromq webhook create {name} --bus {bus} --verify {kind}{flags}"))
}

fn list(proxy: &Server, parent: &str, collection: &str) -> Result<BTreeMap<String, Definition>> {
    let answer = proxy.get(&format!("{parent}/{collection}"))?;
    let mut found = BTreeMap::new();
    for one in answer[collection]
        .as_array()
        .with_context(|| format!("the proxy's response has no list of {collection}"))?
    {
        let mut fields = one.as_object().cloned().unwrap_or_default();
        fields.retain(|field, _| !OMITTED.contains(&field.as_str()));
        found.insert(one["name"].as_str().unwrap_or_default().to_owned(), Definition(fields));
    }
    Ok(found)
}

/// Describes, for a prompt, the waiting events that the plan's changes of rules would drop.
pub(super) fn dropped_events(proxy: &Server, plan: &ImportPlan) -> Result<Vec<String>> {
    let mut losses = Vec::new();
    for change in plan.changes.iter().filter(|it| it.kind == Kind::Rule) {
        let rule =
            |setup: &Setup| setup.rules.get(&change.name).map(|it| Value::Object(it.0.clone()));
        let Some(((bus, name), before)) = change.name.split_once('/').zip(rule(&plan.current))
        else {
            continue;
        };
        let dropped =
            waiting::dropped(proxy, &rule_path(bus, name), &before, rule(&plan.desired).as_ref())?;
        losses.extend(dropped.map(|events| format!("drop {events}")));
    }
    Ok(losses)
}

/// The two passes of an import over the plan's changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// The proxy only validates the changes. Only a dry run prints its warnings, because saving repeats them.
    Validate {
        warns: bool,
    },
    Apply,
}

/// Sends the plan's changes of buses, destinations, rules, webhook sources and archives to a proxy.
pub(super) fn send(proxy: &Server, plan: &ImportPlan, pass: Pass) -> Result<()> {
    for changes in plan.batches() {
        let kind = changes[0].kind;
        let definitions = match kind {
            Kind::Bus => &plan.desired.buses,
            Kind::Destination => &plan.desired.destinations,
            Kind::Rule => &plan.desired.rules,
            Kind::Webhook => &plan.desired.webhooks,
            Kind::Archive => &plan.desired.archives,
            Kind::Topic
            | Kind::Group
            | Kind::User
            | Kind::Flow
            | Kind::Mirror
            | Kind::Declaration => continue,
        };
        let changes: Vec<_> =
            changes.iter().filter(|it| missing_secret(plan, it).is_none()).collect();
        let verb = if pass == Pass::Apply { "saving" } else { "validating" };
        let progress = Progress::start(format!("{verb} each {}", kind.name()));
        progress.set(0, Some(changes.len() as u64));
        concurrently(&changes, |Change { name, .. }| {
            let (path, definition) = (path(kind, name)?, definitions.get(name));
            let body = definition.map(|it| match kind {
                Kind::Archive => super::archives::body(name, it),
                _ => Value::Object(it.0.clone()).to_string(),
            });
            let done = match (pass, body) {
                (Pass::Apply, Some(body)) => {
                    proxy.ask("PUT", &path, JSON, &body).map(|it| warn(&it))
                }
                (Pass::Apply, None) => proxy.ask("DELETE", &path, JSON, "").map(drop),
                (Pass::Validate { warns }, Some(body)) => {
                    validate(proxy, plan, name, (&path, &body), warns)
                }
                (Pass::Validate { .. }, None) => validate_deletion(proxy, kind, &path),
            };
            progress.add(1);
            done.with_context(|| format!("{} `{name}`", kind.name()))
        })?;
    }
    Ok(())
}

fn validate(
    proxy: &Server,
    plan: &ImportPlan,
    name: &str,
    (path, body): (&str, &str),
    warns: bool,
) -> Result<()> {
    let bus = name.split_once('/').map(|(bus, _)| bus);
    match proxy.validate("PUT", path, JSON, body) {
        Ok(response) => response.iter().filter(|_| warns).for_each(warn),
        // A proxy checks last that the bus exists, and the import will create it.
        Err(error)
            if has_status(&error, &[404])
                && bus.is_some_and(|it| plan.desired.buses.contains_key(it)) => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

fn validate_deletion(proxy: &Server, kind: Kind, path: &str) -> Result<()> {
    if kind == Kind::Bus {
        let count =
            proxy.get(&format!("{path}/schemas"))?["schemas"].as_array().map_or(0, Vec::len);
        ensure!(
            count == 0,
            "the bus has {}, which an import does not delete; delete them first",
            counted(&count.into(), "schema")
        );
    }
    // Counting the events of a rule is slow, and the confirmation has done it.
    if kind == Kind::Rule {
        return Ok(());
    }
    match proxy.validate("DELETE", path, JSON, "") {
        // The import deletes or changes the rules that still use the resource first.
        Err(error) if !has_status(&error, &[409]) => Err(error),
        _ => Ok(()),
    }
}

/// Sends a request for each change. Several are in flight, so that they share the broker's flushes.
fn concurrently(changes: &[&Change], one: impl Fn(&Change) -> Result<()> + Sync) -> Result<()> {
    // The first change may have to create the topics of the event bridge.
    let Some((first, rest)) = changes.split_first() else { return Ok(()) };
    one(first)?;
    let one = &one;
    std::thread::scope(|scope| {
        let shares = rest.chunks(rest.len().div_ceil(REQUESTS_IN_FLIGHT).max(1));
        let workers: Vec<_> =
            shares.map(|it| scope.spawn(move || it.iter().try_for_each(|it| one(it)))).collect();
        workers.into_iter().try_for_each(|it| it.join().expect("a request does not panic"))
    })
}

fn path(kind: Kind, name: &str) -> Result<String> {
    Ok(match kind {
        Kind::Bus => format!("/v1/buses/{}", encoded(name)),
        Kind::Destination => format!("/v1/destinations/{}", encoded(name)),
        Kind::Archive => crate::events::archive::path(super::archives::split(name)?.1),
        Kind::Webhook => {
            let (bus, source) = name.split_once('/').with_context(|| {
                format!("the name of the webhook source `{name}` must have the form BUS/NAME")
            })?;
            format!("/v1/buses/{}/webhooks/{}", encoded(bus), encoded(source))
        }
        _ => {
            let (bus, rule) = name
                .split_once('/')
                .with_context(|| format!("the rule name `{name}` must have the form BUS/RULE"))?;
            format!("/v1/buses/{}/rules/{}", encoded(bus), encoded(rule))
        }
    })
}
