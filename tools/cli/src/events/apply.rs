//! `ferromq apply`: makes a cluster match YAML or JSON files, or an export.

mod brokers;
pub(super) mod files;
mod singly;

use std::collections::HashMap;
use std::path::PathBuf;

use admin::Admin;
use admin::hazard::Hazard;
use admin::import::{Action, ImportOptions};
use admin::text::counted;
use anyhow::{Context as _, Result, bail, ensure};
use api_types::apply::{self, Counts, Response};
use api_types::lists::RuleList;
use clap::Args;
use events::rule::{DEFAULT_BUS, State};
use serde_json::json;

use super::flows::apply::PendingFlows;
use super::print::{self, say, text};
use super::server::{DryRun, JSON, Server, encoded, has_status, read};
use super::{change, diff};
use crate::discovery;
use crate::failure::Failure;
use crate::manage::common::{Common, effects};
use crate::names;
use crate::output::Format;
use crate::progress::Progress;
use crate::resources::change::Change;
use crate::resources::entry::{Entry, Lists};
use crate::resources::kind::{Form, KINDS, Kind, Place};
use crate::resources::prune::Pruning;
use crate::resources::snapshot::CREATE_PAUSED;
use crate::resources::stored::{self, Purpose};
use crate::resources::subjects::{self, Requests};
use crate::resources::words;
use crate::terminal::notice;
use brokers::BrokerChanges;
use files::Files;
use singly::Singly;

const PATH: &str = "/v1/apply";
/// The largest body that this route accepts.
const BODY_BYTES_MAX: usize = 4 << 20;

#[derive(Debug, Clone, Args)]
pub struct ApplyArgs {
    #[command(flatten)]
    pub(crate) server: Server,
    /// A file that `ferromq export` has written, or a YAML or JSON file with `topics`, `groups`, `users`, `roles`, `buses`, `connections`, `destinations`, `subjects`, `schemas`, `rules`, `archives`, `flows`, `mirrors`,
    /// `webhooks`, and the catalogue's `teams`, `services`, `channels` and `types`, or a folder of such files; `-` reads standard input. Can be repeated.
    #[arg(short, long = "file", value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Also delete the resources that are not in the files, but only of the kinds for which the files have a list.
    #[arg(long)]
    prune: bool,
    /// Also create existing topics and groups on the brokers that lack them; compacted topics are not copied.
    #[arg(long)]
    every_broker: bool,
    /// Allow changes to the stateful steps of flows, and discard the state of these flows.
    #[arg(long)]
    reset_state: bool,
    /// Allow a flow to get another outside source, and discard the positions and the state of such flows.
    #[arg(long)]
    reset_positions: bool,
    /// Apply only the topics, groups, users and roles of the files.
    #[arg(long)]
    no_events: bool,
}

pub(super) fn run(args: &ApplyArgs) -> Result<()> {
    discovery::block_on(async || apply(args).await)
}

