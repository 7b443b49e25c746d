//! `ferromq group reset`, which moves a group to a time or to an offset.

use std::collections::BTreeSet;

use admin::Admin;
use admin::reset::{OffsetMove, QueueMove, QueueOffset, Target};
use admin::text::counted;
use clap_complete::engine::ArgValueCompleter;
use protocol::name::RETRY_PREFIX;
use remoting::clock;
use serde_json::json;

use super::common::{Common, Output};
use crate::failure::Failure;
use crate::subscribe::From;
use crate::terminal::notice;
use crate::{complete, names, time};

#[derive(Debug, clap::Args)]
#[group(id = "reset")]
pub struct Args {
    /// Consumer group name
    #[arg(value_parser = names::group, add = ArgValueCompleter::new(complete::groups))]
    group: String,
    /// Topic whose offsets are reset; it is needed if the group has several
    #[arg(short, long, add = ArgValueCompleter::new(complete::topics))]
    pub(super) topic: Option<String>,
    /// New position: `start`, `end`, a time such as 2026-07-30T12:00:00, or a duration such as 10m (ten minutes ago)
    #[arg(long, value_name = "TIME", value_parser = From::parse, required_unless_present = "offset")]
    to: Option<From>,
    /// New position in one queue: the offset of the next message that the group receives
    #[arg(long, conflicts_with = "to", value_parser = clap::value_parser!(i64).range(0..))]
    offset: Option<i64>,
    /// The queue of --offset; it is needed if the topic has several
    #[arg(long, conflicts_with = "to")]
    queue: Option<i32>,
    /// The broker group of --offset; it is needed if several have the queue
    #[arg(long, value_name = "NAME", conflicts_with = "to")]
    broker: Option<String>,
}

pub(super) async fn run(admin: &Admin, common: &Common, args: &Args) -> Result<Output, Failure> {
    let group = &args.group;
    let topic = &match &args.topic {
        Some(topic) => topic.clone(),
        None => only_topic(admin, group).await?,
    };
    let (target, position) = match args.to {
        None => one_offset(admin, args, topic).await?,
        Some(From::Start) => (Target::Start, "the start".to_owned()),
        Some(From::End) => (Target::End, "the end".to_owned()),
        Some(From::At(moment)) => {
            let timestamp = moment.at(clock::now_ms()).max(0);
            (Target::Time(timestamp), time::text(timestamp))
        }
    };
    let plan = admin.plan_move_offsets(group, topic, &target).await?;
    let OffsetMove { skipped, repeated, hazards, .. } = &plan.effect;
    let mut action =
        format!("reset the offsets of the group {group} in the topic {topic} to {position}");
    if plan.validate().is_ok() {
        action +=
            &format!(", which skips {} and delivers {repeated} again", counted(skipped, "message"));
    }
    if !common.guard(Some(&action), hazards)? {
        plan.validate()?;
        return Ok(Output::dry_run(&action, hazards));
    }
    let row = |it: QueueMove| json!({"broker": it.broker, "queue": it.queue, "offset": it.after, "before": it.before});
    let rows = Vec::from_iter(plan.apply().await?.queues.into_iter().map(row));
    Ok(Output::table("broker queue offset | before", &rows))
}

/// The topic of a group that reads only one, apart from its retries.
async fn only_topic(admin: &Admin, group: &str) -> Result<String, Failure> {
    // A broker group that is down may have the offsets of another topic.
    if !Box::pin(admin.cluster().missing_groups_if_known()).await.is_empty() {
        return Err(Failure::Wrong("a broker group is down, so add --topic".to_owned()));
    }

    let topics = admin.group_lag(group, None).await?.into_iter().map(|lag| lag.topic);
    let mut topics = BTreeSet::from_iter(topics.filter(|it| !it.starts_with(RETRY_PREFIX)));
    let count = topics.len();
    match topics.pop_first() {
        None => {
            Err(Failure::Wrong(format!("the group `{group}` has no offsets yet, so add --topic")))
        }
        Some(topic) if count == 1 => {
            notice(&format!("the group `{group}` reads the topic `{topic}`"));
            Ok(topic)
        }
        Some(_) => Err(Failure::Wrong(format!(
            "the group `{group}` reads {count} topics, so add --topic; `ferromq group lag {group}` lists them"
        ))),
    }
}

/// The target that `--offset` selects, and its description.
async fn one_offset(admin: &Admin, args: &Args, topic: &str) -> Result<(Target, String), Failure> {
    let offset = args.offset.unwrap_or_default();
    let mut queues = admin.topic(topic).await?;
    queues.retain(|it| {
        args.queue.is_none_or(|queue| queue == it.queue)
            && args.broker.as_ref().is_none_or(|broker| *broker == it.broker)
    });
    let listing = format!("`ferromq topic show {topic}` lists its queues");
    let [queue] = &queues[..] else {
        let flag = if args.queue.is_none() { "--queue" } else { "--broker" };
        return Err(match queues.len() {
            0 => Failure::NotFound(format!("the topic `{topic}` has no such queue; {listing}")),
            _ => {
                Failure::Wrong(format!("an offset belongs to one queue, so add {flag}; {listing}"))
            }
        });
    };
    if !(queue.start..=queue.end).contains(&offset) {
        let start = queue.start;
        let end = queue.end;
        let text = format!("--offset must be between {start} and {end}, not {offset}");
        return Err(Failure::Wrong(text));
    }
    let position = format!("offset {offset} of queue {} on {}", queue.queue, queue.broker);
    let chosen = QueueOffset { broker: queue.broker.clone(), queue: queue.queue, offset };
    Ok((Target::Offsets(vec![chosen]), position))
}
