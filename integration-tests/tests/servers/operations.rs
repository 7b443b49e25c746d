//! What an operator types: files, variables and commands, against processes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;

use integration_tests::cluster::{self, Process, Standalone};

fn command(nameservers: impl std::fmt::Display, line: &str) -> std::process::Command {
    let mut command = cluster::ferromq();
    command.args(line.split(' ')).env("NAMESRV_ADDR", nameservers.to_string());
    command
}

/// What a command prints.
fn run(nameservers: impl std::fmt::Display, line: &str) -> String {
    String::from_utf8(command(nameservers, line).output().unwrap().stdout).unwrap()
}

#[test]
fn in_one_process_each_role_listens_where_its_section_says() {
    let data = tempfile::tempdir().unwrap();
    let file = data.path().join("f.toml");
    let text =
        "[nameserver]\nbindAddress = '127.0.0.2'\nhttpPort = 0\n[proxy]\nbindAddress = '127.0.0.3'";
    std::fs::write(&file, text).unwrap();
    let mut command = Standalone::command(data.path(), &[]);
    command.arg("-c").arg(file);
    let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
    assert_eq!(server.nameserver.ip().to_string(), "127.0.0.2");
    assert_eq!(server.proxy.ip().to_string(), "127.0.0.3");
}

#[test]
fn what_is_in_force_includes_the_stock_variable_and_changes_at_run_time() {
    let data = tempfile::tempdir().unwrap();
    let kept = data.path().join("data/store/config");
    std::fs::create_dir_all(&kept).unwrap();
    std::fs::write(kept.join("broker.changed.conf"), "fileReservedTime=5").unwrap();
    let mut command = cluster::ferromq();
    command.current_dir(data.path()).args(["server", "config", "show", "-o", "csv"]);
    command.env("NAMESRV_ADDR", "a:1").env("FERROMQ_PROXY__NAMESRV_ADDR", "b:2");
    command.env("LATIN_1", OsStr::from_bytes(b"\xe9"));
    let shown = String::from_utf8(command.output().unwrap().stdout).unwrap();
    for row in ["broker,namesrvAddr,a:1", "proxy,namesrvAddr,b:2", "broker,fileReservedTime,5"] {
        assert!(shown.contains(row), "{row}: {shown}");
    }
}

#[test]
fn a_broker_is_drained_by_its_address_although_a_nameserver_is_down() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let is_drained = || run(server.nameserver, "doctor").contains("is drained");
    assert!(!is_drained());
    // A registration just after the start may undo it.
    cluster::until("the drain", || {
        run(
            format!("127.0.0.1:0;{}", server.nameserver),
            &format!("cluster broker drain {} -y", server.broker),
        );
        is_drained().then_some(())
    })
    .unwrap();
}

#[test]
fn a_broker_registers_with_its_fallback_only_while_it_reaches_no_other_nameserver() {
    let data = tempfile::tempdir().unwrap();
    let nameserver = |name: &str| cluster::nameserver_with(&data.path().join(name), &[]).unwrap();
    let (mut preferred, preferred_address) = nameserver("preferred");
    let (_fallback, fallback) = nameserver("fallback");
    let fallback = fallback.to_string();
    let settings = [("brokerName", "broker-a"), ("namesrvFallbackAddr", &*fallback)];
    let store = data.path().join("broker");
    let _broker = cluster::broker(&store, &preferred_address.to_string(), &settings).unwrap();

    let is_listed = |nameserver: &str| run(nameserver, "cluster broker list").contains("broker-a");
    cluster::until("the registration", || is_listed(&preferred_address.to_string()).then_some(()))
        .unwrap();
    assert!(!is_listed(&fallback));

    preferred.terminate().unwrap();
    preferred.ended().unwrap();
    cluster::until("the fallback", || is_listed(&fallback).then_some(())).unwrap();
}

#[test]
fn a_quiet_time_before_a_message_is_no_lag() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let ask = |line: &str| run(server.nameserver, line);
    for line in [
        "topic create t",
        "group create g",
        "pub t x --order-by k",
        "group reset g -t t --to end -y",
    ] {
        ask(line);
    }
    std::thread::sleep(std::time::Duration::from_secs(2));
    let sent = remoting::clock::instant();
    ask("pub t y --order-by k");
    let queues: Vec<serde_json::Value> = serde_json::from_str(&ask("group lag g -o json")).unwrap();
    let behind = queues.iter().find(|it| it["lag"] == 1).unwrap()["behindSeconds"].as_u64();
    assert!(behind.unwrap() <= sent.elapsed().as_secs() + 1, "{queues:?}");
}

