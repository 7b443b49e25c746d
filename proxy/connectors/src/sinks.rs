//! The table of the built-in connectors.

pub(crate) mod bus;
mod file;
pub(crate) mod http;
pub(crate) mod rocketmq;
mod stdout;

use crate::connector::Connector;

/// The built-in target types, in the order in which the manual lists them.
pub const CONNECTORS: &[Connector] =
    &[http::CONNECTOR, rocketmq::CONNECTOR, bus::CONNECTOR, file::CONNECTOR, stdout::CONNECTOR];

#[cfg(test)]
mod tests {
    use events::rule::{Rule, Target};
    use serde_json::{Value, json};

    use super::*;
    use crate::connector::check_changes;
    use crate::target::CompiledTarget;

    fn parse(mut target: Value) -> Target {
        target["name"] = "t".into();
        serde_json::from_value(target).unwrap()
    }

    #[test]
    fn an_invalid_target_is_rejected_with_the_name_of_the_field() {
        let rule: Rule = serde_json::from_value(json!({"name": "r"})).unwrap();
        let url = "http://a/";
        for (field, target) in [
            ("", json!({"type": "http", "config": {"url": "HTTPS://a", "header.X-A": 1}})),
            ("", json!({"type": "http", "destination": "d", "connection": "c"})),
            (
                "",
                json!({"type": "file", "config": {"path": {"form": "JSONPATH", "value": "$.id"}}}),
            ),
            ("type", json!({"type": "kafka"})),
            ("config.url", json!({"type": "http"})),
            ("config.url", json!({"type": "http", "config": {"url": "a"}})),
            ("config.url", json!({"type": "http", "destination": "d", "config": {"url": url}})),
            ("config.colour", json!({"type": "http", "config": {"url": url, "colour": 1}})),
            ("config.header.", json!({"type": "http", "config": {"url": url, "header.": 1}})),
            ("", json!({"type": "http", "config": {"url": "http://a:*/*?b=*"}})),
            ("config.url", json!({"type": "http", "config": {"url": "http://a/b c"}})),
            ("config.url", json!({"type": "http", "config": {"url": "http://a:99999/"}})),
            (
                "config.url",
                json!({"type": "http", "config": {"url": {"form": "CONSTANT", "value": "a"}}}),
            ),
            ("config.header.a b", json!({"type": "http", "config": {"url": url, "header.a b": 1}})),
            (
                "config.header.Host",
                json!({"type": "http", "config": {"url": url, "header.Host": 1}}),
            ),
            ("config.header.a", json!({"type": "http", "config": {"url": url, "header.a": "\n"}})),
            ("config.format", json!({"type": "http", "config": {"url": url, "format": "xml"}})),
            ("config.method", json!({"type": "http", "config": {"url": url, "method": "A B"}})),
            ("config.body", json!({"type": "stdout", "config": {"body": {"form": 1}}})),
            ("config.path", json!({"type": "file", "config": {"path": "../a"}})),
            ("config.topic", json!({"type": "rocketmq", "config": {"topic": "rmq_sys_a"}})),
            ("destination", json!({"type": "bus", "destination": "d"})),
            ("connection", json!({"type": "stdout", "connection": "c"})),
            (
                "connection",
                json!({"type": "rocketmq", "config": {"topic": "x"}, "connection": "c"}),
            ),
        ] {
            let parsed = parse(target.clone());
            let checked = CompiledTarget::new(CONNECTORS, &rule, parsed.clone())
                .and_then(|_| check_changes(CONNECTORS, &parsed, None));
            assert_eq!(checked.err().map(|it| it.field).unwrap_or_default(), field, "{target}");
        }
    }

    #[test]
    fn a_stored_value_is_not_checked_again() {
        let stored = parse(json!({"type": "http", "config": {"url": "a", "header.a b": 1}}));
        assert_eq!(check_changes(CONNECTORS, &stored, Some(&stored)), Ok(()));
    }
}
