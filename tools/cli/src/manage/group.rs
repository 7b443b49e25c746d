//! The `ferromq group` commands, which manage consumer groups.

use std::collections::BTreeMap;
use std::io::Write;

use admin::Admin;
use admin::delivery::{self, GroupDelivery, Span};
use admin::groups::{GroupPlan, GroupSettings, GroupSpec, RETRIES};
use admin::offsets::QueueLag;
use admin::text::counted;
use clap_complete::engine::ArgValueCompleter;
use protocol::kafka::COORDINATOR_TOPIC;
use protocol::kafka::group_settings::SHARE_LIMIT_GIVEN;
use protocol::name::retry_group;

use super::common::{Args, Attributes, Common, Output};
use super::reset;
use super::{dead_letters, lane};
use crate::failure::Failure;
use crate::output::Table;
use crate::terminal::report;
use crate::{complete, names};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List consumer groups with their lag and their dead letters
    #[command(visible_alias = "ls")]
    List {
        /// Include the groups of the system, of event rules and of flows
        #[arg(short, long)]
        all: bool,
    },
    /// Show the settings of a group; for Kafka consumers, also the member and the lag of each partition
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
    /// List the instances of a broadcasting group with their lag
    Instances(GroupName),
    /// Give a part of a group's messages to chosen consumers, such as a new version
    #[command(subcommand)]
    Lane(lane::Command),
    /// Create a group on all brokers
    Create(Settings),
    /// Change the settings of a group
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
    /// Delete a group and its offsets
    #[command(visible_alias = "rm")]
    Delete(GroupName),
}

