//! Changes of a rule lose neither its waiting events nor its dead letters.

use std::net::SocketAddr;

use integration_tests::cluster::{Standalone, wait_until};
use integration_tests::shell;
use serde_json::{Value, json};

use super::amazon::amazon;
use super::deliveries::start;
use super::target::{FAILS, REFUSES, TAKES, Target, ask, dead_letters, event, put, rule, try_ask};

const BUS: &str = "/v1/buses/default";
const RULE: &str = "/v1/buses/default/rules/r";
const NONE: &Value = &Value::Null;

/// The number of dead letters that have not been redriven or purged.
fn pending(proxy: SocketAddr) -> Value {
    ask(proxy, "GET", "/v1/dead-letters?kind=rule", NONE)["deadLetters"].take()
}

fn redrive(proxy: SocketAddr, query: &str) -> Value {
    ask(proxy, "POST", &format!("/v1/dead-letters/buses/default/redrive?{query}"), NONE)
}

/// Gives the rule `r` three stored retries, which are due after 10 to 20 seconds.
fn store_retries(proxy: SocketAddr, failing: &Target) {
    rule(proxy, "r", &failing.with(json!({"retry": {"profile": "BACKOFF_RETRY"}})));
    put(proxy, 0..3, 3);
    wait_until("three retries", || {
        let planned = ask(proxy, "DELETE", &format!("{RULE}?dryRun=true"), NONE);
        planned["losses"].to_string().contains("become dead letters: 3")
    });
}

#[test]
fn a_redrive_keeps_and_explains_the_letters_that_it_cannot_deliver() {
    let ((server, _data), shell) = shell::start(&[]);
    let proxy = server.proxy;
    let target = Target::start(REFUSES);
    for name in ["renamed", "narrowed", "deleted", "disabled"] {
        rule(proxy, name, &target.with(json!({})));
    }
    put(proxy, 0..2, 1);
    dead_letters(proxy, 8);

    target.set(TAKES);
    rule(proxy, "renamed", &target.with(json!({"name": "new"})));
    let narrowed = json!({"tags": "other", "targets": [target.with(json!({}))]});
    ask(proxy, "PUT", &format!("{BUS}/rules/narrowed"), &narrowed);
    ask(proxy, "DELETE", &format!("{BUS}/rules/deleted"), NONE);
    ask(proxy, "POST", &format!("{BUS}/rules/disabled/disable"), NONE);

    let answer = redrive(proxy, "");
    assert_eq!([&answer["count"], &answer["kept"]], [2, 6]);
    let said = shell.ok("dead redrive --bus default --until now -o table", "");
    for reason in ["`deleted` does not exist", "`disabled` is disabled", "has no target `t`"] {
        assert!(answer["warnings"].to_string().contains(reason), "{answer}");
        assert!(said.contains(reason), "{said}");
    }
    wait_until("the events outside the new filter", || target.count() == 2);
    assert_eq!(pending(proxy), 6);

    shell.fails("dead redrive --rule renamed --to-target none", "", &["no target `none`"]);
    shell.fails("dead redrive --rule deleted --to-rule none", "", &["no rule `none`"]);
    assert_eq!(shell.json("dead redrive --rule renamed --to-target new"), json!({"redriven": 2}));
    let selected = shell.json("dead redrive --rule deleted --to-rule renamed --until now");
    assert_eq!(selected, json!({"redriven": 2}));
    shell.ok("rule enable disabled", "");
    let answer = redrive(proxy, "");
    assert_eq!([&answer["count"], &answer["kept"]], [2, 0]);
    wait_until("all events", || target.count() == 8);
    assert_eq!(pending(proxy), 0);
}

#[test]
fn a_letter_of_a_failed_filter_is_redriven_only_if_the_filter_matches_now() {
    let (_server, proxy, target) = start(TAKES);
    let save = |expr: &str| {
        ask(proxy, "PUT", RULE, &json!({"expr": expr, "targets": [target.with(json!({}))]}))
    };
    save("$.data.n / 0 > 1");
    put(proxy, 0..12, 1);
    dead_letters(proxy, 12);
    assert_eq!(redrive(proxy, "")["kept"], 12);

    save("$.data.n % 2 = 1");
    for redriven in [6, 0] {
        let answer = redrive(proxy, "");
        assert_eq!([&answer["count"], &answer["kept"]], [redriven, 6]);
    }
    let is_odd = |id: &str| id.parse::<u32>().unwrap() % 2 == 1;
    assert!(target.wait_for(6).iter().all(|got| is_odd(&got.headers["ce-id"])));
    assert_eq!(pending(proxy), 6);
}

