//! The requests for history, changes, health and proxies (codes 300060 to 300064).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome, done};
use broker_core::broker::Broker;
use broker_state::error::{failed, invalid};
use broker_state::history::proxies::REPORT_BYTES_MAX;
use broker_state::history::sample::Header;
use protocol::body::history::{
    BrokerHealth, ChangesRequest, HistoryReply, HistoryRequest, POINTS_MAX, ProxyReport,
    ProxyUpdate, SELECTIONS_MAX, UnhandledDeadLetters,
};
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use serde::Serialize;

use super::plot::Plot;
use super::{observe, topic};
use crate::admin::roles::redacted;
use crate::admin::timers;
use crate::visible;

/// The limit on times and steps, which keeps their sums and products in range.
const TIME_MAX_MS: i64 = 1 << 50;
const CHANGES_MAX: usize = 10_000;
/// The size of a reply's list, which must fit into a frame.
const LIST_BYTES_MAX: usize = 12 * 1024 * 1024;
/// The failing targets, and the buses with dead letters, that a reply lists.
const FINDINGS_MAX: usize = 1000;
const BUS_DEAD_LETTER_PREFIX: &str = protocol::internal::EVENT_DEAD_PREFIX;

fn reply(value: &impl Serialize) -> Outcome {
    Ok(done().with_body(serde_json::to_vec(value).map_err(failed)?))
}

/// Code 300060.
pub fn read_history(context: &Context<'_>) -> Outcome {
    reply(&history(context.broker, &context.body()?)?)
}

pub(super) fn history(broker: &Broker, request: &HistoryRequest) -> Result<HistoryReply, Refusal> {
    let HistoryRequest { from_ms, step_ms, points, .. } = *request;
    if points > POINTS_MAX || request.selections.len() > SELECTIONS_MAX {
        return Err(invalid(format_args!(
            "a query can have at most {POINTS_MAX} points and {SELECTIONS_MAX} selections"
        )));
    }
    if !(0..TIME_MAX_MS).contains(&from_ms) || !(1..TIME_MAX_MS).contains(&step_ms) {
        return Err(invalid(format_args!(
            "fromMs and stepMs must be positive and below {TIME_MAX_MS}"
        )));
    }
    let mut plot = Plot::new(request);
    let tail = broker.history.recorder.lock().tail();
    topic::read(&broker.store, &mut plot, [from_ms, from_ms + step_ms * points as i64, step_ms])?;
    let is_recording = broker.config.load().history;
    if is_recording {
        plot.add(Header { disk_permille: observe::disk_permille(broker), ..tail }, "");
    }
    Ok(HistoryReply { is_recording, ..plot.finish() })
}

/// Code 300061.
pub fn read_changes(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let mut request = context.body::<ChangesRequest>()?;
    request.limit = request.limit.min(CHANGES_MAX);
    let mut changes = {
        // With this lock, no change is between the pending list and the log.
        let _recorder = broker.history.recorder.lock();
        let mut pending = broker.history.changes.list();
        pending.extend(broker.history.start.lock().clone());
        pending
    };
    let is_recording = broker.config.load().history;
    changes.retain(|it| is_recording && (request.from_ms..=request.to_ms).contains(&it.time_ms));
    let unwritten: BTreeSet<_> = changes.iter().cloned().collect();
    let stored = topic::changes(&broker.store, &request)?;
    changes.extend(stored.into_iter().filter(|it| !unwritten.contains(it)));
    changes.sort_by_key(|it| Reverse(it.time_ms));
    changes.truncate(request.limit);
    let mut bytes = 0;
    changes.retain(|it| {
        bytes += serde_json::to_vec(it).map_or(0, |json| json.len());
        bytes <= LIST_BYTES_MAX
    });
    reply(&changes)
}

/// Code 300062.
pub fn health(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let reports = broker.history.proxies.all(clock::instant());
    let failing = reports.iter().flat_map(|(report, _)| &report.failing_targets);
    let sight = sight(context);
    let failing = failing.filter(|it| visible::target(&sight, it));
    let mut rates = broker.history.recorder.lock().rates.clone();
    rates.retain(|(key, _)| visible::series(&sight, key));
    let mut dead_letters = bus_dead_letters(broker);
    // The topic of a bus has `|` in place of each dot.
    dead_letters.retain(|it| sight.sees(auth::Kind::Bus, &it.topic.replace('|', ".")));
    reply(&BrokerHealth {
        level: crate::level::stored(broker).unwrap_or(protocol::level::Level::NEWEST),
        rates,
        dead_letters,
        failing_targets: redacted(context, failing.take(FINDINGS_MAX).cloned().collect()),
        lagging_replicas: broker.leader.get().into_iter().flat_map(|it| it.lagging()).collect(),
        delayed: timers::count(broker, &sight)?,
        proxies: reports
            .iter()
            .take(FINDINGS_MAX)
            .map(|(report, _)| summary(report, &sight))
            .collect(),
        silent_proxies: broker.history.proxies.silent(),
    })
}

