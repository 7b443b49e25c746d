//! Converts the outputs of a stage to messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use backend::Entry;
use connector::tombstone::Tombstone;
use connector::{CompiledTarget, Delivery, EVENT_BYTES_MAX, SinkError, TopicMessage};
use events::event::Event;
use flow::api::{Counts, Failure};
use flow::{Cause, Dead, Output};
use protocol::formatting::formatted;
use protocol::kafka::EMPTY_BODY;
use protocol::naming::Name;
use protocol::properties::{self, name};
use registry::Formats;
use remoting::clock;
use tokio::runtime::Handle;

use crate::checkpoint::Newest;
use crate::compacted::CompactedTopics;
use crate::draft::{self, Choice, Destination, Draft, Origin};
use crate::host::is_inside;
use crate::links::Reader;
use crate::shared::Instance;
use crate::tally::Tally;
use crate::target_names::TargetNames;
use crate::tombstones::Previous;
use crate::{journal, large, names, parcel, shuffle};

/// The beginnings of the names of topics that no target may write.
const INTERNAL_PREFIXES: [&str; 5] =
    [names::SHUFFLE_PREFIX, names::OUTBOX_PREFIX, "FLOW_TASKS_", "FLOW_STATE_", names::DEAD_PREFIX];

#[derive(Debug)]
pub(crate) struct Emitter {
    instance: Arc<Instance>,
    /// The targets in the order of the plan. Only those inside this cluster are compiled.
    targets: Vec<Option<CompiledTarget>>,
    /// Events without a key keep their order among those with the same number.
    spread: u32,
    /// The size limit of a body that the task can commit.
    body_bytes_max: usize,
    compacted: CompactedTopics,
    target_names: TargetNames,
    /// The schemas at the time when the input was read.
    pub(crate) formats: Arc<Formats>,
    drafts: Vec<Draft>,
    previous: Previous,
    pub(crate) shuffle: shuffle::Writer,
    pub(crate) counts: Counts,
    /// The task's totals. The messages in `drafts` are added by [`Self::finish`].
    pub(crate) tally: Tally,
    /// The step or target for which each message in `drafts` counts.
    subjects: Vec<Subject>,
    /// The size of the output since the last [`Self::finish`].
    pub(crate) bytes: usize,
    /// The place of the current source message at the site where it was born, if it is a mirror's
    /// copy.
    pub(crate) birthplace: Option<Origin>,
    /// The flows that need the event times of the output, each with the index of the target that it
    /// reads.
    pub(crate) readers: Vec<Reader>,
    /// By the id of such a flow, the highest time since the last [`Self::record_written`].
    newest: BTreeMap<String, i64>,
}

#[derive(Debug)]
enum Subject {
    /// A message for the target at this index, which is inside the cluster.
    Written(usize),
    /// A dead letter of the step with this number.
    DeadInStep(usize),
    /// A dead letter of the target with this name.
    DeadInTarget(String),
    Other,
}

impl Emitter {
    pub(crate) fn new(
        instance: Arc<Instance>,
        spread: u32,
        has_checkpoint: bool,
        mut tally: Tally,
        runtime: Handle,
    ) -> worker::Result<Self> {
        let plan = &instance.flow.plan;
        let targets = plan.targets().iter().enumerate().map(|(index, target)| {
            is_inside(&target.target).then(|| instance.compile_target(index)).transpose()
        });
        let targets = targets.collect::<Result<_, _>>()?;

        let committed_max = if has_checkpoint { journal::BODY_BYTES_MAX } else { usize::MAX };
        let body_bytes_max = instance.shared.settings.body_bytes_max.min(committed_max);

        tally.fit(plan);
        let shuffle = shuffle::Writer::new(plan.options().partitions);
        Ok(Self {
            target_names: TargetNames::new(instance.shared.brokers.clone(), runtime.clone()),
            compacted: CompactedTopics::new(instance.shared.brokers.clone(), runtime),
            formats: instance.shared.context.services.formats(),
            instance,
            targets,
            spread,
            body_bytes_max,
            drafts: Vec::new(),
            previous: Previous::default(),
            shuffle,
            counts: Counts::default(),
            tally,
            subjects: Vec::new(),
            bytes: 0,
            birthplace: None,
            readers: Vec::new(),
            newest: BTreeMap::new(),
        })
    }

