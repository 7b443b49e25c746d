//! Tests everything that a flow needs, for `flow test --connections`. No event is sent.

use std::sync::Arc;
use std::time::Duration;

use backend::{Failed, PullResult};
use connector::{CompiledTarget, Context, Finding, SourceTable};
use flow::api::Check;
use flow::{Plan, Retention};
use futures_util::future::join_all;
use remoting::clock;
use worker::Error::Invalid;
use worker::{Queue, offsets, topics};

use crate::host::{Identity, is_inside};
use crate::outside::{INSPECTION_TIMEOUT, Outside, limited};
use crate::shared::Shared;
use crate::source::Source;
use crate::topology::refusal_of_stock;
use crate::{name_clashes, schemas, source_warnings, table_findings};

/// The period whose messages give the rate of a source, and the shortest one if the topic is younger.
const RATE_PERIOD_MS: i64 = 3_600_000;
const RATE_PERIOD_MS_MIN: i64 = 1000;
/// The time for describing the tables of a database, before the targets are checked.
const TABLES_TIMEOUT: Duration = Duration::from_secs(15);
/// The time for both. A client waits 30 seconds for the answer.
const TARGETS_TIMEOUT: Duration = Duration::from_secs(28);
const NOT_CONTACTED: &str = "the settings are valid; the receiver was not contacted";

/// The tables that a flow copies, or the reason why they are unknown.
type SourceTables = worker::Result<Vec<SourceTable>>;

/// Tests the brokers, the source, the lookup topics and the targets of a plan. A draft has no identity.
pub(crate) async fn check(
    shared: &Shared,
    context: &Arc<Context>,
    plan: &Plan,
    identity: Option<&Identity>,
) -> Vec<Check> {
    let mut checks = Vec::new();
    let mut add = |subject: String, outcome| checks.push(of_outcome(subject, outcome));
    add("brokers".to_owned(), check_brokers(shared, plan).await);
    let source = Source::new(plan, context, &shared.host);
    for name in &plan.source().names {
        add(format!("source `{}`", plan.source().written(name)), check_source(&source, name).await);
    }
    for topic in plan.lookup_topics() {
        add(format!("lookup topic `{topic}`"), check_lookup(shared, topic.stored()).await);
    }
    for name in plan.calls().iter().filter_map(|call| call.connection) {
        let connection = context.services.connection(name);
        add(format!("connection `{name}`"), connection.map(|_| "exists".into()).map_err(Invalid));
    }
    let formats = context.services.formats();
    for encoding in plan.encodings() {
        let found = schemas::check(formats.registry(), encoding).map_err(Invalid);
        add(
            format!("subject `{}`", encoding.subject),
            found.map(|id| format!("the schema has the id {id}")),
        );
    }
    let warning = |subject: &str, detail| Check {
        warning: true,
        ..of_outcome(subject.to_owned(), Ok(detail))
    };
    checks.extend(plan.warnings().iter().map(|detail| warning("steps", detail.clone())));
    let finding =
        source_warnings::find(&source, &context.backend, plan, &formats, identity.is_none());
    let of_source = Box::pin(finding).await;
    checks.extend(of_source.into_iter().map(|detail| warning("source", detail)));
    let first =
        plan.step_kinds().into_iter().find(|it| !matches!(*it, "filter" | "set" | "dedupe"));
    if matches!(first, Some("js" | "state"))
        && source.schema_topic(None).is_some_and(|it| formats.is_binary(&it))
    {
        let detail = "a function gets Avro and Protobuf as bytes; to give it the fields, put `parse: json` before it";
        checks.push(warning("steps", detail.to_owned()));
    }
    if let Some((bytes, detail)) = estimate_state(&source, plan).await {
        let limit = plan.options().state_bytes_max.min(shared.settings.state_bytes_max);
        let detail = format!("{detail}; the limit in each proxy is {} MiB", limit >> 20);
        let fix =
            "raise `stateBytesMax` and `flowStateBytesMax`, shorten the period, or add proxies";
        let is_over = bytes > limit;
        checks.push(Check {
            warning: is_over,
            fix: is_over.then(|| fix.to_owned()),
            ..warning("state", detail)
        });
    }
    let targets = async {
        let started = clock::instant();
        let reading = limited(TABLES_TIMEOUT, source_tables(shared, context, plan, identity));
        let tables = reading.await.and_then(|tables| tables);

        let limit = INSPECTION_TIMEOUT.min(TARGETS_TIMEOUT.saturating_sub(started.elapsed()));
        let check = |index| check_target(shared, context, plan, index, &tables, limit);
        join_all((0..plan.targets().len()).map(check)).await
    };
    let (source, targets) = tokio::join!(check_outside(shared, context, plan, identity), targets);
    let conflicts = Box::pin(name_clashes::conflicts(shared, context, plan, identity)).await;
    checks
        .extend(conflicts.into_iter().map(|problem| of_outcome("copies".to_owned(), Err(problem))));
    checks.extend(source.into_iter().chain(targets.into_iter().flatten()));
    checks
}

