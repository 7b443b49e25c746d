//! The conditional group append against a real broker, in this process and over the network.

use std::sync::Arc;
use std::time::Duration;

use backend::append::CopyEntry;
use backend::append::{AppendError, Condition, GROUP_BYTES_MAX, GROUP_MESSAGES_MAX, GroupEntry};
use backend::cluster::Cluster;
use backend::{Backend, Entry, Failed, PullResult, SendRequest};
use protocol::header::pull::PullMessage;
use protocol::header::topic::CreateTopic;
use protocol::properties;
use protocol::record::{Record, sys_flag};
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::process::Shutdown;

const BROKER: &str = "broker-a";
const KEY: &[u8] = b"KEYS\x01k\x02";
const PATIENCE: Duration = Duration::from_secs(60);

/// A broker with the topics `out`, `closed` (read-only) and `state` (compacted).
struct Server {
    local: Arc<Backend>,
    cluster: Arc<Backend>,
    broker: broker::process::Running,
    shutdown: Shutdown,
    _folder: tempfile::TempDir,
}

impl Server {
    async fn start(more: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let shutdown = Shutdown::new();
        let config = nameserver::config::Config::new(&folder.path().join("nameserver"));
        let starting = nameserver::start(config, ([127, 0, 0, 1], 0).into(), shutdown.clone());
        let nameserver = starting.await.unwrap().address.to_string();
        let root = folder.path().join("store").display().to_string();
        let settings = [
            ("storePathRootDir", root.as_str()),
            ("listenPort", "0"),
            ("brokerIP1", "127.0.0.1"),
            ("brokerName", BROKER),
            ("namesrvAddr", &nameserver),
            ("mappedFileSizeCommitLog", "33554432"),
        ];
        let settings = settings.iter().chain(more).map(|it| (it.0.to_owned(), it.1.to_owned()));
        let config = broker::config::Config::new(settings).unwrap();
        let broker = Box::pin(broker::process::start(config, shutdown.clone())).await.unwrap();
        let local = proxy::local::backend(broker.broker.clone(), shutdown.clone()).0;
        let cluster = Cluster::new(vec![nameserver], shutdown.clone(), |_, _| ());
        let cluster = Backend::Cluster(Arc::new(cluster));
        let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
        for topic in [
            CreateTopic::plain("out", 2),
            CreateTopic { perm: protocol::perm::READ, ..CreateTopic::plain("closed", 1) },
            CreateTopic { attributes, ..CreateTopic::plain("state", 1) },
        ] {
            // A master that lacks its slave creates the topic, but does not report success.
            wait_until(async || {
                let _ = local.ask(BROKER, &topic, Vec::new()).await;
                local.topic(&topic.topic).await.unwrap().is_some()
            })
            .await;
        }
        wait_until(async || cluster.address(BROKER).await.is_ok()).await;
        Self { local: local.into(), cluster: cluster.into(), broker, shutdown, _folder: folder }
    }

    async fn records(&self, topic: &str, queue_id: i32) -> Vec<u8> {
        let pull = PullMessage::everything("readers", topic, queue_id, 0, 1000);
        match self.local.pull(BROKER, &pull, Duration::ZERO).await.unwrap() {
            PullResult::Found { records, .. } => records.to_vec(),
            _ => Vec::new(),
        }
    }

    async fn bodies(&self, topic: &str, queue_id: i32) -> Vec<String> {
        let records = self.records(topic, queue_id).await;
        decode(&records).iter().map(|it| String::from_utf8(it.body.to_vec()).unwrap()).collect()
    }

    async fn stop(self) {
        self.shutdown.cancel();
        drop((self.local, self.cluster));
        self.broker.finished().await.unwrap();
    }
}

async fn wait_until(is_done: impl AsyncFn() -> bool) {
    let started = clock::instant();
    while !is_done().await {
        assert!(started.elapsed() < PATIENCE);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

fn decode(mut bytes: &[u8]) -> Vec<Record<'_>> {
    let next = || Record::decode(bytes).inspect(|(_, size)| bytes = &bytes[*size..]).ok();
    std::iter::from_fn(next).map(|(record, _)| record).collect()
}

fn expecting(expected: Option<i64>) -> Option<Condition<'static>> {
    Some(Condition { topic: "state", key: "k", expected })
}

fn out(queue_id: i32, body: &[u8]) -> GroupEntry<'_> {
    GroupEntry::plain("out", queue_id, body, b"")
}