async fn apply(args: &ApplyArgs) -> Result<()> {
    let mut files = Files::read(&args.files)?;
    if args.no_events {
        files.ignore_events();
    }

    let common = args.server.common.clone();
    let wanted = files.lists()?;
    let setup = brokers::setup(&files)?;
    let progress = Progress::start("validating the files");
    let (admin, proxy) = connect(args, &common, &files, &wanted).await?;
    let server = &proxy.as_ref().unwrap_or(&args.server).exact();
    let pending = Pending::check(server, args, &mut files, &wanted)?;
    if args.prune {
        let unlisted = Vec::from_iter(
            KINDS.iter().map(|it| it.list).filter(|it| !wanted.has(it) && *it != subjects::LIST),
        );
        if !unlisted.is_empty() {
            let unlisted = unlisted.join(", ");
            notice(&format!("--prune keeps all {unlisted}, because the files have no such list"));
        }
    }
    let stored;
    let mut pruning = Pruning::default();
    if args.prune && proxy.is_some() {
        stored = stored::load(server, Purpose::Prune, &|it| wanted.has(it.list))?;
        pruning = Pruning::plan(server, &wanted, &stored)?;
    }
    let mut brokers = None;
    if let Some(admin) = &admin {
        let options = ImportOptions { prune: args.prune, every_broker: args.every_broker };
        let own = common.target.user()?;
        let kept = (&pruning, own.as_deref());
        let mut changes = BrokerChanges::plan(admin, (&files, setup), options, kept).await?;
        Box::pin(changes.check_archives(admin, &common.target)).await;
        brokers = Some(changes);
    }
    let deleted = confirm_plan(&common, &pending.losses, &pruning, brokers.as_ref())?;
    let described = brokers.as_ref().map(BrokerChanges::described).unwrap_or_default();
    if server.is_dry_run() {
        let planned = [described, pending.planned].concat();
        return Err(dry_run(&planned, pending.flows.plan(server)?, &deleted).into());
    }
    progress.label("applying the files");
    let server = &server.accepting(&[&pending.losses[..], &pruning.losses].concat());
    server.note_change();
    if let Some(brokers) = &brokers {
        brokers.save().await?;
        describe(&described, "").iter().for_each(|line| notice(line));
    }
    let Response { mut applied, changes, .. } = pending.save(server, &files)?;
    delete(server, &pruning.deletions)?;
    let skipped_users = brokers.as_ref().map_or(0, BrokerChanges::skipped_users);
    if let Some(brokers) = brokers {
        brokers.finish().await?;
    }
    for kind in KINDS
        .iter()
        .filter(|it| (it.is_of_brokers() || it.list == subjects::LIST) && wanted.has(it.list))
    {
        let skipped = if kind.list == "users" { skipped_users } else { 0 };
        let count = files.entries(kind.list).count().saturating_sub(skipped);
        applied.0.insert(kind.list.to_owned(), count);
    }
    let is_summarized = pending.body.is_some() || admin.is_some() || wanted.has(subjects::LIST);
    let mut report = json!(applied);
    if is_summarized && server.out.format() != Format::Csv || args.prune {
        report["changes"] = json!([described, changes, deleted].concat());
    }
    server.out.tell(&report, || if is_summarized { say(&summary(&applied)) } else { Ok(()) })
}

/// The brokers and the proxy of one cluster, as far as the files need them.
async fn connect(
    args: &ApplyArgs,
    Common { target, .. }: &Common,
    files: &Files,
    wanted: &Lists,
) -> Result<(Option<Admin>, Option<Server>)> {
    let needs_brokers = KINDS.iter().any(|kind| kind.is_of_brokers() && wanted.has(kind.list));
    if !needs_brokers && target.namesrv.is_none() {
        return Ok((None, Some(args.server.clone())));
    }
    let uses_current = target.given().is_none() && !target.context()?.namesrv.is_empty();
    if uses_current && args.server.is_outside_contexts()? {
        let message = "the files have topics, groups or users, and --proxy is not the proxy of the current context; \
                       add --namesrv with the nameservers of the cluster of --proxy, or add --context";
        return Err(Failure::Wrong(message.to_owned()).into());
    }
    let admin = Server::brokers(target)?;
    let reason = if files.need_route() || wanted.has("flows") || wanted.has(subjects::LIST) {
        "the files have resources that need a proxy"
    } else if args.prune
        && wanted.has("topics")
        && admin.cluster().route_if_any(protocol::name::EVENT_RULES_TOPIC).await?.is_some()
    {
        "--prune needs a proxy to find the topics that buses, rules and flows use"
    } else {
        return Ok((needs_brokers.then_some(admin), None));
    };
    let proxy = args.server.in_cluster(&admin, target).await?;
    let proxy = proxy.ok_or_else(|| Failure::Wrong(format!("{reason}; add --proxy HOST:PORT")))?;
    Ok((needs_brokers.then_some(admin), Some(proxy)))
}

