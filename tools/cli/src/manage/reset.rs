//! `ferromq group reset`, which moves a group to a time or to an offset.

use admin::offsets::{END, QueueReset};
use admin::reset::{OffsetMove, QueueOffset, Target};
use admin::{Admin, ErrorKind};
use clap_complete::engine::ArgValueCompleter;
use remoting::clock;

use super::common::{Common, Output};
use crate::failure::Failure;
use crate::subscribe::From;
use crate::{complete, time};

const COLUMNS: &str = "broker queue offset | before";

#[derive(Debug, clap::Args)]
#[group(id = "reset")]
pub(super) struct Args {
    /// Consumer group name
    #[arg(add = ArgValueCompleter::new(complete::groups))]
    group: String,
    /// Topic whose offsets are reset
    #[arg(short, long, add = ArgValueCompleter::new(complete::topics))]
    topic: String,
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
    let Args { group, topic, .. } = args;
    let (target, timestamp, position) = match args.to {
        None => return to_offset(admin, common, args).await,
        Some(From::Start) => (Target::Start, 0, "the start".to_owned()),
        Some(From::End) => (Target::End, END, "the end".to_owned()),
        Some(From::At(moment)) => {
            let timestamp = moment.at(clock::now_ms()).max(0);
            (Target::Time(timestamp), timestamp, time::text(timestamp))
        }
    };
    let effect = match admin.plan_move_offsets(group, topic, &target).await {
        // The preview needs more permissions than the reset itself, and an answer from every broker group.
        Err(error) if !common.dry_run && !is_mistake(&error) => None,
        plan => Some(plan?.effect),
    };
    let action = action(args, &position, effect.as_ref());
    let plan = admin.plan_reset_offsets(group, topic, timestamp);
    if !common.guard(Some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    let outcome = plan.apply().await;
    match outcome.error {
        Some(error) => Err(error.without_route_remark().into()),
        None => Ok(Output::table(COLUMNS, &outcome.queues)),
    }
}

fn is_mistake(error: &admin::Error) -> bool {
    matches!(error.kind(), ErrorKind::Invalid | ErrorKind::NotFound)
}

async fn to_offset(admin: &Admin, common: &Common, args: &Args) -> Result<Output, Failure> {
    let (Args { group, topic, .. }, offset) = (args, args.offset.unwrap_or_default());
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
        let (start, end) = (queue.start, queue.end);
        let text = format!("--offset must be between {start} and {end}, not {offset}");
        return Err(Failure::Wrong(text));
    }
    let position = format!("offset {offset} of queue {} on {}", queue.queue, queue.broker);
    let chosen = QueueOffset { broker: queue.broker.clone(), queue: queue.queue, offset };
    let plan = admin.plan_move_offsets(group, topic, &Target::Offsets(vec![chosen])).await?;
    let action = action(args, &position, Some(&plan.effect));
    if !common.guard(Some(&action), &plan.effect.hazards)? {
        return Ok(Output::dry_run(&action, &plan.effect.hazards));
    }
    let moved = plan.apply().await?.queues.into_iter().map(|it| QueueReset {
        broker: it.broker,
        queue: it.queue,
        offset: it.after,
        before: it.before,
        ..QueueReset::default()
    });
    Ok(Output::table(COLUMNS, &moved.collect::<Vec<_>>()))
}

fn action(Args { group, topic, .. }: &Args, position: &str, effect: Option<&OffsetMove>) -> String {
    let effect = effect.map(|OffsetMove { skipped, repeated, .. }| {
        format!(", which skips {skipped} messages and delivers {repeated} again")
    });
    format!(
        "reset the offsets of the group {group} in the topic {topic} to {position}{}",
        effect.unwrap_or_default()
    )
}
