//! The `ferromq cluster quota` commands.

use std::io::Write;

use admin::Admin;
use admin::quotas::{QuotaChange, QuotaLimits, QuotaSummary};
use admin::retention::ByteSize;
use serde_json::json;

use super::common::{Common, Output, cannot_read};
use crate::failure::Failure;
use crate::output::Table;
use crate::terminal::report;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the limits of all quotas, with their current use
    #[command(visible_alias = "ls")]
    List,
    /// Limit a team, a user, a topic or a group in the whole cluster
    Create(Limits),
    /// Change some limits of a quota; 0 removes a limit
    Update(Limits),
    /// Delete a quota
    #[command(visible_alias = "rm")]
    Delete {
        /// Quota name, such as Team:shop
        quota: String,
    },
}

#[derive(Debug, clap::Args)]
pub struct Limits {
    /// Team:ROLE, User:NAME, Topic:NAME or Group:NAME; a name that ends in * is a prefix
    quota: String,
    /// Messages per second that are sent, or that are delivered to a group
    #[arg(long, value_name = "N")]
    messages: Option<u64>,
    /// Size of these messages per second, such as 10MiB
    #[arg(long, value_name = "SIZE")]
    bytes: Option<ByteSize>,
    /// Remoting connections of a user to each broker
    #[arg(long, value_name = "N")]
    connections: Option<u64>,
    /// Messages per second that are delivered to the groups of a team
    #[arg(long, value_name = "N")]
    delivered_messages: Option<u64>,
    /// Size of these messages per second
    #[arg(long, value_name = "SIZE")]
    delivered_bytes: Option<ByteSize>,
    /// Size of a team's topics, with retries, dead letters and delayed messages
    #[arg(long, value_name = "SIZE")]
    storage: Option<ByteSize>,
    /// Queues of a team's topics on all broker groups
    #[arg(long, value_name = "N")]
    queues: Option<u64>,
}

impl From<&Limits> for QuotaLimits {
    fn from(given: &Limits) -> Self {
        Self {
            messages: given.messages,
            bytes: given.bytes,
            connections: given.connections,
            delivered_messages: given.delivered_messages,
            delivered_bytes: given.delivered_bytes,
            storage: given.storage,
            queues: given.queues,
        }
    }
}

pub async fn run(common: &Common, command: Command, out: &mut dyn Write) -> Result<(), Failure> {
    let execute = async |admin: &Admin| {
        let (name, change) = match &command {
            Command::List => {
                let (quotas, missing) = Box::pin(admin.quotas()).await?;
                return Ok(Output::Table(
                    table(&quotas),
                    missing.iter().map(cannot_read).collect(),
                ));
            }
            Command::Create(given) => (&given.quota, QuotaChange::Create(given.into())),
            Command::Update(given) => (&given.quota, QuotaChange::Update(given.into())),
            Command::Delete { quota } => (quota, QuotaChange::Delete),
        };

        let plan = Box::pin(admin.plan_quota_change(name, change)).await?;
        if plan.before == plan.after {
            return Ok(Output::Unchanged(format!("the quota {name} already has these limits")));
        }
        let deletion = plan.after.is_none().then(|| format!("delete the quota {name}"));
        let done = if deletion.is_some() { "deleted" } else { "saved" };
        if !common.guard(deletion.as_deref(), &[])? {
            return Ok(Output::dry_run(&format!("would have {done} the quota {name}"), &[]));
        }
        report(plan.apply().await)?;
        Ok(Output::Change(format!("{done} the quota {name}")))
    };
    common.run(out, execute).await
}

/// One row for each limit.
fn table(quotas: &[QuotaSummary]) -> Table {
    let mut table = Table::new("name limit max used source");
    for QuotaSummary { name, is_setting, names, limits, usage } in quotas {
        let limits = limits.named(name);
        // Each name that matches such a prefix has its own use.
        let is_counted = !name.ends_with('*') || !names.is_empty();
        let source = if *is_setting { "broker key" } else { "cluster" };

        for (limit, max, used) in [
            ("messages", limits.messages, Some(usage.messages)),
            ("bytes", limits.bytes, Some(usage.bytes)),
            ("connections", limits.connections, None),
            ("deliveredMessages", limits.delivered_messages, Some(usage.delivered_messages)),
            ("deliveredBytes", limits.delivered_bytes, Some(usage.delivered_bytes)),
            ("storage", limits.storage, Some(usage.storage)),
            ("queues", limits.queues, Some(usage.queues)),
        ] {
            let Some(max) = max else { continue };
            let used = used.filter(|_| is_counted);
            table.row([json!(name), json!(limit), json!(max), json!(used), json!(source)]);
        }
    }
    table
}
