use serde_json::{Value, json};

use super::*;

fn read(changes: Value) -> Result<Definition, String> {
    let mut fields = json!({
        "name": "m", "from": {"site": "a", "nameserver": "a:9876"}, "to": {"site": "b"}, "topics": ["order*"]
    });
    fields.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    let definition: Definition = serde_json::from_value(fields).map_err(|it| it.to_string())?;
    definition.validate().map_err(|invalid| invalid.to_string())?;
    Ok(definition)
}

#[test]
fn a_change_that_adds_topics_is_recognized() {
    let old = read(json!({"excludeTopics": ["order-test*"]})).unwrap();
    for (topics, excluded, expected) in [
        (json!(["order*"]), json!(["order-test*"]), false),
        (json!(["orders", "order-eu*"]), json!([]), false),
        (json!(["order*"]), json!(["order-t*"]), false),
        (json!(["order*"]), json!([]), true),
        (json!(["order*", "stock"]), json!(["order-test*"]), true),
        (json!(["*"]), json!(["order-test*"]), true),
    ] {
        let new = read(json!({"topics": topics, "excludeTopics": excluded})).unwrap();
        assert_eq!(new.adds_topics_to(&old), expected, "{topics} {excluded}");
    }
}

#[test]
fn an_invalid_definition_names_its_field() {
    for (changes, field) in [
        (json!({"name": "a b"}), "name:"),
        (json!({"to": {"site": "a"}}), "to.site:"),
        (json!({"to": {"site": "b,c"}}), "to.site:"),
        (json!({"to": {"site": "b", "tls": true}}), "to.tls:"),
        (json!({"to": {"site": "b", "insecure": true}}), "to.tls:"),
        (json!({"to": {"site": "b", "tls": true, "serverName": "b:1"}}), "to.serverName:"),
        (
            json!({"to": {"site": "b", "tls": true, "serverName": "b", "insecure": true}}),
            "to.insecure:",
        ),
        (json!({"to": {"site": "b", "nameserver": "b:1; a:9876"}}), "to:"),
        (json!({"from": {"site": "a"}}), "from:"),
        (json!({"from": {"site": "a", "nameserver": "a"}}), "from.nameserver:"),
        (json!({"from": {"site": "a", "nameserver": ";"}}), "from.nameserver:"),
        (json!({"from": {"site": "a", "proxy": "http://a:1"}}), "from.proxy:"),
        (json!({"from": {"site": "a", "proxy": "a:1", "nameserver": "a:2"}}), "from.proxy:"),
        (json!({"to": {"site": "b", "proxy": format!("b:1{}", "; ".repeat(3000))}}), "to.proxy:"),
        (
            json!({"to": {"site": "b", "proxy": "b:1", "connection": "c".repeat(65)}}),
            "to.connection:",
        ),
        (json!({"to": {"site": "b", "proxy": "b:1", "certificate": "a b"}}), "to.certificate:"),
        (json!({"topics": []}), "topics:"),
        (json!({"topics": ["a", "order[0-9]*"]}), "topics[1]:"),
        (json!({"topics": [".*"]}), "topics[0]:"),
        (json!({"topics": [".DLQ.shop.billing"]}), "topics[0]:"),
        (json!({"topics": ["%DLQ%g"]}), "topics[0]:"),
        (json!({"excludeGroups": [""]}), "excludeGroups[0]:"),
        (json!({"hops": 0}), "hops:"),
        (json!({"start": 1_800_000_000}), "must be `earliest`"),
        (json!({"bandwidth": "10Mb"}), "must be a number of bytes"),
        (json!({"bandwidth": 0}), "must be a number of bytes"),
        (json!({"popSafety": 15}), "must be a duration"),
        (json!({"popSafety": "8d"}), "popSafety:"),
        (json!({"topic": ["a"]}), "unknown field `topic`"),
    ] {
        let error = read(changes).unwrap_err();
        assert!(error.starts_with(field), "{field} {error}");
    }
}

#[test]
fn values_are_written_in_a_form_that_is_read_again() {
    for (field, given, written) in [
        ("start", json!("latest"), "latest"),
        ("start", json!("2026-01-31T16:15:00+08:00"), "2026-01-31T08:15:00Z"),
        ("start", json!({"timestamp": 1_769_847_300_001_i64}), "2026-01-31T08:15:00.001Z"),
        ("bandwidth", json!("1.5 MiB/s"), "1536KiB"),
        ("bandwidth", json!("10MB"), "10MB"),
        ("bandwidth", json!(5001), "5001B"),
        ("popSafety", json!("90m"), "1h30m"),
        ("popSafety", json!(0), "0s"),
    ] {
        let definition = read(json!({field: given})).unwrap();
        let stored = serde_json::to_value(&definition).unwrap();
        assert_eq!(stored[field], written);
        assert_eq!(read(stored), Ok(definition));
    }
}

