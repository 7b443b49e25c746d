//! Messages taken one by one, as remoting clients do it: popped, acknowledged, hidden anew, delivered again.

mod filters;
mod handles;
mod message_groups;

use std::collections::BTreeMap;

use protocol::body::{BatchAckEntry, BatchAckMessageRequestBody};
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::header::pop::{CancelPop, POLL_ID_FIELD, PopMessage};
use protocol::header::pull::PeekMessage;
use protocol::json::{self, Dialect};
use protocol::record::Record;
use protocol::reply::ReplyCode;

use crate::consumer::{GROUP, Got, TOPIC, bodies, pop_request, read, watch};
use crate::stage::{Stage, request};

#[tokio::test]
async fn what_is_popped_is_hidden_and_what_is_acknowledged_never_comes_back() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    for queue_id in 0..2 {
        stage.send_all(queue_id, (0..5).map(|at| format!("{queue_id}-{at}"))).await;
    }
    let got = stage.pop(&pop_request()).await;
    assert_eq!(got.len(), 10);
    assert!(got.iter().all(|got| got.times == 0));
    assert!(stage.pop(&pop_request()).await.is_empty(), "all of it is hidden");
    // Out of order: the offset follows only what is acknowledged from the start.
    let of_queue = |queue_id| got.iter().filter(move |got: &&Got| got.queue_id == queue_id);
    for got in of_queue(0).skip(1) {
        assert_eq!(stage.ack(got).await, 0);
    }
    assert_eq!(stage.committed(0).await, 0);
    for got in of_queue(0).take(1).chain(of_queue(1)) {
        assert_eq!(stage.ack(got).await, 0);
        assert_eq!(stage.ack(got).await, 0, "an answer may have been lost");
    }
    assert_eq!((stage.committed(0).await, stage.committed(1).await), (5, 5));
    stage.end().await;
}

#[tokio::test]
async fn a_group_that_pops_has_an_offset_from_the_first_pop_on() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    stage.send_all(0, (0..3).map(|at| at.to_string())).await;
    assert_eq!(stage.pop(&pop_request()).await.len(), 3);
    let of = || stage.broker.state.offsets.of_topic(GROUP, TOPIC);
    assert_eq!(of(), BTreeMap::from([(0, 0), (1, 0)]), "what is held is not consumed");
    let delete = Fields::default().with("groupName", GROUP).with("cleanOffset", "true");
    assert_eq!(stage.call(request(207, delete, b"")).await.code, 0);
    assert!(of().is_empty());
    assert!(stage.broker.state.pops.find(GROUP, TOPIC).is_none(), "and the ledgers go, too");
    stage.end().await;
}

#[tokio::test]
async fn what_is_not_acknowledged_comes_again_and_its_old_handle_is_worth_nothing() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, (0..4).map(|at| at.to_string())).await;
    let short = PopMessage { invisible_time: 300, ..pop_request() };
    let first = stage.pop(&short).await;
    assert_eq!(stage.ack(&first[1]).await, 0);
    // The wait ends when the hidden time does.
    let waiting = PopMessage { poll_time: 20_000, ..pop_request() };
    let again = stage.pop(&waiting).await;
    assert_eq!(bodies(&again), ["0", "2", "3"]);
    assert!(again.iter().all(|got| got.times == 1));
    let refused = ReplyCode::NoMessage.to_wire();
    assert_eq!(stage.ack(&first[0]).await, refused, "it was delivered again");
    let (hidden, _) = stage.change_invisible_time(&first[2], 1).await;
    assert_eq!(hidden, refused);
    assert_eq!(stage.committed(0).await, 0);
    for got in &again {
        assert_eq!(stage.ack(got).await, 0);
    }
    assert_eq!(stage.committed(0).await, 4);
    stage.end().await;
}

#[tokio::test]
async fn a_message_is_hidden_anew_and_given_back_early() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, ["a".to_owned(), "b".to_owned(), "c".to_owned()]).await;
    let got = stage.pop(&PopMessage { invisible_time: 3000, ..pop_request() }).await;
    let (code, longer) = stage.change_invisible_time(&got[1], 60_000).await;
    assert_eq!(code, 0);
    let (code, _) = stage.change_invisible_time(&got[0], 1).await;
    assert_eq!(code, 0);
    let wait = PopMessage { poll_time: 20_000, max_msg_nums: 1, ..pop_request() };
    assert_eq!(bodies(&stage.pop(&wait).await), ["a"]);
    assert_eq!(bodies(&stage.pop(&wait).await), ["c"]);
    assert!(stage.pop(&pop_request()).await.is_empty());
    assert_ne!(stage.ack(&got[1]).await, 0, "the handle was replaced");
    assert_eq!(stage.ack(&longer).await, 0);
    stage.end().await;
}