fn of_outcome(subject: String, outcome: worker::Result<String>) -> Check {
    let ok = outcome.is_ok();
    let detail = outcome.unwrap_or_else(String::from);
    Check { subject, ok, detail, warning: false, fix: None }
}

fn of_findings(subject: String, findings: Vec<Finding>) -> Vec<Check> {
    if findings.is_empty() {
        return vec![of_outcome(
            subject,
            Ok("the server was contacted, and no problem was found".into()),
        )];
    }
    let check = |Finding { problem, fix, is_warning }| Check {
        subject: subject.clone(),
        ok: is_warning,
        detail: problem,
        warning: is_warning,
        fix,
    };
    findings.into_iter().map(check).collect()
}

async fn check_outside(
    shared: &Shared,
    context: &Arc<Context>,
    plan: &Plan,
    identity: Option<&Identity>,
) -> Vec<Check> {
    let opened = Outside::open(&*shared.host, context, plan, identity);
    let Some((opened, outside)) = opened.zip(plan.source().outside.as_ref()) else {
        return Vec::new();
    };
    let findings = match opened.and_then(|it| it.check_connection().map(|()| it)) {
        Ok(opened) => {
            let checking = limited(INSPECTION_TIMEOUT, opened.source.check());
            let finding = table_findings::find(&*shared.host, Some(&*opened), plan, TABLES_TIMEOUT);
            let (checked, of_tables) = tokio::join!(checking, Box::pin(finding));
            checked.map(|findings| [findings, of_tables].concat())
        }
        Err(reason) => Err(reason),
    };
    let findings = findings.unwrap_or_else(|reason| vec![Finding::error(reason)]);
    of_findings(format!("source `{}`", outside.kind), findings)
}

async fn source_tables(
    shared: &Shared,
    context: &Arc<Context>,
    plan: &Plan,
    identity: Option<&Identity>,
) -> SourceTables {
    let mut tables = Vec::new();
    if !plan.targets().iter().any(|target| flow::is_copy(&target.target)) {
        return Ok(tables);
    }
    let outside = Outside::open(&*shared.host, context, plan, identity).transpose()?;
    let Some(database) = outside.as_ref().and_then(|outside| outside.source.database()) else {
        return Ok(tables);
    };

    let mut session = database.connect().await.map_err(|error| error.0)?;
    for name in database.tables().await.map_err(|error| error.0)? {
        let shape = session.shape(&name).await.map_err(|error| format!("{name}: {error}"))?;
        let probe = database.probe(&name);
        let shape = shape.filter(|shape| !database.leaves_out(&name, shape));
        tables.extend(shape.map(|shape| SourceTable { name, shape, probe }));
    }
    Ok(tables)
}

