//! The `ferromq cluster broker` subcommands, which manage running brokers.

use std::collections::BTreeMap;
use std::io::Write;

use admin::Admin;
use admin::scaling::owner::Owners;
use admin::settings::{Key, SettingEffect};
use admin::text::counted;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;

use super::common::{Common, Output};
use super::{removal, scaling};
use crate::complete;
use crate::failure::Failure;
use crate::output::{Format, Table};
use crate::terminal::report;

/// The subcommands for running brokers.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List brokers with their state, replication lag, throughput and disk usage
    #[command(visible_alias = "ls")]
    List,
    /// Show the runtime statistics of a broker
    Show(BrokerArgs),
    /// Show the settings of a broker, or change one
    Config {
        #[command(flatten)]
        args: BrokerArgs,
        /// Name of the setting; without it, all settings are shown
        key: Option<String>,
        /// New value of the setting
        value: Option<String>,
    },
    /// Stop producers from sending to a broker; consumers can still read its messages
    Drain(BrokerArgs),
    /// Let producers send to a drained broker again
    Resume(BrokerArgs),
    /// Give a new broker group the topics, consumer groups and users of the cluster
    Add(scaling::AddArgs),
    /// Stop new writes to a broker group, move its data, and say when it can be switched off
    Retire(scaling::RetireArgs),
    /// Remove stopped replicas from their groups in the controllers, or all of a retired group
    Remove(removal::RemoveArgs),
    /// Stop expecting a broker group that is lost, or was removed without a retirement
    Forget {
        /// Name of the broker group, as `ferromq cluster broker list` shows it
        #[arg(value_name = "GROUP")]
        broker: String,
    },
    /// Remove the registration of a mirror whose site is lost, so that no plan waits for it
    ForgetMirror {
        /// Name of the mirror, as `ferromq cluster broker retire` shows it
        mirror: String,
        /// Site that receives the copies; needed if several mirrors have this name
        #[arg(long)]
        site: Option<String>,
    },
    /// List the replicas of each broker group, and show which ones are in sync
    Replicas,
    /// Make an in-sync replica the master of its broker group; this requires a controller
    Elect {
        /// Name of the broker group
        #[arg(add = ArgValueCompleter::new(complete::brokers))]
        broker: String,
        /// Address (host:port) of the replica, as `ferromq cluster broker replicas` shows it
        address: String,
    },
}

#[derive(Debug, Clone, clap::Args)]
pub struct BrokerArgs {
    /// Name or address (host:port) of the broker
    #[arg(add = ArgValueCompleter::new(complete::brokers))]
    broker: String,
}

pub async fn run(
    common: &Common,
    command: Command,
    owners: Owners,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    match &command {
        Command::Add(args) => return scaling::add(common, args, owners, out).await,
        Command::Retire(args) => return scaling::retire(common, args, owners, out).await,
        Command::Remove(args) => return removal::run(common, args, owners, out).await,
        _ => {}
    }

    let execute = async |admin: &Admin| match &command {
        Command::List => Ok(Output::table(columns(common.output), &admin.brokers().await?)),
        Command::Show(args) => Ok(pairs(admin.broker_stats(&args.broker).await?)),
        Command::Config { args, key: Some(key), value: Some(value) } => {
            set(admin, common, args, key, value).await
        }
        Command::Config { args, key, .. } => settings(admin, &args.broker, key.as_deref()).await,
        Command::Drain(args) => set_writable(admin, common, args, false).await,
        Command::Resume(args) => set_writable(admin, common, args, true).await,
        Command::Add(_) | Command::Retire(_) | Command::Remove(_) => {
            unreachable!("these commands print their own output")
        }
        Command::Forget { broker } => forget(admin, common, broker).await,
        Command::ForgetMirror { mirror, site } => {
            scaling::forget_mirror(admin, common, mirror, site.as_deref()).await
        }
        Command::Replicas => replicas(admin).await,
        Command::Elect { broker, address } => elect(admin, common, broker, address).await,
    };
    common.run(out, execute).await
}

