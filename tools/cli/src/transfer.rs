//! `ferromq export`, which writes a cluster's configuration to one file, and the hidden `import`, which `apply` replaces.

use std::collections::BTreeMap;
use std::io::{IsTerminal as _, Read as _, Write};
use std::path::{Path, PathBuf};

use admin::import::{Action, ImportOptions};
use admin::names::candidates;
use admin::setup::{Kind, Setup};
use admin::text::counted;
use admin::{Admin, Partial};
use serde_json::{Value, json};

use crate::events::apply::{self, ApplyArgs};
use crate::events::print::{list, text};
use crate::events::server::Server;
use crate::failure::Failure;
use crate::file_flags::OutputFile;
use crate::manage::common::Common;
use crate::output::{Format, Table};
use crate::resources::batch;
use crate::resources::entry::Lists;
use crate::resources::kind::{Form, KINDS};
use crate::resources::prune::{Pruning, keeps_own_user};
use crate::resources::snapshot::{Snapshot, exported};
use crate::resources::stored::{self, Purpose};
use crate::resources::subjects::Requests;
use crate::terminal::notice;
use crate::{names, progress};

/// The deletions that are named before the confirmation.
const LISTED_MAX: usize = 50;

/// Write the topics, groups, users, schemas, event rules, flows, mirrors and declarations of a cluster to one file.
#[derive(Debug, clap::Args)]
pub struct Export {
    #[command(flatten)]
    file: OutputFile,
    /// Write YAML also to a pipe, or to a file whose name does not end in .yaml or .yml. Otherwise these get TOML, which `ferromq apply` reads too
    #[arg(long)]
    manifest: bool,
    /// Leave out event buses, destinations, rules, archives, flows, mirrors, webhook sources and declarations
    #[arg(long)]
    no_events: bool,
    #[command(flatten)]
    common: Common,
}

/// Change a cluster to match a file written by `ferromq export`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --dry-run, this command only validates the file and lists its differences from the cluster."
)]
pub struct Import {
    /// File to read; `-` reads standard input
    file: PathBuf,
    /// Also delete the topics, groups and users that are not in the file; with a named proxy, also the buses, rules, archives, flows, mirrors, webhook sources and declarations
    #[arg(long)]
    prune: bool,
    /// Also create existing topics and groups on the brokers that lack them, for example on a newly added broker; compacted topics are not copied
    #[arg(long)]
    every_broker: bool,
    /// Allow changes to the stateful steps of flows, and discard the state of these flows
    #[arg(long)]
    reset_state: bool,
    /// Ignore the event buses, destinations, rules, archives, flows, mirrors, webhook sources and declarations in the file
    #[arg(long)]
    no_events: bool,
    #[command(flatten)]
    common: Common,
}

pub async fn export(args: Export, out: &mut dyn Write) -> anyhow::Result<()> {
    let admin = Server::brokers(&args.common.target)?;
    let setup = load(&admin).await?;
    if !setup.users.is_empty() {
        notice(
            "the file lacks the passwords of users; another cluster needs `ferromq user create`",
        );
    }
    let mut snapshot = Snapshot { setup, ..Snapshot::default() };
    if !args.no_events {
        snapshot.events = load_events(&admin, &args.common).await?;
    }
    // Released scripts read TOML from a pipe, or with `-o yaml` the JSON form, which is also valid YAML.
    let takes_yaml = args.file.path().map_or_else(|| std::io::stdout().is_terminal(), is_yaml);
    let is_yaml_as_json = args.common.output == Format::Yaml && !takes_yaml && !args.manifest;
    if is_yaml_as_json {
        notice(
            "this export is in JSON's syntax, which is valid YAML; --manifest writes plain YAML",
        );
    }
    let as_json = args.common.output == Format::Json || is_yaml_as_json;
    if args.manifest || !as_json {
        snapshot.setup = with_kafka_names(&admin, snapshot.setup).await;
    }
    let text = if args.manifest || !as_json && takes_yaml {
        for (name, _) in snapshot.events.of("mirrors").filter(|(_, mirror)| mirror.switched) {
            notice(&format!(
                "warning: the mirror `{name}` was promoted or failed over; where the file creates it again, do not resume it"
            ));
        }
        snapshot.manifest()?
    } else {
        snapshot.write(as_json)?
    };
    match args.file.path() {
        Some(file) if args.common.dry_run => {
            let action = format!("would write {} bytes to {}", text.len(), file.display());
            args.common.output.print_change(
                false,
                &format!("dry run, nothing was changed: {action}"),
                out,
            )?;
        }
        Some(file) => std::fs::write(file, text)
            .map_err(|error| Failure::Wrong(format!("{}: {error}", file.display())))?,
        None => out.write_all(text.as_bytes())?,
    }
    Ok(())
}

async fn with_kafka_names(admin: &Admin, setup: Setup) -> Setup {
    let all = setup.topics.keys().chain(setup.groups.keys());
    let stored = all.flat_map(|name| candidates(name)).map(str::to_owned).collect();
    let kafka_names = Box::pin(admin.cluster().kafka_names_of(&stored)).await;
    setup.with_kafka_names(&kafka_names)
}

