//! A real broker whose closed log files move to a directory, as `broker.conf` says it with stock's keys.

mod clients;
mod writers;

use std::path::Path;
use std::time::Duration;

use integration_tests::ask::{self, status};
use integration_tests::cluster::{self, PATIENCE, Process, Standalone, wait_until};
use integration_tests::demo::Demo;
use integration_tests::scrape;
use integration_tests::wire::Wire;
use protocol::body::ConsumeStats;
use protocol::header::offset::{GetMaxOffset, GetMinOffset};
use protocol::header::pop::PopMessage;
use protocol::header::send::Send;
use protocol::header::stats::GetConsumeStats;
use protocol::json;
use protocol::record::Record;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::process::{Signal, kill_process};

const TOPIC: &str = "history";
const MESSAGES: i64 = 400;

/// A broker.conf with small log files that expire at once, and an archive that keeps them.
fn conf(data: &Path) -> String {
    let path = data.join("broker.conf");
    let text = format!(
        "brokerName=broker-a\nmappedFileSizeCommitLog=262144\nfileReservedTime=0\n\
         messageStorePlugIn=org.apache.rocketmq.tieredstore.TieredMessageStore\n\
         tieredBackendServiceProvider=org.apache.rocketmq.tieredstore.provider.PosixFileSegment\n\
         tieredStoreFilePath={}\ntieredStoreFileReservedTime=720\n",
        data.join("archive").display()
    );
    std::fs::write(&path, text).unwrap();
    path.display().to_string()
}

fn start(data: &Path) -> Standalone {
    start_with(data, &[("httpPort", "0")])
}

fn start_with(data: &Path, settings: &[(&str, &str)]) -> Standalone {
    let mut command = Standalone::command(&data.join("data"), settings);
    command.args(["--config", &conf(data)]);
    Standalone::ready(Process::start(command).unwrap()).unwrap()
}

fn body(number: i64) -> Vec<u8> {
    format!("{number} {}", "x".repeat(2000)).into_bytes()
}

fn send(wire: &mut Wire, numbers: std::ops::Range<i64>) {
    for number in numbers {
        assert_eq!(wire.call(ask::plain_send(TOPIC, 0, &body(number))).unwrap().code, 0);
    }
}