#[tokio::test]
async fn a_delivery_that_was_suspended_does_not_count() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, ["a".to_owned()]).await;
    let wait = PopMessage { poll_time: 20_000, ..pop_request() };
    for (times, suspend) in [(0, true), (0, false), (1, true), (1, false)] {
        let got = stage.pop(&wait).await;
        assert_eq!(got[0].times, times);
        assert_eq!(stage.hide_or_suspend(&got[0], 1, suspend).await.0, 0);
    }
    stage.end().await;
}

#[tokio::test]
async fn who_waits_is_answered_when_a_message_arrives_or_the_time_is_up() {
    let stage = Stage::new().await;
    stage.topic(4).await;
    let wait = PopMessage { poll_time: 30_000, ..pop_request() };
    let (got, ()) = tokio::join!(stage.pop(&wait), async {
        while !waits(&stage).await {
            tokio::task::yield_now().await;
        }
        stage.send(3, "late", "t").await;
    });
    assert_eq!(bodies(&got), ["late"]);
    let nothing = stage.pop_raw(&PopMessage { poll_time: 150, ..pop_request() }).await;
    assert_eq!(nothing.code, ReplyCode::PollingTimeout.to_wire());
    for field in ["popTime", "invisibleTime", "reviveQid", "restNum"] {
        assert!(nothing.fields.get(field).is_some(), "{field}");
    }
    stage.end().await;
}

#[tokio::test]
async fn who_waits_gets_what_another_has_taken_and_left() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    let [first, second] = ["one", "two"].map(|attempt| PopMessage {
        poll_time: 30_000,
        invisible_time: 1000,
        exp: Some("t".to_owned()),
        attempt_id: Some(attempt.to_owned()),
        ..pop_request()
    });
    let (first, second, ()) = tokio::join!(stage.pop(&first), stage.pop(&second), async {
        while waiting(&stage).await < 2 {
            tokio::task::yield_now().await;
        }
        stage.send(0, "unwanted", "other").await;
        stage.send(0, "left", "t").await;
    });
    assert_eq!(bodies(&[first, second].concat()), ["left", "left"]);
    stage.end().await;
}

async fn waits(stage: &Stage) -> bool {
    waiting(stage).await > 0
}

async fn waiting(stage: &Stage) -> u32 {
    let fields =
        Fields::default().with("consumerGroup", GROUP).with("topic", TOPIC).with("queueId", "-1");
    let reply = stage.call(request(200_055, fields, b"")).await;
    reply.fields.get("pollingNum").unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_pop_that_is_cancelled_while_it_waits_for_its_quota_takes_nothing() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    for _ in 0..33 {
        stage.send(0, "message", "t").await;
    }
    let quota = [("quotas".to_owned(), format!("Group:{GROUP} messages=1"))];
    stage.broker.config.store(stage.broker.config.load().updated(quota).unwrap().into());
    assert_eq!(stage.pop(&pop_request()).await.len(), 1, "a low rate comes one by one");
    let mut pop = Command::request(200_050, &PopMessage { poll_time: 50_000, ..pop_request() });
    pop.fields = pop.fields.with(POLL_ID_FIELD, "7");
    let cancel = CancelPop { consumer_group: GROUP.into(), topic: TOPIC.into(), poll_id: 7 };
    let cancel = Command::request(300_180, &cancel);
    let (popped, cancelled) = tokio::join!(biased; stage.call(pop), stage.call(cancel));
    assert_eq!((popped.code, cancelled.code), (ReplyCode::PollingTimeout.to_wire(), 0));
    stage.end().await;
}

#[tokio::test]
async fn as_many_wait_for_each_queue_as_the_configuration_says() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    let broker = &stage.broker;
    let few = [("popPollingSize".to_owned(), "1".to_owned())];
    broker.config.store(broker.config.load().updated(few).unwrap().into());
    let poll = |queue_id| PopMessage { queue_id, poll_time: 20_000, ..pop_request() };
    let first = poll(0);
    let second = poll(1);
    let (one, other, ()) = tokio::join!(stage.pop(&first), stage.pop(&second), async {
        while broker.state.pops.find(GROUP, TOPIC).is_none_or(|pop| pop.wait_queues.waiting() < 2) {
            tokio::task::yield_now().await;
        }
        let refused = stage.pop_raw(&first).await;
        assert_eq!(refused.code, ReplyCode::PollingFull.to_wire());
        stage.send(0, "one", "t").await;
        stage.send(1, "other", "t").await;
    });
    assert_eq!((bodies(&one), bodies(&other)), (vec!["one"], vec!["other"]));
    stage.end().await;
}

#[tokio::test]
async fn who_waits_is_answered_when_the_topic_goes() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    let wait = PopMessage { poll_time: 200_000, ..pop_request() };
    let (got, ()) = tokio::join!(stage.pop(&wait), async {
        while !waits(&stage).await {
            tokio::task::yield_now().await;
        }
        let delete = Fields::default().with("topic", TOPIC);
        assert_eq!(stage.call(request(215, delete, b"")).await.code, 0);
    });
    assert!(got.is_empty());
    stage.end().await;
}

