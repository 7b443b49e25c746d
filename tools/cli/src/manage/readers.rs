//! Asks a proxy about the archives, flows and rules that read a topic. Without a proxy, nothing is learned.

use std::time::Duration;

use admin::Admin;
use admin::hazard::{Hazard, listed};
use admin::inspector::TopicUser;
use admin::topics::TopicSpec;
use api_types::errors::Hazards;
use api_types::lists::{BusList, RuleList};
use events::rule::State;
use flow::api::{Flow, FlowList};
use serde_json::{Map, Value, json};

use crate::events::print::list;
use crate::events::server::{JSON, Server, encoded, read, read_shown};
use crate::target::Target;
use crate::terminal::notice;

const PROXY_WAIT: Duration = Duration::from_secs(2);

/// A request that changes a topic.
#[derive(Debug)]
pub(super) struct TopicRequest {
    method: &'static str,
    path: String,
    body: String,
}

impl TopicRequest {
    pub(super) fn delete(topic: &str) -> Self {
        let path = format!("/v1/topics/{}", encoded(topic));
        Self { method: "DELETE", path, body: String::new() }
    }

    pub(super) fn purge(topic: &str) -> Self {
        let path = format!("/v1/topics/{}/purge", encoded(topic));
        Self { method: "POST", path, body: String::new() }
    }

    pub(super) fn update(spec: &TopicSpec) -> Self {
        let attributes: Map<String, Value> =
            spec.attributes.iter().map(|(name, value)| (name.clone(), json!(value))).collect();
        let body = json!({
            "queues": spec.queues,
            "access": spec.access,
            "retention": spec.retention.time,
            "retentionBytes": spec.retention.bytes,
            "attributes": attributes,
        });
        let path = format!("/v1/topics/{}", encoded(&spec.name));
        Self { method: "PUT", path, body: body.to_string() }
    }

    /// The hazards for archives, rules and flows that a dry run finds; `None` if the proxy cannot tell.
    fn definition_hazards(&self, proxy: &Server) -> Option<Vec<Hazard>> {
        let plan = proxy.validate(self.method, &self.path, JSON, &self.body).ok()?;
        let mut found = Vec::new();
        for hazard in read::<Hazards>(&plan).ok()?.hazards {
            let effect = hazard.effect.as_str();
            // The summary of each hazard adds its verb again.
            let without = |verb: &str| effect.strip_prefix(verb).unwrap_or(effect).to_owned();
            let losses = |verb: &str| vec![without(verb)];
            found.push(match hazard.kind.as_str() {
                "emptiesArchives" => Hazard::EmptiedArchives { losses: losses("") },
                "hidesArchivedEvents" => Hazard::HiddenArchivedEvents { losses: losses("hide ") },
                "shortensArchives" => Hazard::ShortenedArchives { losses: losses("let ") },
                "deletesUsedTopic" => {
                    let title = without("take the topic away from ");
                    Hazard::TopicInUse { users: vec![TopicUser { title, resource: None }] }
                }
                "mayEmptyArchives" => return None,
                _ => continue,
            });
        }
        Some(found)
    }
}

pub(super) async fn answering_proxy(admin: &Admin, target: &Target) -> Option<Server> {
    let proxy = Box::pin(Server::discovered(admin, target)).await.ok().flatten()?;
    proxy.require_response(PROXY_WAIT).ok()?;
    Some(proxy)
}

fn is_refusal(hazard: &Hazard) -> bool {
    matches!(hazard, Hazard::UncheckedArchives { is_refused: true, .. })
}

/// Lets a proxy check the archives, rules and flows for a user who may not read their definitions.
pub(super) async fn check_archives(
    admin: &Admin,
    target: &Target,
    request: &TopicRequest,
    hazards: &mut Vec<Hazard>,
) {
    if hazards.iter().any(is_refusal)
        && let Some(proxy) = answering_proxy(admin, target).await
        && let Some(found) = request.definition_hazards(&proxy)
    {
        // The proxy's answer includes the mirrors that use the topic.
        hazards
            .retain(|hazard| !is_refusal(hazard) && !matches!(hazard, Hazard::TopicInUse { .. }));
        hazards.extend(found);
    }
}

