//! `ferromq dead`: the dead letters of consumer groups, rules and flows.

use std::io::Write;

use admin::Admin;
use anyhow::{Result, bail};
use clap_complete::engine::ArgValueCompleter;

use crate::events::dead::{self, Owner, Redirection};
use crate::events::server::Server;
use crate::failure::Failure;
use crate::manage::common::Common;
use crate::manage::dead_letters::{self, Action, Criteria, Limit};
use crate::{complete, names};

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    common: Common,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    /// Show where dead letters are, or list those of a group, a bus or a flow, oldest first
    #[command(visible_alias = "ls")]
    List {
        #[command(flatten)]
        letters: Letters,
        #[command(flatten)]
        limit: Limit,
    },
    /// Deliver dead letters again, each to the group, target or step that failed
    Redrive {
        #[command(flatten)]
        letters: Letters,
        #[command(flatten)]
        to: Redirection,
    },
    /// Discard dead letters
    Purge(Letters),
}

#[derive(Debug, clap::Args)]
struct Letters {
    #[command(flatten)]
    consumer: Consumer,
    #[command(flatten)]
    criteria: Criteria,
}

#[derive(Debug, clap::Args)]
#[group(id = "consumer", multiple = true)]
struct Consumer {
    /// Select the dead letters of this consumer group
    #[arg(short, long, value_parser = names::group, add = ArgValueCompleter::new(complete::groups))]
    #[arg(conflicts_with_all = ["bus", "rule", "target", "flow"])]
    group: Option<String>,
    /// Select the dead letters of the rules of this bus
    #[arg(short, long)]
    bus: Option<String>,
    /// Select the dead letters of this rule; without --bus, it is on the bus `default`
    #[arg(long)]
    rule: Option<String>,
    /// Select the dead letters of this target of a rule
    #[arg(long)]
    target: Option<String>,
    /// Select the dead letters of this flow
    #[arg(long, conflicts_with_all = ["bus", "rule", "target"])]
    flow: Option<String>,
}

impl Consumer {
    /// The bus or the flow, if one is named.
    fn owner(&self) -> Option<Owner<'_>> {
        if let Some(flow) = &self.flow {
            return Some(Owner::Flow(flow));
        }

        let rule = self.rule.as_deref();
        let target = self.target.as_deref();
        let bus = self.bus.as_deref().or_else(|| rule.or(target).map(|_| "default"))?;
        Some(Owner::Bus { bus, rule, target })
    }
}

pub(crate) async fn run(args: Args, out: &mut dyn Write) -> Result<()> {
    let Args { common, command } = args;
    let (Letters { consumer, mut criteria }, action, to) = match command {
        Command::List { letters, limit } => (letters, Action::List(limit), Redirection::default()),
        Command::Redrive { letters, to } => (letters, Action::Redrive, to),
        Command::Purge(letters) => (letters, Action::Purge, Redirection::default()),
    };

    if let Some(group) = &consumer.group {
        let admin = common.admin_for(criteria.topic.as_mut()).await?;
        let execute =
            async |admin: &Admin| dead_letters::run(admin, &common, group, &criteria, action).await;
        return Ok(common.run_on(&admin, out, execute).await?);
    }

    let server = Server::with_flags(&common);
    match (consumer.owner(), action) {
        (Some(owner), _) => dead::run(&server, owner, &criteria, action, &to),
        (None, Action::List(_)) => dead::overview(&server),
        (None, _) => bail!(Failure::Wrong(
            "add --group, --bus or --flow; `ferromq dead list` shows where dead letters are"
                .to_owned()
        )),
    }
}