fn state(body: &[u8]) -> GroupEntry<'_> {
    GroupEntry::plain("state", -1, body, KEY)
}

async fn value(backend: &Backend, key: &str) -> Option<(i64, String)> {
    let value = backend.read_key(BROKER, "state", key).await.unwrap()?;
    Some((value.offset, String::from_utf8(value.body.to_vec()).unwrap()))
}

#[tokio::test]
async fn a_group_is_stored_only_if_its_key_is_as_expected() {
    let server = Server::start(&[]).await;
    let local = &*server.local;
    let cluster = &*server.cluster;
    let other = |body| GroupEntry { properties: b"KEYS\x01other\x02", ..state(body) };
    assert_eq!(value(cluster, "k").await, None);
    let first = [out(1, b"a"), state(b"0"), other(b"x"), state(b"1"), out(0, b"b"), out(1, b"c")];
    let appended = local.append_group(BROKER, expecting(None), &first).await.unwrap();
    let places: Vec<_> =
        appended.messages.iter().map(|it| (it.queue_id, it.queue_offset)).collect();
    assert_eq!(places, [(1, 0), (0, 0), (0, 1), (0, 2), (0, 0), (1, 1)]);
    assert_eq!((appended.code, appended.key_offset), (0, Some(2)));
    for (backend, expected) in [(local, None), (cluster, Some(0)), (cluster, Some(1))] {
        let refused = backend.append_group(BROKER, expecting(expected), &first).await;
        assert!(matches!(refused, Err(AppendError::Conflict(_))), "{refused:?}");
        assert_eq!(value(backend, "k").await, Some((2, "1".to_owned())));
    }
    let later = GroupEntry { properties: b"TIMER_DELAY_MS\x0150\x02", ..out(0, b"later") };
    let second = [other(b""), later, state(b"2")];
    let appended = cluster.append_group(BROKER, expecting(Some(2)), &second).await.unwrap();
    assert_eq!((appended.messages[1].queue_offset, appended.key_offset), (-1, Some(4)));
    assert_eq!(value(local, "other").await, None);
    wait_until(async || server.bodies("out", 0).await == ["b", "later"]).await;
    let unconditional = cluster.append_group(BROKER, None, &[out(1, b"d")]).await.unwrap();
    assert_eq!(unconditional.key_offset, None);
    assert_eq!(server.bodies("out", 1).await, ["a", "c", "d"]);
    assert_eq!(server.bodies("state", 0).await, ["", "2"]);
    server.stop().await;
}

#[tokio::test]
async fn one_invalid_message_refuses_the_whole_group() {
    use ReplyCode::{InvalidParameter, MessageIllegal, NoPermission, TopicNotExist};
    let server = Server::start(&[("maxMessageSize", "1000")]).await;
    let good = out(0, b"x");
    let with = |properties| GroupEntry { properties, ..good };
    let with_key = |properties| GroupEntry { properties, ..state(b"x") };
    for (bad, expected) in [
        (GroupEntry { topic: "missing", ..good }, TopicNotExist),
        (GroupEntry { topic: "closed", ..good }, NoPermission),
        (GroupEntry { topic: "SCHEDULE_TOPIC_XXXX", ..good }, NoPermission),
        (GroupEntry { topic: "%RETRY%g", ..good }, MessageIllegal),
        (GroupEntry { sys_flag: sys_flag::TRANSACTION_ROLLBACK, ..good }, MessageIllegal),
        (GroupEntry { sys_flag: sys_flag::INNER_BATCH, ..good }, MessageIllegal),
        (out(2, b"x"), InvalidParameter),
        (out(0, b""), MessageIllegal),
        (out(0, &[0; 1001]), MessageIllegal),
        (with(b"TRAN_MSG\x01true\x02"), MessageIllegal),
        (with(b"TIMER_DELAY_MS\x01soon\x02"), MessageIllegal),
        (with(b"A\x01\xff\x02"), MessageIllegal),
        (with_key(b""), MessageIllegal),
        (with_key(b"KEYS\x01k\x02DELAY\x011\x02"), MessageIllegal),
        (with_key(b"KEYS\x01j\x02EXPECTED_KEY_OFFSET\x017\x02"), MessageIllegal),
    ] {
        let messages = [good, state(b"1"), bad];
        let refused = server.local.append_group(BROKER, expecting(None), &messages).await;
        let (code, remark) = match refused {
            Err(AppendError::Invalid {
                index: 2,
                refusal: Failed::Refused { code, remark },
                ..
            }) => (code, remark),
            Err(AppendError::Failed(Failed::Refused { code, remark }))
                if expected != MessageIllegal =>
            {
                (code, remark)
            }
            refused => panic!("{bad:?}: {refused:?}"),
        };
        assert_eq!(code, expected.to_wire(), "{bad:?}: {remark}");
        assert!(remark.starts_with("message 2 of the group: "), "{remark}");
    }
    let plain = Some(Condition { topic: "out", key: "k", expected: None });
    for (condition, messages, remark) in [
        (expecting(None), &[good][..], "must contain a message for the topic and key"),
        (expecting(Some(-1)), &[state(b"1")], "must not be negative"),
        (plain, &[with(KEY)], "is not compacted"),
        (None, &[], "the group is empty"),
    ] {
        let refused = server.cluster.append_group(BROKER, condition, messages).await.unwrap_err();
        assert!(matches!(refused, AppendError::Failed(_)), "{refused:?}");
        assert!(refused.to_string().contains(remark), "{refused}");
    }
    assert_eq!((server.bodies("out", 0).await.len(), value(&server.local, "k").await), (0, None));
    server.stop().await;
}

