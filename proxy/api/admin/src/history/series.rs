//! Reads series from all masters and adds them up.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::{Call, Caller, Error, GET, Json, Kind, Missing};
use protocol::body::history::{
    HistoryReply, HistoryRequest, Point, Selection, SeriesKey, SeriesKind,
};
use remoting::clock;
use serde::Deserialize as _;
use serde::de::value::{Error as ParseError, StrDeserializer};

use crate::history::changes;
use crate::history::period::Axis;
use crate::history::state::{self, State};
use crate::history::types::Metric::{self, *};
use crate::history::types::{FlowRates, History, HistoryQuery, Rates, Series, TargetRates};

/// Limit (History): Topics or groups in a query.
const NAMES_MAX: usize = 50;

/// The object whose series are read.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Subject<'a> {
    Cluster,
    Topic(&'a str),
    /// A group, in all its topics or in one.
    Group(&'a str, Option<&'a str>),
    /// A bus, and optionally a rule and a target.
    Bus(&'a str, Option<&'a str>, Option<&'a str>),
    Flow(&'a str),
}

impl Subject<'_> {
    fn metrics(self) -> &'static [Metric] {
        match self {
            Self::Cluster => &[
                MessagesIn,
                BytesIn,
                MessagesOut,
                BytesOut,
                Lag,
                WaitMs,
                EventsDelivered,
                EventsFailed,
                EventsDead,
                DiskPercent,
            ],
            Self::Topic(_) => &[MessagesIn, BytesIn, MessagesOut, BytesOut, Lag, WaitMs],
            Self::Group(..) => &[MessagesOut, BytesOut, Lag, WaitMs],
            Self::Bus(..) => &[EventsDelivered, EventsFailed, EventsDead],
            Self::Flow(_) => &[FlowRead, FlowWritten, FlowDead, Lag, WaitMs],
        }
    }

    /// The resource whose permission `Get` is required.
    pub(crate) fn resource(self) -> Option<(Kind, String)> {
        Some(match self {
            Self::Cluster => return None,
            Self::Topic(topic) => (Kind::Topic, topic.to_owned()),
            Self::Group(group, _) => (Kind::Group, group.to_owned()),
            Self::Bus(bus, None, _) => (Kind::Bus, bus.to_owned()),
            Self::Bus(bus, Some(rule), _) => (Kind::Rule, format!("{bus}/{rule}")),
            Self::Flow(flow) => (Kind::Flow, flow.to_owned()),
        })
    }

    fn selection(self, metric: Metric) -> Selection {
        let kind = match metric {
            MessagesIn | BytesIn | DiskPercent => SeriesKind::Topic,
            MessagesOut | BytesOut | Lag | WaitMs => SeriesKind::Subscription,
            EventsDelivered | EventsFailed | EventsDead => SeriesKind::Target,
            FlowRead | FlowWritten | FlowDead => SeriesKind::Flow,
        };
        let group_of_flow;
        let (name, part, detail) = match self {
            Self::Cluster => (None, None, None),
            Self::Topic(topic) if kind == SeriesKind::Topic => (Some(topic), None, None),
            Self::Topic(topic) => (None, Some(topic), None),
            Self::Group(group, topic) => (Some(group), topic, None),
            Self::Bus(bus, rule, target) => (Some(bus), rule, target),
            Self::Flow(flow) if kind == SeriesKind::Flow => (Some(flow), None, None),
            Self::Flow(flow) => {
                group_of_flow = format!("FLOW_GROUP_{flow}");
                (Some(group_of_flow.as_str()), None, None)
            }
        };
        let [part, detail] = [part, detail].map(|it| it.map(str::to_owned));
        Selection { kind, names: name.map(|it| vec![it.to_owned()]), part, detail }
    }
}