#[test]
fn apply_gives_a_new_broker_the_topics_only_when_asked_to() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let nameserver = server.nameserver.to_string();
    let ask = |line: &str| run(&nameserver, line);
    let file = data.path().join("setup").display().to_string();
    ask("topic create orders");
    ask(&format!("export --out {file} -o json"));
    let (_new, second) =
        cluster::broker(&data.path().join("b"), &nameserver, &[("brokerName", "broker-b")])
            .unwrap();
    cluster::until("the new broker", || ask("cluster broker list").find("broker-b")).unwrap();
    ask(&format!("apply -f {file}"));
    assert!(!ask("topic list -o wide").contains("broker-b"));
    ask(&format!("apply -f {file} --every-broker"));
    assert!(ask("topic list -o wide").contains("broker-b"));

    // A broker that has the topic keeps its own number of queues.
    ask(&format!("tools admin updateTopic -b {second} -t orders -r 16 -w 16"));
    let _third =
        cluster::broker(&data.path().join("c"), &nameserver, &[("brokerName", "broker-c")])
            .unwrap();
    cluster::until("the third broker", || ask("cluster broker list").find("broker-c")).unwrap();
    ask(&format!("apply -f {file} --every-broker"));
    let queues = cluster::until("the route", || {
        let queues = ask("topic show orders -o csv");
        (queues.contains("broker-b") && queues.contains("broker-c")).then_some(queues)
    });
    assert_eq!(queues.unwrap().matches("broker-b").count(), 16);
}

#[test]
fn a_file_is_published_within_the_size_and_the_quota_of_its_broker() {
    let data = tempfile::tempdir().unwrap();
    let settings = [("maxMessageSize", "65536"), ("quotas", "Topic:t messages=200")];
    let server = Standalone::start(data.path(), &settings).unwrap();
    let file = data.path().join("lines");
    std::fs::write(&file, format!("{:1000}\n", "line").repeat(500)).unwrap();
    let mut command = cluster::ferromq();
    command.args(["pub", "t", "-n", &server.nameserver.to_string()]);
    let output = command.stdin(std::fs::File::open(file).unwrap()).output().unwrap();
    assert_eq!(output.stdout, b"t: 500 messages\n", "{output:?}");
}

#[test]
fn commands_that_print_sentences_print_fields_for_programs() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    std::fs::write(data.path().join("f.toml"), "[broker]").unwrap();
    cluster::broker(&data.path().join("other"), "", &[]).unwrap().0.kill();
    run(server.nameserver, "topic create t");
    cluster::until("the route", || run(server.nameserver, "topic show t").find("broker-a"))
        .unwrap();
    for (line, wanted) in [
        ("server store inspect other -o csv", "status,item,path,detail\nimported,commit log,"),
        ("pub t a,b -o csv", "topic,queue,offset,id\nt,"),
        ("pub t x", "t: queue "),
        ("pub t -o csv", "topic,messages\nt,0\n"),
        ("sub t --since start --limit 2 -o csv", ",\"a,b\",\n"),
        ("sub t --since start --limit 1 -o yaml", "- {\""),
        ("tools explain 17", "17 TopicNotExist: "),
        ("tools explain ferromq_events_dead_total", "ferromq_events_dead_total: "),
        ("tools explain eventKeyFile", "eventKeyFile: The file with the key"),
        ("tools explain 17 -o csv", "\ncode,17,TopicNotExist,"),
        ("server config check -f f.toml -o json", "[]"),
        ("context create c -n 127.0.0.1:0 -o csv", "changed,message\ntrue,"),
        ("server store export other -o csv", "changed,message\ntrue,"),
    ] {
        let mut command = command(server.nameserver, line);
        command.current_dir(data.path()).env("FERROMQ_CONTEXTS", data.path().join("contexts"));
        let output = command.output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(wanted), "{line}: {output:?}");
    }
}

