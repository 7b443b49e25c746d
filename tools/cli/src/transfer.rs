//! `ferromq export` and `import`: a cluster's configuration as one file that can be compared and applied again.

use std::collections::BTreeMap;
use std::io::{Read as _, Write};
use std::path::{Path, PathBuf};

use admin::import::{Action, Change, ImportOptions, ImportPlan};
use admin::setup::{Kind, Setup};
use admin::{Admin, Partial};
use serde_json::json;

use crate::events::print::counted;
use crate::events::server::Server;
use crate::failure::Failure;
use crate::manage::common::{Common, effects};
use crate::output::{Format, Table};
use crate::progress::{self, Progress};
use crate::terminal::{notice, report};
use bridge::Pass;

mod archives;
mod bridge;
mod declarations;
mod flows;
mod mirrors;

/// The deletions that are named before the confirmation.
const LISTED_MAX: usize = 50;

/// Write the topics, groups, users, event rules, flows, mirrors and declarations of a cluster to one file.
#[derive(Debug, clap::Args)]
pub struct Export {
    /// File to write [default: standard output]
    file: Option<PathBuf>,
    /// Proxy (host:port) to read event buses, destinations, rules, flows and mirrors from [default: the context's proxy, or one of the cluster's]
    #[arg(long)]
    proxy: Option<String>,
    /// Leave out event buses, destinations, rules, archives, flows, mirrors, webhook sources and declarations
    #[arg(long, conflicts_with = "proxy")]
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
    /// Proxy (host:port) to send event buses, destinations, rules, flows and mirrors to [default: the context's proxy, or one of the cluster's]
    #[arg(long)]
    proxy: Option<String>,
    /// Ignore the event buses, destinations, rules, archives, flows, mirrors, webhook sources and declarations in the file
    #[arg(long, conflicts_with = "proxy")]
    no_events: bool,
    #[command(flatten)]
    common: Common,
}

pub async fn export(args: Export, out: &mut dyn Write) -> anyhow::Result<()> {
    let admin = Admin::from(args.common.target.cluster()?);
    let mut setup = load(&admin).await?;
    if let Ok(names @ [first, ..]) = admin.static_topics().await.as_deref() {
        notice(&format!(
            "warning: {} static topics, such as {first}, are exported as ordinary topics; \
             before you import the file into another cluster, create them there with `ferromq topic create --static`",
            names.len()
        ));
    }
    if !args.no_events {
        setup = setup.with_events_of(load_events(&admin, &args.common, args.proxy).await?);
    }
    let text = match args.common.output {
        // JSON is also valid YAML.
        Format::Json | Format::Yaml => serde_json::to_string_pretty(&setup)? + "\n",
        _ => toml::to_string_pretty(&setup).map_err(|error| Failure::Wrong(error.to_string()))?,
    };
    match args.file {
        Some(file) if args.common.dry_run => {
            let action = format!("would write {} bytes to {}", text.len(), file.display());
            args.common.output.print_change(
                false,
                &format!("dry run, nothing was changed: {action}"),
                out,
            )?;
        }
        Some(file) => std::fs::write(&file, text)
            .map_err(|error| Failure::Wrong(format!("{}: {error}", file.display())))?,
        None => out.write_all(text.as_bytes())?,
    }
    Ok(())
}

/// Reads the event definitions. If no proxy is named and none of the cluster's can be used, it warns instead.
async fn load_events(
    admin: &Admin,
    common: &Common,
    proxy: Option<String>,
) -> anyhow::Result<Setup> {
    if let Some(named) = Server::of(&common.target, proxy)? {
        return bridge::load(Some(&named));
    }
    if admin.cluster().route_if_any(protocol::name::EVENT_RULES_TOPIC).await?.is_none() {
        return Ok(Setup::default());
    }
    let reason = match Server::discovered(admin, &common.target, None).await? {
        None => "no proxy of the cluster can be reached".to_owned(),
        proxy => match bridge::load(proxy.as_ref()) {
            Ok(events) => return Ok(events),
            Err(error) => format!("{error:#}"),
        },
    };
    notice(&format!(
        "warning: THE EXPORT IS INCOMPLETE: event buses, rules and flows are not exported ({reason}); \
         add --proxy HOST:PORT to include them, or --no-events to leave them out"
    ));
    Ok(Setup::default())
}

/// Reads the topics, groups and users of a cluster, and warns about the parts that are missing.
pub(crate) async fn load(admin: &Admin) -> Result<Setup, admin::Error> {
    let Partial { value, warnings, .. } = admin.export().await?;
    for warning in &warnings {
        notice(warning);
    }
    Ok(value)
}

fn read(file: &Path) -> Result<Setup, Failure> {
    let mut bytes = Vec::new();
    let invalid =
        |error: &dyn std::fmt::Display| Failure::Wrong(format!("{}: {error}", file.display()));
    if file == Path::new("-") {
        progress::prompting(|| std::io::stdin().read_to_end(&mut bytes))?;
    } else {
        bytes = std::fs::read(file).map_err(|error| invalid(&error))?;
    }
    let text = protocol::text::decode(&bytes);
    if text.trim_start().starts_with('{') {
        return serde_json::from_str(&text).map_err(|error| invalid(&error));
    }
    toml::from_str(&text).map_err(|error| invalid(&error))
}