    /// Converts the outputs of one input of a stage, and empties the list. After an error, none of
    /// them is kept.
    pub(crate) async fn emit(
        &mut self,
        stage: usize,
        outputs: &mut Vec<Output>,
        origin: Option<Origin>,
    ) -> worker::Result<()> {
        let drafts_before = self.drafts.len();
        let counts_before = self.counts;

        let record_max = self.record_bytes_max();
        let has_only_records = outputs.iter().all(|output| is_valid_record(output, record_max));
        let outcome = if has_only_records { Ok(()) } else { self.convert(outputs, origin).await };
        if outcome.is_err() {
            self.drafts.truncate(drafts_before);
            self.subjects.truncate(drafts_before);
            self.counts = counts_before;
            outputs.clear();
        }

        for output in outputs.drain(..) {
            if let Output::Shuffle { key, time_ms, payload } = output {
                self.bytes += key.len() + payload.len();
                self.shuffle.record(stage + 1, &key, time_ms, &payload);
            }
        }
        outcome
    }

    /// Converts all outputs but the valid shuffle records, which stay in the list.
    async fn convert(
        &mut self,
        outputs: &mut Vec<Output>,
        origin: Option<Origin>,
    ) -> worker::Result<()> {
        let record_max = self.record_bytes_max();
        let mut delivered: Vec<(usize, Event)> = Vec::new();
        for output in outputs.extract_if(.., |output| !is_valid_record(output, record_max)) {
            match output {
                Output::Target { index, event } => {
                    self.output(index, &event, true, origin).await?;
                    delivered.push((index, event));
                }
                // A function has replaced the deletion, so only a compacted topic still needs it.
                Output::Deletion { index, event }
                    if delivered.iter().any(|(target, _)| *target == index) =>
                {
                    if Box::pin(self.keeps_keys(index, &event)).await? {
                        Box::pin(self.target(index, &event, origin)).await?;
                    }
                }
                Output::Deletion { index, event } => {
                    Box::pin(self.output(index, &event, false, origin)).await?;
                }
                Output::Dead(dead) => self.dead(*dead, origin)?,
                Output::Shuffle { payload, .. } => {
                    let reason = format!(
                        "the event is larger than the limit of {record_max} bytes for a stateful \
                         step"
                    );
                    let failure = Failure { truncated: true, ..Failure::of("shuffle", reason) };
                    let event = draft::raw_event("shuffle", &[], payload.into());
                    self.dead_letter(&event, failure, origin)?;
                }
            }
        }

        if !delivered.is_empty() {
            self.previous = Previous(delivered);
        }
        Ok(())
    }

    /// Passes an output to its target. A deletion that has not matched a condition is only for
    /// compacted topics.
    async fn output(
        &mut self,
        index: usize,
        event: &Event,
        has_matched: bool,
        origin: Option<Origin>,
    ) -> worker::Result<()> {
        let plan = &self.instance.flow.plan;
        if let Some(tombstones) = self.previous.follow(plan, index, event, has_matched) {
            for tombstone in &tombstones {
                Box::pin(self.target(index, tombstone, origin)).await?;
            }
        } else if has_matched || Box::pin(self.keeps_keys(index, event)).await? {
            self.target(index, event, origin).await?;
        }
        Ok(())
    }

    /// Sends an event to the target at `index`, or stores a dead letter if no message can be built
    /// from it.
    pub(crate) async fn target(
        &mut self,
        index: usize,
        event: &Event,
        origin: Option<Origin>,
    ) -> worker::Result<()> {
        let limit = self.bytes_max(index);
        let built = self.message(index, event, origin).await.and_then(|draft| {
            draft::check_size(&draft.entry, limit).map(|()| draft).map_err(SinkError::permanent)
        });

        let name = &self.instance.flow.plan.targets()[index].target.name;
        let draft = match built {
            Ok(draft) => draft,
            Err(error) if error.is_retryable => {
                return Err(format!("the target `{name}` is unavailable: {error}").into());
            }
            Err(error) => return self.dead_letter(event, Failure::of_target(name, error), origin),
        };

        self.record_event_time(index, event);
        let is_inside = self.targets[index].is_some();
        self.counts.written += u64::from(is_inside);

        if draft.entry.body.len() <= self.body_bytes_max {
            let subject = if is_inside { Subject::Written(index) } else { Subject::Other };
            self.push(draft, subject);
            return Ok(());
        }

        for entry in large::cut(&draft.entry, self.body_bytes_max) {
            self.push(Draft { to: draft.to.clone(), entry, origin }, Subject::Other);
        }
        Ok(())
    }