#[test]
fn patterns_never_select_the_names_of_the_system() {
    let all =
        read(json!({"topics": ["*"], "excludeTopics": ["*-test"], "excludeGroups": ["local"]}))
            .unwrap();
    assert!(all.has_topic("orders") && all.has_topic("MIRROR_BALLS") && all.has_group("billing"));
    for topic in ["a-test", "TBW102", "%RETRY%g", "FLOW_DLQ_f", "MIRROR_PULSE", "EVENTBRIDGE_RULES"]
    {
        assert!(!all.has_topic(topic), "{topic}");
    }
    for topic in ["MIRROR_STATE_a_b", "MIRROR_TASKS_0123456789abcdef_b", "MIRROR_READER"] {
        assert!(all.has_topic(topic), "{topic}");
    }
    for topic in ["MIRROR_STATE_0123456789abcdef_b", "MIRROR_HELD_0123456789abcdef"] {
        assert!(!all.has_topic(topic), "{topic}");
    }
    for group in ["local", "TOOLS_CONSUMER", "MIRROR_WORKERS", "EVENTBRIDGE", "EVENTBRIDGE%shop"] {
        assert!(!all.has_group(group), "{group}");
    }
}

#[test]
fn an_address_can_change_but_a_site_cannot() {
    let old = read(json!({})).unwrap();
    let change =
        |from| read(json!({"from": from})).unwrap().check_change(&old).map_err(|it| it.field);
    assert_eq!(change(json!({"site": "a", "proxy": "other:8080"})), Ok(()));
    assert_eq!(change(json!({"site": "c", "proxy": "a:1"})), Err("from.site".to_owned()));
    let in_namespace = json!({"site": "a", "proxy": "a:1", "namespace": "n"});
    assert_eq!(change(in_namespace), Err("from.namespace".to_owned()));
}

#[test]
fn only_topologies_that_duplicate_cause_a_warning() {
    let warns = |edges: &[(&str, &str, u32, &str)]| {
        let side = |site: &str| json!({"site": site, "nameserver": format!("{site}:1")});
        let define = |(index, (from, to, hops, topic)): (usize, &(&str, &str, u32, &str))| {
            let name = format!("m{index}");
            read(json!({"name": name, "from": side(from), "to": side(to), "hops": hops, "topics": [topic]})).unwrap()
        };
        let all: Vec<Definition> = edges.iter().enumerate().map(define).collect();
        all.iter().any(|one| !one.warnings(&all).is_empty())
    };
    assert!(!warns(&[("a", "b", 1, "*"), ("b", "a", 1, "*")]));
    assert!(!warns(&[("a", "b", 2, "*"), ("b", "c", 2, "*"), ("c", "a", 2, "*")]));
    assert!(!warns(&[
        ("a", "h", 1, "*"),
        ("b", "h", 1, "*"),
        ("h", "a", 2, "*"),
        ("h", "b", 2, "*")
    ]));
    assert!(!warns(&[("a", "b", 1, "x*"), ("a", "b", 1, "y*")]));
    assert!(warns(&[("a", "b", 1, "x*"), ("a", "b", 1, "xy")]));
    assert!(warns(&[("a", "b", 1, "*"), ("a", "c", 1, "*"), ("b", "c", 2, "*")]));
}

#[test]
fn excluded_topics_cause_no_warning_among_many_patterns() {
    let patterns = |prefix: &str| (0..500).map(|it| format!("{prefix}{it}-*")).collect::<Vec<_>>();
    let define = |name, topics, excluded| {
        read(json!({"name": name, "topics": patterns(topics), "excludeTopics": patterns(excluded)}))
            .unwrap()
    };
    let one = define("one", "a", "x");
    assert_eq!(one.warnings([&define("apart", "b", "x")]).len(), 0);
    assert_eq!(one.warnings([&define("excluded", "a", "a")]).len(), 0);
    assert_eq!(one.warnings([&define("same", "a", "x")]).len(), 1);
}

#[test]
fn kafka_names_select_the_stored_ones() {
    let long = "a.".repeat(100);
    let lists = json!({
        "topics": ["shop.*", "hr.people", long], "excludeTopics": ["shop.secret"],
        "groups": ["shop.*", "my app"], "excludeGroups": ["shop.local"],
    });
    let mirror = read(lists.clone()).unwrap();
    assert_eq!(serde_json::to_value(&mirror).unwrap()["topics"], lists["topics"]);

    for topic in ["shop%orders", "shop|orders", "hr%people", &protocol::kafka::stored_topic(&long)]
    {
        assert!(mirror.has_topic(topic), "{topic}");
    }
    for topic in ["shop%secret", "shop|secret", "shopping", "hr%pay"] {
        assert!(!mirror.has_topic(topic), "{topic}");
    }
    assert!(mirror.has_group("shop%billing") && !mirror.has_group("shop%local"));
    assert!(mirror.has_group(&protocol::kafka::stored_group("my app")));

    let before = read(json!({"topics": ["shop%*"]})).unwrap();
    assert!(!read(json!({"topics": ["shop.*"]})).unwrap().adds_topics_to(&before));
}