#[tokio::test]
async fn tags_are_filtered_and_what_is_not_wanted_is_passed_over() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    for (body, tag) in [("1", "x"), ("2", "y"), ("3", "x"), ("4", "z")] {
        stage.send(0, body, tag).await;
    }
    let exp = |exp: &str| PopMessage { exp: Some(exp.to_owned()), ..pop_request() };
    let got = stage.pop(&exp("y || z")).await;
    assert_eq!(bodies(&got), ["2", "4"]);
    for got in &got {
        assert_eq!(stage.ack(got).await, 0);
    }
    assert_eq!(stage.committed(0).await, 4);
    assert!(stage.pop(&pop_request()).await.is_empty());
    stage.send(0, "5", "x").await;
    stage.send(0, "6", "y").await;
    let sql = PopMessage { exp_type: Some("SQL92".to_owned()), ..exp("TAGS = 'y'") };
    assert_eq!(bodies(&stage.pop(&sql).await), ["6"]);
    let forbid = request(25, Fields::default(), b"enablePropertyFilter=false");
    assert_eq!(stage.call(forbid).await.code, 0);
    assert_eq!(stage.pop_raw(&sql).await.code, 1);
    stage.end().await;
}

#[tokio::test]
async fn who_waits_gets_the_one_message_it_wants_of_a_backlog() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send(0, "first", "b").await;
    let broker = &stage.broker;
    let queue = broker.store.find_queue(TOPIC, 0).unwrap();
    // More than some looks go through, in batches to make it quick.
    stage.fill(queue, 20_000, b"filler");
    stage.send(0, "wanted", "a").await;
    let pop = PopMessage { exp: Some("a".into()), poll_time: 60_000, ..pop_request() };
    assert_eq!(bodies(&stage.pop(&pop).await), ["wanted"]);
    stage.end().await;
}

#[tokio::test]
async fn retention_takes_no_more_of_what_is_held_than_it_deletes() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    let broker = stage.broker.clone();
    let expiring = [("readerIdleTimeoutMs".to_owned(), "0".to_owned())];
    broker.config.store(broker.config.load().updated(expiring).unwrap().into());
    let topic = broker.state.topics.get(TOPIC).unwrap();
    stage.send(0, "old", "t").await;
    // The log goes on in another file.
    stage.fill(topic.queue(&broker.store, 1).unwrap(), 20, &vec![0; 1 << 20]);
    stage.send(0, "new", "t").await;
    let of_queue = PopMessage { queue_id: 0, invisible_time: 1, ..pop_request() };
    let got = stage.pop(&of_queue).await;
    assert_eq!(bodies(&got), ["new", "old"]);
    let queue = topic.queue(&broker.store, 0).unwrap();
    let now_ms = remoting::clock::now_ms();
    while broker.store.min_offset(queue) == 0 {
        broker.store.flush().unwrap();
        broker.store.delete_expired(store::Cleaning::Manual, now_ms + (1 << 40)).unwrap();
        broker.state.pops.write(&broker.store, now_ms, true).unwrap();
        broker.state.journal.snapshot(&broker.store, now_ms, || broker.state.events()).unwrap();
        tokio::task::yield_now().await;
    }
    let again = PopMessage { poll_time: 20_000, ..of_queue };
    assert_eq!(bodies(&stage.pop(&again).await), ["new"]);
    stage.end().await;
}

#[tokio::test]
async fn what_is_held_of_a_queue_that_can_no_longer_be_read_comes_again_and_is_acknowledged() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    stage.send(1, "held", "t").await;
    let got = stage.pop(&PopMessage { invisible_time: 1, ..pop_request() }).await;
    assert_eq!(got.len(), 1);
    stage.send(1, "later", "t").await;
    stage.topic(1).await;
    let told = stage.call(Command::request(200_054, &watch(20_000))).await;
    assert_eq!(told.fields.get("hasMsg"), Some("true"));
    let again = stage.pop(&PopMessage { poll_time: 20_000, ..pop_request() }).await;
    assert_eq!(bodies(&again), ["held"]);
    assert_eq!(stage.ack(&again[0]).await, 0);
    assert_eq!(stage.committed(1).await, 1);
    stage.end().await;
}