/// Reads the event definitions. If no proxy is named and none of the cluster's can be used, it warns instead.
async fn load_events(admin: &Admin, common: &Common) -> anyhow::Result<Lists> {
    if let Some(named) = Server::of(&common.target)? {
        return export_events(&named);
    }
    if admin.cluster().route_if_any(protocol::name::EVENT_RULES_TOPIC).await?.is_none() {
        return Ok(Lists::default());
    }
    let reason = match Server::discovered(admin, &common.target).await? {
        None => "no proxy of the cluster can be reached".to_owned(),
        Some(proxy) => match export_events(&proxy) {
            Ok(events) => return Ok(events),
            Err(error) => format!("{error:#}"),
        },
    };
    notice(&format!(
        "warning: THE EXPORT IS INCOMPLETE: event buses, rules and flows are not exported ({reason}); \
         add --proxy HOST:PORT to include them, or --no-events to leave them out"
    ));
    Ok(Lists::default())
}

fn export_events(proxy: &Server) -> anyhow::Result<Lists> {
    let events = stored::load(proxy, Purpose::Transfer, &|kind| kind.form != Form::Absent)?;
    // An export needs no permission for connections.
    let connections = stored::load(proxy, Purpose::Transfer, &|kind| kind.name == "connection");
    let masked = events.of("webhooks").filter(|(_, it)| it.secret_command().is_some());
    for (count, noun, remark) in [
        (connections.unwrap_or_default().of("connections").count(), "connection", "is left out"),
        (masked.count(), "webhook source", "has masks in their place"),
    ] {
        if count > 0 {
            let parent = if noun == "connection" { "connector" } else { "event" };
            notice(&format!(
                "the file lacks the secrets of {}, and each such {noun} {remark}; this cluster keeps the secrets, and \
                 another cluster needs `ferromq {parent} {} create`",
                counted(count, noun),
                noun.trim_end_matches(" source")
            ));
        }
    }
    Ok(events)
}

fn is_yaml(file: &Path) -> bool {
    file.extension()
        .is_some_and(|it| ["yaml", "yml"].iter().any(|end| it.eq_ignore_ascii_case(end)))
}

/// Reads the topics, groups and users of a cluster, and warns about the parts that are missing.
pub(crate) async fn load(admin: &Admin) -> Result<Setup, admin::Error> {
    let Partial { value, warnings, .. } = admin.export().await?;
    for warning in &warnings {
        notice(warning);
    }
    Ok(value)
}

/// Returns `None` for a YAML manifest.
fn read(file: &Path) -> Result<Option<Snapshot>, Failure> {
    let mut bytes = Vec::new();
    let invalid =
        |error: &dyn std::fmt::Display| Failure::Wrong(format!("{}: {error:#}", file.display()));
    if file == Path::new("-") {
        progress::prompting(|| std::io::stdin().read_to_end(&mut bytes))?;
    } else {
        bytes = std::fs::read(file).map_err(|error| invalid(&error))?;
    }
    let text = protocol::text::decode(&bytes).map_err(|error| invalid(&error))?;
    match Snapshot::read(&text) {
        // Earlier releases wrote the export format whatever the name of the file.
        Err(_) if is_yaml(file) && !text.trim_start().starts_with(['{', '[']) => Ok(None),
        Err(_) if KINDS.iter().any(|it| text.starts_with(&format!("{}:", it.list))) => {
            Err(invalid(&"this is YAML; use `ferromq apply -f` for it"))
        }
        snapshot => snapshot.map(Some).map_err(|error| invalid(&error)),
    }
}

