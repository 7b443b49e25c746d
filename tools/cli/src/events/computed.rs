//! Finds the requests that a proxy of an earlier release would misread. It saves a path or an expression in a rule, and a
//! path in a webhook source, as a constant.

use events::expression::is_computed;
use events::rule::Parameter;
use serde_json::Value;

use super::print::list;

/// A request for `/v1/test-pattern` that such a proxy refuses, because it does not know `expr`.
pub(super) const PROBE: &str = r#"{"expr": "true", "event": {}}"#;

pub(super) const REFUSAL: &str = "the proxy is of an earlier release, and would use `$.…` or `${{ … }}` as plain text; \
    upgrade all proxies, or write a text that is meant literally as `{form: CONSTANT, value: …}`";

/// Whether a request saves a computed value in a rule, a target or a webhook source.
pub(super) fn is_saved_by(method: &str, path: &str, body: &str) -> bool {
    let saves = match method {
        "PUT" => path.contains("/rules/") || path.contains("/webhooks/"),
        _ => path.ends_with("/apply"),
    };
    if !saves || !body.contains('$') {
        return false;
    }

    let body: Value = serde_json::from_str(body).unwrap_or_default();
    let mut resources = list(&body["rules"]).chain(list(&body["webhooks"])).chain([&body]);
    resources.any(|resource| {
        is_computed(&resource["eventType"])
            || list(&resource["targets"]).chain([resource]).any(is_computed_target)
    })
}

fn is_computed_target(target: &Value) -> bool {
    let mut parameters =
        target["config"].as_object().into_iter().flat_map(|config| config.values());
    parameters.any(|value| Parameter::from(value.clone()).looks_computed())
        || list(&target["edits"]).any(|edit| is_computed(&edit["value"]))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_values_that_an_earlier_proxy_would_misread_count() {
        for (target, expected) in [
            (json!({"config": {"body": {"id": "$.id"}}}), true),
            (json!({"edits": [{"op": "insert", "path": "$.data.a", "value": "${{ 1 }}"}]}), true),
            (json!({"config": {"body": {"form": "JSONPATH", "value": "$.id"}}}), false),
            (json!({"edits": [{"op": "delete", "path": "$.data.a"}]}), false),
        ] {
            let rule = json!({"targets": [target]});
            for (method, path, body) in [
                ("PUT", "/v1/buses/b/rules/r/targets/t", &target),
                ("PUT", "/v1/buses/b/rules/r", &rule),
                ("POST", "/v1/apply", &json!({"rules": [rule]})),
            ] {
                assert_eq!(is_saved_by(method, path, &body.to_string()), expected, "{body}");
            }
        }
    }
}