#[tokio::test]
async fn in_order_a_queue_is_blocked_until_its_batch_is_acknowledged() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, (0..6).map(|at| at.to_string())).await;
    let of = |attempt: &str| PopMessage {
        queue_id: 0,
        max_msg_nums: 2,
        order: Some(true),
        attempt_id: Some(attempt.to_owned()),
        ..pop_request()
    };
    let first = stage.pop(&of("one")).await;
    assert_eq!(bodies(&first), ["0", "1"]);
    assert!(first[0].handle.contains(" 999 0 b-a 0 0"), "{}", first[0].handle);
    assert!(stage.pop(&of("two")).await.is_empty(), "the batch is not acknowledged");
    let same = stage.pop(&of("one")).await;
    assert_eq!(bodies(&same), ["0", "1"], "the answer may have been lost");
    assert!(same.iter().all(|got| got.times == 0));
    assert_eq!(stage.ack(&same[1]).await, 0);
    assert!(stage.pop(&of("two")).await.is_empty());
    let (code, _) = stage.change_invisible_time(&same[0], 1).await;
    assert_eq!(code, 0);
    let wait = PopMessage { poll_time: 20_000, ..of("two") };
    let raw = stage.pop_raw(&wait).await;
    assert_eq!(raw.fields.get("orderCountInfo"), Some("0 qo0%0 1;0 qo0%1 1"));
    let next = read(&raw);
    assert_eq!(bodies(&next), ["0", "1"], "what follows one that comes again does, too");
    let wait = PopMessage { poll_time: 20_000, ..of("three") };
    let (got, _) = tokio::join!(stage.pop(&wait), async {
        stage.ack(&next[1]).await;
        stage.ack(&next[0]).await
    });
    assert_eq!(bodies(&got), ["2", "3"], "acknowledged in whatever order, if all of it is");
    stage.end().await;
}

#[tokio::test]
async fn after_a_stop_and_after_a_kill_everything_is_where_it_was() {
    let mut folder = None;
    for kill in [false, true, true] {
        let stage = match folder.take() {
            Some(folder) => Stage::on(folder).await,
            None => {
                let stage = Stage::new().await;
                stage.topic(1).await;
                stage.send_all(0, (0..9).map(|at| at.to_string())).await;
                stage
            }
        };
        let got = stage.pop(&PopMessage { max_msg_nums: 3, ..pop_request() }).await;
        assert_eq!(got.len(), 3);
        assert_eq!(stage.ack(&got[0]).await, 0);
        assert_eq!(stage.ack(&got[2]).await, 0);
        let stage = Stage::on(if kill { stage.killed().await } else { stage.end().await }).await;
        let committed = stage.committed(0).await;
        assert_eq!(committed, got[1].offset, "what was acknowledged stays so");
        assert_eq!(stage.ack(&got[1]).await, 0, "handles hold on");
        assert_eq!(stage.committed(0).await, got[2].offset + 1);
        folder = Some(stage.killed().await);
    }
}

#[tokio::test]
async fn after_the_last_attempt_a_message_goes_to_the_dead_letters() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    let config = format!(
        "{{\"groupName\":\"{GROUP}\",\"consumeEnable\":true,\"retryMaxTimes\":1,\"retryQueueNums\":1}}"
    );
    assert_eq!(stage.call(request(200, Fields::default(), config.as_bytes())).await.code, 0);
    stage.send_all(0, ["poison".to_owned()]).await;
    let wait = PopMessage { invisible_time: 1, poll_time: 20_000, ..pop_request() };
    for times in 0..2 {
        let got = stage.pop(&wait).await;
        assert_eq!((got.len(), got[0].times), (1, times));
    }
    let dead = PopMessage { topic: format!("%DLQ%{GROUP}"), ..pop_request() };
    let wait = PopMessage { poll_time: 500, ..wait };
    while stage.broker.state.topics.get(&dead.topic).is_none() {
        assert!(stage.pop(&wait).await.is_empty());
    }
    let dead = PopMessage { consumer_group: "undertaker".to_owned(), poll_time: 20_000, ..dead };
    let reply = stage.pop_raw(&dead).await;
    let (record, _) = Record::decode(&reply.body).unwrap();
    assert_eq!((record.body, record.reconsume_times), (&b"poison"[..], 2));
    while stage.committed(0).await != 1 {
        assert!(stage.pop(&wait).await.is_empty());
    }
    stage.end().await;
}

