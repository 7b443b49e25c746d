//! What programs written for Amazon EventBridge rely on.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::deliveries::start;
use super::target::{TAKES, ask_with};

const BUS: &str = "arn:aws:events:eu-west-1:000000000000:event-bus/b";

fn amazon(proxy: SocketAddr, operation: &str, input: Value) -> Value {
    let headers = format!(
        "x-amz-target: AWSEvents.{operation}\r\nauthorization: AWS4-HMAC-SHA256 \
         Credential=a/20260131/eu-west-1/events/aws4_request, SignedHeaders=host, Signature=0\r\n"
    );
    ask_with(&headers, proxy, "POST", "/", &input).unwrap().1
}

#[test]
fn arns_have_the_region_of_the_client() {
    let (_server, proxy, _) = start(TAKES);
    assert_eq!(amazon(proxy, "CreateEventBus", json!({"Name": "b"}))["EventBusArn"], BUS);
    let rule = amazon(proxy, "PutRule", json!({"Name": "r", "ScheduleExpression": "rate(1 day)"}));
    assert_eq!(rule["RuleArn"], "arn:aws:events:ferromq:000000000000:rule/r");
    let targets = json!([{"Id": "1", "Arn": "arn:aws:sqs:eu-west-1:000000000000:orders"}]);
    amazon(proxy, "PutTargets", json!({"Rule": "r", "Targets": targets}));
    assert_eq!(amazon(proxy, "ListTargetsByRule", json!({"Rule": "r"}))["Targets"], targets);
}

#[test]
fn lists_are_filtered_and_errors_have_their_types() {
    let (_server, proxy, target) = start(TAKES);
    let replay = json!({"ReplayName": "p", "EventStartTime": 1, "EventEndTime": 2});
    for (operation, input) in [
        ("CreateEventBus", json!({"Name": "b"})),
        ("PutRule", json!({"Name": "r", "EventBusName": "b", "EventPattern": r#"{"id": ["1"]}"#})),
        ("CreateArchive", json!({"ArchiveName": "a", "EventSourceArn": BUS})),
        (
            "CreateApiDestination",
            json!({"Name": "d", "ConnectionArn": "c", "InvocationEndpoint": target.url()}),
        ),
        ("StartReplay", replay.clone()),
    ] {
        assert_eq!(amazon(proxy, operation, input)["__type"], Value::Null, "{operation}");
    }
    for (list, member, value, count) in [
        ("Archives", "EventSourceArn", BUS, 1),
        ("Archives", "EventSourceArn", "default", 0),
        ("ApiDestinations", "ConnectionArn", "c", 1),
        ("ApiDestinations", "ConnectionArn", "other", 0),
    ] {
        let found = amazon(proxy, &format!("List{list}"), json!({ member: value }));
        assert_eq!(found[list].as_array().unwrap().len(), count, "{list} of {value}");
    }
    for (operation, input, error) in [
        ("StartReplay", replay, "ResourceAlreadyExistsException"),
        ("DeleteEventBus", json!({"Name": "b"}), "ValidationException"),
        ("UpdateApiDestination", json!({"Name": "other"}), "ResourceNotFoundException"),
    ] {
        assert_eq!(amazon(proxy, operation, input)["__type"], error, "{operation}");
    }
}

#[test]
fn targets_stay_while_their_rule_is_put_and_tagged() {
    let (_server, proxy, target) = start(TAKES);
    let rule = json!({"Name": "r", "EventPattern": r#"{"id": ["1"]}"#});
    let arn = amazon(proxy, "PutRule", rule.clone())["RuleArn"].clone();
    std::thread::scope(|scope| {
        for n in 0..8 {
            let (id, url) = (n.to_string(), target.url());
            for (operation, input) in [
                ("PutTargets", json!({"Rule": "r", "Targets": [{"Id": id, "Arn": url}]})),
                ("PutRule", rule.clone()),
                ("TagResource", json!({"ResourceARN": arn, "Tags": [{"Key": id}]})),
            ] {
                scope.spawn(move || amazon(proxy, operation, input));
            }
        }
    });
    let targets = &amazon(proxy, "ListTargetsByRule", json!({"Rule": "r"}))["Targets"];
    let tags = &amazon(proxy, "ListTagsForResource", json!({"ResourceARN": arn}))["Tags"];
    assert_eq!([targets, tags].map(|list| list.as_array().unwrap().len()), [8, 8]);
}
