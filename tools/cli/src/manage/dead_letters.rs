//! The `ferromq group` commands that list, redrive and purge dead letters.

use std::sync::Arc;

use admin::Admin;
use admin::dead_letters::{LetterFilter, Selection};
use admin::groups::GroupSummary;
use admin::hazard::Hazard;
use admin::locate::{Located, Position};
use admin::scan::Select;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCompleter;
use protocol::properties::{
    self,
    name::{KEYS, RETRY_TOPIC, TAGS},
};
use protocol::record::Record;
use protocol::reply::ReplyCode;
use remoting::clock;
use serde_json::json;

use super::common::{Common, Output};
use crate::failure::Failure;
use crate::output::Table;
use crate::progress::Progress;
use crate::terminal::{notice, report};
use crate::time::{self, Moment};
use crate::{complete, names};

#[derive(Debug, clap::Args)]
pub struct List {
    /// Consumer group name
    #[arg(value_parser = names::group, add = ArgValueCompleter::new(complete::groups))]
    group: Option<String>,
    #[command(flatten)]
    selection: Criteria,
    /// Maximum number of dead letters to show
    #[arg(long, value_name = "N", default_value_t = 50, requires = "group", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

#[derive(Debug, clap::Args)]
pub struct Change {
    /// Consumer group name
    #[arg(value_parser = names::group, add = ArgValueCompleter::new(complete::groups))]
    group: String,
    #[command(flatten)]
    selection: Criteria,
}

#[derive(Debug, clap::Args)]
struct Criteria {
    /// Select the dead letter with this message id or position; the flag can be repeated
    #[arg(long = "id", value_name = "ID", requires = "group")]
    ids: Vec<String>,
    /// Select the dead letters since a time such as 2026-07-30T12:00:00, or an age such as 10m
    #[arg(long, alias = "from", value_name = "TIME", requires = "group", value_parser = Moment::parse)]
    since: Option<Moment>,
    /// Select the dead letters up to this time
    #[arg(long, alias = "to", value_name = "TIME", requires = "group", value_parser = Moment::parse)]
    until: Option<Moment>,
    /// Select the dead letters that were consumed from this topic
    #[arg(long, requires = "group", value_parser = NonEmptyStringValueParser::new(), add = ArgValueCompleter::new(complete::topics))]
    topic: Option<String>,
    /// Select the dead letters that have this text in the body, the tag, a key or a user property, in any case
    #[arg(long, requires = "group", value_parser = NonEmptyStringValueParser::new())]
    text: Option<String>,
}

impl List {
    pub(super) fn topic(&mut self) -> Option<&mut String> {
        self.selection.topic.as_mut()
    }
}

impl Change {
    pub(super) fn topic(&mut self) -> Option<&mut String> {
        self.selection.topic.as_mut()
    }
}

/// `text` must be in lower case.
fn contains(record: &Record<'_>, text: &str) -> bool {
    let is_own = |name: &str| [TAGS, KEYS].contains(&name) || !admin::send::is_managed(name);
    let pairs = properties::pairs(record.properties);
    let values = pairs.filter(|(name, _)| is_own(&String::from_utf8_lossy(name))).map(|it| it.1);
    values.chain([record.body]).any(|it| String::from_utf8_lossy(it).to_lowercase().contains(text))
}

impl Criteria {
    fn selection(&self) -> Result<Selection, Failure> {
        let now_ms = clock::now_ms();
        let [from_ms, to_ms] = [self.since, self.until].map(|it| Some(it?.at(now_ms)));
        if to_ms.is_some() && from_ms > to_ms {
            return Err(Failure::Wrong("--since must be earlier than --until".to_owned()));
        }
        let content = self.text.as_deref().map(str::to_lowercase).map(|text| -> Arc<Select<()>> {
            Arc::new(move |_: &str, record: &Record<'_>| contains(record, &text).then_some(()))
        });
        let ids = Some(self.ids.clone()).filter(|ids| !ids.is_empty());
        Ok(Selection {
            ids,
            from_ms,
            to_ms,
            filter: LetterFilter::new(self.topic.clone(), content),
        })
    }
}

/// The table of `group list`, with the number of pending dead letters of each group.
pub(super) async fn with_counts(admin: &Admin, common: &Common, groups: &[GroupSummary]) -> Output {
    let counts = admin.dead_letter_counts().await;
    let mut rows = Vec::new();
    for group in groups {
        let count =
            counts.as_ref().ok().map(|it| it.value.get(&group.name).map_or(0, |it| it.count));
        let mut row = json!(group);
        row["deadLetters"] = json!(count);
        rows.push(row);
    }
    let warnings = match counts {
        Ok(counts) => counts.warnings,
        Err(error) => vec![format!("the dead letters are not counted: {error}")],
    };
    let mut table = Table::of("name lag lastConsumed topics deadLetters", &rows);
    table.set_kafka_names(common.output, groups.iter().map(|group| &group.kafka_name));
    Output::Table(table, warnings)
}

pub(super) async fn list(admin: &Admin, args: &List) -> Result<Output, Failure> {
    let Some(group) = &args.group else {
        let counts = admin.dead_letter_counts().await?;
        let mut table = Table::new("group count oldest newest");
        for (group, it) in counts.value {
            let [oldest, newest] = [it.oldest_ms, it.newest_ms].map(|ms| json!(ms.map(time::text)));
            table.row([json!(group), json!(it.count), oldest, newest]);
        }
        return Ok(Output::Table(table, counts.warnings));
    };
    let mut table =
        Table::new("died position id topic attempts tag keys body | properties bodyBase64");
    let selection = args.selection.selection()?;
    let limit = args.limit as usize;
    let mut after = None;
    loop {
        let page =
            admin.dead_letters(group, &selection, after.as_deref(), limit - table.len()).await?;
        for Located { broker, message } in &page.letters {
            table.row([
                json!(time::text(message.store_timestamp)),
                json!(Position::of(&broker.name, message).to_string()),
                json!(message.id()),
                json!(message.property(RETRY_TOPIC)),
                json!(message.reconsume_times),
                json!(message.tags()),
                json!(message.keys()),
                json!(String::from_utf8_lossy(&message.body)),
                json!(message.by_name()),
                json!(
                    str::from_utf8(&message.body)
                        .err()
                        .map(|_| BASE64_STANDARD.encode(&message.body))
                ),
            ]);
        }
        after = page.next;
        if after.is_none() || table.len() >= limit {
            let missing =
                page.missing.iter().map(|(name, error)| format!("cannot read {name}: {error}"));
            let more = after
                .map(|_| format!("{limit} of {} dead letters are shown; see --limit", page.total));
            return Ok(Output::Table(table, missing.chain(more).collect()));
        }
    }
}

pub(super) async fn settle(
    admin: &Admin,
    common: &Common,
    args: &Change,
    redrive: bool,
) -> Result<Output, Failure> {
    let group = &args.group;
    let verb = if redrive { "redrive" } else { "purge" };
    let plan = admin.plan_dead_letters(group, &args.selection.selection()?, redrive).await?;
    plan.warnings.iter().for_each(|warning| notice(warning));
    let is_incomplete = plan.hazards.iter().any(|it| matches!(it, Hazard::SkippedBrokers { .. }));
    let action = format!(
        "{verb} {} of the {} dead letters of the group {group}",
        plan.selected, plan.pending
    );
    // A redrive loses nothing, so only a purge asks for confirmation.
    if !common.guard((!redrive && plan.selected > 0).then_some(&action), &plan.hazards)? {
        return Ok(Output::dry_run(&action, &plan.hazards));
    }
    let progress =
        Progress::start(format!("{} dead letters", if redrive { "redriving" } else { "purging" }));
    let total = Some(plan.selected.unsigned_abs());
    let (count, outcome) = plan.apply(&|done| progress.set(done.unsigned_abs(), total)).await;
    let plural = if count == 1 { "" } else { "s" };
    let change = format!(
        "{} {count} dead letter{plural} of {group}",
        if redrive { "redrove" } else { "purged" }
    );
    report(outcome).inspect_err(|_| notice(&change))?;
    if is_incomplete {
        let remark = format!("{change}, but not every broker answered; repeat the command later");
        return Err(admin::Error::refusal(ReplyCode::ServiceNotAvailable, remark).into());
    }
    Ok(Output::Change(change))
}