/// The resources of the files that a proxy has validated.
struct Pending {
    /// The body for `/v1/apply`, and the changes that its dry run has found.
    body: Option<String>,
    planned: Vec<apply::Change>,
    /// The requests that replace this body, if the route cannot take it.
    singly: Option<Singly>,
    subjects: Requests,
    flows: PendingFlows,
    /// The new flows and mirrors that must not start.
    paused: Vec<(&'static Kind, Entry)>,
    /// The data that saving would drop.
    losses: Vec<String>,
}

impl Pending {
    fn check(server: &Server, args: &ApplyArgs, files: &mut Files, wanted: &Lists) -> Result<Self> {
        for kind in KINDS.iter().filter(|kind| kind.place == Place::Bus) {
            for (name, entry) in wanted.of(kind.list) {
                let Some(command) = entry.secret_command() else { continue };
                if server.existing(&kind.path(&entry.fields))?.is_none() {
                    notice(&format!(
                        "warning: the {} `{name}` is not created, because its secret is masked: run `{command}`, then \
                         apply the file again",
                        kind.name
                    ));
                    files.remove(kind, name);
                }
            }
        }
        let flows = PendingFlows::check(
            server,
            files.with_flows(),
            args.reset_state,
            args.reset_positions,
        )?;
        let paused = new_and_paused(server, files, wanted)?;

        let body = files.need_route().then(|| files.body()).transpose()?;
        let is_too_large = body.as_ref().is_some_and(|body| body.len() > BODY_BYTES_MAX);
        let mut is_divided = is_too_large && files.are_divisible();
        let planned = match body.as_ref().filter(|_| !is_divided) {
            None => Ok(Response::default()),
            Some(body) => server.validate("POST", PATH, JSON, body).and_then(|it| read(&it)),
        };
        // The route needs a super user. Other users may have the permission for each resource.
        is_divided |=
            planned.as_ref().is_err_and(|error| has_status(error, &[403])) && files.are_divisible();
        let singly = is_divided.then(|| Singly::check(server, files, &paused)).transpose();
        let singly = singly.map_err(|error| match &planned {
            Err(refusal) if has_status(&error, &[403]) => error.context(refusal.to_string()),
            _ => error,
        })?;
        let planned = match &singly {
            Some(singly) => singly.response(),
            None => planned.map_err(|error| files.locate(error))?,
        };
        // Saving repeats the warnings.
        if server.is_dry_run() {
            change::print_warnings(&planned.warnings);
        }

        let mut subjects = Requests::new(wanted, &Lists::default())?;
        let mut of_subjects = subjects.send(server, false);
        if of_subjects.as_ref().is_err_and(|error| has_status(error, &[403])) {
            // Only a super user imports subjects. Those that are as an export shows them need no request.
            let stored = stored::load(server, Purpose::Transfer, &|it| it.form != Form::Absent)?;
            subjects = Requests::new(wanted, &stored)?;
            of_subjects = subjects.send(server, false);
        }
        let of_subjects = of_subjects.map_err(|error| files.locate(error))?;
        change::print_warnings(&of_subjects.warnings);
        warn_of_enabled_rules(server, files)?;
        let losses = [flows.losses(), planned.losses].concat();
        let planned = [of_subjects.changes, planned.changes].concat();
        Ok(Self { body, planned, singly, subjects, flows, paused, losses })
    }

