//! Helpers for flow files and their output.

pub(crate) use integration_tests::shell::{Shell, printed, start};
use serde_json::Value;

/// A file with one flow from the topic `NAME-in` to the topic `NAME-out`. The steps begin in line 5.
pub(crate) fn flow_file(name: &str, steps: &str) -> String {
    format!(
        "flows:
  - name: {name}
    source: {{type: rocketmq, config: {{topic: {name}-in, start: earliest}}}}
    targets: [{{name: out, type: rocketmq, config: {{topic: {name}-out}}}}]
    steps: {steps}
"
    )
}

pub(crate) fn parsed(bodies: &[String]) -> Vec<Value> {
    bodies.iter().map(|body| serde_json::from_str(body).unwrap()).collect()
}