/// The finding for a copy whose tables cannot be compared with those of the source.
fn not_compared(plan: &Plan, index: usize, tables: &SourceTables) -> Option<Finding> {
    let problem = "its tables were not compared with those of the source";
    match tables {
        _ if !flow::is_copy(&plan.targets()[index].target) => None,
        Err(reason) => Some(Finding::error(format!("{problem}, which cannot be listed: {reason}"))),
        Ok(tables) if tables.is_empty() || plan.passes_unchanged(index) => None,
        Ok(_) => Some(Finding::warning(format!(
            "{problem}, because steps, edits or `body` can change the rows"
        ))),
    }
}

async fn check_brokers(shared: &Shared, plan: &Plan) -> worker::Result<String> {
    let survey = shared.brokers.survey().await.map_err(|failed| failed.to_string())?;
    if let Some(reason) = survey.stock.first().and_then(|it| refusal_of_stock(plan, it)) {
        return Err(Invalid(reason));
    }
    match survey.stock.first() {
        None => Ok("output to topics and buses of this cluster is stored exactly once".to_owned()),
        Some(broker) => Ok(format!(
            "the broker `{broker}` lacks the conditional group append, so the flow runs at least once"
        )),
    }
}

async fn check_source(source: &Source, name: &str) -> worker::Result<String> {
    let queues = source.queues(name).await?;
    for queue in queues.iter().filter(|queue: &&Queue| queue.id == 0) {
        let reading = async {
            source.cluster.pull(queue, 0, 1, source.broker_tags(), Duration::ZERO).await?;
            source.cluster.committed(&source.group, queue).await
        };
        reading.await.map_err(|failed| {
            format!("cannot read from the broker `{}`: {failed}", queue.broker)
        })?;
    }
    Ok(format!("{} queues can be read", queues.len()))
}

/// Estimates the state of the steps that remember each event for a time. Returns its size and a description.
async fn estimate_state(source: &Source, plan: &Plan) -> Option<(u64, String)> {
    let retentions = plan.retentions();
    let mut events = 0.0;
    let mut bytes = 0.0;
    for name in plan.source().names.iter().filter(|_| !retentions.is_empty()) {
        for queue in source.queues(name).await.ok()? {
            let (rate, size) = rate_of(source, &queue).await.ok()?;
            (events, bytes) = (events + rate, bytes + rate * size);
        }
    }
    let of_step = |(_, it): &(usize, Retention)| {
        let per_second = events * it.bytes as f64 + if it.keeps_events { bytes } else { 0.0 };
        per_second * it.period_ms as f64 / 1000.0
    };
    let total = retentions.iter().map(of_step).sum::<f64>() as u64;
    let detail = format!(
        "up to about {} MiB for `dedupe` and `join`, at the source's recent rate of {events:.1} messages a second",
        total.div_ceil(1 << 20)
    );
    (events > 0.0).then_some((total, detail))
}

/// The recent messages of a queue per second, and the average size of the first ones.
async fn rate_of(source: &Source, queue: &Queue) -> Result<(f64, f64), Failed> {
    let backend = source.cluster.backend()?;
    let now_ms = clock::now_ms();
    let first = offsets::at_time(&backend, queue, now_ms - RATE_PERIOD_MS).await?;
    let pulled = source.cluster.pull(queue, first, 32, None, Duration::ZERO).await?;
    let PullResult::Found { records, .. } = pulled else { return Ok((0.0, 0.0)) };
    let sizes: Vec<usize> = topics::decode(&records).map(|it| it.body.len()).collect();
    let first_ms = topics::decode(&records).next().map_or(now_ms, |it| it.store_timestamp);
    let count =
        offsets::count(&backend, queue, first..offsets::max(&backend, queue).await?).await?;
    let seconds = (now_ms - first_ms).max(RATE_PERIOD_MS_MIN) as f64 / 1000.0;
    Ok((count as f64 / seconds, sizes.iter().sum::<usize>() as f64 / sizes.len().max(1) as f64))
}

