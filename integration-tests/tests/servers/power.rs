//! A confirmed send survives a power cut with default settings, and an administrative change even with `ASYNC_FLUSH`.
//! Needs root.

mod retention;
mod sends;

use std::io::Write as _;
use std::process::Stdio;

use anyhow::{Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::{self, Standalone, until_ok};
use integration_tests::image::{self, FileSystem, Image, Isolation, Scratch, freeze};
use integration_tests::wire::Wire;
use protocol::header::route::GetKvConfig;
use protocol::request::RequestCode;

/// A command line, its standard input, and a text that the change adds to the state (`+`) or removes from it (`-`).
const CHANGES: &[(&str, &str, &str)] = &[
    ("topic create orders", "", "+name: orders\n"),
    ("topic update orders --queues 11", "", "+queues: 11"),
    ("group create billing", "", "+name: billing\n"),
    ("group update billing --retries 77", "", "+retries: 77"),
    ("apply -f -", "topics: [{name: applied}]", "+name: applied\n"),
    ("apply -f -", "groups: [{name: imported}]", "+name: imported\n"),
    ("user create ann", "sesame", "+name: ann\n"),
    ("user allow ann Topic:orders", "", "+Topic:orders"),
    ("user delete ann --yes", "", "-name: ann\n"),
    (
        "tools admin setConsumeMode -c DefaultCluster -t orders -g billing -m POP -q 2",
        "",
        "+\"POP\"",
    ),
    ("group reset billing --topic log --to end --yes", "", "+billing is at 3"),
    ("tools admin cloneGroupOffset -s billing -d imported -t log", "", "+imported is at 3"),
    ("group reset billing --topic log --to start --yes", "", "-billing is at 3"),
    ("group delete billing --yes", "", "-name: billing\n"),
    ("topic delete orders --yes", "", "-name: orders\n"),
    (
        "tools admin updateBrokerConfig -c DefaultCluster -k fileReservedTime -v 77",
        "",
        "+fileReservedTime=77",
    ),
    (
        "tools admin updateNamesrvConfig -k orderMessageEnable -v true",
        "",
        "+orderMessageEnable=true",
    ),
    ("tools admin updateKvConfig -s space -k key -v blue", "", "+key is blue"),
    ("tools admin deleteKvConfig -s space -k key", "", "-key is blue"),
    ("event bus create shop --topic sales", "", "+name: shop\n"),
    ("rule create paid --bus shop", "", "+name: paid\n"),
    ("rule delete paid --bus shop --yes", "", "-name: paid\n"),
    ("connector connection create crm", r#"{"type": "bearer", "token": "secret"}"#, "+crm"),
    ("schema create order.created --file -", r#"{"type": "object"}"#, "+order.created"),
];

#[test]
#[ignore = "needs root and loop devices"]
fn administrative_changes_survive_a_power_cut() {
    let Some(scratch) = isolated("administrative_changes_survive_a_power_cut") else { return };
    let disk = Image::create(&scratch, "disk", FileSystem::Ext4).unwrap();
    let mut server = start(&disk);
    let mut wire = Wire::connect(server.broker).unwrap();
    (0..3).for_each(|_| drop(ask::send_one(&mut wire, "log", 0).unwrap()));
    run(&server, "topic create flushed", "").unwrap();
    ask::send_one(&mut wire, "log", 0).unwrap();
    server = cut_power(server, &disk);
    let kept = Wire::connect(server.broker).unwrap().bodies("log", 0).len();
    assert_eq!(kept, 3, "an ordinary send is not flushed, and the cut takes it");

    let mut before = state(&server);
    for (line, input, effect) in CHANGES {
        let text = &effect[1..];
        let is_added = effect.starts_with('+');
        assert_ne!(before.contains(text), is_added, "`{line}` has nothing to change:\n{before}");
        run(&server, line, input).unwrap();
        server = cut_power(server, &disk);
        before = state(&server);
        assert_eq!(before.contains(text), is_added, "`{line}` was lost:\n{before}");
    }
}

/// Returns the folder for images inside the private namespaces. Outside, it runs the named test in them.
fn isolated(test: &str) -> Option<Scratch> {
    match image::isolate().unwrap() {
        Isolation::Inside(scratch) => Some(scratch),
        Isolation::Outside(mut again) => {
            assert!(again.args([test, "--ignored", "--nocapture"]).status().unwrap().success());
            None
        }
        Isolation::Unavailable(reason) => panic!("{reason}"),
    }
}

fn start(disk: &Image) -> Standalone {
    // The periodic flush must not hide a missing one.
    let settings = [
        ("flushDiskType", "ASYNC_FLUSH"),
        ("flushIntervalCommitLog", "600000"),
        ("mappedFileSizeCommitLog", "1048576"),
    ];
    Standalone::start(&disk.path().join("data"), &settings).unwrap()
}

fn cut_power(mut server: Standalone, disk: &Image) -> Standalone {
    freeze(&[&server.process]).unwrap();
    disk.cut_power().unwrap();
    server.process.kill();
    disk.remount().unwrap();
    start(disk)
}

/// Runs a command against the server and returns its output.
fn run(server: &Standalone, line: &str, input: &str) -> Result<String> {
    let mut command = cluster::ferromq();
    command.args(line.split(' ')).env("NAMESRV_ADDR", server.nameserver.to_string());
    if ["event", "rule", "connector", "schema", "export"].iter().any(|it| line.starts_with(it)) {
        command.args(["--proxy", &server.proxy.to_string()]);
    }
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    child.stdin.take().unwrap().write_all(input.as_bytes())?;
    let output = child.wait_with_output()?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?)
}

/// Everything that [`CHANGES`] touches, as text.
fn state(server: &Standalone) -> String {
    let read = || {
        let mut text = String::new();
        for line in ["export", "connector connection list", "schema list"] {
            text += &run(server, line, "")?;
        }
        let mut broker = Wire::connect(server.broker)?;
        let mut names = Wire::connect(server.nameserver)?;
        for code in [RequestCode::GetAllMessageRequestMode, RequestCode::GetBrokerConfig] {
            text += &String::from_utf8(broker.ask_plain(code, Vec::new())?)?;
        }
        text += &String::from_utf8(names.ask_plain(RequestCode::GetNamesrvConfig, Vec::new())?)?;
        for group in ["billing", "imported"] {
            let query = ask::query_offset(&(group.to_owned(), "log".to_owned(), 0));
            text.extend(broker.ask(&query).map(|(it, _)| format!("{group} is at {}\n", it.offset)));
        }
        let query = GetKvConfig { namespace: "space".to_owned(), key: "key".to_owned() };
        let value = names.ask(&query).ok().and_then(|(it, _)| it.value);
        text.extend(value.map(|value| format!("key is {value}\n")));
        Ok(text)
    };
    until_ok("the state of the server", read).unwrap()
}