#[tokio::test]
async fn a_group_at_both_limits_is_stored() {
    let server = Server::start(&[]).await;
    let mut messages = vec![out(0, &[7; 100]); GROUP_MESSAGES_MAX - 1];
    let used: usize = messages.iter().map(GroupEntry::encoded_bytes).sum();
    let rest = vec![7; GROUP_BYTES_MAX - used - state(b"").encoded_bytes()];
    messages.push(state(&rest));
    // A slow machine may not respond within the timeout of the call, so the key shows the outcome.
    let appended = server.cluster.append_group(BROKER, expecting(None), &messages).await;
    assert!(matches!(appended, Ok(_) | Err(AppendError::Unknown(_))), "{appended:?}");
    let read = async || server.local.read_key(BROKER, "state", "k").await;
    wait_until(async || read().await.is_ok_and(|value| value.is_some())).await;
    let store = &server.broker.broker.store;
    assert_eq!(store.max_offset(store.queue("out", 0).unwrap()), GROUP_MESSAGES_MAX as i64 - 1);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn competing_writers_store_each_step_once() {
    const STEPS: usize = 100;
    let server = Server::start(&[]).await;
    let write = async |backend: Arc<Backend>| {
        loop {
            let known = value(&backend, "k").await;
            let step = known.as_ref().map_or(0, |(_, last)| last.parse::<usize>().unwrap() + 1);
            if step == STEPS {
                return;
            }
            let step = step.to_string();
            let condition = expecting(known.map(|(offset, _)| offset));
            let messages = [out(0, step.as_bytes()), state(step.as_bytes())];
            let appended = backend.append_group(BROKER, condition, &messages).await;
            assert!(matches!(appended, Ok(_) | Err(AppendError::Conflict(_))), "{appended:?}");
        }
    };
    let writers = [&server.local, &server.cluster, &server.local];
    for writer in writers.map(|backend| tokio::spawn(write(backend.clone()))) {
        writer.await.unwrap();
    }
    let expected: Vec<_> = (0..STEPS).map(|step| step.to_string()).collect();
    assert_eq!(server.bodies("out", 0).await, expected);
    server.stop().await;
}

#[tokio::test]
async fn the_response_waits_for_replicas_and_the_condition_does_not() {
    let settings = [("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2"), ("slaveTimeout", "50")];
    let server = Server::start(&settings).await;
    let late = ReplyCode::FlushSlaveTimeout.to_wire();
    for (expected, body) in [(None, b"1"), (Some(0), b"2")] {
        let messages = [out(0, body), state(body)];
        let appended = server.local.append_group(BROKER, expecting(expected), &messages).await;
        assert_eq!(appended.unwrap().code, late);
    }
    let read = server.cluster.read_key(BROKER, "state", "k").await;
    assert!(matches!(read, Err(AppendError::Failed(Failed::Refused { code, .. })) if code == late));
    server.stop().await;
}

#[tokio::test]
async fn a_batch_send_is_a_group_and_a_single_send_is_not() {
    let server = Server::start(&[]).await;
    let entry = Entry { body: "x".into(), properties: Vec::new(), reconsume_times: 0 };
    for count in [1, 3] {
        let messages = &vec![entry.clone(); count];
        let send = SendRequest { topic: "out", queue_id: 0, sys_flag: 0, born_ms: 0, messages };
        server.local.send(BROKER, send).await.unwrap();
    }
    let records = server.records("out", 0).await;
    let marked: Vec<_> =
        decode(&records).iter().map(|it| it.prepared_transaction_offset < 0).collect();
    assert_eq!(marked, [false, true, true, true]);
    server.stop().await;
}

const MIRROR_STATE: &str = "MIRROR_STATE_0123456789abcdef_b";

/// A server that also has the state topic of a mirror, a retry topic, and a topic with priorities.
async fn server_for_copies() -> Server {
    let server = Server::start(&[("maxMessageSize", "1000")]).await;
    for (topic, attributes) in [
        (MIRROR_STATE, "+cleanup.policy=COMPACTION"),
        ("%RETRY%g", ""),
        ("urgent", "+message.type=PRIORITY"),
    ] {
        let attributes = Some(attributes.to_owned());
        let request = CreateTopic { attributes, ..CreateTopic::plain(topic, 2) };
        server.local.ask(BROKER, &request, Vec::new()).await.unwrap();
    }
    server
}

fn checkpoint() -> CopyEntry<'static> {
    GroupEntry::plain(MIRROR_STATE, -1, b"position", KEY).into()
}