#[tokio::test]
async fn a_last_delivery_comes_alone() {
    for order in [false, true] {
        let stage = Stage::new().await;
        stage.topic(1).await;
        let config = format!(r#"{{"groupName":"{GROUP}","consumeEnable":true,"retryMaxTimes":1}}"#);
        assert_eq!(stage.call(request(200, Fields::default(), config.as_bytes())).await.code, 0);
        stage.send_all(0, (0..3).map(|at| at.to_string())).await;

        let wait = PopMessage { poll_time: 20_000, order: Some(order), ..pop_request() };
        let failing = PopMessage { invisible_time: 1, ..wait.clone() };
        assert_eq!(bodies(&stage.pop(&failing).await), ["0", "1", "2"]);
        for body in ["0", "1", "2"] {
            let got = stage.pop(&wait).await;
            assert_eq!(bodies(&got), [body], "order: {order}");
            assert_eq!(stage.ack(&got[0]).await, 0);
        }
        stage.end().await;
    }
}

#[tokio::test]
async fn a_group_that_is_put_elsewhere_pops_from_there() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, (0..6).map(|at| at.to_string())).await;
    let first = stage.pop(&pop_request()).await;
    let put = Fields::default()
        .with("consumerGroup", GROUP)
        .with("topic", TOPIC)
        .with("queueId", "0")
        .with("commitOffset", "4");
    assert_eq!(stage.call(request(15, put, b"")).await.code, 0);
    let wait = PopMessage { poll_time: 1000, ..pop_request() };
    let got = stage.pop(&wait).await;
    assert_eq!(bodies(&got), ["4", "5"]);
    assert_ne!(stage.ack(&first[4]).await, 0, "that delivery is forgotten");
    assert_eq!(stage.ack(&got[1]).await, 0);
    let stage = Stage::on(stage.killed().await).await;
    assert!(stage.pop(&pop_request()).await.is_empty());
    assert_eq!(stage.committed(0).await, 4);
    assert_eq!(stage.ack(&got[0]).await, 0);
    assert_eq!(stage.committed(0).await, 6);
    stage.end().await;
}

#[tokio::test]
async fn a_reset_to_the_committed_offset_brings_back_what_was_taken_beyond() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, (0..3).map(|at| at.to_string())).await;
    let first = stage.pop(&pop_request()).await;
    assert_eq!(stage.ack(&first[1]).await, 0);
    assert_eq!(stage.committed(0).await, 0);
    let reset = Fields::default()
        .with("group", GROUP)
        .with("topic", TOPIC)
        .with("queueId", "0")
        .with("offset", "0")
        .with("timestamp", "-1")
        .with("isForce", "true");
    let reset = stage.call(request(222, reset, b"")).await;
    assert_eq!(reset.code, 0, "{:?}", reset.remark);
    let wait = PopMessage { poll_time: 20_000, ..pop_request() };
    assert_eq!(bodies(&stage.pop(&wait).await), ["0", "1", "2"]);
    stage.end().await;
}

#[tokio::test]
async fn a_group_that_is_put_beyond_the_end_goes_on_from_there() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send(0, "old", "t").await;
    assert_eq!(stage.pop(&pop_request()).await.len(), 1);
    let put = Fields::default()
        .with("consumerGroup", GROUP)
        .with("topic", TOPIC)
        .with("queueId", "0")
        .with("commitOffset", "100");
    assert_eq!(stage.call(request(15, put, b"")).await.code, 0);
    assert!(stage.pop(&pop_request()).await.is_empty());
    assert_eq!(stage.committed(0).await, 1);
    stage.send(0, "new", "t").await;
    let wait = PopMessage { poll_time: 20_000, ..pop_request() };
    assert_eq!(bodies(&stage.pop(&wait).await), ["new"]);
    stage.end().await;
}

#[tokio::test]
async fn a_topic_that_begins_anew_knows_no_old_handles() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, ["old".to_owned()]).await;
    let old = stage.pop(&pop_request()).await;
    let fields = Fields::default().with("topic", TOPIC);
    assert_eq!(stage.call(request(215, fields, b"")).await.code, 0);
    stage.topic(1).await;
    stage.send_all(0, ["new".to_owned()]).await;
    let new = stage.pop(&pop_request()).await;
    assert_eq!(bodies(&new), ["new"]);
    // As if both had been popped in the same millisecond.
    let time = |got: &Got| got.handle.split(' ').nth(1).unwrap().to_owned();
    let forged =
        Got { handle: old[0].handle.replace(&time(&old[0]), &time(&new[0])), ..old[0].clone() };
    assert_eq!(stage.ack(&forged).await, ReplyCode::NoMessage.to_wire());
    assert_eq!(stage.ack(&new[0]).await, 0);
    stage.end().await;
}

#[tokio::test]
async fn what_was_given_back_while_pulling_is_popped() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, ["back".to_owned()]).await;
    let got = stage.pop(&pop_request()).await;
    let record = stage.broker.store.find_queue(TOPIC, 0).unwrap();
    let (_, units) = stage.broker.store.units(record, 0, 1).unwrap();
    assert_eq!(stage.ack(&got[0]).await, 0);
    let back = Fields::default()
        .with("group", GROUP)
        .with("offset", units[0].position.to_string())
        .with("delayLevel", "1")
        .with("originTopic", TOPIC);
    let reply = stage.call(request(36, back, b"")).await;
    assert_eq!(reply.code, 0, "{:?}", reply.remark);
    let wait = PopMessage { poll_time: 30_000, invisible_time: 300, ..pop_request() };
    let broker = &stage.broker;
    let committed = || broker.state.offsets.committed(GROUP, &format!("%RETRY%{GROUP}"), 0);
    for times in 1..3 {
        let got = stage.pop(&wait).await;
        assert_eq!((bodies(&got), got[0].times), (vec!["back"], times));
        assert_eq!(committed(), None, "it is not acknowledged");
        if times == 2 {
            assert_eq!(stage.ack(&got[0]).await, 0);
        }
    }
    while committed().is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(committed(), Some(1), "who pulls goes on behind it");
    assert!(stage.pop(&PopMessage { poll_time: 600, ..pop_request() }).await.is_empty());
    stage.end().await;
}

