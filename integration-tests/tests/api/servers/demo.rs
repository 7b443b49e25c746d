//! The shop of `ferromq demo`.

use integration_tests::cluster::{Process, Standalone, ferromq, wait_until};
use serde_json::Value;

use super::site::Http;

type Check<'a> = &'a dyn Fn(&Value) -> bool;

#[test]
fn the_shop_shows_each_of_its_faults_and_opens_again_on_its_data() {
    let data = tempfile::tempdir().unwrap();
    let open = || {
        let mut command = ferromq();
        command.args([
            "demo",
            "--nameserver-port=0",
            "--broker-port=0",
            "--proxy-port=0",
            "--set=httpPort=off",
        ]);
        command.args(["--orders=10", "--data"]).arg(data.path());
        let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
        server.process.line(|line| line.contains("The shop is open").then_some(())).unwrap();
        server
    };
    let mut server = open();
    let http = Http::when_ready(server.proxy);
    let is_positive = |it: &Value| it.as_u64() > Some(0);
    let checks: [(&str, Check<'_>); 7] = [
        ("groups/shipping", &|it| it["state"] == "stuck"),
        ("groups/search-index", &|it| is_positive(&it["lag"])),
        ("groups/mailer", &|it| is_positive(&it["deadLetters"])),
        ("timers?topic=reminders", &|it| it["items"][0].is_object()),
        ("transactions", &|it| it["items"][0].is_object()),
        ("dead-letters/buses/orders", &|it| it.to_string().contains("the API token has expired")),
        ("flows/sales-by-country", &|it| it.to_string().contains("running")),
    ];
    for (path, check) in checks {
        wait_until(path, || http.try_get(path).is_some_and(|it| check(&it)));
    }
    let faults = [
        ("groupStuck", "group", "shipping"),
        ("groupFallingBehind", "group", "search-index"),
        ("groupDeadLetters", "group", "mailer"),
        ("ruleDeadLetters", "bus", "orders"),
    ];
    for (code, kind, name) in faults {
        let has_fault = |findings: &Value| {
            let items = findings["items"].as_array().unwrap();
            items.iter().any(|it| it["code"] == code && it["values"][kind] == name)
        };
        wait_until(code, || {
            has_fault(&http.get("findings")) && has_fault(&http.get("overview")["findings"])
        });
    }
    let overview = http.get("overview");
    for count in ["topics", "groups", "rules", "flows", "deadLetters", "delayed"] {
        assert!(is_positive(&overview["counts"][count]), "{count}: {}", overview["counts"]);
    }
    wait_until("a catalogue without findings", || {
        http.try_get("catalog/findings").is_some_and(|it| it["total"] == 0)
    });
    let types = http.get("catalog/types");
    let is_described = |it: &&Value| it["owner"].is_string() && it["summary"].is_string();
    assert_eq!(
        types["items"].as_array().unwrap().iter().filter(is_described).count(),
        8,
        "{types}"
    );
    server.process.terminate().unwrap();
    assert!(server.process.ended().unwrap().success(), "{}", server.process.said());
    open();
}