#[test]
fn retries_survive_a_narrower_filter_and_a_target_that_becomes_ordered() {
    let (_server, proxy, target) = start(FAILS);
    store_retries(proxy, &target);
    target.set(TAKES);
    let ordered = target.with(json!({"order": "key"}));
    ask(proxy, "PUT", RULE, &json!({"tags": "other", "targets": [ordered]}));
    target.wait_for(3);
}

#[test]
fn the_retries_of_the_last_rule_become_dead_letters_even_after_a_restart() {
    let ((server, data), proxy, target) = start(FAILS);
    store_retries(proxy, &target);
    assert_eq!(try_ask(proxy, "DELETE", RULE, NONE).unwrap().0, 409);
    assert_eq!(
        amazon(proxy, "RemoveTargets", json!({"Rule": "r", "Ids": ["t"]}))["FailedEntryCount"],
        0
    );
    assert_eq!(amazon(proxy, "DeleteRule", json!({"Name": "r"})), json!({}));
    drop(server);

    let server = Standalone::start(data.path(), &[]).unwrap();
    let proxy = server.proxy;
    assert!(dead_letters(proxy, 3).iter().all(|letter| letter["cause"] == "REMOVED"));
    target.set(TAKES);
    rule(proxy, "successor", &target.with(json!({"name": "new"})));
    redrive(proxy, "toRule=successor");
    target.wait_for(3);
}

/// Replaces the target `r/t`, which has retries, with another one of the same name.
fn check_that_a_namesake_gets_no_retries(removed_path: &str) {
    let (_server, proxy, old) = start(FAILS);
    store_retries(proxy, &old);
    ask(proxy, "DELETE", &format!("{removed_path}?force=true"), NONE);
    let new = Target::start(TAKES);
    ask(proxy, "PUT", RULE, &json!({"tags": "other", "targets": [new.with(json!({}))]}));

    assert!(dead_letters(proxy, 3).iter().all(|letter| letter["cause"] == "REMOVED"));
    assert_eq!(new.count(), 0);
    redrive(proxy, "");
    new.wait_for(3);
}

#[test]
fn a_recreated_rule_gets_the_retries_of_its_predecessor_only_by_a_redrive() {
    check_that_a_namesake_gets_no_retries(RULE);
}

#[test]
fn a_target_that_is_added_again_gets_the_retries_of_its_predecessor_only_by_a_redrive() {
    check_that_a_namesake_gets_no_retries(&format!("{RULE}/targets/t"));
}

#[test]
fn the_retries_of_an_added_target_survive_a_new_url_another_target_and_a_restart() {
    let ((server, data), proxy, old) = start(FAILS);
    ask(proxy, "PUT", RULE, &json!({"pattern": {"type": ["order"]}}));
    store_retries(proxy, &old);
    let new = Target::start(TAKES);
    let targets = [new.with(json!({})), old.with(json!({"name": "other"}))];
    ask(proxy, "PUT", RULE, &json!({"pattern": {"type": ["order"]}, "targets": targets}));
    drop(server);

    let _server = Standalone::start(data.path(), &[]).unwrap();
    new.wait_for(3);
}

