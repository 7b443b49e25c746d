//! Finds the likely mistakes in a valid rule. The rule is saved regardless, because the missing part may follow later.

use std::time::Duration;

use backend::Backend;
use connector::{Connector, written};
use events::rule::{Bus, Rule, Target, is_copy};
use protocol::attributes::MESSAGE_TYPE;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use super::references::References;

/// The time that one request may spend on looking up topics.
const LOOKUP_TIME: Duration = Duration::from_secs(2);

/// The checks of one request.
pub(crate) struct Warnings<'a> {
    backend: &'a Backend,
    references: References<'a>,
    /// The buses that the same request saves.
    buses: &'a [Bus],
    deadline: Instant,
}

impl<'a> Warnings<'a> {
    pub(crate) fn new(backend: &'a Backend, references: References<'a>, buses: &'a [Bus]) -> Self {
        let deadline = Instant::from_std(remoting::clock::instant() + LOOKUP_TIME);
        Self { backend, references, buses, deadline }
    }

    /// `given` is the rule as the request wrote it, where an empty filter still differs from a missing one.
    pub(crate) async fn of_rule(&self, rule: &Rule, given: &Value) -> Vec<String> {
        let name = &rule.name;
        let mut warnings = Vec::new();
        if let Some(key) = empty_filter(rule, given) {
            warnings.push(format!(
                "the rule `{name}` has an empty `{key}`, so it matches every event; check the indentation, or remove `{key}`"
            ));
        }
        if rule.targets.is_empty() {
            warnings.push(format!("the rule `{name}` has no target, so it delivers nothing"));
        }
        let site =
            self.references.configuration.plan().standby.firing_site(rule).map(str::to_owned);
        if let Some(site) = site.filter(|_| rule.schedule.is_some()) {
            warnings.push(format!(
                "the site `{site}` fires the schedule of the rule `{name}`; to fire it here too, set `copies` to `process`"
            ));
        }
        for target in &rule.targets {
            let found = self.of_target(target).await.into_iter().chain(self.missing_bus(target));
            let found = found.chain(literal_path(self.references.configuration.connectors, target));
            let of = format!("the target `{}` of the rule `{name}`", target.name);
            warnings.extend(found.map(|it| format!("{of} {it}")));
            if is_copy(target) {
                warnings.push(format!(
                    "the rule `{name}` delivers nothing to its target `{}`, which has the mode `cdc`; give this \
                     target to a flow with the source `bus`",
                    target.name
                ));
            }
        }
        warnings
    }

    /// The warnings about a target of a rule or flow. Each is a sentence without its subject.
    pub(crate) async fn of_target(&self, target: &Target) -> Vec<String> {
        let missing = self.references.missing(target).map(|(kind, name)| {
            format!("needs the {kind} `{name}`, which does not exist; deliveries fail until it is created")
        });
        missing.into_iter().chain(self.unfit_topic(target).await).collect()
    }

    fn missing_bus(&self, target: &Target) -> Option<String> {
        let bus = target.config.get("bus").filter(|_| target.kind == "bus")?.constant()?;
        let exists = self.references.configuration.definitions.bus(&bus).is_ok()
            || self.buses.iter().any(|it| it.name == bus);
        (!exists).then(|| {
            format!(
                "needs the bus `{bus}`, which does not exist; deliveries fail until it is created"
            )
        })
    }

    /// Checks the message type of a topic in this cluster.
    async fn unfit_topic(&self, target: &Target) -> Option<String> {
        let is_local = target.kind == "rocketmq" && !target.config.contains_key("nameserver");
        let topic = target.topic().filter(|_| is_local)?;
        if self.deadline.into_std() <= remoting::clock::instant() {
            return None;
        }
        let config =
            timeout_at(self.deadline, self.backend.topic(topic.stored())).await.ok()?.ok()??;
        let kind = config.attributes.get(MESSAGE_TYPE)?;
        let reason = match kind.as_str() {
            "DELAY" => "its messages are not delayed; use a normal topic",
            "TRANSACTION" => "its messages are not transactional; use a normal topic",
            "LITE" => "its messages have no lite topic; use a normal topic",
            "PRIORITY" => "its messages have no priority; use a normal topic",
            "FIFO" if !target.config.contains_key("group") => {
                "events without a `partitionkey` have no order there; set the parameter `group`"
            }
            _ => return None,
        };
        Some(format!("sends to the {kind} topic `{topic}`, but {reason}"))
    }
}

/// Finds a setting that looks like a path or an expression.
fn literal_path(table: &[Connector], target: &Target) -> Option<String> {
    let mut settings =
        target.config.iter().filter(|(key, _)| !written::may_be_computed(table, &target.kind, key));
    let (key, _) = settings.find(|(_, value)| value.looks_computed())?;
    Some(format!(
        "sends the parameter `{key}` as it is written, because this parameter cannot depend on the event"
    ))
}

/// The key of a filter that was written without content, if the rule therefore matches every event.
fn empty_filter(rule: &Rule, given: &Value) -> Option<&'static str> {
    const KEYS: [&str; 5] = ["pattern", "expr", "cesql", "sql", "tags"];
    let is_empty = |value: &Value| match value {
        // A scheduled rule without a filter matches no published event.
        Value::Null => rule.schedule.is_none(),
        Value::String(text) => matches!(text.trim(), "" | "{}"),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    };
    let written: Vec<_> = KEYS.into_iter().filter_map(|key| Some((key, given.get(key)?))).collect();
    written.first().filter(|_| written.iter().all(|(_, it)| is_empty(it))).map(|(key, _)| *key)
}