/// Like [`check_archives`] for any changes of these topics. The warning stays if one of them has archived events.
pub(crate) async fn rule_out_archives(
    admin: &Admin,
    target: &Target,
    topics: &[String],
    hazards: &mut Vec<Hazard>,
) {
    let has_none = |proxy: &Server, topic: &str| {
        TopicRequest::purge(topic).definition_hazards(proxy).is_some_and(|found| found.is_empty())
    };
    if hazards.iter().any(is_refusal)
        && let Some(proxy) = answering_proxy(admin, target).await
        && topics.iter().all(|topic| has_none(&proxy, topic))
    {
        hazards.retain(|hazard| !is_refusal(hazard));
    }
}

/// Names the flows and rules that still read topics after a `revoke` or `deny`. An empty `actions` means all actions.
pub(super) async fn warn_of_readers(
    admin: &Admin,
    target: &Target,
    resources: &[String],
    actions: &[String],
) {
    let is_reading = |it: &String| it.eq_ignore_ascii_case("Sub") || it.eq_ignore_ascii_case("All");
    let ends_reading = actions.is_empty() || actions.iter().any(is_reading);
    if !ends_reading || !resources.iter().any(|it| topic_pattern(it).is_some()) {
        return;
    }
    let Some(proxy) = answering_proxy(admin, target).await else { return };

    let commands = pause_commands(&proxy, resources);
    if !commands.is_empty() {
        notice(&format!(
            "warning: flows and rules keep reading {}, whoever saved them; pause those that must stop: {}",
            resources.join(" "),
            listed(&commands, ", ")
        ));
    }
}

/// The name or the pattern of a resource that stands for topics.
fn topic_pattern(resource: &str) -> Option<&str> {
    let (kind, pattern) = resource.trim().split_once(':')?;
    kind.eq_ignore_ascii_case("Topic").then_some(pattern)
}

fn covers(resource: &str, topic: &str) -> bool {
    match topic_pattern(resource).and_then(|pattern| pattern.strip_suffix('*')) {
        Some(prefix) => topic.starts_with(prefix),
        None => auth::same_resource(resource, &format!("Topic:{topic}")),
    }
}

/// A command for each running flow and rule that reads a topic of these resources.
fn pause_commands(proxy: &Server, resources: &[String]) -> Vec<String> {
    let is_covered = |topic: &str| resources.iter().any(|resource| covers(resource, topic));
    let mut commands = Vec::new();

    let listed = proxy.get("/v1/buses?visible=true").and_then(|it| read_shown::<BusList>(&it));
    let mut buses = listed.map(|list| list.buses).unwrap_or_default();
    buses.retain(|bus| is_covered(bus.topic()));
    let buses = Vec::from_iter(buses.iter().map(|bus| bus.name.as_str()));

    let listed = proxy.get("/v1/flows?visible=true").and_then(|it| read::<FlowList<Value>>(&it));
    for Flow { summary, definition, .. } in listed.unwrap_or_default().flows {
        let source = &definition["source"];
        let reads = match source["type"].as_str() {
            Some("rocketmq") => names(&source["config"]["topic"]).into_iter().any(is_covered),
            Some("bus") => names(&source["config"]["bus"]).iter().any(|bus| buses.contains(bus)),
            _ => false,
        };
        if reads && !summary.paused {
            commands.push(format!("`ferromq flow pause {}`", summary.name));
        }
    }

    for bus in buses {
        let listed = proxy.get(&format!("/v1/buses/{}/rules", encoded(bus)));
        let Ok(RuleList { rules, .. }) = listed.and_then(|it| read_shown(&it)) else { continue };
        for rule in rules.iter().filter(|rule| rule.state == State::Enabled) {
            commands.push(format!("`ferromq rule pause {} -b {bus}`", rule.name));
        }
    }
    commands
}

/// Reads a name, or a list of names.
fn names(value: &Value) -> Vec<&str> {
    list(value).chain([value]).filter_map(Value::as_str).collect()
}