    /// Records the time of an event for each flow that reads the target at `index`.
    fn record_event_time(&mut self, index: usize, event: &Event) {
        for Reader { flow, name, .. } in self.readers.iter().filter(|reader| reader.target == index)
        {
            let Some(time_ms) = flow.plan.event_time(event, Some(name)) else { continue };
            let newest_ms = self.newest.entry(flow.identity.id.clone()).or_insert(time_ms);
            *newest_ms = time_ms.max(*newest_ms);
        }
    }

    /// The size limit of an event for the target at `index`. Only an outside source has events that
    /// exceed a message.
    fn bytes_max(&self, index: usize) -> usize {
        // An event for any other target can pass the outbox in parts.
        if self.targets[index].is_some() {
            return self.body_bytes_max;
        }

        let plan = &self.instance.flow.plan;
        let settings = &self.instance.shared.settings;
        let may_exceed = plan.source().outside.is_some()
            && !matches!(plan.targets()[index].target.kind.as_str(), "rocketmq" | "bus");
        // The attributes need room too.
        if may_exceed { EVENT_BYTES_MAX + (1 << 20) } else { settings.body_bytes_max }
    }

    /// The size limit of the key and the payload of a shuffle record.
    fn record_bytes_max(&self) -> usize {
        self.body_bytes_max.saturating_sub(shuffle::OVERHEAD)
    }

    /// Sends an event to a topic as it is.
    pub(crate) fn topic(&mut self, topic: String, event: &Event) -> worker::Result<()> {
        let (mut stored, body) = event.to_message();
        let id = self.instance.shared.context.services.message_id();
        properties::append(&mut stored, name::UNIQ_KEY, id.as_bytes());
        let entry = draft::entry(stored, body);
        let fits = draft::check_size(&entry, self.body_bytes_max).map_err(SinkError::permanent);
        if let Err(error) = fits.and_then(|()| self.check_schema(&topic, &entry)) {
            return self.dead_letter(event, Failure::of_topic(&topic, error.message), None);
        }

        let queue = self.choice(event.attribute("partitionkey").map(str::to_owned));
        let to = Destination::Topic { name: topic, queue, is_bus: false };
        self.counts.written += 1;
        self.push(Draft { to, entry, origin: None }, Subject::Other);
        Ok(())
    }

    pub(crate) fn dead_letter(
        &mut self,
        event: &Event,
        failure: Failure,
        origin: Option<Origin>,
    ) -> worker::Result<()> {
        let is_late = failure.cause == "late";
        let subject = match (failure.step, &failure.target) {
            (Some(step), _) => Subject::DeadInStep(step),
            (None, Some(target)) => Subject::DeadInTarget(target.clone()),
            (None, None) => Subject::Other,
        };

        let draft = self.instance.dead_letter(event, failure, origin)?;
        self.counts.dead += 1;
        self.counts.late += u64::from(is_late);
        self.push(draft, subject);
        Ok(())
    }

    /// Adds the event times of the output since the last call to those of a checkpoint.
    pub(crate) fn record_written(&mut self, written: &mut BTreeMap<String, Newest>) {
        if self.newest.is_empty() {
            return;
        }

        let at_ms = clock::now_ms();
        written.retain(|id, _| self.readers.iter().any(|reader| reader.flow.identity.id == *id));
        for (id, time_ms) in std::mem::take(&mut self.newest) {
            let before_ms = written.get(&id).map_or(i64::MIN, |newest| newest.time_ms);
            written.insert(id, Newest { time_ms: time_ms.min(at_ms).max(before_ms), at_ms });
        }
    }