fn summary(report: &ProxyReport, sight: &auth::Sight) -> ProxyReport {
    ProxyReport {
        id: report.id.clone(),
        name: report.name.clone(),
        addresses: report.addresses.clone(),
        level: report.level,
        certificates: report.certificates.clone(),
        urls: report.urls.clone(),
        clock_differences: report.clock_differences.clone(),
        secrets: if sight.is_team() { Default::default() } else { report.secrets.clone() },
        ..ProxyReport::default()
    }
}

/// A redrive records its progress as a consumer offset, so the dead letters after the highest offset are new.
fn bus_dead_letters(broker: &Broker) -> Vec<UnhandledDeadLetters> {
    let store = &broker.store;
    let offsets = &broker.state.offsets;
    let now_ms = clock::now_ms();
    let start = broker_state::names::Start::Name(BUS_DEAD_LETTER_PREFIX);
    let mut found = Vec::new();
    for topic in broker.state.topics.names.page(start, FINDINGS_MAX) {
        let Some(bus) = topic.strip_prefix(BUS_DEAD_LETTER_PREFIX) else { break };
        let groups = offsets.groups_of(&topic);
        let mut count = 0;
        let mut newest_ms = 0;
        for (queue_id, queue) in store.queues_of(&topic) {
            let handled =
                groups.iter().filter_map(|it| offsets.committed(it, &topic, queue_id)).max();
            let settled = crate::dead_letters::buses::settled(broker, &topic, queue_id);
            let gaps = settled.gaps(handled.unwrap_or(0)..store.max_offset(queue));
            let counts = gaps.into_iter().map(|it| store.backlog(queue, [it.start, it.end]));
            let pending: i64 = counts.map(|[all, later]| all.messages - later.messages).sum();
            if pending > 0 {
                count += pending.cast_unsigned();
                newest_ms =
                    newest_ms.max(store.latest_store_time(queue).ok().flatten().unwrap_or(0));
            }
        }
        if count > 0 {
            found.push(UnhandledDeadLetters {
                topic: bus.to_owned(),
                count,
                age_ms: now_ms - newest_ms,
            });
        }
    }
    found
}

/// Code 300063.
pub fn report_proxy(context: &Context<'_>) -> Outcome {
    let ProxyUpdate { report, counts, changes, is_last } = context.body()?;
    let history = &context.broker.history;
    if context.broker.follows {
        return Err(Refusal::new(ReplyCode::ServiceNotAvailable, "a slave records no history"));
    }
    if let Some(report) = &report {
        history.presence.note(report, is_last, clock::instant(), clock::now_ms());
    }
    let had_unsealed = report.is_some() && has_unsealed_secrets(context.broker);
    if let Some(report) = report.map(|it| with_host(context, it))
        && !history.proxies.replace(
            report,
            context.request.body.len(),
            context.peer,
            clock::instant(),
        )
    {
        let remark = format!("the reports of proxies exceed {REPORT_BYTES_MAX} bytes");
        return Err(Refusal::new(ReplyCode::SystemBusy, remark));
    }
    if had_unsealed
        && !has_unsealed_secrets(context.broker)
        && context.broker.store.level().allows(protocol::level::Feature::SealedDefinitions)
    {
        let sealed = &context.broker.state.compaction.has_sealed_definitions;
        sealed.store(true, std::sync::atomic::Ordering::Relaxed);
    }
    history.add_proxy_counts(counts);
    changes.into_iter().for_each(|change| history.changes.add(change));
    Ok(remoting::peer_clock::report(done()))
}

fn has_unsealed_secrets(broker: &Broker) -> bool {
    let reports = broker.history.proxies.all(clock::instant());
    reports.iter().any(|(report, _)| !report.secrets.unsealed.is_empty())
}

/// Completes the URLs of a proxy that listens on all addresses, and therefore does not know its own.
fn with_host(context: &Context<'_>, mut report: ProxyReport) -> ProxyReport {
    let source = context.peer.remote.ip().to_canonical();
    let is_here = source.is_loopback() || source.is_unspecified();
    let ip = if is_here { context.broker.config.load().advertised_ip } else { source };
    for url in &mut report.urls {
        if let Some((scheme, address)) = url.split_once("://")
            && let Ok(address) = address.parse::<std::net::SocketAddr>()
            && address.ip().is_unspecified()
        {
            *url = format!("{scheme}://{}", std::net::SocketAddr::new(ip, address.port()));
        }
    }
    report
}

/// Code 300064. The clients of a proxy are left out if the reply has no room for them.
pub fn list_proxies(context: &Context<'_>) -> Outcome {
    let mut reports = Vec::new();
    let mut room = LIST_BYTES_MAX;
    let sight = sight(context);
    for (report, bytes) in context.broker.history.proxies.all(clock::instant()) {
        let mut report = ProxyReport::clone(&report);
        report.clients =
            report.clients.into_iter().filter_map(|it| visible::client(&sight, it)).collect();
        report.failing_targets.retain(|it| visible::target(&sight, it));
        if sight.is_team() {
            report.client_count = report.clients.len();
            report.secrets = Default::default();
        }
        match room.checked_sub(bytes) {
            Some(rest) => room = rest,
            None => (report.clients, report.failing_targets) = Default::default(),
        }
        report.failing_targets = redacted(context, report.failing_targets);
        reports.push(report);
    }
    reply(&reports)
}