#[tokio::test]
async fn a_copy_is_stored_unchanged_in_the_queue_that_it_names() {
    let server = server_for_copies().await;
    let properties =
        b"UNIQ_KEY\x01id\x02DELAY\x013\x02TRAN_MSG\x01true\x02TIMER_DELAY_SEC\x0199\x02\
        _SYS_MSG_PRIORITY_\x010\x02CLUSTER\x01other\x02";
    let flags = sys_flag::COMPRESSED | sys_flag::TRANSACTION_COMMIT;
    let copy = |topic| CopyEntry {
        message: GroupEntry {
            flag: 5,
            sys_flag: flags,
            ..GroupEntry::plain(topic, 1, &[7; 1000], properties)
        },
        born_ms: 1234,
        born_host: "[fe80::1]:80".parse().ok(),
        reconsume_times: 99,
        due_ms: None,
    };
    let topics = ["out", "%RETRY%g", "urgent"];
    let copies = [&topics.map(copy)[..], &[checkpoint()]].concat();
    let condition = Some(Condition { topic: MIRROR_STATE, key: "k", expected: None });
    server.cluster.append_copies(BROKER, condition, &copies).await.unwrap();
    let again = server.local.append_copies(BROKER, condition, &copies).await;
    assert!(matches!(again, Err(AppendError::Conflict(_))), "{again:?}");
    for topic in topics {
        let bytes = server.records(topic, 1).await;
        let [record] = &decode(&bytes)[..] else { panic!("{topic} must have one message") };
        let record = Record { sys_flag: record.sys_flag & !sys_flag::BORN_HOST_V6, ..*record };
        assert_eq!(CopyEntry::of(&record, topic, 1, record.properties), copy(topic));
    }
    server.stop().await;
}

#[tokio::test]
async fn copies_from_this_process_and_from_another_continue_each_other() {
    for flush in ["ASYNC_FLUSH", "SYNC_FLUSH"] {
        let server = Server::start(&[("flushDiskType", flush)]).await;
        let attributes = Some("+cleanup.policy=COMPACTION".to_owned());
        let state = CreateTopic { attributes, ..CreateTopic::plain(MIRROR_STATE, 1) };
        server.local.ask(BROKER, &state, Vec::new()).await.unwrap();

        let mut expected = None;
        for (offset, backend) in (0..).zip([&server.local, &server.cluster, &server.local]) {
            let condition = Some(Condition { topic: MIRROR_STATE, key: "k", expected });
            let copies = [out(1, b"x").into(), checkpoint()];
            let appended = backend.append_copies(BROKER, condition, &copies).await.unwrap();
            let first = appended.messages[0];
            assert_eq!((appended.code, appended.key_offset), (0, Some(offset)));
            assert_eq!((first.queue_id, first.queue_offset), (1, offset));
            expected = appended.key_offset;
        }

        let body = vec![0; backend::append::GROUP_BYTES_MAX];
        let too_large = [out(1, &body).into(), checkpoint()];
        let refused = server.local.append_copies(BROKER, None, &too_large).await.unwrap_err();
        assert!(refused.to_string().contains("split it"), "{refused}");
        assert_eq!(server.bodies("out", 1).await, ["x"; 3]);
        server.stop().await;
    }
}

