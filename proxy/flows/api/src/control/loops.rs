//! Detects a flow that reads its own output, directly or through other flows. Topics and buses whose names depend on the
//! event cannot be checked here; the hop count of the event ends such loops.

use std::collections::{HashMap, HashSet};

use flow::{Plan, SourceKind};

/// A topic, with the nameservers of its cluster if that is another one.
type Topic = (Option<String>, String);

/// A target that leads back to the source of its flow.
#[derive(Debug)]
pub(super) struct Loop {
    /// The index of the flow.
    pub(super) flow: usize,
    pub(super) field: String,
    pub(super) reason: String,
}

/// Finds a loop through one of the first `changed` plans.
pub(super) fn find(
    plans: &[&Plan],
    changed: usize,
    bus_topic: impl Fn(&str) -> Option<String>,
) -> Option<Loop> {
    // A bus that is created later gets a topic with its own name by default.
    let of_bus = |bus: &str| (None, bus_topic(bus).unwrap_or_else(|| bus.to_owned()));
    let mut readers = HashMap::<Topic, Vec<usize>>::new();
    for (index, plan) in plans.iter().enumerate() {
        let source = plan.source();
        for name in &source.names {
            let topic = match source.kind {
                SourceKind::Bus => of_bus(name),
                SourceKind::Rocketmq | SourceKind::Outside => {
                    (source.nameserver.clone(), name.clone())
                }
            };
            readers.entry(topic).or_default().push(index);
        }
    }
    let outputs: Vec<_> = plans.iter().map(|plan| outputs(plan, of_bus)).collect();
    for flow in 0..changed {
        let mut visited = HashSet::new();
        for (target, first) in &outputs[flow] {
            // Each topic is paired with the flow that writes it.
            let mut pending = vec![(flow, first)];
            while let Some((writer, topic)) = pending.pop() {
                let next = readers.get(topic).filter(|_| visited.insert(topic));
                for &reader in next.into_iter().flatten() {
                    if reader == flow {
                        let through = (writer != flow).then(|| plans[writer].name());
                        let reason = describe(plans[flow].source().written(&topic.1), through);
                        return Some(Loop { flow, field: format!("targets[{target}]"), reason });
                    }
                    pending.extend(outputs[reader].iter().map(|(_, topic)| (reader, topic)));
                }
            }
        }
    }
    None
}

/// The topics that a plan is known to write, each with the index of its target.
fn outputs(plan: &Plan, of_bus: impl Fn(&str) -> Topic) -> Vec<(usize, Topic)> {
    let topic_of = |flow::Target { target, .. }: &flow::Target| {
        let constant = |key: &str| Some(target.config.get(key)?.constant()?.into_owned());
        match target.kind.as_str() {
            "bus" => Some(of_bus(&constant("bus")?)),
            "rocketmq" if target.config.contains_key("nameserver") => {
                Some((Some(constant("nameserver")?), target.topic()?.into_stored()))
            }
            "rocketmq" => Some((None, target.topic()?.into_stored())),
            _ => None,
        }
    };
    plan.targets().iter().enumerate().filter_map(|(at, it)| Some((at, topic_of(it)?))).collect()
}

fn describe(topic: &str, through: Option<&str>) -> String {
    let path = match through {
        Some(other) => format!("these events reach the flow `{other}`, which writes"),
        None => "this target writes".to_owned(),
    };
    format!(
        "the flow would read its own output: {path} to the source topic `{topic}`; choose another target"
    )
}

#[cfg(test)]
mod tests {
    use flow::Definition;
    use serde_json::json;

    use super::*;

    /// Compiles flows that are written as `TYPE:NAME>TYPE:NAME`, and looks for a loop through the first one.
    fn reason(flows: &[&str]) -> Option<String> {
        let end = |text: &str| match text.split_once(':') {
            Some(("bus", bus)) => json!({"type": "bus", "config": {"bus": bus}}),
            Some((host, topic)) => {
                json!({"type": "rocketmq", "config": {"topic": topic, "nameserver": format!("{host}:1")}})
            }
            None => json!({"type": "rocketmq", "config": {"topic": text}}),
        };
        let compile = |(index, text): (usize, &&str)| {
            let (source, target) = text.split_once('>').unwrap();
            let mut target = end(target);
            target["name"] = "t".into();
            let flow =
                json!({"name": format!("f{index}"), "source": end(source), "targets": [target]});
            Plan::compile(&Definition::from_json(&flow.to_string()).unwrap()).unwrap()
        };
        let plans: Vec<Plan> = flows.iter().enumerate().map(compile).collect();
        let bus_topic = |bus: &str| (bus == "shop").then(|| "orders".to_owned());
        find(&plans.iter().collect::<Vec<_>>(), 1, bus_topic).map(|found| found.reason)
    }

    #[test]
    fn a_loop_is_found_through_buses_other_flows_and_other_clusters() {
        for (flows, expected) in [
            (&["orders>bus:shop"][..], Some("this target writes to the source topic `orders`")),
            (&["a>b", "b>c", "c>a"], Some("the flow `f2`, which writes to the source topic `a`")),
            (&["a>far:b", "far:b>a"], Some("the flow `f1`")),
            (&["s.a>s%b", "s.b>s%a"], Some("which writes to the source topic `s.a`")),
            (&["s.a>bus:s.a"], None),
            (&["far:a>a"], None),
            (&["a>b", "b>c", "b>d", "c>d"], None),
            (&["a>b", "b>c", "c>b"], None),
        ] {
            let found = reason(flows);
            assert_eq!(found.is_some(), expected.is_some(), "{flows:?}: {found:?}");
            assert!(found.unwrap_or_default().contains(expected.unwrap_or_default()), "{flows:?}");
        }
    }
}
