//! Lists, redrives and purges the dead letters of consumer groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin::Admin;
use admin::dead_letters::{LetterFilter, Selection};
use admin::figures::{GroupRow, KafkaGroupType};
use admin::groups::GroupSummary;
use admin::hazard::Hazard;
use admin::locate::{Located, Position};
use admin::scan::Select;
use admin::text::counted;
use admin::text_search::{Body, Phrase};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCompleter;
use protocol::kafka::COORDINATOR_TOPIC;
use protocol::properties::name::RETRY_TOPIC;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use serde_json::json;

use super::common::{Common, Output, phrase};
use crate::complete;
use crate::failure::Failure;
use crate::output::Table;
use crate::progress::Progress;
use crate::terminal::{notice, report};
use crate::time::{self, Moment};

#[derive(Debug, Clone, Copy, clap::Args)]
pub(crate) struct Limit {
    /// Maximum number of dead letters to show
    #[arg(long, value_name = "N", default_value_t = 50, requires = "consumer", value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) limit: u32,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Action {
    List(Limit),
    Redrive,
    Purge,
}

// The flags that select dead letters. A command names their owner with a flag of the group `consumer`.
#[derive(Debug, clap::Args)]
pub(crate) struct Criteria {
    /// Select the dead letter with this id or position; the flag can be repeated
    #[arg(long = "id", value_name = "ID", requires = "consumer")]
    pub(crate) ids: Vec<String>,
    /// Select the dead letters since a time such as 2026-07-30T12:00:00, or an age such as 10m
    #[arg(long, value_name = "TIME", requires = "consumer", value_parser = Moment::parse)]
    since: Option<Moment>,
    /// Select the dead letters up to this time
    #[arg(long, value_name = "TIME", requires = "consumer", value_parser = Moment::parse)]
    until: Option<Moment>,
    /// Select the dead letters that were consumed from this topic
    #[arg(short, long, requires = "consumer", value_parser = NonEmptyStringValueParser::new(), add = ArgValueCompleter::new(complete::topics))]
    pub(crate) topic: Option<String>,
    /// Select the dead letters that have this text in the body, the tag, a key or a user property, in any case
    #[arg(long, requires = "consumer", value_parser = phrase)]
    pub(crate) text: Option<Phrase>,
}

impl Criteria {
    pub(crate) fn period(&self) -> Result<[Option<i64>; 2], Failure> {
        time::period(self.since, self.until)
    }

    fn selection(&self) -> Result<Selection, Failure> {
        let [from_ms, to_ms] = self.period()?;
        let content = self.text.clone().map(|phrase| -> Arc<Select<()>> {
            Arc::new(move |_: &str, record: &Record<'_>| {
                phrase.is_in(record.properties, &Body::new(record.body)).then_some(())
            })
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
    let kafka_types = Box::pin(kafka_types(admin)).await;
    let mut rows = Vec::new();
    for group in groups {
        let count =
            counts.as_ref().ok().map(|it| it.value.get(&group.name).map_or(0, |it| it.count));
        let mut row = json!(group);
        row["deadLetters"] = json!(count);
        row["kafkaType"] = json!(kafka_types.get(&group.name));
        rows.push(row);
    }
    let warnings = match counts {
        Ok(counts) => counts.warnings,
        Err(error) => vec![format!("the dead letters are not counted: {error}")],
    };
    let columns = if kafka_types.is_empty() {
        "name lag lastConsumed topics deadLetters"
    } else {
        "name lag lastConsumed topics deadLetters kafkaType"
    };
    let mut table = Table::of(columns, &rows);
    table.set_kafka_names(common.output, groups.iter().map(|group| &group.kafka_name));
    Output::Table(table, warnings)
}

/// The types of the groups of Kafka's clients, as far as the user may see them.
async fn kafka_types(admin: &Admin) -> BTreeMap<String, KafkaGroupType> {
    if admin.cluster().route(COORDINATOR_TOPIC).await.is_err() {
        return BTreeMap::new();
    }
    let figures = admin.figures().await.unwrap_or_default();
    let typed = |group: &GroupRow| Some((group.name.clone(), group.kafka_type?));
    figures.groups.iter().filter_map(typed).collect()
}

pub(crate) async fn run(
    admin: &Admin,
    common: &Common,
    group: &str,
    criteria: &Criteria,
    action: Action,
) -> Result<Output, Failure> {
    let selection = criteria.selection()?;
    match action {
        Action::List(Limit { limit }) => list(admin, group, &selection, limit as usize).await,
        Action::Redrive => settle(admin, common, group, &selection, true).await,
        Action::Purge => settle(admin, common, group, &selection, false).await,
    }
}

async fn list(
    admin: &Admin,
    group: &str,
    selection: &Selection,
    limit: usize,
) -> Result<Output, Failure> {
    let mut table =
        Table::new("died position id topic attempts tag keys body | properties bodyBase64");
    let mut after = None;
    loop {
        let page =
            admin.dead_letters(group, selection, after.as_deref(), limit - table.len()).await?;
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

async fn settle(
    admin: &Admin,
    common: &Common,
    group: &str,
    selection: &Selection,
    redrive: bool,
) -> Result<Output, Failure> {
    let verb = if redrive { "redrive" } else { "purge" };
    let plan = admin.plan_dead_letters(group, selection, redrive).await?;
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
    let verb = if redrive { "redrove" } else { "purged" };
    let change = format!("{verb} {} of {group}", counted(count, "dead letter"));
    report(outcome).inspect_err(|_| notice(&change))?;
    if is_incomplete {
        let remark = format!("{change}, but not every broker answered; repeat the command later");
        return Err(admin::Error::refusal(ReplyCode::ServiceNotAvailable, remark).into());
    }
    Ok(if count == 0 { Output::Unchanged(change) } else { Output::Change(change) })
}
