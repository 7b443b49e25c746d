//! What programs written for Amazon EventBridge rely on.

use std::net::SocketAddr;

use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

use super::deliveries::start;
use super::target::{REFUSES, TAKES, ask, ask_with, race};

const BUS: &str = "arn:aws:events:eu-west-1:000000000000:event-bus/b";

pub(super) fn amazon(proxy: SocketAddr, operation: &str, input: Value) -> Value {
    let headers = format!(
        "x-amz-target: AWSEvents.{operation}\r\nauthorization: AWS4-HMAC-SHA256 \
         Credential=a/20260131/eu-west-1/events/aws4_request, SignedHeaders=host, Signature=0\r\n"
    );
    ask_with(&headers, proxy, "POST", "/", &input).unwrap().1
}

/// Checks that exactly one of several concurrent requests creates the resource. `PutRule` may replace its rule.
fn create_concurrently(proxy: SocketAddr, operation: &str, input: &Value) {
    let error = || {
        amazon(proxy, operation, input.clone())["__type"].as_str().unwrap_or_default().to_owned()
    };
    let [first, others @ ..] = race(error);
    let expected = if operation == "PutRule" { "" } else { "ResourceAlreadyExistsException" };
    assert!(first.is_empty() && others == [expected; 5], "{operation}: {first} {others:?}");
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
    let key = json!({"ApiKeyAuthParameters": {"ApiKeyName": "k", "ApiKeyValue": "v"}});
    let connection = json!({"Name": "c", "AuthParameters": key});
    for (operation, input) in [
        ("CreateEventBus", json!({"Name": "b"})),
        ("CreateConnection", connection.clone()),
        ("PutRule", json!({"Name": "r", "EventBusName": "b", "EventPattern": r#"{"id": ["1"]}"#})),
        ("CreateArchive", json!({"ArchiveName": "a", "EventSourceArn": BUS})),
        (
            "CreateApiDestination",
            json!({"Name": "d", "ConnectionArn": "c", "InvocationEndpoint": target.url()}),
        ),
        ("StartReplay", replay.clone()),
    ] {
        create_concurrently(proxy, operation, &input);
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
    // After this request the replay has ended, whether or not it was still running.
    amazon(proxy, "CancelReplay", replay.clone());
    let exists = "ResourceAlreadyExistsException";
    let missing = "ResourceNotFoundException";
    let invalid = "ValidationException";
    let from = |archive: &str| {
        json!({"ReplayName": "q", "EventStartTime": 1, "EventEndTime": 2,
            "EventSourceArn": format!("arn:aws:events:r:1:archive/{archive}")})
    };
    let with = |mut input: Value| {
        (input["Id"], input["Arn"]) = ("1".into(), target.url().into());
        json!({"Rule": "r", "EventBusName": "b", "Targets": [input]})
    };
    let to = |name: &str, connection: &str| json!({"Name": name, "ConnectionArn": connection, "InvocationEndpoint": target.url()});
    for (operation, input, error) in [
        ("StartReplay", replay.clone(), exists),
        ("CreateEventBus", json!({"Name": "b"}), exists),
        ("CreateConnection", connection, exists),
        ("CancelReplay", replay, "IllegalStatusException"),
        ("StartReplay", from("none"), invalid),
        ("StartReplay", from("a"), invalid),
        ("UpdateArchive", json!({"ArchiveName": "a"}), invalid),
        ("DeleteEventBus", json!({"Name": "b"}), invalid),
        ("TagResource", json!({"ResourceARN": BUS, "Tags": [{"Key": "k"}, {"Key": "k"}]}), invalid),
        (
            "PutRule",
            json!({"Name": "s", "ScheduleExpression": "rate(1 day)", "State": "OFF"}),
            invalid,
        ),
        ("PutTargets", with(json!({"Input": "1", "InputPath": "$.id"})), invalid),
        ("PutTargets", with(json!({"Input": "text"})), invalid),
        ("PutTargets", with(json!({"InputTransformer": {"InputTemplate": "\"<a>\""}})), invalid),
        ("DeleteRule", json!({"Name": "r", "EventBusName": "none"}), missing),
        ("UpdateApiDestination", to("other", "c"), missing),
        ("CreateApiDestination", to("other", "none"), missing),
    ] {
        assert_eq!(amazon(proxy, operation, input.clone())["__type"], error, "{operation} {input}");
    }
    let entries = json!([{"Source": "s", "DetailType": "t", "Detail": "[]"}, {"Source": "s"}]);
    let put = amazon(proxy, "PutEvents", json!({"Entries": entries}));
    let codes = [0, 1].map(|at| put["Entries"][at]["ErrorCode"].clone());
    assert_eq!(codes, ["MalformedDetail", "InvalidArgument"]);
}

/// The first delivery becomes a dead letter, so the event also passes through a redrive.
#[test]
fn a_rule_for_replays_on_a_bus_with_a_dot_gets_its_event_after_a_redrive() {
    let (_server, proxy, target) = start(REFUSES);
    let pattern = r#"{"version": ["0"], "replay-name": ["again"], "detail": {"a.b": [1]}}"#;
    let targets = json!([{"Id": "1", "Arn": target.url(), "InputPath": "$.replay-name"}]);
    let entry =
        json!({"EventBusName": "x.y", "Source": "s", "DetailType": "t", "Detail": r#"{"a.b": 1}"#});
    for (operation, input) in [
        ("CreateEventBus", json!({"Name": "x.y"})),
        ("PutRule", json!({"Name": "r", "EventBusName": "x.y", "EventPattern": pattern})),
        ("PutTargets", json!({"Rule": "r", "EventBusName": "x.y", "Targets": targets})),
        ("PutEvents", json!({"Entries": [entry]})),
    ] {
        assert_eq!(amazon(proxy, operation, input)["__type"], Value::Null, "{operation}");
    }
    let range = json!({"fromMs": 0, "untilMs": remoting::clock::now_ms() + 1000});
    ask(proxy, "PUT", "/v1/buses/x.y/replays/again", &range);
    wait_until("a dead letter", || {
        ask(proxy, "GET", "/v1/dead-letters/buses/x.y", &Value::Null)["items"].get(0).cloned()
    });
    target.forget();
    target.set(TAKES);
    assert_eq!(ask(proxy, "POST", "/v1/dead-letters/buses/x.y/redrive", &Value::Null)["count"], 1);
    assert_eq!(wait_until("the replayed event", || target.got().pop()).body, r#""again""#);
}

#[test]
fn targets_stay_while_their_rule_is_put_and_tagged() {
    let (_server, proxy, target) = start(TAKES);
    let rule = json!({"Name": "r", "EventPattern": r#"{"id": ["1"]}"#});
    let arn = amazon(proxy, "PutRule", rule.clone())["RuleArn"].clone();
    std::thread::scope(|scope| {
        for n in 0..8 {
            let id = n.to_string();
            let url = target.url();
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

#[test]
fn a_replay_reports_its_archive_and_lists_can_select_it() {
    let (_server, proxy, _) = start(TAKES);
    let bus = amazon(proxy, "CreateEventBus", json!({"Name": "b"}))["EventBusArn"].take();
    let archive =
        amazon(proxy, "CreateArchive", json!({"ArchiveName": "a", "EventSourceArn": bus}));
    let replay = json!({"ReplayName": "p", "EventStartTime": 1, "EventEndTime": 2, "Description": "d",
        "EventSourceArn": archive["ArchiveArn"], "Destination": {"Arn": bus}});
    amazon(proxy, "StartReplay", replay.clone());
    let shown = amazon(proxy, "DescribeReplay", json!({"ReplayName": "p"}));
    for member in ["EventSourceArn", "Description", "Destination"] {
        assert_eq!(shown[member], replay[member]);
    }
    let count = |list: &str, input| {
        amazon(proxy, &format!("List{list}"), input)[list].as_array().map(Vec::len)
    };
    assert_eq!(count("Replays", json!({"EventSourceArn": archive["ArchiveArn"]})), Some(1));
    assert_eq!(
        count("Replays", json!({"EventSourceArn": "arn:aws:events:r:1:archive/x"})),
        Some(0)
    );
    assert_eq!(count("Archives", json!({"State": "DISABLED"})), Some(0));
    for invalid in [json!({"State": "OFF"}), json!({"Limit": 0})] {
        assert_eq!(amazon(proxy, "ListArchives", invalid)["__type"], "ValidationException");
    }
}

/// The first deliveries become dead letters, so the events pass through every topic of the bus.
#[test]
fn the_longest_names_and_the_largest_events_of_amazon_are_delivered() {
    let (_server, proxy, target) = start(REFUSES);
    let bus = "b.".repeat(128);
    let name = "n".repeat(64);
    let arn = format!("arn:aws:events:eu-west-1:000000000000:event-bus/{bus}");
    let pattern = r#"{"resources": [{"prefix": "149:"}]}"#;
    let targets = json!([{"Id": name, "Arn": target.url(), "InputPath": "$.resources"}]);
    let lists = [100, 2048]
        .map(|bytes| Vec::from_iter((0..150).map(|n| format!("{:r<bytes$}", format!("{n}:")))));
    let entries = lists.each_ref().map(|resources| {
        json!({"EventBusName": arn, "Source": "s", "DetailType": "t", "Detail": "{}", "Resources": resources})
    });
    for (operation, input) in [
        ("CreateEventBus", json!({"Name": bus})),
        ("CreateArchive", json!({"ArchiveName": name[..48], "EventSourceArn": arn})),
        ("PutRule", json!({"Name": name, "EventBusName": bus, "EventPattern": pattern})),
        ("PutTargets", json!({"Rule": name, "EventBusName": bus, "Targets": targets})),
        ("PutEvents", json!({"Entries": entries})),
    ] {
        let output = amazon(proxy, operation, input);
        let failed = output["FailedEntryCount"].as_u64().unwrap_or(0);
        assert!(output["__type"].is_null() && failed == 0, "{operation}: {output}");
    }
    wait_until("two dead letters", || {
        let path = format!("/v1/dead-letters/buses/{bus}");
        ask(proxy, "GET", &path, &Value::Null)["items"].get(1).cloned()
    });
    target.set(TAKES);
    assert_eq!(
        ask(proxy, "POST", &format!("/v1/dead-letters/buses/{bus}/redrive"), &Value::Null)["count"],
        2
    );
    let got = wait_until("both events", || Some(target.got()).filter(|it| it.len() >= 2));
    for list in lists {
        let expected = json!(list).to_string();
        assert!(got.iter().any(|it| it.body == expected));
    }

    let deep = format!(r#"{{"a": {}{}}}"#, "[".repeat(500), "]".repeat(500));
    let entries = json!([{"Source": "s", "DetailType": "t", "Detail": deep}]);
    let refused = amazon(proxy, "PutEvents", json!({"Entries": entries})).to_string();
    assert!(refused.contains("more than 128 levels"), "{refused}");
    let refused = amazon(proxy, "CreateEventBus", json!({"Name": bus + "b"})).to_string();
    assert!(refused.contains("256 bytes"), "{refused}");
}