#[test]
fn a_watched_list_of_timers_shows_a_new_one() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let watching =
        Process::start(command(server.nameserver, "message timer list --watch 1s")).unwrap();
    watching.line(|line| line.find("0 delayed messages pending")).unwrap();
    run(server.nameserver, "pub t x -k reminder --delay 1h");
    watching.line(|line| line.find("reminder")).unwrap();
}

#[test]
fn a_watched_command_that_blocks_leaves_ctrl_c_to_the_system() {
    const SIGINT_BIT: u64 = 0b10;
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let list = format!("event bus list --proxy {}", server.proxy);
    cluster::until("the buses", || run(server.nameserver, &list).find("default")).unwrap();
    for _ in 0..8 {
        let watching =
            Process::start(command(server.nameserver, &format!("{list} --watch"))).unwrap();
        watching.line(|line| line.find("default")).unwrap();
        // The signal is not sent: a test that runs in the background inherits that it is ignored.
        let status = std::fs::read_to_string(format!("/proc/{}/status", watching.id())).unwrap();
        let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
        assert_eq!(u64::from_str_radix(caught.trim(), 16).unwrap() & SIGINT_BIT, 0);
    }
}

#[test]
fn a_bundle_of_nothing_is_a_failure() {
    let output = command("127.0.0.1:0", "cluster bundle").output().unwrap();
    assert_eq!(output.status.code(), Some(4));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no nameserver could be reached"));
    let bundle: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(bundle["cluster"]["error"].is_string());
}

#[test]
fn an_unknown_user_is_not_deleted() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    for line in ["user delete nobody -y", "user delete nobody --dry-run"] {
        let output = command(server.nameserver, line).output().unwrap();
        assert_eq!((output.status.code(), output.stdout.len()), (Some(3), 0), "{output:?}");
    }
}

#[test]
fn brokers_whose_users_differ_are_named() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let nameserver = server.nameserver.to_string();
    let ask = |line: &str| run(&nameserver, line);
    let warned = |line: &str| {
        String::from_utf8(command(&nameserver, line).output().unwrap().stderr).unwrap()
    };
    // A group with other cluster credentials does not share its users.
    let foreign =
        ("innerClientAuthenticationCredentials", r#"{"accessKey":"b","secretKey":"foreign"}"#);
    let (process, second) = cluster::broker(
        &data.path().join("b"),
        &nameserver,
        &[("brokerName", "broker-b"), foreign],
    )
    .unwrap();
    cluster::until("the new broker", || ask("cluster broker list").find("broker-b")).unwrap();
    ask(&format!("tools admin createUser -b {second} -u shop -p sesame"));
    assert!(ask("user list -o csv").contains("\nshop,false,true\n"));
    assert_eq!(warned("user list"), "the user `shop` is missing on broker-a\n");
    ask("user allow shop Topic:a");
    ask(&format!("tools admin createUser -b {} -u shop -p sesame", server.broker));
    assert_eq!(warned("user list"), "");
    assert_eq!(
        warned("user show shop"),
        "the user `shop` differs on broker-b; the output shows the version on broker-a\n"
    );
    assert_eq!(ask("user delete shop -y"), "deleted shop on 2 brokers\n");

    ask(&format!("tools admin createUser -b {} -u shop -p sesame", server.broker));
    drop(process);
    let output = command(&nameserver, "user delete shop -y").output().unwrap();
    assert!(!output.status.success(), "the absent group would never get this: {output:?}");
}

#[test]
fn a_group_without_a_master_misses_new_topics_but_no_change_of_users() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let nameserver = server.nameserver.to_string();
    let slave = [("brokerName", "broker-b"), ("brokerId", "1"), ("brokerRole", "SLAVE")];
    let _slave = cluster::broker(&data.path().join("b"), &nameserver, &slave).unwrap();
    cluster::until("the slave", || run(&nameserver, "cluster broker list").find("broker-b"))
        .unwrap();
    run(&nameserver, &format!("tools admin createUser -b {} -u shop -p sesame", server.broker));
    std::fs::write(data.path().join("topics.json"), r#"{"topics": [{"name": "t"}]}"#).unwrap();
    for line in ["apply -f topics.json", "user deny shop Topic:a", "user delete shop -y"] {
        let output = command(&nameserver, line).current_dir(data.path()).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success()
                && said.contains("broker-b is skipped") == line.starts_with("apply"),
            "{line}: {output:?}"
        );
    }
}