#[test]
fn every_api_asks_or_refuses_before_it_drops_events_that_wait_on_the_bus() {
    let (_server, proxy, target) = start(TAKES);
    let to = target.with(json!({}));
    let paused = |more: Value| {
        let mut rule = json!({"name": "r", "state": "paused", "targets": [to]});
        rule.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        rule
    };
    let stored = ask(proxy, "PUT", RULE, &paused(json!({})));
    put(proxy, 0..3, 3);

    let all = "3 events that wait for r/t";
    let some = "2 events that wait for r/t outside its new filter";
    let narrowed = paused(json!({"expr": "$.data.n = 0"}));
    for (method, path, body, loss) in [
        ("DELETE", RULE.to_owned(), Value::Null, all),
        ("DELETE", format!("{RULE}/targets/t"), Value::Null, all),
        ("POST", format!("{RULE}/disable"), Value::Null, all),
        ("PUT", RULE.to_owned(), paused(json!({"targets": []})), all),
        ("PUT", RULE.to_owned(), paused(json!({"schedule": "rate(1 day)"})), all),
        ("PUT", RULE.to_owned(), narrowed.clone(), some),
        ("POST", "/v1/apply".to_owned(), json!({"rules": [narrowed]}), some),
    ] {
        let (status, error) = try_ask(proxy, method, &path, &body).unwrap();
        assert_eq!(
            (status, &error["code"]),
            (409, &json!("dropsWaitingEvents")),
            "{method} {path}"
        );
        let planned = ask(proxy, method, &format!("{path}?dryRun=true"), &body);
        assert!(planned["losses"][0].as_str().unwrap().starts_with(loss), "{planned}");
    }
    for (operation, input) in [
        ("RemoveTargets", json!({"Rule": "r", "Ids": ["t"]})),
        ("DisableRule", json!({"Name": "r"})),
        ("PutRule", json!({"Name": "r", "EventPattern": r#"{"source": ["none"]}"#})),
    ] {
        let refusal = amazon(proxy, operation, input);
        assert_eq!(refusal["__type"], "ValidationException", "{operation}");
        assert!(refusal.to_string().contains(all), "{refusal}");
    }
    let named = json!({"eventBusName": "default", "eventRuleName": "r"});
    for path in ["/rule/deleteEventRule", "/rule/disableEventRule"] {
        let (_, refusal) = try_ask(proxy, "POST", path, &named).unwrap();
        assert!(refusal.to_string().contains(all), "{refusal}");
    }
    assert_eq!(ask(proxy, "GET", RULE, NONE), stored);

    // A target that gets its own reader takes its backlog along.
    let ordered = target.with(json!({"order": "key"}));
    let wider = paused(json!({"expr": "$.data.n >= 0", "targets": [ordered]}));
    ask(proxy, "PUT", RULE, &wider);
    ask(proxy, "POST", &format!("{RULE}/resume"), NONE);
    target.wait_for(3);

    ask(proxy, "POST", &format!("{RULE}/pause"), NONE);
    ask(proxy, "POST", &format!("{BUS}/events"), &event(3, 0));
    ask(proxy, "POST", "/v1/apply?force=true", &json!({"rules": [{"name": "r"}]}));
    assert_eq!(ask(proxy, "GET", RULE, NONE)["targets"], json!([]));
}

#[test]
fn a_flow_names_a_removed_target_and_redrives_to_another() {
    let (_server, shell) = shell::start(&[]);
    let target = Target::start(REFUSES);
    let apply = |name: &str| {
        let source =
            json!({"type": "rocketmq", "config": {"topic": "orders", "start": "earliest"}});
        let targets = [target.with(json!({ "name": name }))];
        let flow = json!({"name": "f", "source": source, "targets": targets});
        shell.ok("apply -f - --yes", &json!({"flows": [flow]}).to_string());
    };
    shell.ok("pub orders {}", "");
    apply("old");
    wait_until("the dead letter", || shell.json("dead list --flow f") != json!([]));

    target.set(TAKES);
    apply("new");
    let answer = shell.json("dead redrive --flow f");
    assert!(answer["warnings"][0].as_str().unwrap().contains("`old`"), "{answer}");
    let letters = shell.json("dead list --flow f").to_string();
    assert!(letters.contains("no longer has this target"), "{letters}");

    shell.fails("dead redrive --flow f --to-target none", "", &["no target `none`"]);
    assert_eq!(shell.json("dead redrive --flow f --to-target new")["failed"], 0);
    target.wait_for(1);
    assert_eq!(shell.json("dead list --flow f"), json!([]));
}

#[test]
fn an_amazon_archive_without_days_is_unlimited() {
    let (_server, proxy, _) = start(TAKES);
    let days = || {
        let described = amazon(proxy, "DescribeArchive", json!({"ArchiveName": "a"}));
        let stored = ask(proxy, "GET", "/v1/archives/a", NONE);
        [described["RetentionDays"].clone(), stored["retentionDays"].clone()]
    };
    amazon(proxy, "CreateArchive", json!({"ArchiveName": "a", "EventSourceArn": "default"}));
    assert_eq!(days(), [0, 36_500]);
    for (given, stored) in [(30, 30), (36_500, 36_500), (0, 36_500)] {
        amazon(proxy, "UpdateArchive", json!({"ArchiveName": "a", "RetentionDays": given}));
        assert_eq!(days(), [given, stored]);
    }
}
