//! The `ferromq message transaction` commands, which list open transactions, ask their producers for the outcome, and abort
//! those of Kafka producers.

use std::io::Write;

use admin::Admin;
use admin::pending::{PendingPage, PendingTransaction, Selection};
use admin::text::counted;
use clap_complete::engine::ArgValueCompleter;
use serde_json::json;

use super::common::{Args, Common, Output};
use crate::failure::Failure;
use crate::terminal::notice;
use crate::{complete, names};

/// The transactions that one request asks for, and that one command checks.
const PAGE: usize = 1000;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the transactions that are neither committed nor rolled back: open ones, and discarded ones
    #[command(visible_alias = "ls")]
    List {
        /// List only the transactions of this topic
        #[arg(short, long, add = ArgValueCompleter::new(complete::topics))]
        topic: Option<String>,
        /// List only the transactions with this message id, key or producer group
        key: Option<String>,
        /// Maximum number of transactions to list
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        limit: u32,
    },
    /// Ask a producer for the outcome of open transactions now, and restart the checks of discarded ones
    Check {
        /// Topic of the transactions
        #[arg(short, long, add = ArgValueCompleter::new(complete::topics))]
        topic: String,
        /// A message id, a key or a producer group [default: all transactions of the topic]
        key: Option<String>,
    },
    /// Abort the open transaction of a Kafka producer; its records and offsets are dropped
    Abort {
        /// The transactional id
        id: String,
    },
}

pub async fn run(
    Args { common, mut command }: Args<Command>,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let topic = match &mut command {
        Command::List { topic, .. } => topic.as_mut(),
        Command::Check { topic, .. } => Some(topic),
        Command::Abort { .. } => None,
    };
    let admin = common.admin_for(topic).await?;
    let execute = async |admin: &Admin| match &command {
        Command::List { topic, key, limit: max } => {
            let mut page = find(admin, topic.as_deref(), key.as_deref(), *max as usize).await?;
            // The keys of a Kafka transaction are the stored names of its groups.
            let group = key.as_deref().and_then(|key| names::group(key).ok());
            if page.items.is_empty() && group.is_some() && group != *key {
                page = find(admin, topic.as_deref(), group.as_deref(), *max as usize).await?;
            }
            if common.output.is_for_people() {
                show_groups(admin, &mut page.items).await;
            }

            let columns = columns(&page.items, common.output.is_for_people());
            let row = |it: &PendingTransaction| {
                let mut row = json!(it);
                (row["kafkaState"], row["problem"]) = (json!(it.kafka_state), json!(it.problem));
                row["state"] = json!(if it.discarded { "discarded" } else { "open" });
                row["groups"] = json!(it.keys);
                row
            };
            let rows = Vec::from_iter(page.items.iter().map(row));
            let mut output = Output::partial(columns, &rows, &page.missing);
            if let (Output::Table(_, warnings), Some(_)) = (&mut output, page.next) {
                warnings.push(format!("the list stops after {max} transactions; raise --limit"));
            }
            Ok(output)
        }
        Command::Check { topic, key } => check(admin, topic, key.as_deref(), common.dry_run).await,
        Command::Abort { id } => abort(admin, &common, id).await,
    };
    common.run_on(&admin, out, execute).await
}

fn columns(transactions: &[PendingTransaction], is_for_people: bool) -> &'static str {
    match transactions.iter().filter(|it| it.kafka_state.is_some()).count() {
        0 => {
            "begin topic id keys state producerGroup checks producers | tag checksMax broker offset"
        }
        count if is_for_people && count == transactions.len() => {
            "begin topic id groups kafkaState problem | broker"
        }
        _ => {
            "begin topic id keys state producerGroup checks producers kafkaState problem | tag checksMax broker offset"
        }
    }
}

async fn abort(admin: &Admin, common: &Common, id: &str) -> Result<Output, Failure> {
    let plan = admin.plan_abort_transaction(id, None).await?;
    let action = format!("abort the Kafka transaction {id}, and drop its records and offsets");
    if !common.guard(Some(&action), &[])? {
        return Ok(Output::dry_run(&action, &[]));
    }

    plan.apply().await?;
    Ok(Output::Change(format!("aborted the Kafka transaction {id}")))
}

async fn show_groups(admin: &Admin, transactions: &mut [PendingTransaction]) {
    let of_kafka = transactions.iter_mut().filter(|open| open.kafka_state.is_some());
    names::show(admin.cluster(), of_kafka.flat_map(|open| &mut open.keys).collect()).await;
}

/// Reads pages until it has `max` transactions.
async fn find(
    admin: &Admin,
    topic: Option<&str>,
    key: Option<&str>,
    max: usize,
) -> Result<PendingPage<PendingTransaction>, Failure> {
    let mut items = Vec::new();
    let mut next = None;
    loop {
        let after = next.as_deref();
        let limit = PAGE.min(max - items.len());
        let selection = Selection { topic, key, after, limit, is_visible: &|_| true };
        let mut page = admin.transactions(selection).await?;
        items.append(&mut page.items);
        if page.next.is_none() || items.len() >= max {
            return Ok(PendingPage { items, ..page });
        }
        next = page.next;
    }
}

async fn check(
    admin: &Admin,
    topic: &str,
    key: Option<&str>,
    dry_run: bool,
) -> Result<Output, Failure> {
    let mut page = find(admin, Some(topic), key, PAGE).await?;
    if let Some(missing) = page.missing.pop().filter(|_| page.items.is_empty()) {
        return Err(admin::Error::from(missing).into());
    }
    let Some(first) = page.items.first() else {
        return Err(Failure::NotFound(match key {
            Some(key) => format!(
                "no open transaction of {topic} has the message id, key or producer group `{key}`"
            ),
            None => format!("the topic {topic} has no open or discarded transaction"),
        }));
    };
    // A restarted transaction waits for a producer.
    let answerable =
        Vec::from_iter(page.items.iter().filter(|it| it.producers > 0 || it.discarded));
    if answerable.is_empty() {
        return Err(Failure::NotFound(first.no_producer()));
    }

    let restarted = answerable.iter().filter(|it| it.discarded).count();
    let rest = if page.next.is_some() { "; more may match, so repeat the command" } else { "" };
    let (action, done) = if restarted == 0 {
        let subject =
            format!("for the outcome of {} of {} transactions", answerable.len(), page.items.len());
        (format!("ask {subject}{rest}"), format!("asked {subject}{rest}"))
    } else {
        let subject = format!("the checks of {}", counted(restarted, "discarded transaction"));
        (format!("restart {subject}{rest}"), format!("restarted {subject}{rest}"))
    };
    if let Some(unheard) = answerable.iter().find(|it| it.producers == 0) {
        let group = &unheard.producer_group;
        notice(&format!(
            "no producer of the group `{group}` is connected, so the broker asks only when one connects"
        ));
    }
    if dry_run {
        return Ok(Output::dry_run(&action, &[]));
    }

    for it in answerable {
        match admin.check_transaction(&it.broker, topic, it.offset).await {
            // The transaction has ended since it was listed.
            Err(error) if error.kind() == admin::ErrorKind::NotFound => {}
            result => drop(result?),
        }
    }
    Ok(Output::Change(done))
}