pub async fn import(args: Import, out: &mut dyn Write) -> anyhow::Result<()> {
    let Import { file, prune, every_broker, reset_state, proxy, no_events, common } = args;
    let mut desired = read(&file)?;
    if no_events {
        desired = desired.with_events_of(Setup::default());
    }
    let admin = Admin::from(common.target.cluster()?);
    let is_proxy_named = Server::of(&common.target, proxy.clone())?.is_some();
    // If a file has no event definitions, the existing ones must not be pruned.
    let proxy = match desired.has_events() {
        true => Some(Server::discovered(&admin, &common.target, proxy).await?.ok_or_else(|| {
            let message = "the file contains event buses, rules or flows, which need a proxy; add --proxy HOST:PORT, or --no-events to ignore them";
            Failure::Wrong(message.to_owned())
        })?),
        false => None,
    };
    let mut events = bridge::load(proxy.as_ref())?;
    if prune && proxy.is_some() && !is_proxy_named {
        // Without a named proxy, released versions never pruned event definitions, and scripts rely on that.
        notice(
            "--prune keeps the event buses, rules and flows that are not in the file; add --proxy HOST:PORT to delete them too",
        );
        events.keep_events_in(&desired);
    }
    mirrors::keep_switches(&mut desired, &events);
    let plan = admin.plan_import(desired, events, ImportOptions { prune, every_broker }).await?;
    if let Some(proxy) = &proxy {
        bridge::send(proxy, &plan, Pass::Validate { warns: common.dry_run })?;
        declarations::check(proxy, &plan)?;
    }
    confirm(&common, &plan, proxy.as_ref(), reset_state)?;
    if !common.dry_run {
        let progress = Progress::start("changing topics, groups and users on each broker");
        report(plan.apply_reporting(&|done, total| progress.set(done, Some(total))).await)?;
        if let Some(proxy) = &proxy {
            declarations::apply(proxy, &plan, false)?;
            bridge::send(proxy, &plan, Pass::Apply)?;
            progress.label("saving flows");
            flows::apply(proxy, &plan, reset_state)?;
            progress.label("saving mirrors");
            mirrors::apply(proxy, &plan)?;
            progress.label("saving declarations");
            declarations::apply(proxy, &plan, true)?;
        }
    }
    let mut table = Table::new("kind name change");
    for change @ Change { kind, name, action, .. } in &plan.changes {
        let change = if let Some(command) = bridge::missing_secret(&plan, change) {
            json!(format!("needs its secret: run `{command}`, then import again"))
        } else if (*kind, *action) == (Kind::User, Action::Create) && !common.dry_run {
            json!(format!("needs a password: run `ferromq user create {name}`, then import again"))
        } else {
            json!(action)
        };
        table.row([json!(kind), json!(name), change]);
    }
    table.print(common.output, out)?;
    Ok(())
}

/// Prints the plan's warnings, and asks for confirmation if it deletes anything, has hazards or drops events.
fn confirm(
    common: &Common,
    plan: &ImportPlan,
    proxy: Option<&Server>,
    reset_state: bool,
) -> anyhow::Result<()> {
    for warning in &plan.warnings {
        notice(warning);
    }
    let deleted: Vec<_> = plan.changes.iter().filter(|it| it.action == Action::Delete).collect();
    let mut losses: Vec<String> = Vec::new();
    if let Some(proxy) = proxy {
        losses.extend(bridge::dropped_events(proxy, plan)?);
        losses.extend(archives::check(proxy, plan)?);
        losses.extend(flows::check(proxy, plan, reset_state)?);
        losses.extend(mirrors::check(proxy, plan)?);
    }
    if !deleted.is_empty() && !common.dry_run && !common.yes {
        for Change { kind, name, .. } in deleted.iter().take(LISTED_MAX) {
            notice(&format!("{} `{name}` is not in the file", kind.name()));
        }
        let mut counts = BTreeMap::<String, u64>::new();
        deleted.iter().for_each(|it| *counts.entry(it.kind.name()).or_default() += 1);
        let counts =
            Vec::from_iter(counts.iter().map(|(kind, count)| counted(&json!(count), kind)));
        let deletion =
            format!("delete {} that the file lacks (--dry-run lists all)", counts.join(", "));
        losses.insert(0, deletion);
    }
    let action = (!losses.is_empty()).then(|| losses.join(" and "));
    // With `--yes`, the guard prints the hazards.
    let warning = effects(action.as_deref(), if common.dry_run { &plan.hazards } else { &[] });
    if let Some(warning) = warning.filter(|_| common.dry_run || common.yes) {
        notice(&format!("warning: this import will {warning}"));
    }
    common.guard(action.as_deref(), &plan.hazards)?;
    Ok(())
}
