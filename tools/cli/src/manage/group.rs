//! The `ferromq group` commands, which manage consumer groups.

use std::io::Write;

use admin::Admin;
use admin::groups::{GroupPlan, GroupSpec, RETRIES};
use clap_complete::engine::ArgValueCompleter;

use super::common::{Args, Attributes, Common, Output};
use super::{dead_letters, reset};
use crate::complete;
use crate::failure::Failure;
use crate::terminal::report;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List consumer groups with their lag and their dead letters
    #[command(visible_alias = "ls")]
    List {
        /// Include the groups of the system, of event rules and of flows
        #[arg(short, long)]
        all: bool,
    },
    /// Show the settings of a group
    Show(GroupName),
    /// Show the lag of a group in each queue
    Lag {
        #[command(flatten)]
        name: GroupName,
        /// Show only this topic
        #[arg(short, long, add = ArgValueCompleter::new(complete::topics))]
        topic: Option<String>,
    },
    /// List the connected consumers of a group
    Members(GroupName),
    /// Create a group on all brokers
    Create(Settings),
    /// Change the settings of a group
    #[command(alias = "set")]
    Update(Settings),
    /// Reset the offsets of a group in a topic, to skip messages or to consume them again
    Reset(reset::Args),
    /// Make a group forget a topic that it no longer consumes: its offsets, unacknowledged messages and retries
    Forget {
        #[command(flatten)]
        name: GroupName,
        /// The topic to forget
        #[arg(short, long, add = ArgValueCompleter::new(complete::topics))]
        topic: String,
    },
    /// List the dead letters of a group, oldest first; without a group, count them for all groups
    Dead(dead_letters::List),
    /// Deliver dead letters to their group again; each is delivered once, and other groups do not receive it
    Redrive(dead_letters::Change),
    /// Discard dead letters of a group
    PurgeDead(dead_letters::Change),
    /// Delete a group and its offsets
    #[command(visible_alias = "rm")]
    Delete(GroupName),
}

#[derive(Debug, clap::Args)]
pub struct GroupName {
    /// Consumer group name
    #[arg(add = ArgValueCompleter::new(complete::groups))]
    group: String,
}

#[derive(Debug, clap::Args)]
pub struct Settings {
    #[command(flatten)]
    name: GroupName,
    /// Number of retries before a message goes to the dead-letter queue
    #[arg(long, value_parser = clap::value_parser!(i32).range(RETRIES))]
    retries: Option<i32>,
    /// Whether the group consumes messages in order
    #[arg(long)]
    ordered: Option<bool>,
    /// Whether the group is allowed to consume
    #[arg(long)]
    enabled: Option<bool>,
    #[command(flatten)]
    more: Attributes,
}

impl Settings {
    fn spec(&self) -> GroupSpec {
        let Self { retries, ordered, enabled, .. } = *self;
        let (name, attributes) = (self.name.group.clone(), self.more.attributes.clone());
        GroupSpec { name, retries, ordered, enabled, attributes }
    }
}

pub async fn run(
    Args { common, command }: Args<Command>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let execute = async |admin: &Admin| match &command {
        Command::List { all } => {
            let mut groups = if *all { admin.all_groups().await? } else { admin.groups().await? };
            groups.retain(|it| *all || common.lists(&it.name));
            Ok(dead_letters::with_counts(admin, &groups).await)
        }
        Command::Show(GroupName { group }) => show(admin, group).await,
        Command::Lag { name, topic } => Ok(Output::table(
            "topic broker queue consumed end lag behindSeconds | client lastConsumed deletedUnread",
            &admin.group_lag(&name.group, topic.as_deref()).await?,
        )),
        Command::Members(GroupName { group }) => members(admin, group).await,
        Command::Create(it) => {
            save(&common, admin.plan_create_group(&it.spec()).await?, "created").await
        }
        Command::Update(it) => {
            save(&common, admin.plan_update_group(&it.spec()).await?, "changed").await
        }
        Command::Reset(args) => reset::run(admin, &common, args).await,
        Command::Forget { name, topic } => forget(admin, &common, &name.group, topic).await,
        Command::Dead(args) => dead_letters::list(admin, args).await,
        Command::Redrive(args) => dead_letters::settle(admin, &common, args, true).await,
        Command::PurgeDead(args) => dead_letters::settle(admin, &common, args, false).await,
        Command::Delete(GroupName { group }) => delete(admin, &common, group).await,
    };
    common.run(out, execute).await
}

async fn show(admin: &Admin, group: &str) -> Result<Output, Failure> {
    let mut row = serde_json::json!(admin.group(group).await?);
    let mut members = admin.group_members(group).await.unwrap_or_default();
    members.retain(|it| it.language == "KAFKA");
    let columns = match members.is_empty() {
        true => "name enabled ordered retries broadcast | retryQueues timeoutMinutes attributes",
        false => {
            "name enabled ordered retries broadcast kafkaMembers | retryQueues timeoutMinutes attributes"
        }
    };
    row["kafkaMembers"] = members.into_iter().map(|it| it.client).collect();
    Ok(Output::table(columns, &[row]))
}

async fn members(admin: &Admin, group: &str) -> Result<Output, Failure> {
    let members = admin.group_members(group).await?;
    if members.is_empty() {
        return Err(Failure::NotFound(format!("no member of `{group}` is connected")));
    }
    let columns = match members.iter().any(|it| !it.partitions.is_empty()) {
        true => "client address language version partitions | subscriptions",
        false => "client address language version | subscriptions",
    };
    Ok(Output::table(columns, &members))
}

async fn save(common: &Common, plan: GroupPlan, verb: &str) -> Result<Output, Failure> {
    let brokers: Vec<_> = plan.masters.iter().map(|it| it.name.as_str()).collect();
    let change = format!("{verb} {} on {}", plan.config.group_name, brokers.join(", "));
    if !common.guard(None, &plan.hazards)? {
        plan.validate().await?;
        return Ok(Output::dry_run(&format!("would have {change}"), &plan.hazards));
    }
    report(plan.apply().await)?;
    Ok(Output::Change(change))
}

async fn forget(
    admin: &Admin,
    common: &Common,
    group: &str,
    topic: &str,
) -> Result<Output, Failure> {
    let plan = Box::pin(admin.plan_forget_topic(group, topic)).await?;
    let dropped = format!("{} unread messages, {} retries", plan.unread, plan.retries);
    let action = format!(
        "make the group {group} forget the topic {topic} and its offsets there ({dropped})"
    );
    if !common.guard(Some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    report(plan.apply().await)?;
    Ok(Output::Change(format!("{group} forgot {topic} ({dropped})")))
}

async fn delete(admin: &Admin, common: &Common, group: &str) -> Result<Output, Failure> {
    let plan = admin.plan_delete_group(group).await?;
    let action = format!(
        "delete the group {group} and its offsets ({} connected members, {} unread messages)",
        plan.members, plan.lag
    );
    if !common.guard(Some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    report(plan.apply().await)?;
    Ok(Output::Change(format!("deleted {group}")))
}