#[tokio::test]
async fn what_was_given_back_is_not_popped_while_a_member_pulls_it() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, ["back".to_owned()]).await;
    let got = stage.pop(&pop_request()).await;
    assert_eq!(stage.ack(&got[0]).await, 0);
    let retries = format!("%RETRY%{GROUP}");
    let beat = format!(
        "{{\"clientID\":\"c1\",\"consumerDataSet\":[{{\"groupName\":\"{GROUP}\",\
         \"consumeType\":\"CONSUME_PASSIVELY\",\"messageModel\":\"CLUSTERING\",\
         \"consumeFromWhere\":\"CONSUME_FROM_LAST_OFFSET\",\"subscriptionDataSet\":[{{\
         \"topic\":\"{retries}\",\"subString\":\"*\",\"subVersion\":1}}]}}],\
         \"producerDataSet\":[]}}"
    );
    assert_eq!(stage.call(request(34, Fields::default(), beat.as_bytes())).await.code, 0);
    let store = &stage.broker.store;
    let (_, units) = store.units(store.find_queue(TOPIC, 0).unwrap(), 0, 1).unwrap();
    let back = Fields::default()
        .with("group", GROUP)
        .with("offset", units[0].position.to_string())
        .with("delayLevel", "1")
        .with("originTopic", TOPIC);
    assert_eq!(stage.call(request(36, back, b"")).await.code, 0);
    while store.find_queue(&retries, 0).is_none_or(|queue| store.max_offset(queue) == 0) {
        tokio::task::yield_now().await;
    }
    assert!(stage.pop(&pop_request()).await.is_empty());
    let leave = Fields::default().with("clientID", "c1").with("consumerGroup", GROUP);
    assert_eq!(stage.call(request(35, leave, b"")).await.code, 0);
    assert_eq!(bodies(&stage.pop(&pop_request()).await), ["back"]);
    stage.end().await;
}

/// What a client puts together that acknowledges many at once.
fn batch(got: &[Got]) -> Vec<u8> {
    let mut acks: Vec<BatchAckEntry> = Vec::new();
    for got in got {
        let words: Vec<&str> = got.handle.split(' ').collect();
        let number = |at: usize| words[at].parse::<i64>().unwrap();
        let start = number(0);
        let pop_time = number(1);
        let queue_id = number(6) as i32;
        let same = |ack: &BatchAckEntry| ack.start_offset == start && ack.queue_id == queue_id;
        let at = acks.iter().position(same).unwrap_or_else(|| {
            acks.push(BatchAckEntry {
                bit_set: Vec::new(),
                consumer_group: GROUP.to_owned(),
                invisible_time: number(2),
                pop_time,
                queue_id,
                retry: words[4].to_owned(),
                revive_queue_id: number(3) as i32,
                start_offset: start,
                topic: TOPIC.to_owned(),
            });
            acks.len() - 1
        });
        let bit = (got.offset - start) as usize;
        let bits = &mut acks[at].bit_set;
        bits.resize(bits.len().max(bit / 8 + 1), 0);
        bits[bit / 8] |= 1 << (bit % 8);
    }
    let body = BatchAckMessageRequestBody { acks, broker_name: Some("b-a".to_owned()) };
    json::write(&body, Dialect::Fastjson)
}

#[tokio::test]
async fn many_are_acknowledged_at_once_and_what_is_not_among_them_stays() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    for queue_id in 0..2 {
        stage.send_all(queue_id, (0..12).map(|at| format!("{queue_id}-{at}"))).await;
    }
    let got = stage.pop(&pop_request()).await;
    let (left, acked): (Vec<Got>, Vec<Got>) =
        got.into_iter().partition(|got| got.offset == 7 && got.queue_id == 1);
    let body = batch(&acked);
    for _ in 0..2 {
        assert_eq!(stage.call(request(200_151, Fields::default(), &body)).await.code, 0);
    }
    assert_eq!((stage.committed(0).await, stage.committed(1).await), (12, 7));
    assert_eq!(stage.ack(&left[0]).await, 0);
    assert_eq!(stage.committed(1).await, 12);
    let nobodys =
        Got { handle: left[0].handle.replacen(" 1 ", " 0 ", 1), offset: 500, ..left[0].clone() };
    let body = batch(&[nobodys]);
    let refused = stage.call(request(200_151, Fields::default(), &body)).await;
    assert_eq!(refused.code, ReplyCode::NoMessage.to_wire());
    stage.end().await;
}