pub async fn import(args: Import, out: &mut dyn Write) -> anyhow::Result<()> {
    let Some(Snapshot { setup, events: mut desired }) = read(&args.file)? else {
        return import_manifest(args);
    };
    let Import { prune, every_broker, reset_state, no_events, ref common, .. } = args;
    let admin = Server::brokers(&common.target)?;
    // If a file has no event definitions, the existing ones must not be pruned.
    let mut proxy = None;
    if !no_events && !desired.is_empty() {
        let message = "the file contains event buses, rules or flows, which need a proxy; add --proxy HOST:PORT, or --no-events to ignore them";
        let found = Server::discovered(&admin, &common.target).await?;
        proxy = Some(found.ok_or_else(|| Failure::Wrong(message.to_owned()))?);
    }
    let stored = match &proxy {
        Some(proxy) => load_for_import(proxy, &args, &mut desired)?,
        None => Lists::default(),
    };
    let own = common.target.user()?;
    let keeps = |kind: Kind, name: &str| keeps_own_user(own.as_deref(), kind, name);
    let options = ImportOptions { prune, every_broker, is_export: true };
    let plan = names::plan_import(&admin, setup, options, &keeps).await?;
    let mut changes = Vec::new();
    let mut losses = Vec::new();
    let mut rows = Vec::new();
    let subjects = Requests::new(&desired, &stored)?;
    if let Some(proxy) = &proxy {
        rows = subject_rows(&subjects.send(proxy, false)?);
        changes = batch::changes(&desired, &stored, reset_state);
        losses = batch::validate(proxy, &changes, (&desired, &stored), common.dry_run)?;
        if prune && is_proxy_named(&args)? {
            let pruning = Pruning::plan(proxy, &desired, &stored)?;
            changes.extend(pruning.deletions);
            losses.extend(pruning.losses);
        }
    }
    for admin::import::Change { kind, name, action, .. } in &plan.changes {
        let is_new_user = (*kind, *action) == (Kind::User, Action::Create) && !common.dry_run;
        let advice =
            is_new_user.then(|| format!("needs a password: run `ferromq user create {name}`"));
        rows.push(Row { kind: kind.name(), name: name.clone(), action: *action, advice });
    }
    rows.extend(changes.iter().map(|it| Row {
        kind: it.kind.section().1.to_owned(),
        name: it.kind.key_of(&it.entry.fields),
        action: it.action,
        advice: batch::missing_secret(it).map(|it| format!("needs its secret: run `{it}`")),
    }));
    plan.warnings.iter().for_each(|warning| notice(warning));
    let drops = losses.iter().map(|loss| format!("drop {loss}"));
    let actions = Vec::from_iter(deletions(common, &rows).into_iter().chain(drops));
    apply::confirm(common, "import", &actions, &plan.hazards)?;
    if !common.dry_run {
        apply::brokers::apply(&plan).await?;
        proxy.iter().try_for_each(|proxy| {
            subjects
                .send(proxy, true)
                .and_then(|_| batch::send(&proxy.accepting(&losses), &changes))
        })?;
    }
    let mut table = Table::new("kind name change");
    for Row { kind, name, action, advice } in rows {
        let change =
            advice.map_or_else(|| json!(action), |it| json!(format!("{it}, then import again")));
        table.row([json!(kind), json!(name), change]);
    }
    table.show_kafka_names(common.output, admin.cluster()).await;
    Ok(table.print(common.output, out)?)
}

/// A line of the result of an import.
struct Row {
    kind: String,
    name: String,
    action: Action,
    /// The step that the user must take before the change can be made.
    advice: Option<String>,
}

fn subject_rows(planned: &Value) -> Vec<Row> {
    crate::events::change::warn(planned);
    let row = |it: &Value| {
        let action = if it["change"] == "create" { Action::Create } else { Action::Change };
        Row { kind: text(&it["kind"]), name: text(&it["name"]), action, advice: None }
    };
    list(&planned["changes"]).filter(|it| it["change"] != "none").map(row).collect()
}

fn import_manifest(args: Import) -> anyhow::Result<()> {
    if args.prune && !is_proxy_named(&args)? {
        let message = "with a YAML file, --prune also deletes rules and flows; add --proxy HOST:PORT, or use `ferromq apply --prune`";
        return Err(Failure::Wrong(message.to_owned()).into());
    }
    let Import { file, prune, every_broker, reset_state, no_events, common } = args;
    crate::events::run(crate::events::Command::Apply(ApplyArgs {
        server: Server::with_flags(&common),
        files: vec![file],
        prune,
        every_broker,
        reset_state,
        reset_positions: false,
        no_events,
        is_import: true,
    }))
}

/// Without a named proxy, released versions never pruned event definitions, and scripts rely on that.
fn is_proxy_named(args: &Import) -> Result<bool, Failure> {
    Ok(Server::of(&args.common.target)?.is_some())
}

/// Lists the stored resources, and adjusts `desired` to them.
fn load_for_import(proxy: &Server, args: &Import, desired: &mut Lists) -> anyhow::Result<Lists> {
    if args.prune && !is_proxy_named(args)? {
        notice(
            "--prune keeps the event buses, rules and flows that are not in the file; add --proxy HOST:PORT to delete them too",
        );
    }
    // A missing section is an empty one, except that earlier releases exported no schemas or subjects.
    for kind in exported().filter(|kind| !["schema", "subject"].contains(&kind.name)) {
        desired.0.entry(kind.list).or_default();
    }
    let stored = stored::load(proxy, Purpose::Transfer, &|kind| {
        desired.has(kind.list) || args.prune && kind.form != Form::Absent
    })?;
    batch::keep_switches(desired, &stored);
    Ok(stored)
}

/// Lists the first deletions if the user must confirm them, and describes all of them for the question.
fn deletions(common: &Common, rows: &[Row]) -> Option<String> {
    let deleted = Vec::from_iter(rows.iter().filter(|it| it.action == Action::Delete));
    if deleted.is_empty() || common.dry_run || common.yes {
        return None;
    }
    for Row { kind, name, .. } in deleted.iter().take(LISTED_MAX) {
        notice(&format!("{kind} `{name}` is not in the file"));
    }
    let mut counts = BTreeMap::<&str, u64>::new();
    deleted.iter().for_each(|it| *counts.entry(&it.kind).or_default() += 1);
    let counts = Vec::from_iter(counts.iter().map(|(kind, count)| counted(count, kind)));
    Some(format!("delete {} that the file lacks (--dry-run lists all)", counts.join(", ")))
}