    /// Returns the messages since the last call.
    pub(crate) fn finish(&mut self) -> Vec<Draft> {
        let targets = self.instance.flow.plan.targets();
        for subject in self.subjects.drain(..) {
            match subject {
                Subject::Written(index) => self.tally.add_target(&targets[index].target.name, 1, 0),
                Subject::DeadInStep(step) => self.tally.add_dead(step, 1),
                Subject::DeadInTarget(name) => self.tally.add_target(&name, 0, 1),
                Subject::Other => {}
            }
        }

        self.shuffle.finish(&mut self.drafts);
        self.bytes = 0;
        std::mem::take(&mut self.drafts)
    }

    fn dead(&mut self, dead: Dead, origin: Option<Origin>) -> worker::Result<()> {
        let cause = match dead.cause {
            Cause::Error | Cause::UnknownRow => "error",
            Cause::Late | Cause::PartlyLate => "late",
            Cause::Future => "future",
        };
        let Dead { step, line, resume, .. } = dead;
        let failure = Failure {
            step,
            line,
            resume,
            outline: (resume > 0).then(|| self.instance.flow.plan.outline().to_text()),
            cause: cause.to_owned(),
            partly_counted: matches!(dead.cause, Cause::PartlyLate | Cause::UnknownRow),
            ..Failure::of(dead.kind, dead.reason)
        };
        self.dead_letter(&dead.event, failure, dead.position.or(origin))
    }

    async fn message(
        &self,
        index: usize,
        event: &Event,
        origin: Option<Origin>,
    ) -> Result<Draft, SinkError> {
        let shared = &self.instance.shared;
        let Some(target) = &self.targets[index] else {
            let plan = &self.instance.flow.plan;
            let limit = self.bytes_max(index);
            let entry = match event.data.as_ref().filter(|data| data.decoded().is_some()) {
                None => parcel::encode(event, limit),
                Some(_) if plan.targets()[index].reads_data() => parcel::encode(event, limit),
                Some(data) => {
                    let data = Some(data.bytes().clone().into());
                    parcel::encode(&Event { data, ..event.clone() }, limit)
                }
            };

            let to = Destination::Outside {
                index,
                id: self.delivery_id(index, event, origin),
                spread: self.spread,
            };
            return Ok(Draft { to, entry, origin });
        };

        let delivery = Delivery::new(event, "");
        let is_bus = target.connector.name == "bus";
        let mut kafka_name = None;
        let (name, key, entry) = if is_bus {
            let (bus, event) = connector::bus_event(target, &delivery)?;
            let message = shared.host.bus_message(&bus, event).await?;
            (message.topic, message.key, message.entry)
        } else {
            let message = self.topic_message(index, target, &delivery).await?;
            self.check_schema(&message.topic, &message.entry)?;
            kafka_name = Some(message.name).filter(Name::is_translated);
            (message.topic, message.group, message.entry)
        };

        if INTERNAL_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            return Err(SinkError::permanent(format!(
                "`{name}` is an internal topic; choose another topic"
            )));
        }