impl Command {
    fn topic(&mut self) -> Option<&mut String> {
        match self {
            Self::Lag { topic, .. } => topic.as_mut(),
            Self::Forget { topic, .. } => Some(topic),
            Self::Reset(args) => args.topic.as_mut(),
            Self::List { .. }
            | Self::Show(_)
            | Self::Members(_)
            | Self::Instances(_)
            | Self::Lane(_)
            | Self::Create(_)
            | Self::Update(_)
            | Self::Delete(_) => None,
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct GroupName {
    /// Consumer group name
    #[arg(value_parser = names::group, add = ArgValueCompleter::new(complete::groups))]
    pub(super) group: String,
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
    /// Whether the consumers divide the messages, or each of them gets all
    #[arg(long, value_enum)]
    model: Option<Model>,
    /// How long an absent instance of a broadcasting group keeps its position [default: 10m]
    #[arg(long, value_name = "DURATION")]
    instance_expiry: Option<Span>,
    #[command(flatten)]
    more: Attributes,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Model {
    Clustering,
    Broadcasting,
}

impl Settings {
    fn spec(&self) -> GroupSpec {
        let Self { retries, ordered, enabled, instance_expiry, .. } = *self;
        let model = self.model.map(|model| match model {
            Model::Clustering => delivery::Model::Clustering,
            Model::Broadcasting => delivery::Model::Broadcasting,
        });
        let delivery = GroupDelivery { model, instance_expiry, lanes: None };
        let name = names::typed_group(&self.name.group);
        GroupSpec {
            name,
            retries,
            ordered,
            enabled,
            delivery,
            attributes: self.more.attributes.clone(),
        }
    }
}

pub async fn run(
    Args { common, mut command }: Args<Command>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = common.admin_for(command.topic()).await?;
    let execute = async |admin: &Admin| match &command {
        Command::List { all } => {
            let mut groups = if *all { admin.all_groups().await? } else { admin.groups().await? };
            groups.retain(|it| *all || common.lists(&it.name));
            Ok(dead_letters::with_counts(admin, &common, &groups).await)
        }
        Command::Show(GroupName { group }) => show(admin, &common, group).await,
        Command::Lag { name, topic } => {
            let lags = admin.group_lag(&name.group, topic.as_deref()).await?;
            Ok(Output::Table(lag_table(&common, lags), Vec::new()))
        }
        Command::Members(GroupName { group }) => members(admin, group).await,
        Command::Instances(GroupName { group }) => Box::pin(instances(admin, group)).await,
        Command::Lane(command) => Box::pin(lane::run(admin, &common, command)).await,
        Command::Create(it) => {
            save(&common, admin.plan_create_group(&it.spec()).await?, "created").await
        }
        Command::Update(it) => {
            save(&common, admin.plan_update_group(&it.spec()).await?, "changed").await
        }
        Command::Reset(args) => reset::run(admin, &common, args).await,
        Command::Forget { name, topic } => forget(admin, &common, &name.group, topic).await,
        Command::Delete(GroupName { group }) => delete(admin, &common, group).await,
    };
    common.run_on(&admin, out, execute).await
}

async fn show(admin: &Admin, common: &Common, group: &str) -> Result<Output, Failure> {
    let settings = admin.group(group).await?;
    let kafka_settings = kafka_settings(&settings);
    let mut members = admin.group_members(group).await.unwrap_or_default();
    members.retain(|member| member.language == "KAFKA");

    let has_kafka_groups = admin.cluster().route(COORDINATOR_TOPIC).await.is_ok();
    let mut kafka_type = None;
    if has_kafka_groups && let Ok(detail) = Box::pin(admin.group_detail(group)).await {
        kafka_type = detail.row.kafka_type;
    }

    let columns = if kafka_type.is_none() && kafka_settings.is_empty() && members.is_empty() {
        "name enabled ordered retries model | instanceExpiry lanes allowRemotingBroadcast retryQueues timeoutMinutes attributes"
    } else {
        "name enabled ordered retries model kafkaType kafkaSettings kafkaMembers | instanceExpiry lanes allowRemotingBroadcast retryQueues \
         timeoutMinutes attributes"
    };
    let mut row = serde_json::json!(settings);
    row["kafkaType"] = serde_json::json!(kafka_type);
    row["kafkaSettings"] = serde_json::json!(kafka_settings);
    row["kafkaMembers"] = members.into_iter().map(|member| member.client).collect();

    let mut table = Table::of(columns, &[row]);
    if common.output.is_for_people() && !settings.lanes.is_empty() {
        table = table.above(Box::pin(lane::table(admin, &settings)).await?);
    }
    if common.output.is_for_people() && has_kafka_groups {
        // The settings are shown even if the user may not read the offsets.
        let mut lags = Box::pin(admin.group_lag(group, None)).await.unwrap_or_default();
        lags.retain(|lag| lag.partition.is_some());
        table = table.above(lag_table(common, lags));
    }
    Ok(Output::Table(table, Vec::new()))
}

/// The settings that Kafka's tools show as the group's own.
fn kafka_settings(settings: &GroupSettings) -> BTreeMap<String, String> {
    let mut given = settings.attributes.clone();
    given.retain(|key, _| key.starts_with("share.") || key.starts_with("consumer."));
    if given.remove(SHARE_LIMIT_GIVEN).is_some() {
        given.insert("share.delivery.count.limit".to_owned(), (settings.retries + 1).to_string());
    }
    given
}

fn lag_table(common: &Common, mut lags: Vec<QueueLag>) -> Table {
    let has_partitions = lags.iter().any(|lag| lag.partition.is_some());
    if common.output.is_for_people() {
        // A mirror gives each group a retry topic, which Kafka's consumers never use.
        let is_of_kafka = |group: &str| has_partitions || names::typed_group(group) != group;
        lags.retain(|lag| lag.end > 0 || !retry_group(&lag.topic).is_some_and(is_of_kafka));
    }

    if !has_partitions {
        let columns =
            "topic broker queue consumed end lag behindSeconds | client lastConsumed deletedUnread";
        return Table::of(columns, &lags);
    }
    if !common.output.is_for_people() {
        let columns = "topic broker queue consumed end lag behindSeconds client lastConsumed deletedUnread \
                       partition member";
        return Table::of(columns, &lags);
    }

    lags.sort_by_key(|lag| (lag.topic.clone(), lag.partition));
    let columns = match lags.iter().all(|lag| lag.partition == Some(lag.queue)) {
        true => {
            "topic partition consumed end lag behindSeconds member | broker queue client lastConsumed deletedUnread"
        }
        false => {
            "topic partition broker queue consumed end lag behindSeconds member | client lastConsumed deletedUnread"
        }
    };
    Table::of(columns, &lags)
}

async fn members(admin: &Admin, group: &str) -> Result<Output, Failure> {
    let members = admin.group_members(group).await?;
    if members.is_empty() {
        return Err(Failure::NotFound(format!("no member of `{group}` is connected")));
    }
    let columns = if members.iter().any(|it| !it.partitions.is_empty()) {
        "client address language version partitions | subscriptions"
    } else if members.iter().any(|it| it.lane.is_some()) {
        "client address language version user lane | subscriptions"
    } else {
        "client address language version | subscriptions user"
    };
    Ok(Output::table(columns, &members))
}

async fn instances(admin: &Admin, group: &str) -> Result<Output, Failure> {
    if admin.group(group).await?.model != delivery::Model::Broadcasting {
        return Err(Failure::NotFound(format!(
            "the group `{group}` does not broadcast; `ferromq group members` lists its consumers"
        )));
    }
    let (instances, missing) = admin.group_instances(group).await?;
    let rows = instances.iter().map(|instance| {
        let mut row = serde_json::json!(instance);
        row["absentSeconds"] = (instance.absent_ms / 1000).into();
        row
    });
    Ok(Output::partial(
        "instance topic lag inFlight absentSeconds",
        &Vec::from_iter(rows),
        &missing,
    ))
}

pub(super) async fn save(common: &Common, plan: GroupPlan, verb: &str) -> Result<Output, Failure> {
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
    let dropped =
        format!("{}, {}", counted(plan.unread, "unread message"), counted(plan.retries, "retry"));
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
        "delete the group {group} and its offsets ({}, {})",
        counted(plan.members, "connected member"),
        counted(plan.lag, "unread message")
    );
    if !common.guard(Some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    report(plan.apply().await)?;
    Ok(Output::Change(format!("deleted {group}")))
}