async fn forget(admin: &Admin, common: &Common, broker: &str) -> Result<Output, Failure> {
    let plan = Box::pin(admin.plan_forget_broker(broker)).await?;
    let action = format!("forget the broker group {broker}");
    if !common.guard((!plan.hazards.is_empty()).then_some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    report(Box::pin(plan.apply()).await?)?;
    Ok(Output::Change(format!("forgot {broker}")))
}

/// New columns come last, because scripts select columns by position.
fn columns(format: Format) -> &'static str {
    match format {
        Format::Table => {
            "name role address version inPerSecond outPerSecond diskUsed state inSync behindBytes"
        }
        _ => {
            "name role address version inPerSecond outPerSecond diskUsed cluster id error state inSync behindBytes"
        }
    }
}

fn pairs(pairs: BTreeMap<String, String>) -> Output {
    let mut table = Table::new("name value");
    for (name, value) in pairs {
        table.row([name.into(), value.into()]);
    }
    Output::Table(table, Vec::new())
}

async fn settings(admin: &Admin, broker: &str, key: Option<&str>) -> Result<Output, Failure> {
    let settings = admin.broker_settings(broker).await?;
    let effect = |name: &str| Key::of(&settings, name).map(|it| it.effect);
    let Some(key) = key else {
        let mut table = Table::new("name value effect");
        for (name, value) in &settings {
            table.row([json!(name), json!(value), json!(effect(name))]);
        }
        return Ok(Output::Table(table, Vec::new()));
    };
    let missing = || Failure::NotFound(format!("{broker} has no setting `{key}`"));
    let mut table = Table::new("name value");
    // A broker omits the keys that have no value, and secrets.
    if !settings.contains_key(key) && effect(key).is_none() {
        return Err(missing());
    }
    table.row([json!(key), json!(settings.get(key))]);
    let is_ignored = effect(key) == Some(SettingEffect::None);
    let warning = is_ignored.then(|| format!("warning: FerroMQ ignores the setting `{key}`"));
    Ok(Output::Table(table, Vec::from_iter(warning)))
}

async fn set(
    admin: &Admin,
    common: &Common,
    args: &BrokerArgs,
    key: &str,
    value: &str,
) -> Result<Output, Failure> {
    let plan = admin.plan_broker_setting(&args.broker, key, value).await?;
    let change = format!("set {key}={value} on {} ({})", args.broker, plan.addresses.join(", "));
    if !common.guard(None, &plan.hazards)? {
        plan.validate().await?;
        return Ok(Output::dry_run(&change, &plan.hazards));
    }
    report(plan.apply().await)?;
    Ok(Output::Change(change))
}

async fn set_writable(
    admin: &Admin,
    common: &Common,
    args: &BrokerArgs,
    writable: bool,
) -> Result<Output, Failure> {
    let plan = admin.plan_broker_writable(&args.broker, writable).await?;
    common.look_up_names(admin).await;
    let broker = plan.broker.clone();
    let action = match writable {
        true => format!("let producers send to {broker} again"),
        false => format!("stop producers from sending to {broker}"),
    };
    if !common.guard((!writable).then_some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    let (outcome, topics) = plan.apply().await;
    report(outcome)?;

    let topics = counted(topics, "topic");
    Ok(Output::Change(match writable {
        true => format!("resumed {broker} ({topics}); producers can send to it again"),
        false => {
            format!("drained {broker} ({topics}); producers stop sending to it within 30 seconds")
        }
    }))
}

async fn replicas(admin: &Admin) -> Result<Output, Failure> {
    let mut table = Table::new("name role address epoch inSync behindBytes problem");
    for group in admin.broker_groups().await? {
        for it in group.replicas {
            table.row([
                json!(group.name),
                json!(if it.master { "master" } else { "replica" }),
                json!(it.address),
                json!(group.epoch),
                json!(it.in_sync),
                json!(it.behind_bytes),
                json!(it.error.or(it.problem)),
            ]);
        }
    }
    Ok(Output::Table(table, Vec::new()))
}

async fn elect(
    admin: &Admin,
    common: &Common,
    broker: &str,
    address: &str,
) -> Result<Output, Failure> {
    let plan = admin.plan_election(broker, address).await?;
    let previous = plan.master.as_ref().map(|it| format!(" instead of {it}")).unwrap_or_default();
    let action = format!("make {address} the master of {broker}{previous}");
    if !common.guard(Some(&action), &[])? {
        return Ok(Output::dry_run(&action, &[]));
    }
    plan.apply().await?;
    Ok(Output::Change(format!("elected {address} as the master of {broker}{previous}")))
}