        if let Some(name) = &kafka_name {
            Box::pin(self.target_names.ensure(name)).await?;
        }
        Ok(Draft {
            to: Destination::Topic { name, queue: self.choice(key), is_bus },
            entry,
            origin,
        })
    }

    /// Builds a message for a topic. A deletion has a null value, whatever the target's `body` is.
    async fn topic_message(
        &self,
        index: usize,
        target: &CompiledTarget,
        delivery: &Delivery<'_>,
    ) -> Result<TopicMessage, SinkError> {
        let tombstone = Tombstone::of(target, delivery)?;
        let (target, event) = match &tombstone {
            Some(Tombstone { target, event }) => (target, event),
            None => (target, delivery.event),
        };
        let delivery = &Delivery { event, ..*delivery };

        let shared = &self.instance.shared;
        let plan = &self.instance.flow.plan;
        let is_deletion = event.is_deletion();
        let unknown = &plan.targets()[index].data_parameters;
        let without_data = (is_deletion && tombstone.is_none()).then(|| {
            let mut target = target.target.clone();
            target
                .config
                .retain(|key, _| key == "topic" || key != "body" && !unknown.contains(key));
            shared.host.compile_target(plan.name(), &target).map_err(SinkError::permanent)
        });
        let without_data = without_data.transpose()?;
        let target = without_data.as_ref().unwrap_or(target);

        let mut message = connector::topic_message(target, &shared.context, delivery)?;
        if message.name.is_translated() {
            message.topic = Box::pin(self.target_names.resolve(&message.name)).await?;
        }
        if !event.is_of_kafka() && (is_deletion || !target.target.config.contains_key("keys")) {
            self.fit_compaction(event, &mut message).await?;
        }
        Ok(message)
    }

    /// Gives a message of RocketMQ the form that all brokers expect in a compacted topic: it has a
    /// key, which is the event's id if there is no other, and a deletion has no body.
    async fn fit_compaction(
        &self,
        event: &Event,
        message: &mut TopicMessage,
    ) -> Result<(), SinkError> {
        let is_deletion = event.is_deletion();
        let needs_change = if is_deletion {
            *message.entry.body == *EMPTY_BODY
        } else {
            !properties::contains(&message.entry.properties, name::KEYS)
        };
        if !needs_change || !Box::pin(self.compacted.contains(message)).await? {
            return Ok(());
        }

        if is_deletion {
            message.entry.body.clear();
        } else {
            properties::append(&mut message.entry.properties, name::KEYS, event.id.as_bytes());
        }
        Ok(())
    }

    /// A step may have read newer schemas, so a refusal is confirmed with those.
    fn check_schema(&self, topic: &str, entry: &Entry) -> Result<(), SinkError> {
        let check = |formats: &Formats| connector::check_schema(formats, topic, entry);
        check(&self.formats).or_else(|_| check(&self.instance.shared.context.services.formats()))
    }

    /// The indexes of the targets that write one compacted topic of this cluster.
    pub(crate) async fn compacted_targets(&self) -> Result<Vec<usize>, SinkError> {
        let mut compacted = Vec::new();
        for (index, target) in self.targets.iter().enumerate() {
            let Some(name) = target.as_ref().and_then(|inside| inside.target.topic()) else {
                continue;
            };
            let topic = match name.is_translated() {
                true => self.target_names.resolve(&name).await?,
                false => name.stored().to_owned(),
            };
            if self.compacted.is_compacted(&topic, &name).await? == Some(true) {
                compacted.push(index);
            }
        }
        Ok(compacted)
    }

    /// Whether a target may store an event in a compacted topic.
    async fn keeps_keys(&self, index: usize, event: &Event) -> worker::Result<bool> {
        let target =
            self.targets[index].as_ref().filter(|target| target.connector.name == "rocketmq");
        let Some(target) = target else { return Ok(false) };

        let is_compacted = match self.topic_message(index, target, &Delivery::new(event, "")).await
        {
            Ok(message) => self.compacted.contains(&message).await,
            Err(error) => Err(error),
        };
        match is_compacted {
            Ok(is_compacted) => Ok(is_compacted && event.is_deletion()),
            Err(error) if error.is_retryable => Err(error.message.into()),
            // The topic can depend on the data, which a deletion lacks. The attempt to send it
            // makes a dead letter.
            Err(_) => Ok(true),
        }
    }

    /// The id is the same if the event is computed again after a takeover, or at another site after
    /// a switch.
    fn delivery_id(&self, index: usize, event: &Event, origin: Option<Origin>) -> String {
        let flow = &self.instance.flow;
        let (id, resets) = flow.identity.lineage();
        let (queue, offset) = self.birthplace.or(origin).unwrap_or_default();
        let place = formatted(80, format_args!("{id} {resets} {queue} {offset}"));
        let target = &flow.plan.targets()[index].target.name;

        let mut parts = [&place, target, &event.source, &event.id].map(String::as_bytes);
        let first = names::hash(&parts);
        parts.reverse();
        formatted(32, format_args!("{first:016x}{:016x}", names::hash(&parts)))
    }

    fn choice(&self, key: Option<String>) -> Choice {
        key.filter(|key| !key.is_empty()).map_or(Choice::Spread(self.spread), Choice::Key)
    }

    fn push(&mut self, draft: Draft, subject: Subject) {
        self.subjects.push(subject);
        self.bytes += draft.bytes();
        self.drafts.push(draft);
    }
}

fn is_valid_record(output: &Output, bytes_max: usize) -> bool {
    matches!(output, Output::Shuffle { key, payload, .. } if key.len() + payload.len() <= bytes_max)
}
