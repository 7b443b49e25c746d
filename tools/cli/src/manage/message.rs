//! The `ferromq message` commands, which find, track, read, resend and reject messages.

use std::io::Write;

use admin::Admin;
use admin::scan::Scope;
use admin::search::Selector;
use admin::text_search::Phrase;
use clap_complete::engine::ArgValueCompleter;

use super::common::{Args, Common, Output, phrase};
use super::found::{show, show_matches};
use super::history::{self, track};
use super::transaction;
use crate::failure::Failure;
use crate::terminal::notice;
use crate::time::{self, Moment};
use crate::{complete, names, viewer};

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Find messages by text, key, id or offset; without a topic, show where a key's messages are and who consumed them
    Find(Find),
    /// Show the current value of a key in a compacted topic
    Value {
        /// Compacted topic to read
        #[arg(add = ArgValueCompleter::new(complete::topics))]
        topic: String,
        /// Key of the value
        key: String,
        #[command(flatten)]
        common: Common,
        #[command(flatten)]
        decoding: viewer::Flags,
    },
    /// Show which groups have consumed a message
    Track {
        /// Topic of the message
        #[arg(add = ArgValueCompleter::new(complete::topics))]
        topic: String,
        /// Message id, as printed by `ferromq pub` or returned to a producer
        id: String,
        #[command(flatten)]
        common: Common,
    },
    /// Deliver a stored message again to one group; other groups do not receive it
    Resend(OfGroup),
    /// Make a message that a group has popped and not acknowledged a dead letter, so that later ones continue
    Reject(OfGroup),
    /// List open and discarded transactions, and ask their producers for the outcome
    Transaction(Args<transaction::Command>),
}

#[derive(Debug, clap::Args)]
pub struct OfGroup {
    /// Topic of the message
    #[arg(add = ArgValueCompleter::new(complete::topics))]
    topic: String,
    /// Message id, offset id or position (BROKER:QUEUE:OFFSET)
    id: String,
    /// Consumer group; other groups are not affected
    #[arg(short, long, value_parser = names::group, add = ArgValueCompleter::new(complete::groups))]
    group: String,
    #[command(flatten)]
    common: Common,
}

#[derive(Debug, clap::Args)]
pub struct Find {
    /// Topic to search; --key and --id search all topics without it
    #[arg(add = ArgValueCompleter::new(complete::topics), required_unless_present_any = ["key", "id"])]
    topic: Option<String>,
    #[command(flatten)]
    by: Criterion,
    /// Search only the messages since a time such as 2026-07-30T12:00:00, or an age such as 10m
    #[arg(long, value_name = "TIME", value_parser = Moment::parse, conflicts_with_all = ["key", "id", "offset"])]
    since: Option<Moment>,
    /// Search only the messages up to this time
    #[arg(long, value_name = "TIME", value_parser = Moment::parse, conflicts_with_all = ["key", "id", "offset"])]
    until: Option<Moment>,
    /// Queue to search for --text [default: all], or to read at --offset [default: 0]
    #[arg(long)]
    queue: Option<i32>,
    /// Maximum number of messages; for --key and --offset, from each broker
    #[arg(long, value_name = "N", default_value_t = 32)]
    limit: i32,
    #[command(flatten)]
    common: Common,
    #[command(flatten)]
    decoding: viewer::Flags,
}

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
struct Criterion {
    /// Find the newest messages that have this text in the body, the tag, a key or a user property, in any case
    #[arg(long, value_parser = phrase)]
    text: Option<Phrase>,
    /// Find the messages with this key; give an integer key or a key with a schema as text or JSON
    #[arg(short, long)]
    key: Option<String>,
    /// Find the message with this id, offset id or position (BROKER:QUEUE:OFFSET)
    #[arg(long)]
    id: Option<String>,
    /// Show the messages of a queue, starting at this offset
    #[arg(long)]
    offset: Option<i64>,
}

pub async fn run(command: Command, out: &mut dyn Write) -> anyhow::Result<()> {
    match command {
        Command::Transaction(args) => Ok(transaction::run(args, out).await?),
        Command::Find(mut args) => {
            let admin = args.common.admin_for(args.topic.as_mut()).await?;
            Ok(args.common.run_on(&admin, out, async |admin| find(admin, &args).await).await?)
        }
        Command::Value { mut topic, key, common, decoding } => {
            let admin = common.admin_for(Some(&mut topic)).await?;
            let value = async |admin: &Admin| {
                show(admin, &common, &decoding, &topic, Selector::Value(&key), 1).await
            };
            Ok(common.run_on(&admin, out, value).await?)
        }
        Command::Reject(OfGroup { mut topic, id, group, common }) => {
            let admin = common.admin_for(Some(&mut topic)).await?;
            let change =
                async |admin: &Admin| Box::pin(reject(admin, &common, &topic, &id, &group)).await;
            Ok(common.run_on(&admin, out, change).await?)
        }
        Command::Resend(OfGroup { mut topic, id, group, common }) => {
            let admin = common.admin_for(Some(&mut topic)).await?;
            let send =
                async |admin: &Admin| Box::pin(resend(admin, &common, &topic, &id, &group)).await;
            Ok(common.run_on(&admin, out, send).await?)
        }
        Command::Track { mut topic, id, common } => {
            let admin = common.admin_for(Some(&mut topic)).await?;
            Ok(common.run_on(&admin, out, async |admin| track(admin, &topic, &id).await).await?)
        }
    }
}

async fn find(admin: &Admin, args: &Find) -> Result<Output, Failure> {
    let Some(topic) = &args.topic else {
        let key = args.by.key.as_deref().or(args.by.id.as_deref()).unwrap_or_default();
        return history::of_key(admin, key, args.limit).await;
    };
    if let Some(phrase) = &args.by.text {
        let [from_ms, to_ms] = time::period(args.since, args.until)?;
        let topic = topic.clone();
        let scope = Scope { topic, queue: args.queue, from_ms, to_ms, ..Scope::default() };
        return show_matches(admin, &args.common, &args.decoding, scope, phrase, args.limit).await;
    }

    let selector = match &args.by {
        Criterion { key: Some(key), .. } => Selector::Key(key),
        Criterion { id: Some(id), .. } => Selector::Id(id),
        Criterion { offset, .. } => {
            Selector::Offset { queue: args.queue.unwrap_or(0), offset: offset.unwrap_or_default() }
        }
    };
    show(admin, &args.common, &args.decoding, topic, selector, args.limit).await
}

async fn resend(
    admin: &Admin,
    common: &Common,
    topic: &str,
    id: &str,
    group: &str,
) -> Result<Output, Failure> {
    let plan = admin.plan_resend(group, admin.locate_message(topic, id).await?).await?;
    let change = format!("the message {id} of {} to the group {group}", plan.topic);
    if !common.guard(None, &[])? {
        return Ok(Output::dry_run(&format!("resend {change}"), &[]));
    }
    if !plan.apply().await? {
        notice(
            "the broker has stored the copy, but its disk or replicas did not confirm this in time",
        );
    }
    Ok(Output::Change(format!("resent {change}")))
}

async fn reject(
    admin: &Admin,
    common: &Common,
    topic: &str,
    id: &str,
    group: &str,
) -> Result<Output, Failure> {
    let located = admin.locate_message(topic, id).await?;
    let proceeds = common.guard(None, &[])?;
    admin.reject(group, &located, !proceeds).await?;

    let change = format!("the message {id} of {topic} to the dead letters of {group}");
    if !proceeds {
        return Ok(Output::dry_run(&format!("move {change}"), &[]));
    }
    Ok(Output::Change(format!("moved {change}")))
}