/// Asks for expired files to go until only the last ones are left.
fn wait_until_moved(server: &Standalone, wire: &mut Wire, log: &Path) {
    let started = clock::instant();
    while std::fs::read_dir(log).unwrap().count() > 2 {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        assert!(started.elapsed() < 4 * PATIENCE, "{}", server.process.said());
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Fills log files with another topic, until all that was sent before is in the archive alone.
fn move_everything(server: &Standalone, wire: &mut Wire, data: &Path) {
    wire.ask(&ask::topic("filler", 1)).unwrap();
    for _ in 0..8 {
        assert_eq!(wire.call(ask::plain_send("filler", 0, &[0; 100_000])).unwrap().code, 0);
    }
    wait_until_moved(server, wire, &data.join("data/store/commitlog"));
}

fn wait_for_uploads(wire: &mut Wire) {
    wait_until("uploads do not end", || status(wire, "tieredStoreWaitingFiles").unwrap() == 0);
}

/// Offsets and numbers of the messages from an offset on, as a 4.x consumer reads them.
fn pulled(wire: &mut Wire, from: i64) -> Vec<(i64, i64)> {
    let consumed = ("readers".to_owned(), TOPIC.to_owned(), 0);
    let mut found = Vec::new();
    let mut next = from;
    loop {
        let reply = wire.call(ask::request(&ask::pull(&consumed, next))).unwrap();
        let code = reply.code;
        if code == ReplyCode::PullNotFound.to_wire() {
            return found;
        }
        let again = ReplyCode::PullRetryImmediately.to_wire();
        assert!(code == ReplyCode::Success.to_wire() || code == again, "{code} at {next}");
        next = reply.fields.get("nextBeginOffset").unwrap().parse().unwrap();
        let mut rest = reply.body.as_ref();
        while !rest.is_empty() {
            let (record, size) = Record::decode(rest).unwrap();
            record.check_body().unwrap();
            let text = std::str::from_utf8(record.body).unwrap();
            found.push((record.queue_offset, text.split(' ').next().unwrap().parse().unwrap()));
            rest = &rest[size..];
        }
    }
}

/// After all messages were read once.
fn metrics_are_true(server: &Standalone) {
    let port = scrape::port(&server.process).unwrap();
    let started = clock::instant();
    let mut metrics = String::new();
    let mut moved = 0.0;
    let of_topic = |metrics: &str, name: &str| {
        scrape::value(metrics, &[name, r#"topic="history""#]).unwrap_or_default()
    };
    let mut behind = 0.0;
    // A log file may be on its way while they are read.
    while moved + behind != MESSAGES as f64 {
        assert!(started.elapsed() < PATIENCE, "{moved} were moved, {behind} not: {metrics}");
        metrics = scrape::get(port, "/metrics").unwrap();
        moved = of_topic(&metrics, "rocketmq_tiered_store_messages_dispatch_total{");
        behind = of_topic(&metrics, "rocketmq_tiered_store_dispatch_behind{");
    }
    let of_topic = |name| of_topic(&metrics, name);
    let read = of_topic("rocketmq_tiered_store_messages_out_total{");
    assert!((1.0..=moved).contains(&read), "{read} of {moved}");
    let reads = of_topic("rocketmq_tiered_store_api_latency_milliseconds_count{");
    assert!(reads >= 1.0);
    let sent = [
        "rocketmq_tiered_store_provider_upload_bytes_sum{",
        r#"operation="write",file_type="commit_log""#,
    ];
    assert!(scrape::value(&metrics, &sent).unwrap() > moved * 2000.0, "{metrics}");
    assert_eq!(scrape::value(&metrics, &["ferromq_tiered_store_failing{"]), Some(0.0));
}

/// How many messages a group has to consume, as boards show it and as tools do.
fn lags(server: &Standalone, wire: &mut Wire, group: &str) -> (Option<f64>, i64) {
    let metrics = scrape::get(scrape::port(&server.process).unwrap(), "/metrics").unwrap();
    let of_group = format!("consumer_group=\"{group}\"");
    let ask = GetConsumeStats { consumer_group: group.to_owned(), topic: None, topic_list: None };
    let stats: ConsumeStats = json::read(&wire.ask(&ask).unwrap().1).unwrap();
    let behind = stats.offset_table.values().map(|at| at.broker_offset - at.consumer_offset);
    (scrape::value(&metrics, &["rocketmq_consumer_lag_messages{", &of_group]), behind.sum())
}

#[test]
fn old_messages_are_read_from_the_archive_and_a_lost_disk_comes_back_from_it() {
    let data = tempfile::tempdir().unwrap();
    let store = data.path().join("data/store");
    let mut server = start(data.path());
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    for group in ["readers", "idle", "late"] {
        ask::make_group(&mut wire, group).unwrap();
    }
    wire.ask(&ask::topic("quiet", 1)).unwrap();
    assert_eq!(wire.call(ask::plain_send("quiet", 0, b"one")).unwrap().code, 0);
    wire.ask(&ask::update_offset(&("idle".to_owned(), "quiet".to_owned(), 0), 1)).unwrap();
    wire.ask(&ask::update_offset(&("late".to_owned(), TOPIC.to_owned(), 0), 100)).unwrap();
    send(&mut wire, 0..MESSAGES);
    wait_until_moved(&server, &mut wire, &store.join("commitlog"));
    wait_for_uploads(&mut wire);
    let all: Vec<_> = (0..MESSAGES).map(|number| (number, number)).collect();
    assert_eq!(pulled(&mut wire, 0), all);
    let min = GetMinOffset { topic: TOPIC.to_owned(), queue_id: 0 };
    assert_eq!(wire.ask(&min).unwrap().0.offset, 0);

    let new_group = ask::query_offset(&("new".to_owned(), TOPIC.to_owned(), 0));
    assert_eq!(wire.ask(&new_group).unwrap().0.offset, 0, "the queue is recent, wherever it is");
    metrics_are_true(&server);

    // It also starts like this.
    server.process.kill();
    server = start(data.path());
    wire = Wire::connect(server.broker).unwrap();
    assert_eq!(pulled(&mut wire, 0), all);
    let said = server.process.said();
    assert!(!said.contains("panicked") && !said.contains("no effect"), "{said}");
    server.process.kill();

    lose_the_disk_and_restore(data.path(), &[]);
    let server = start(data.path());
    let mut wire = Wire::connect(server.broker).unwrap();
    let found = pulled(&mut wire, 0);
    let kept = found.len() as i64;
    // Only the last log file was not in the archive.
    assert!(kept > MESSAGES - 120, "{kept}");
    assert_eq!(found, all[..found.len()]);
    // Queues go on further up, and nobody has to consume what lies between.
    assert_eq!(lags(&server, &mut wire, "idle"), (Some(0.0), 0));
    assert_eq!(lags(&server, &mut wire, "late"), (Some((kept - 100) as f64), kept - 100));
    send(&mut wire, 1000..1010);
    assert_eq!(lags(&server, &mut wire, "late").1, kept - 90);
    a_new_group_gets_the_first_message_of_a_new_topic(&mut wire);
    let max = GetMaxOffset { topic: TOPIC.to_owned(), queue_id: 0, committed: true };
    assert!(wire.ask(&max).unwrap().0.offset > 1 << 32, "no offset is given twice");
    let new: Vec<_> = pulled(&mut wire, MESSAGES).into_iter().map(|(_, number)| number).collect();
    assert_eq!(new, (1000..1010).collect::<Vec<_>>());
    drop(server);
    an_idle_group_has_no_lag_when_the_archive_expires(data.path());
}

/// Although it has a high offset after a restore.
fn a_new_group_gets_the_first_message_of_a_new_topic(wire: &mut Wire) {
    wire.ask(&ask::topic("young", 1)).unwrap();
    let offset = ask::send_one(wire, "young", 0).unwrap().queue_offset;
    assert!(offset > MESSAGES);
    let consumed = ("new".to_owned(), "young".to_owned(), 0);
    let start = wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset;
    let reply = wire.call(ask::request(&ask::pull(&consumed, start))).unwrap();
    assert_eq!(reply.code, ReplyCode::PullRetryImmediately.to_wire());
    assert_eq!(reply.fields.get("nextBeginOffset").unwrap(), offset.to_string());
}

fn lose_the_disk_and_restore(data: &Path, settings: &[(&str, &str)]) {
    let store = data.join("data/store");
    std::fs::remove_dir_all(&store).unwrap();
    let mut command = cluster::ferromq();
    command.args(["server", "store", "restore", "--config", &conf(data), "--set"]);
    command.arg(format!("storePathRootDir={}", store.display()));
    command
        .args(settings.iter().flat_map(|(key, value)| ["--set".into(), format!("{key}={value}")]));
    let done = command.output().unwrap();
    let told = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{told} {}", String::from_utf8_lossy(&done.stderr));
    println!("{told}");
}

fn an_idle_group_has_no_lag_when_the_archive_expires(data: &Path) {
    // By default, the check that follows the one at the start is an hour later.
    let interval = ("tieredStoreDeleteFileInterval", "100");
    let server =
        start_with(data, &[("httpPort", "0"), ("tieredStoreFileReservedTime", "0"), interval]);
    let mut wire = Wire::connect(server.broker).unwrap();
    let min = GetMinOffset { topic: "quiet".to_owned(), queue_id: 0 };
    assert_eq!(ask::status_text(&mut wire, "expirySuspended").unwrap(), "true");
    wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
    assert_eq!(wire.ask(&min).unwrap().0.offset, 0);

    wire.ask_plain(RequestCode::UpdateBrokerConfig, b"expirySuspended=false".to_vec()).unwrap();
    wait_until("the message has not expired", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        wire.ask(&min).unwrap().0.offset > 0
    });
    assert_eq!(lags(&server, &mut wire, "idle"), (Some(0.0), 0));
    let words = ["had not consumed", "idle", "quiet"];
    server.process.line(|line| words.iter().all(|word| line.contains(word)).then_some(())).unwrap();
}

fn kills() -> i64 {
    std::env::var("FERROMQ_KILLS").map_or(3, |kills| kills.parse().unwrap())
}

#[test]
fn a_broker_that_is_killed_while_it_uploads_loses_nothing() {
    let data = tempfile::tempdir().unwrap();
    // Slowly, so that the kill finds an upload on its way.
    let settings = [("flushDiskType", "ASYNC_FLUSH"), ("tieredStoreMaxBytesPerSecond", "2000000")];
    for round in 0..kills() {
        let mut server = start_with(data.path(), &settings);
        let mut wire = Wire::connect(server.broker).unwrap();
        wire.ask(&ask::topic(TOPIC, 1)).unwrap();
        send(&mut wire, round * 150..(round + 1) * 150);
        std::thread::sleep(Duration::from_millis(round.unsigned_abs() * 577 % 1300));
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        server.process.kill();
    }
    let server = start(data.path());
    let mut wire = Wire::connect(server.broker).unwrap();
    wait_until_moved(&server, &mut wire, &data.path().join("data/store/commitlog"));
    assert!(pulled(&mut wire, 0).into_iter().eq((0..kills() * 150).map(|it| (it, it))));
}

#[test]
fn each_new_master_goes_on_where_the_last_one_stopped() {
    let archive = tempfile::tempdir().unwrap();
    let demo = Demo::start(&[
        ("tieredStoreFilePath", archive.path().to_str().unwrap()),
        ("tieredStoreMaxBytesPerSecond", "1000000"),
        ("mappedFileSizeCommitLog", "262144"),
        ("fileReservedTime", "0"),
    ])
    .unwrap();
    let connect = || {
        let is_served = |mut wire: Wire| wire.ask(&ask::topic(TOPIC, 1)).is_ok();
        wait_until("no master serves", || demo.connect().is_ok_and(is_served));
        demo.connect().unwrap()
    };
    // Where the local log of each broker begins, after a round of deleting.
    let clean = || {
        (0..3)
            .map(|at| {
                let mut wire = Wire::connect(demo.broker(at)).ok()?;
                wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).ok()?;
                status(&mut wire, "commitLogMinOffset").ok().map(u64::cast_signed)
            })
            .min()
            .flatten()
    };
    let mut master = demo.master().unwrap();
    for round in 0..kills() {
        send(&mut connect(), round * MESSAGES..(round + 1) * MESSAGES);
        std::thread::sleep(Duration::from_millis(round.unsigned_abs() * 577 % 1300));
        clean();
        kill_process(master.pid, Signal::KILL).unwrap();
        master = demo.master_but(&master.name).unwrap();
    }
    let sent = kills() * MESSAGES;
    wait_until("a broker keeps old log files", || clean() > Some((sent - 150) * 2000));
    assert!(pulled(&mut connect(), 0).into_iter().eq((0..sent).map(|it| (it, it))));
    clients::remoting_client_gets(demo.nameserver, &mut connect(), sent);
}

/// What one of our commands prints.
fn run(server: &Standalone, line: &str) -> String {
    let mut command = cluster::ferromq();
    command.args(line.split(' ')).args(["-n", &server.nameserver.to_string()]);
    let done = command.output().unwrap();
    assert!(done.status.success(), "{line}: {done:?}");
    String::from_utf8(done.stdout).unwrap()
}

#[test]
fn mqadmin_says_the_same_of_old_messages_as_of_local_ones() {
    const UNIQUE: &str = "7F0000010001000000000000000000AB";
    let data = tempfile::tempdir().unwrap();
    let server = start(data.path());
    let mut wire = Wire::connect(server.broker).unwrap();
    run(&server, "tools admin updateTopic -c DefaultCluster -t history -r 1 -w 1");
    ask::make_group(&mut wire, "late").unwrap();
    send(&mut wire, 0..20);
    let time_ms = clock::now_ms() + 1;
    wait_until("the clock stands still", || clock::now_ms() > time_ms);
    let properties = format!("KEYS\u{1}order-7\u{2}UNIQ_KEY\u{1}{UNIQUE}\u{2}");
    let header = Send { properties: Some(&properties), ..Send::plain("tests", TOPIC, 0) };
    let request = ask::send(RequestCode::SendMessageV2, &header, b"wanted".to_vec());
    let id = wire.call(request).unwrap().fields.get("msgId").unwrap().to_owned();
    wire.ask(&ask::update_offset(&("late".to_owned(), TOPIC.to_owned(), 0), 21)).unwrap();
    let lines = [
        format!("resetOffsetByTime -g late -t history -s {time_ms}"),
        "topicStatus -t history".to_owned(),
        "consumerProgress -g late -t history".to_owned(),
        format!("queryMsgById -t history -i {id}"),
        "queryMsgByKey -t history -k order-7".to_owned(),
        format!("queryMsgByUniqueKey -t history -i {UNIQUE}"),
    ];
    let answers = || lines.each_ref().map(|line| run(&server, &format!("tools admin {line}")));
    // The first reset changes what a second one shows.
    answers();
    let local = answers();
    assert!(local[3..].iter().all(|answer| answer.contains(UNIQUE)), "{local:#?}");
    move_everything(&server, &mut wire, data.path());
    assert_eq!(answers(), local);
}

/// Each call takes the archive away, or brings it back.
fn exchange_of_the_archive(data: &Path) -> impl Fn() {
    let [archive, away] = ["archive", "away"].map(|it| data.join(it));
    std::fs::write(&away, "no directory").unwrap();
    move || renameat_with(CWD, &archive, CWD, &away, RenameFlags::EXCHANGE).unwrap()
}

#[test]
fn while_the_archive_is_away_sends_succeed_and_old_reads_keep_their_offset() {
    let data = tempfile::tempdir().unwrap();
    let log = data.path().join("data/store/commitlog");
    let server = start(data.path());
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    send(&mut wire, 0..MESSAGES);
    wait_until_moved(&server, &mut wire, &log);
    let exchange = exchange_of_the_archive(data.path());
    exchange();
    send(&mut wire, MESSAGES..2 * MESSAGES);
    let port = scrape::port(&server.process).unwrap();
    wait_until("the metric does not tell", || {
        let metrics = scrape::get(port, "/metrics").unwrap();
        scrape::value(&metrics, &["ferromq_tiered_store_failing{"]) == Some(1.0)
    });
    assert_eq!(wire.call(ask::plain_send("fresh", 0, b"one")).unwrap().code, 0);
    let behind = ["rocketmq_tiered_store_dispatch_behind{", r#"topic="fresh""#];
    wait_until("a queue that was never uploaded is not behind", || {
        scrape::value(&scrape::get(port, "/metrics").unwrap(), &behind) == Some(1.0)
    });
    let end = 2 * MESSAGES + std::env::var("FERROMQ_SECONDS").map_or(1, |it| it.parse().unwrap());
    for number in 2 * MESSAGES..end {
        send(&mut wire, number..number + 1);
        let pull = ask::pull(&("readers".to_owned(), TOPIC.to_owned(), 0), 0);
        let refusal = wire.ask(&pull).unwrap_err().to_string();
        assert!(refusal.contains("object store"), "{refusal}");
        std::thread::sleep(Duration::from_secs(1));
    }
    exchange();
    wait_until_moved(&server, &mut wire, &log);
    assert!(pulled(&mut wire, 0).into_iter().eq((0..end).map(|it| (it, it))));
    let said = server.process.said();
    for warning in ["cannot be moved", "old messages cannot be read"] {
        assert_eq!(said.matches(warning).count(), 1, "{said}");
    }
}

/// A store and its archive as an earlier release wrote them.
fn recorded(format: u32) -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    let recorded = format!("{}/golden/format-{format}.tar.gz", env!("CARGO_MANIFEST_DIR"));
    let mut tar = std::process::Command::new("tar");
    assert!(tar.args(["-xzf", &recorded]).current_dir(&data).status().unwrap().success());
    assert!(!data.path().join("data/store/commitlog/00000000000000000000").exists());
    data
}

#[test]
fn a_store_and_objects_of_format_1_open_whole() {
    let data = recorded(1);
    // The recorded messages must never expire.
    let server = start_with(data.path(), &[("tieredStoreDeleteFileEnable", "false")]);
    let mut wire = Wire::connect(server.broker).unwrap();
    send(&mut wire, MESSAGES..2 * MESSAGES);
    wait_until_moved(&server, &mut wire, &data.path().join("data/store/commitlog"));
    let all: Vec<_> = (0..2 * MESSAGES).map(|number| (number, number)).collect();
    assert_eq!(pulled(&mut wire, 0), all);
}

/// Its first object was written anew without an expired and a deleted topic, and there is a list of ends.
#[test]
fn a_store_and_objects_of_format_2_open_whole_and_can_be_restored() {
    for (is_restored, kept) in [(false, MESSAGES), (true, 377)] {
        let data = recorded(2);
        if is_restored {
            lose_the_disk_and_restore(data.path(), &[]);
        }
        let settings = [("tieredStoreDeleteFileEnable", "false"), ("enableLmq", "true")];
        let server = start_with(data.path(), &settings);
        let mut wire = Wire::connect(server.broker).unwrap();
        assert!(pulled(&mut wire, 0).into_iter().eq((0..kept).map(|it| (it, it))));
        let consumed = |topic: &str| ("readers".to_owned(), topic.to_owned(), 0);
        let committed = wire.ask(&ask::query_offset(&consumed(TOPIC))).unwrap().0;
        assert_eq!(committed.offset, 7);
        let (_, light) = wire.ask(&ask::pull(&consumed("%LMQ%light"), 1)).unwrap();
        assert_eq!(Record::decode(&light).unwrap().0.body, body(100));
        let found = run(&server, "tools admin queryMsgByKey -t history -k key-3");
        assert_eq!(found.lines().count(), 2, "{found}");
    }
}

#[test]
fn a_start_without_the_keys_of_tiered_storage_says_what_is_missing() {
    let data = recorded(1);
    let command = Standalone::command(&data.path().join("data"), &[]);
    let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
    wait_until("there is no warning", || server.process.said().contains("had tiered storage"));
}

#[test]
fn sends_that_come_together_may_be_more_than_a_log_file_takes() {
    let data = tempfile::tempdir().unwrap();
    let server = start(data.path());
    let mut wire = Wire::connect(server.broker).unwrap();
    for number in 0..5 * MESSAGES {
        wire.push(ask::plain_send(TOPIC, 0, &body(number)));
    }
    wire.flush().unwrap();
    for _ in 0..5 * MESSAGES {
        let reply = wire.receive().unwrap();
        assert_eq!(reply.code, 0, "{reply:?}");
    }
}

#[test]
fn each_popped_message_counts_once_as_read_from_the_archive() {
    let data = tempfile::tempdir().unwrap();
    let server = start(data.path());
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    send(&mut wire, 0..MESSAGES);
    wait_until_moved(&server, &mut wire, &data.path().join("data/store/commitlog"));
    let plain = PopMessage::plain("poppers", TOPIC);
    let pop = PopMessage { max_msg_nums: 10, init_mode: 0, invisible_time: 3_600_000, ..plain };
    for _ in 0..10 {
        wire.ask(&pop).unwrap();
    }
    assert_eq!(status(&mut wire, "tieredStoreMessagesOut").unwrap(), 100);
    let metrics = scrape::get(scrape::port(&server.process).unwrap(), "/metrics").unwrap();
    assert_eq!(
        scrape::value(&metrics, &["rocketmq_tiered_store_messages_out_total{"]),
        Some(100.0)
    );
}

#[test]
fn pulls_and_pops_get_each_message_once_and_in_order_while_files_move() {
    let data = tempfile::tempdir().unwrap();
    let settings = [("flushDiskType", "ASYNC_FLUSH"), ("tieredStoreMaxBytesPerSecond", "1000000")];
    let server = start_with(data.path(), &settings);
    let mut wire = Wire::connect(server.broker).unwrap();
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    send(&mut wire, 0..2 * MESSAGES);
    let mut admin = Wire::connect(server.broker).unwrap();
    // The pops write new log files, perhaps faster than these are uploaded, so only the present files count.
    let log = std::fs::read_dir(data.path().join("data/store/commitlog")).unwrap();
    let files: Vec<_> = log.map(|entry| entry.unwrap().path()).collect();
    std::thread::scope(|scope| {
        let mover = scope.spawn(|| {
            wait_until("log files stay", || {
                admin.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
                files.iter().filter(|file| file.exists()).count() <= 2
            });
        });
        for round in 0.. {
            let is_last = mover.is_finished();
            assert!(pulled(&mut wire, 0).into_iter().eq((0..2 * MESSAGES).map(|it| (it, it))));
            let plain = PopMessage::plain(format!("poppers-{round}"), TOPIC);
            let pop =
                PopMessage { max_msg_nums: 32, init_mode: 0, invisible_time: 3_600_000, ..plain };
            let mut next = 0;
            while next < 2 * MESSAGES {
                let records = wire.ask(&pop).unwrap().1;
                let mut rest = &records[..];
                while let Ok((record, size)) = Record::decode(rest) {
                    assert_eq!(record.body, body(next));
                    (rest, next) = (&rest[size..], next + 1);
                }
            }
            if is_last {
                break;
            }
        }
    });
}

/// `cloneGroupOffset` copies the offset that is reported, and the clone would pass over the keys before it.
#[test]
fn a_group_is_still_before_the_keys_of_a_compacted_topic_when_their_records_have_expired() {
    let data = tempfile::tempdir().unwrap();
    let expiry = [("tieredStoreFileReservedTime", "0"), ("tieredStoreDeleteFileInterval", "100")];
    let server = start_with(data.path(), &[&expiry[..], &[("httpPort", "0")]].concat());
    let mut wire = Wire::connect(server.broker).unwrap();
    let mut prices = ask::topic("prices", 1);
    prices.attributes = Some("+cleanup.policy=COMPACTION".to_owned());
    for topic in [prices, ask::topic(TOPIC, 1)] {
        wire.ask(&topic).unwrap();
    }
    ask::make_group(&mut wire, "late").unwrap();
    let consumed = ("late".to_owned(), "prices".to_owned(), 0);
    wire.ask(&ask::update_offset(&consumed, 0)).unwrap();
    let header =
        Send { properties: Some("KEYS\u{1}tea\u{2}"), ..Send::plain("tests", "prices", 0) };
    let request = ask::send(RequestCode::SendMessageV2, &header, b"3".to_vec());
    assert_eq!(wire.call(request).unwrap().code, 0);
    send(&mut wire, 0..MESSAGES);
    let min = GetMinOffset { topic: TOPIC.to_owned(), queue_id: 0 };
    wait_until("the first log file has not expired", || {
        wire.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new()).unwrap();
        wire.ask(&min).unwrap().0.offset > 0
    });
    assert_eq!(lags(&server, &mut wire, "late").1, 1);
    let (_, records) = wire.ask(&ask::pull(&consumed, 0)).unwrap();
    assert_eq!(Record::decode(&records).unwrap().0.body, b"3");
}