#[tokio::test]
async fn a_copy_with_a_due_time_waits_and_keeps_its_origin() {
    let server = server_for_copies().await;
    let copy = |body, due_ms| CopyEntry {
        born_ms: 1234,
        reconsume_times: 99,
        due_ms: Some(due_ms),
        ..GroupEntry::plain("%RETRY%g", 1, body, b"TIMER_DEL_UNIQKEY\x01x\x02POP_CK\x01x\x02")
            .into()
    };
    let year_ms = 365 * 86_400_000;
    let copies = [copy(b"later", clock::now_ms() + year_ms), copy(b"overdue", 1), checkpoint()];
    server.cluster.append_copies(BROKER, None, &copies).await.unwrap();
    wait_until(async || server.bodies("%RETRY%g", 1).await == ["overdue"]).await;
    let bytes = server.records("%RETRY%g", 1).await;
    let record = &decode(&bytes)[0];
    assert_eq!((record.born_timestamp, record.reconsume_times), (1234, 99));
    assert!(!properties::contains(record.properties, "POP_CK"));
    server.stop().await;
}

#[tokio::test]
async fn copies_that_a_producer_or_a_broker_could_misuse_are_refused() {
    let server = server_for_copies().await;
    let flagged = |sys_flag| GroupEntry { sys_flag, ..out(0, b"x") }.into();
    let to = |topic| GroupEntry::plain(topic, 0, b"x", b"").into();
    for (second, expected) in [
        (flagged(sys_flag::TRANSACTION_PREPARED), "prepared or rolled back"),
        (flagged(sys_flag::INNER_BATCH), "a batch in one record"),
        (flagged(1 << 20), "reserved for brokers"),
        (GroupEntry::plain("out", 0, b"x", b"a\x01\xff\x02").into(), "not UTF-8"),
        (to("rmq_sys_wheel_timer"), "cannot receive copies"),
        (to("SCHEDULE_TOPIC_XXXX"), "SCHEDULE_TOPIC_XXXX"),
        (to("closed"), "not writable"),
        (out(2, b"x").into(), "queueId[2] is illegal"),
        (out(0, &[0; 1001]).into(), "maxMessageSize"),
        (CopyEntry { due_ms: Some(i64::MAX), ..to("out") }, "is due in more than"),
    ] {
        let copies = [to("out"), second, checkpoint()];
        let refused = server.cluster.append_copies(BROKER, None, &copies).await;
        assert_eq!(server.local.append_copies(BROKER, None, &copies).await, refused);
        let text = refused.unwrap_err().to_string();
        assert!(text.contains(expected) && text.contains("message 1 of"), "{text}");
    }
    let alone = server.cluster.append_copies(BROKER, None, &[to("out")]).await.unwrap_err();
    assert!(alone.to_string().contains("internal topic of mirrors"), "{alone}");
    assert_eq!(server.local.append_copies(BROKER, None, &[to("out")]).await, Err(alone));
    assert_eq!(server.bodies("out", 0).await, [""; 0]);
    // A held message has the properties of the original in its body.
    let held = GroupEntry::plain(MIRROR_STATE, -1, &[1; 34_000], KEY);
    server.cluster.append_copies(BROKER, None, &[held.into()]).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn a_broker_without_timers_delays_a_copy_only_as_long_as_a_level() {
    let server = Server::start(&[("timerWheelEnable", "false")]).await;
    server.local.ask(BROKER, &CreateTopic::plain(MIRROR_STATE, 1), Vec::new()).await.unwrap();
    let append = async |hours: i64| {
        let due_ms = Some(clock::now_ms() + hours * 3_600_000);
        let copies = [CopyEntry { due_ms, ..out(0, b"x").into() }, checkpoint()];
        server.cluster.append_copies(BROKER, None, &copies).await
    };
    append(1).await.unwrap();
    let refused = append(3).await.unwrap_err().to_string();
    assert!(refused.contains("timerWheelEnable is false"), "{refused}");
    server.stop().await;
}