pub(crate) async fn history(
    state: Arc<State>,
    call: Call<HistoryQuery>,
) -> api::Result<Json<History>> {
    let query = &call.query;
    let caller = &call.caller;
    let axis =
        Axis::new(query.period.as_deref(), [query.from, query.to], query.points, clock::now_ms())?;
    let subjects = subjects(query)?;
    for (kind, name) in subjects.iter().filter_map(|it| it.resource()) {
        caller.require(kind, &name, GET)?;
    }
    if let Subject::Group(_, Some(topic)) = subjects[0] {
        caller.require(Kind::Topic, topic, GET)?;
    }
    let mut metrics = metrics(query.metrics.as_deref(), subjects[0].metrics())?;
    if query.metrics.is_none() && !caller.may(Kind::Cluster, &state.context.cluster, GET) {
        metrics.retain(|it| *it != DiskPercent);
    } else if metrics.contains(&DiskPercent) {
        caller.require(Kind::Cluster, &state.context.cluster, GET)?;
    }
    let lines: Vec<_> =
        subjects.iter().flat_map(|it| metrics.iter().map(move |metric| (*it, *metric))).collect();
    let reader =
        Reader { state: &state, axis, broker: query.broker.as_deref(), missing: Vec::new() };
    Ok(Json(reader.read(caller, &lines, &subjects).await?))
}

fn subjects(query: &HistoryQuery) -> api::Result<Vec<Subject<'_>>> {
    let [topic, group, bus, rule, target, flow] =
        [&query.topic, &query.group, &query.bus, &query.rule, &query.target, &query.flow]
            .map(Option::as_deref);
    Ok(match (topic, group, bus, rule, target, flow) {
        (None, None, None, None, None, None) => vec![Subject::Cluster],
        (Some(topics), None, None, None, None, None) => {
            names("topic", topics)?.map(Subject::Topic).collect()
        }
        (Some(topics), Some(_), ..) if topics.contains(',') => {
            return Err(Error::invalid_parameter(
                "topic",
                "with `group`, `topic` must name a single topic",
            ));
        }
        (topic, Some(groups), None, None, None, None) => {
            names("group", groups)?.map(|group| Subject::Group(group, topic)).collect()
        }
        (None, None, Some(bus), rule, target, None) if rule.is_some() || target.is_none() => {
            vec![Subject::Bus(bus, rule, target)]
        }
        (None, None, None, None, None, Some(flow)) => vec![Subject::Flow(flow)],
        _ => {
            return Err(Error::invalid(
                "select topics, groups, a bus or a flow, but not several of them; `rule` requires `bus`, and `target` requires `rule`",
            ));
        }
    })
}

fn names<'a>(parameter: &str, list: &'a str) -> api::Result<std::str::Split<'a, char>> {
    let names = list.split(',');
    if names.clone().count() > NAMES_MAX || names.clone().any(str::is_empty) {
        let message =
            format!("`{parameter}` must have 1 to {NAMES_MAX} names, separated by commas");
        return Err(Error::invalid_parameter(parameter, message));
    }
    Ok(names)
}

fn metrics(list: Option<&str>, available: &[Metric]) -> api::Result<Vec<Metric>> {
    let Some(list) = list else { return Ok(available.to_vec()) };
    let mut metrics = Vec::new();
    for name in list.split(',') {
        let metric = Metric::deserialize(StrDeserializer::<ParseError>::new(name.trim()));
        let Some(metric) = metric.ok().filter(|it| available.contains(it)) else {
            let message = format!(
                "`metrics` has `{name}`, but this selection has only {}",
                serde_json::json!(available)
            );
            return Err(Error::invalid_parameter("metrics", message));
        };
        if !metrics.contains(&metric) {
            metrics.push(metric);
        }
    }
    Ok(metrics)
}

/// Reads the history of one period.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    pub state: &'a State,
    pub axis: Axis,
    /// The only broker group to ask.
    pub broker: Option<&'a str>,
    /// The broker groups that have not answered. They are not asked again, which would double the wait.
    pub missing: Vec<Missing>,
}

/// The reply of each broker group that answered. It is absent if the broker does not know the request.
type Replies = Vec<(String, Option<Arc<HistoryReply>>)>;

