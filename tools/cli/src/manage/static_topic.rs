//! `ferromq topic create --static`, `ferromq topic move` and `ferromq cluster balance`.

use admin::Admin;
use admin::static_topics::{MovePlan, QueueMove, Selection};
use admin::text::counted;
use admin::topics::TopicSpec;
use clap_complete::engine::ArgValueCompleter;

use super::common::{Common, Output};
use crate::failure::Failure;
use crate::terminal::notice;
use crate::{complete, names};

#[derive(Debug, clap::Args)]
pub struct MoveArgs {
    /// Topic name
    #[arg(add = ArgValueCompleter::new(complete::topics))]
    pub(super) topic: String,
    /// Move this queue; can be repeated
    #[arg(long = "queue", value_name = "N", value_delimiter = ',')]
    queues: Vec<i32>,
    /// Move all queues that this broker group leads
    #[arg(long = "from-broker", value_name = "GROUP")]
    from: Option<String>,
    /// Broker group that takes the queues; can be repeated [default: the groups with the fewest queues]
    #[arg(long = "to-broker", value_name = "GROUP", value_delimiter = ',')]
    to: Vec<String>,
    /// Stop serving the earlier messages that this broker group stores, so that it can be switched off
    #[arg(long, value_name = "GROUP", conflicts_with_all = ["queues", "from", "to"])]
    forget: Option<String>,
}

pub(super) async fn create(
    admin: &Admin,
    common: &Common,
    spec: &TopicSpec,
) -> Result<Output, Failure> {
    let plan = admin.plan_create_static_topic(spec).await?;
    let brokers =
        plan.queues.iter().map(|(broker, count)| format!("{broker} ({})", counted(count, "queue")));
    let text =
        format!("the static topic {} on {}", spec.name, brokers.collect::<Vec<_>>().join(", "));
    if !common.guard(None, &plan.hazards)? {
        return Ok(Output::dry_run(&format!("would have created {text}"), &plan.hazards));
    }
    plan.apply().await?;
    Ok(Output::Change(format!("created {text}")))
}

pub(super) async fn run(
    admin: &Admin,
    common: &Common,
    args: &MoveArgs,
) -> Result<Output, Failure> {
    let MoveArgs { topic, queues, from, to, forget: forgotten } = args;
    admin.cluster().require_one_cluster(None).await?;
    if let Some(group) = forgotten {
        return forget(admin, common, topic, group).await;
    }
    if !to.is_empty() && queues.is_empty() && from.is_none() {
        let text = "--to-broker needs --queue N or --from-broker GROUP to select the queues";
        return Err(admin::Error::Invalid(text.to_owned()).into());
    }
    let selection = Selection { queues: queues.clone(), from: from.clone(), to: to.clone() };
    let plan = admin.plan_move(topic, &selection).await?;
    if plan.moves.is_empty() {
        return Ok(Output::Change(format!("no queue of {topic} has to move")));
    }
    if common.dry_run {
        let moves = describe(&plan.moves);
        return Ok(Output::dry_run(&format!("would have moved {topic}: {moves}"), &[]));
    }
    Ok(Output::Change(apply(plan).await?))
}

pub(super) async fn balance(admin: &Admin, common: &Common) -> Result<Output, Failure> {
    admin.cluster().require_one_cluster(None).await?;
    let mut lines = Vec::new();
    let plans = admin.plan_balance().await?;
    names::look_up(admin.cluster(), plans.iter().map(|plan| &plan.topic)).await;
    for plan in plans {
        lines.push(match common.dry_run {
            true => {
                format!("would have moved {}: {}", names::shown(&plan.topic), describe(&plan.moves))
            }
            false => apply(plan).await?,
        });
    }

    Ok(match lines.is_empty() {
        true => Output::Change("the queues of all static topics are balanced".to_owned()),
        false if common.dry_run => Output::dry_run(&lines.join("\n"), &[]),
        false => Output::Change(lines.join("\n")),
    })
}

async fn apply(plan: MovePlan) -> Result<String, Failure> {
    let topic = names::shown(&plan.topic);
    let moves = plan.apply().await.inspect_err(|_| {
        notice("a queue whose move is incomplete accepts no messages; repeat the command to complete it");
    })?;
    Ok(format!("moved {topic}: {}", describe(&moves)))
}

fn describe(moves: &[QueueMove]) -> String {
    let describe = |QueueMove { queue, from, to, resumed, start }: &QueueMove| {
        let start = start.map(|offset| format!(" at offset {offset}")).unwrap_or_default();
        let resumed = if *resumed { " (resumed)" } else { "" };
        format!("queue {queue} from {from} to {to}{start}{resumed}")
    };
    moves.iter().map(describe).collect::<Vec<_>>().join(", ")
}

async fn forget(
    admin: &Admin,
    common: &Common,
    topic: &str,
    group: &str,
) -> Result<Output, Failure> {
    let plan = admin.plan_forget(topic, group).await?;
    let segments = plan.segments;
    if segments == 0 {
        return Ok(Output::Change(format!("{topic} has no segments on {group}")));
    }
    let unread = match plan.unread {
        Some(count) => counted(count, "unread message"),
        None => "an unknown number of unread messages".to_owned(),
    };
    let what = format!("{} of {topic} on {group}, with {unread}", counted(segments, "segment"));
    if !common.guard(Some(&format!("forget {what}")), &plan.hazards)? {
        return Ok(Output::dry_run(&format!("forget {what}"), &plan.hazards));
    }
    plan.apply().await?;
    Ok(Output::Change(format!("forgot {what}")))
}