#[tokio::test]
async fn one_can_look_and_be_told_without_taking() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    let told = |reply: Command<'static>| reply.fields.get("hasMsg").unwrap().to_owned();
    assert_eq!(told(stage.call(Command::request(200_054, &watch(0))).await), "false");
    let (reply, ()) = tokio::join!(stage.call(Command::request(200_054, &watch(30_000))), async {
        while !waits(&stage).await {
            tokio::task::yield_now().await;
        }
        stage.send(1, "here", "t").await;
    });
    assert_eq!(told(reply), "true");
    let peek = PeekMessage {
        topic: TOPIC.to_owned(),
        queue_id: -1,
        max_msg_nums: 5,
        consumer_group: GROUP.to_owned(),
    };
    for _ in 0..2 {
        let reply = stage.call(Command::request(200_052, &peek)).await;
        assert_eq!(reply.code, 0, "{:?}", reply.remark);
        let (record, _) = Record::decode(&reply.body).unwrap();
        assert_eq!(record.body, b"here");
    }
    assert_eq!(bodies(&stage.pop(&pop_request()).await), ["here"]);
    let none = stage.call(Command::request(200_052, &peek)).await;
    assert_eq!(none.code, ReplyCode::PullNotFound.to_wire());
    assert_eq!(told(stage.call(Command::request(200_054, &watch(0))).await), "false");
    stage.end().await;
}

#[tokio::test]
async fn what_cannot_be_served_is_refused_as_the_stock_broker_does() {
    let stage = Stage::new().await;
    stage.topic(2).await;
    stage.send(0, "a", "t").await;
    let got = stage.pop(&pop_request()).await;
    let code = |request: PopMessage| {
        let stage = &stage;
        async move { stage.pop_raw(&request).await.code }
    };
    assert_eq!(code(PopMessage { poll_time: i64::MIN, ..pop_request() }).await, 210);
    assert_eq!(code(PopMessage { max_msg_nums: 33, ..pop_request() }).await, 29);
    assert_eq!(code(PopMessage { queue_id: 2, ..pop_request() }).await, 29);
    assert_eq!(code(PopMessage { topic: "none".into(), ..pop_request() }).await, 17);
    assert_eq!(code(PopMessage { exp: Some("||".into()), ..pop_request() }).await, 23);
    let at = |queue_id: i32, offset: i64| Got { queue_id, offset, ..got[0].clone() };
    assert_eq!(stage.ack(&at(2, 0)).await, 13);
    assert_eq!(stage.ack(&at(0, 1)).await, 208);
    assert_eq!(stage.ack(&at(0, -1)).await, 208);
    assert_eq!(stage.ack(&Got { handle: "garbage".into(), ..got[0].clone() }).await, 29);
    assert_eq!(stage.change_invisible_time(&at(0, 1), 10).await.0, 208);
    assert_eq!(stage.ack(&got[0]).await, 0);
    stage.end().await;
}

#[tokio::test]
async fn a_group_changes_between_pulling_and_popping_and_loses_nothing() {
    let stage = Stage::new().await;
    stage.topic(1).await;
    stage.send_all(0, (0..8).map(|at| at.to_string())).await;
    let commit = |offset: i64| {
        Fields::default()
            .with("consumerGroup", GROUP)
            .with("topic", TOPIC)
            .with("queueId", "0")
            .with("queueOffset", offset.to_string())
            .with("maxMsgNums", "1")
            .with("sysFlag", "5")
            .with("commitOffset", offset.to_string())
            .with("suspendTimeoutMillis", "0")
            .with("subscription", "*")
            .with("subVersion", "0")
    };
    // A member has pulled up to 2 and is given that one: it is not for those who pop.
    let pulled = stage.call(request(11, commit(2), b"")).await;
    assert_eq!(pulled.code, 0, "{:?}", pulled.remark);
    let got = stage.pop(&PopMessage { max_msg_nums: 3, ..pop_request() }).await;
    assert_eq!(bodies(&got), ["3", "4", "5"]);
    assert_eq!(stage.ack(&got[1]).await, 0);
    assert_eq!(stage.ack(&got[0]).await, 0);
    assert_eq!(stage.committed(0).await, 2);
    let stats = Fields::default().with("consumerGroup", GROUP).with("topic", TOPIC);
    let stats = stage.call(request(208, stats, b"")).await;
    let stats = String::from_utf8_lossy(&stats.body).into_owned();
    for part in ["\"consumerOffset\":2", "\"brokerOffset\":8"] {
        assert!(stats.contains(part), "{part} in {stats}");
    }
    // It pulls on, which acknowledges what it had, but nothing of the others.
    assert_eq!(stage.call(request(11, commit(7), b"")).await.code, 0);
    assert_ne!(stage.pop_raw(&pop_request()).await.code, 0, "the rest is with who pulls");
    assert_eq!(stage.ack(&got[2]).await, 0);
    stage.call(request(11, commit(8), b"")).await;
    assert_eq!(stage.committed(0).await, 8);
    stage.end().await;
}