impl Reader<'_> {
    /// Returns a series for each of `lines`, and the changes that concern `marked`.
    pub(crate) async fn read(
        mut self,
        caller: &Caller,
        lines: &[(Subject<'_>, Metric)],
        marked: &[Subject<'_>],
    ) -> api::Result<History> {
        let mut selections = Vec::new();
        let mut indexes = Vec::new();
        for selection in lines.iter().map(|(subject, metric)| subject.selection(*metric)) {
            indexes.push(selections.iter().position(|it| *it == selection).unwrap_or_else(|| {
                selections.push(selection.clone());
                selections.len() - 1
            }));
        }
        if !caller.is_super() && selections.iter().any(|it| it.names.is_none()) {
            let (replies, missing) = self.ask(Vec::new()).await?;
            self.missing = missing;
            restrict(&mut selections, &replies, caller, &self.state.context.cluster);
        }
        let resources: Vec<_> = marked.iter().filter_map(|it| it.resource()).collect();
        let marks = changes::marks(self.state, caller, self.axis, &resources, &self.missing);
        let (answers, mut changes) = tokio::join!(self.ask(selections), marks);
        let (replies, missing) = answers?;
        changes
            .retain(|it| self.broker.is_none_or(|broker| it.servers.iter().any(|it| it == broker)));
        let series = lines
            .iter()
            .zip(indexes)
            .map(|(line, index)| add_up(*line, index, &replies, self.axis));
        let silent =
            replies.iter().filter(|(_, reply)| reply.as_ref().is_none_or(|it| !it.is_recording));
        Ok(History {
            step_ms: self.axis.step_ms,
            times: self.axis.times(),
            series: series.collect(),
            changes,
            missing,
            not_recording: silent.map(|(broker, _)| broker.clone()).collect(),
        })
    }

    /// Without selections, this asks for the names that have series.
    async fn ask(&self, selections: Vec<Selection>) -> api::Result<(Replies, Vec<Missing>)> {
        let Axis { from_ms, step_ms, points } = self.axis;
        let list_names = selections.is_empty();
        let request = &HistoryRequest { from_ms, step_ms, points, selections, list_names };
        let is_selected = |name: &str| self.broker.is_none_or(|it| it == name);
        let is_asked =
            |name: &str| is_selected(name) && self.missing.iter().all(|it| it.broker != name);
        let state = self.state;
        let is_asked = &is_asked;
        let asking = state.context.admin()?.ask_masters(|cluster, master| async move {
            let kept = state.kept_reply(&master.address, request);
            if kept.is_some() || !is_asked(&master.name) {
                return Ok(kept);
            }
            let reply = cluster.history_at(&master.address, request).await?.map(Arc::new);
            Ok(reply.inspect(|reply| state.keep_reply(&master.address, request, reply)))
        });
        let answers = Box::pin(asking).await?;
        let mut missing = self.missing.clone();
        state::add_missing(&mut missing, state::missing(&answers.missing));
        missing.retain(|it| is_selected(&it.broker));
        let replies = answers.found.into_iter().map(|(master, reply)| (master.name, reply));
        let replies: Replies = replies.filter(|(name, _)| is_asked(name)).collect();
        match self.broker {
            Some(broker) if replies.is_empty() && missing.is_empty() => {
                Err(Error::no_such("broker", broker))
            }
            _ => Ok((replies, missing)),
        }
    }
}

/// Limits each selection without names to the topics, groups or buses that the caller may see.
fn restrict(selections: &mut [Selection], replies: &Replies, caller: &Caller, cluster: &str) {
    let mut visible = BTreeSet::new();
    let mut hidden = BTreeSet::new();
    for (kind, name) in replies.iter().filter_map(|it| it.1.as_ref()).flat_map(|it| &it.names) {
        let (resource, series) = match kind {
            SeriesKind::Topic => (Kind::Topic, name.as_str()),
            SeriesKind::Subscription if protocol::internal::is_group(name) => continue,
            SeriesKind::Subscription => (Kind::Group, name.as_str()),
            // A bus counts only if the caller may see all of its rules.
            SeriesKind::Target => (Kind::Rule, name.rsplit_once('/').map_or("", |it| it.0)),
            SeriesKind::Flow => (Kind::Flow, name.as_str()),
        };
        let names = if caller.may(resource, name, GET) { &mut visible } else { &mut hidden };
        names.insert((*kind, series));
    }
    for selection in selections.iter_mut().filter(|it| it.names.is_none()) {
        let kind = selection.kind;
        // A total also counts the series that were too small to be stored by name.
        let sees_total = caller.may(Kind::Cluster, cluster, GET) && !caller.sight().is_team();
        if hidden.iter().any(|it| it.0 == kind) || !sees_total {
            let names = visible.difference(&hidden).filter(|it| it.0 == kind);
            selection.names = Some(names.map(|it| it.1.to_owned()).collect());
        }
    }
}

/// Combines the points of all brokers. A point is null only if no broker has it.
fn add_up(
    (subject, metric): (Subject<'_>, Metric),
    index: usize,
    replies: &Replies,
    axis: Axis,
) -> Series {
    let value = |reply: &HistoryReply, at: usize| {
        let Point(counts, lag, wait_ms) = (*reply.lines.get(index)?.get(at)?)?;
        Some(match metric {
            MessagesIn | MessagesOut | EventsDelivered | FlowRead => counts[0],
            BytesIn | BytesOut | EventsFailed | FlowWritten => counts[1],
            EventsDead | FlowDead => counts[2],
            Lag => lag as f64,
            WaitMs => wait_ms as f64,
            DiskPercent => (*reply.disk_percent.get(at)?)?,
        })
    };
    let combine: fn(f64, f64) -> f64 =
        if matches!(metric, WaitMs | DiskPercent) { f64::max } else { |a, b| a + b };
    let combined = |at| replies.iter().filter_map(|it| value(it.1.as_ref()?, at)).reduce(combine);
    let mut values: Vec<_> = (0..axis.points).map(combined).collect();
    let mut total = None;
    if !matches!(metric, Lag | WaitMs | DiskPercent) {
        total = values.iter().flatten().copied().reduce(combine).map(f64::round);
        for value in values.iter_mut().flatten() {
            *value = (*value * 1000.0 / axis.step_ms as f64 * 1e6).round() / 1e6;
        }
    }
    let (topic, group) = match subject {
        Subject::Topic(topic) => (Some(topic), None),
        Subject::Group(group, topic) => (topic, Some(group)),
        _ => (None, None),
    };
    Series {
        metric,
        topic: topic.map(str::to_owned),
        group: group.map(str::to_owned),
        values,
        total,
    }
}

pub(crate) async fn rates(state: Arc<State>, call: Call) -> api::Result<Json<Rates>> {
    let asking = state
        .context
        .admin()?
        .ask_masters(|cluster, master| async move { cluster.health_at(&master.address).await });
    let answers = Box::pin(asking).await?;
    let mut sums = BTreeMap::<SeriesKey, [f64; 3]>::new();
    for (key, rates) in answers.found.into_iter().filter_map(|it| it.1).flat_map(|it| it.rates) {
        sums.entry(key).or_default().iter_mut().zip(rates).for_each(|(sum, rate)| *sum += rate);
    }
    let mut all = Rates { missing: state::missing(&answers.missing), ..Rates::default() };
    for (SeriesKey { kind, name, part, detail }, [first, second, dead]) in sums {
        match kind {
            _ if name.is_empty() => {}
            SeriesKind::Target if call.caller.may(Kind::Rule, &format!("{name}/{part}"), GET) => {
                let bus = name;
                let rule = part;
                let target = detail;
                all.targets.push(TargetRates {
                    bus,
                    rule,
                    target,
                    delivered: first,
                    failed: second,
                    dead,
                });
            }
            SeriesKind::Flow if call.caller.may(Kind::Flow, &name, GET) => {
                all.flows.push(FlowRates { flow: name, read: first, written: second, dead });
            }
            _ => {}
        }
    }
    Ok(Json(all))
}