    /// Returns the response of `/v1/apply`, with the number of flows.
    fn save(&self, server: &Server, files: &Files) -> Result<Response> {
        let of_subjects = self.subjects.send(server, true)?;
        describe(&of_subjects.changes, "").iter().for_each(|line| notice(line));
        // The requests below keep the state of an existing flow or mirror.
        for (kind, entry) in &self.paused {
            Change::new(kind, Action::Create, entry).send(server)?;
        }
        let mut answer = Response::default();
        if let Some(body) = &self.body {
            answer = match &self.singly {
                Some(singly) => singly.save(server)?,
                None => read(
                    &server.ask("POST", PATH, JSON, body).map_err(|error| files.locate(error))?,
                )?,
            };
            describe(&answer.changes, "").iter().for_each(|line| notice(line));
            change::print_warnings(&answer.warnings);
        }
        answer.changes.splice(0..0, of_subjects.changes);
        if let Some(count) = self.flows.save(server)? {
            answer.applied.0.insert("flows".to_owned(), count);
        }
        Ok(answer)
    }
}

/// The flows and mirrors in the list `createPaused` that do not exist yet. A switched mirror is removed from the files
/// instead, because it would overwrite the cluster that took over.
fn new_and_paused(
    server: &Server,
    files: &mut Files,
    wanted: &Lists,
) -> Result<Vec<(&'static Kind, Entry)>> {
    let mut paused = Vec::new();
    for item in Vec::from_iter(files.entries(CREATE_PAUSED).cloned()) {
        let mut kinds = KINDS.iter().filter(|kind| kind.form == Form::Definition);
        let Some((kind, name)) = kinds.find_map(|it| Some((it, item[it.name].as_str()?))) else {
            bail!("each entry of `{CREATE_PAUSED}` must be `flow: NAME` or `mirror: NAME`");
        };
        let noun = kind.name;
        let is_switched = noun == "mirror" && item["switched"] == true;
        let count = item.as_object().map_or(0, |it| it.len()) - usize::from(is_switched);
        ensure!(
            count == 1,
            "the entry of `{CREATE_PAUSED}` for the {noun} `{name}` must have only one field"
        );
        let entry = wanted.get(kind.list, name);
        let entry = entry.with_context(|| {
            format!("`{CREATE_PAUSED}` names the {noun} `{name}`, which the files lack")
        })?;
        if server.existing(&kind.path(&entry.fields))?.is_some() {
            continue;
        }

        if is_switched {
            notice(&format!(
                "the mirror `{name}` is not created, because it was promoted or failed over before the export"
            ));
            files.remove(kind, name);
        } else {
            notice(&format!(
                "the new {noun} `{name}` is paused at first; `ferromq {noun} resume {name}` starts it"
            ));
            paused.push((kind, Entry { paused: true, ..entry.clone() }));
        }
    }
    Ok(paused)
}

fn delete(server: &Server, deletions: &[Change<'_>]) -> Result<()> {
    let progress = Progress::start("deleting resources");
    for (at, deletion) in deletions.iter().enumerate() {
        progress.set(at as u64, Some(deletions.len() as u64));
        deletion.send(server)?;
        notice(&format!("{} `{}` deleted", deletion.kind.name, deletion.name()));
    }
    Ok(())
}

/// The number of applied resources of each kind.
fn summary(applied: &Counts) -> String {
    const COUNTS: &str = "buses connections rules schemas webhooks archives mirrors flows declarations topics groups users subjects roles quotas";
    let part = |key: &str| match (key, *applied.0.get(key)?) {
        ("webhooks", 0) => None,
        ("webhooks", 1) => Some("1 webhook source".to_owned()),
        ("buses", 1) => Some("1 bus".to_owned()),
        (_, 1) => Some(counted(1, key.trim_end_matches('s'))),
        ("webhooks", count) => Some(format!("{count} webhook sources")),
        (_, count) => Some(format!("{count} {key}")),
    };
    format!("applied: {}", Vec::from_iter(COUNTS.split(' ').filter_map(part)).join(", "))
}

/// A line for each resource that changes, followed by the fields that differ.
pub(super) fn describe(changes: &[apply::Change], tense: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for apply::Change { kind, name, change, before, after } in changes {
        let verb = match change {
            apply::Action::Create => "created",
            apply::Action::Update => "updated",
            apply::Action::Delete => "deleted",
            apply::Action::None => continue,
        };
        lines.push(format!("{kind} `{name}` {tense}{verb}"));

        if *change == apply::Action::Update {
            let [before, after] =
                [before, after].map(|side| words::shown(kind, &side.clone().unwrap_or_default()));
            let fields = diff::lines(&before, &after);
            lines.extend(if fields.is_empty() {
                vec!["  a secret differs".to_owned()]
            } else {
                fields
            });
        }
    }
    lines
}

fn dry_run(planned: &[apply::Change], of_flows: Vec<String>, deleted: &[apply::Change]) -> DryRun {
    let mut details =
        [describe(planned, "would be "), of_flows, describe(deleted, "would be ")].concat();
    details = details.iter().map(|line| names::shown(line)).collect();
    let count =
        |verb: &str| details.iter().filter(|it| it.contains(&format!("` would be {verb}"))).count();
    let [created, updated, deleted] = ["created", "updated", "deleted"].map(count);
    let action = format!("create {created}, update {updated} and delete {deleted} resources");
    DryRun { action, details }
}

/// Asks once for the deletions, the hazards and all data that would be dropped. Returns the deletions.
fn confirm_plan(
    common: &Common,
    losses: &[String],
    pruning: &Pruning<'_>,
    brokers: Option<&BrokerChanges>,
) -> Result<Vec<apply::Change>> {
    let deletion = |kind: &str, name| apply::Change::plain(kind, name, apply::Action::Delete);
    let mut deleted =
        Vec::from_iter(pruning.deletions.iter().map(|it| deletion(it.kind.name, it.name())));
    let mut losses = [losses, &pruning.losses].concat();
    let mut actions = Vec::new();
    if let Some(brokers) = brokers {
        deleted
            .extend(brokers.deletions.iter().map(|it| deletion(&it.kind.name(), it.name.clone())));
        losses.extend(brokers.losses());
    }
    if !deleted.is_empty() && !common.dry_run {
        for apply::Change { kind, name, .. } in &deleted {
            notice(&format!("{kind} `{name}` is not in the files"));
        }
        actions.push(format!("delete these {} resources", deleted.len()));
    }
    if !losses.is_empty() {
        actions.push(format!("drop {}", losses.join(", ")));
    }
    confirm(common, &actions, brokers.map_or(&[], |it| &it.plan.hazards))?;
    Ok(deleted)
}

/// Asks for confirmation of destructive actions and hazards. A dry run and `--yes` print them instead.
fn confirm(common: &Common, actions: &[String], hazards: &[Hazard]) -> Result<()> {
    let action = (!actions.is_empty()).then(|| actions.join(" and "));
    // With `--yes`, the guard prints the hazards.
    let warning = effects(action.as_deref(), if common.dry_run { hazards } else { &[] });
    if let Some(warning) = warning.filter(|_| common.dry_run || common.yes) {
        notice(&format!("warning: this change will {warning}"));
    }
    common.guard(action.as_deref(), hazards)?;
    Ok(())
}

/// Warns about the paused and disabled rules that the files would enable.
fn warn_of_enabled_rules(server: &Server, files: &Files) -> Result<()> {
    let mut by_bus: HashMap<&str, HashMap<String, State>> = HashMap::new();
    let mut resumed = Vec::new();
    for rule in files.entries("rules") {
        let bus = rule["bus"].as_str().unwrap_or(DEFAULT_BUS);
        let name = text(&rule["name"]);
        if !by_bus.contains_key(bus) {
            let listed = server.existing(&format!("/v1/buses/{}/rules", encoded(bus)))?;
            let listed = listed.as_ref().map(read::<RuleList>).transpose()?;
            let stored = listed.into_iter().flat_map(|list| list.rules);
            by_bus.insert(bus, stored.map(|rule| (rule.name, rule.state)).collect());
        }
        let Some(&before) = by_bus[bus].get(&name) else { continue };
        if before != State::Enabled && rule["state"].is_null() {
            resumed.push(format!("{name} ({})", print::words(before)));
        }
    }
    if !resumed.is_empty() {
        notice(&format!(
            "warning: the file has no `state` for these rules, so applying the file enables them: {}",
            resumed.join(", ")
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_counts_in_singular_and_plural() {
        let applied = read(&json!({"buses": 1, "rules": 2, "users": 1})).unwrap();
        assert_eq!(summary(&applied), "applied: 1 bus, 2 rules, 1 user");
    }
}