#[tokio::test]
async fn how_a_group_consumes_is_told_and_kept() {
    let stage = Stage::new().await;
    stage.topic(3).await;
    let mode = format!(
        "{{\"consumerGroup\":\"{GROUP}\",\"mode\":\"POP\",\"popShareQueueNum\":0,\"topic\":\"{TOPIC}\"}}"
    );
    let set = |body: &str| request(401, Fields::default(), body.as_bytes());
    for (made_when_missing, code) in [(false, 26), (true, 0)] {
        let setting = format!("autoCreateSubscriptionGroup={made_when_missing}");
        assert_eq!(stage.call(request(25, Fields::default(), setting.as_bytes())).await.code, 0);
        assert_eq!(stage.call(set(&mode)).await.code, code, "{setting}");
    }
    assert_eq!(stage.call(set(&mode.replace(TOPIC, "none"))).await.code, 17);
    assert_eq!(stage.call(set(&mode.replace(TOPIC, "%RETRY%x"))).await.code, 16);
    let beat = format!(
        "{{\"clientID\":\"c1\",\"consumerDataSet\":[{{\"groupName\":\"{GROUP}\",\
         \"consumeType\":\"CONSUME_PASSIVELY\",\"messageModel\":\"CLUSTERING\",\
         \"consumeFromWhere\":\"CONSUME_FROM_LAST_OFFSET\",\"subscriptionDataSet\":[]}}],\
         \"producerDataSet\":[]}}"
    );
    let ask = format!(
        "{{\"clientId\":\"c1\",\"consumerGroup\":\"{GROUP}\",\"messageModel\":\"CLUSTERING\",\
         \"strategyName\":\"AVG\",\"topic\":\"{TOPIC}\"}}"
    );
    let mut stage = stage;
    for _ in 0..2 {
        assert_eq!(stage.call(request(34, Fields::default(), beat.as_bytes())).await.code, 0);
        let reply = stage.call(request(400, Fields::default(), ask.as_bytes())).await;
        let text = String::from_utf8_lossy(&reply.body).into_owned();
        let all = text.matches("\"queueId\":-1").count();
        assert_eq!((all, text.contains("\"mode\":\"POP\"")), (1, true), "{text}");
        let file = stage.call(request(402, Fields::default(), b"")).await;
        assert!(String::from_utf8_lossy(&file.body).contains("messageRequestModeMap"));
        stage = Stage::on(stage.end().await).await;
    }
    let file = stage.folder.path().join("config/messageRequestMode.json");
    assert!(std::fs::read_to_string(file).unwrap().contains("\"popShareQueueNum\":0"));
    stage.end().await;
}

#[tokio::test]
async fn a_message_that_was_consumed_costs_few_bytes_of_log() {
    const COUNT: usize = 640;
    const RECORD_HEAD_BYTES: f64 = 125.0;
    for (batch_size, bytes_max) in [(32, 4.0), (1, 24.0)] {
        let stage = Stage::new().await;
        stage.topic(1).await;
        stage.send_all(0, (0..COUNT).map(|at| at.to_string())).await;
        let store = &stage.broker.store;
        let started = remoting::clock::instant();
        let journal = store.queue(broker_state::pops::journal::TOPIC, 0).unwrap();
        let before = store.max_offset(journal);
        let pop = PopMessage { max_msg_nums: batch_size, ..pop_request() };
        for _ in 0..COUNT / batch_size as usize {
            let got = stage.pop(&pop).await;
            let body = batch(&got);
            assert_eq!(stage.call(request(200_151, Fields::default(), &body)).await.code, 0);
        }
        assert_eq!(stage.committed(0).await, COUNT as i64);
        let broker = stage.broker.clone();
        broker.state.pops.write(&broker.store, remoting::clock::now_ms(), true).unwrap();
        store.flush().unwrap();
        // The broker's other records depend on the time that has passed, and so does the number of the journal's records.
        let (_, records) = store.units(journal, before, 2 * COUNT).unwrap();
        let seconds = started.elapsed().as_secs() as usize;
        assert!((1..=seconds + 3).contains(&records.len()), "{records:?} in {seconds} s");
        let bytes: usize = records.iter().map(|it| it.size as usize).sum();
        let bytes = (bytes as f64 - (records.len() - 1) as f64 * RECORD_HEAD_BYTES) / COUNT as f64;
        println!("in batches of {batch_size}: {bytes:.2} bytes of log a message");
        assert!(bytes <= bytes_max, "{bytes} bytes in batches of {batch_size}");
        stage.end().await;
    }
}