async fn check_lookup(shared: &Shared, topic: &str) -> worker::Result<String> {
    let config = shared.brokers.backend.topic(topic).await.map_err(|failed| failed.to_string())?;
    let config = config.ok_or("the topic does not exist")?;
    if !config.is_compacted() {
        return Err("the topic is not compacted, so retention will delete its values".into());
    }
    Ok("the topic is compacted".to_owned())
}

async fn check_target(
    shared: &Shared,
    context: &Arc<Context>,
    plan: &Plan,
    index: usize,
    tables: &SourceTables,
    limit: Duration,
) -> Vec<Check> {
    let target = &plan.targets()[index].target;
    let omission = not_compared(plan, index, tables);
    let is_copied = |it: &&SourceTable| {
        flow::is_copy(target) && plan.passes_unchanged(index) && plan.may_select(index, &it.probe)
    };
    let tables: Vec<SourceTable> = tables.iter().flatten().filter(is_copied).cloned().collect();
    let subject = match target.name.as_str() {
        "target" => "target".to_owned(),
        name => format!("target `{name}`"),
    };
    let asking = async {
        let compiled = Arc::new(shared.host.compile_target(plan.name(), target)?);
        context.connection(&compiled).map_err(|error| error.message)?;
        let sink = (compiled.connector.open)(compiled.clone(), context.clone());
        let sink = sink.map_err(|invalid| invalid.reason)?;
        let checking = async {
            let mut findings = sink.check().await?;
            if !tables.is_empty() && findings.iter().all(|it| it.is_warning) {
                let mut more = sink.check_copies(&tables).await;
                more.retain(|it| !findings.contains(it));
                findings.append(&mut more);
            }
            findings.extend(omission);
            Some(findings)
        };
        let findings = limited(limit, checking).await?;
        worker::Result::<_>::Ok((compiled, findings))
    };
    let outcome = match asking.await {
        Ok((_, Some(findings))) => return of_findings(subject, findings),
        Ok((compiled, None)) => Box::pin(check_address(shared, context, &compiled)).await,
        Err(reason) => Err(reason),
    };
    let check = of_outcome(subject, outcome);
    vec![Check { warning: check.detail == NOT_CONTACTED, ..check }]
}

/// Tests the receiver of a target whose type has no test of its own.
async fn check_address(
    shared: &Shared,
    context: &Context,
    compiled: &CompiledTarget,
) -> worker::Result<String> {
    let target = &compiled.target;
    let constant = |key: &str| compiled.target.config.get(key).and_then(|value| value.constant());
    if let Some(bus) = constant("bus") {
        return shared
            .host
            .bus_topic(&bus)
            .map(|_| "the bus exists".to_owned())
            .ok_or_else(|| Invalid(format!("the bus `{bus}` does not exist")));
    }
    if let Some(url) = constant("url") {
        context.reach(&url).await?;
        return Ok("the server accepts connections; no request was sent".to_owned());
    }
    let backend = match constant("nameserver") {
        Some(nameservers) => {
            Some(context.remote_cluster(&nameservers, target.connection.as_deref())?)
        }
        None => is_inside(target).then(|| context.backend.clone()),
    };
    let (Some(backend), Some(topic)) = (backend, target.topic()) else {
        return Ok(NOT_CONTACTED.to_owned());
    };
    let stored = topics::resolve(&backend, &topic).await.map_err(|failed| failed.to_string())?;
    match backend.route(&stored).await.map_err(|failed| failed.to_string())? {
        Some(route) if route.writable.is_empty() => {
            Err(format!("the topic `{topic}` has no writable queue").into())
        }
        Some(route) => Ok(format!("the topic has {} writable queues", route.writable.len())),
        None if is_inside(target) && shared.brokers.creates_topics().await.unwrap_or(false) => {
            Ok(format!("the topic `{topic}` will be created with the first event"))
        }
        None => Err(format!("the topic `{topic}` does not exist; create it").into()),
    }
}
