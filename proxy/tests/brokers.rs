//! A proxy before brokers and nameservers that fail: what does not answer harms nothing else.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use backend::handle::Handle;
use backend::waiting::WAITING_MAX;
use protocol::body::SubscriptionGroupConfig;
use protocol::frame::Command;
use protocol::grpc::*;
use protocol::header::Empty;
use protocol::header::pop::{ChangeInvisibleTimeReply, PopMessage};
use protocol::header::send::SendMessageReply;
use protocol::json::{self, Dialect};
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use proxy::config::Config;
use proxy::process::Running;
use remoting::clock;
use remoting::outbox::{Outbox, ReplyTo};
use remoting::process::Shutdown;
use tokio::task::JoinSet;

use crate::common::fake::{self, Fake, Log};
use crate::common::*;

/// A handle of the message at `offset`.
fn handle_at(broker: &str, offset: i64) -> String {
    format!("{offset} {} 5000 0 0 {broker} 0 {offset} 4711", clock::now_ms())
}

/// Has receipts of `broker` renewed for the client `c`, which are due at once.
fn hold(proxy: &Running, broker: &str, count: i64) -> Vec<String> {
    let now_ms = proxy.gateway.running_ms();
    let handles: Vec<String> = (0..count).map(|offset| handle_at(broker, offset)).collect();
    let mut receipts = proxy.gateway.receipts.lock();
    let delivery = proxy_gateway::receipts::Delivery {
        client: "c",
        group: "g",
        topic: "t",
        visible_at_ms: now_ms + 5_000,
        arrival: &std::sync::Arc::default(),
    };
    for handle in &handles {
        assert!(receipts.take(&delivery, handle, now_ms));
    }
    handles
}

fn ack_request(handles: &[String]) -> AckMessageRequest {
    let entry = |handle: &String| AckMessageEntry {
        message_id: "01".to_owned(),
        receipt_handle: handle.clone(),
        lite_topic: None,
    };
    AckMessageRequest {
        group: named("g"),
        topic: named("t"),
        entries: handles.iter().map(entry).collect(),
    }
}

async fn until(what: &str, mut done: impl FnMut() -> bool) {
    let waiting = async {
        while !done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT, waiting).await.expect(what);
}

async fn end(proxy: Running, shutdown: Shutdown) {
    shutdown.cancel();
    tokio::time::timeout(WAIT, proxy.finished()).await.unwrap();
}

/// Answers nothing.
fn silent(_: u64, _: Command<'_>, _: &mut Outbox) {}

fn succeed(request: &Command<'_>, out: &mut Outbox) {
    out.now.reply(ReplyTo::new(request), &Empty {}, &[]);
}

/// Says that it has stored a message.
fn store(request: &Command<'_>, out: &mut Outbox) {
    let reply = SendMessageReply {
        msg_id: protocol::id::encode_offset_id(([127, 0, 0, 1], 1).into(), 0),
        queue_id: 0,
        queue_offset: 0,
        transaction_id: None,
        batch_uniq_id: None,
        recall_handle: None,
    };
    out.now.reply(ReplyTo::new(request), &reply, &[]);
}

fn quick() -> Config {
    with_gateway(proxy_gateway::Config {
        renew_period: Duration::from_millis(50),
        ..Default::default()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_does_not_answer_keeps_no_others_receipts_from_being_renewed() {
    let log = Log::default();
    let noted = log.clone();
    let live = Fake::broker(move |peer, request, out| {
        noted.note(request.code, peer);
        let hidden = ChangeInvisibleTimeReply {
            pop_time: clock::now_ms(),
            invisible_time: 60_000,
            revive_qid: 0,
        };
        out.now.reply(ReplyTo::new(&request), &hidden, &[]);
    });
    let dead = Fake::broker(silent);
    let name_server = Fake::map(&[("live", live.address), ("dead", dead.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, quick());
    hold(&proxy, "dead", 20);
    hold(&proxy, "live", 20);
    let started = clock::instant();
    until("all are renewed", || log.count(RequestCode::ChangeInvisibleTime) == 20).await;
    assert!(started.elapsed() < Duration::from_secs(2), "{:?}", started.elapsed());
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledgement_waits_for_renewals_together_and_not_for_long() {
    let log = Log::default();
    let noted = log.clone();
    let dead = Fake::broker(move |peer, request, _| noted.note(request.code, peer));
    let name_server = Fake::map(&[("dead", dead.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, quick());
    let handles = hold(&proxy, "dead", 10);
    until("all are being renewed", || log.count(RequestCode::ChangeInvisibleTime) == 10).await;
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let started = clock::instant();
    let answer: AckMessageResponse = caller.ask("AckMessage", ack_request(&handles)).await;
    // One after the other would take ten.
    assert!(started.elapsed() < Duration::from_secs(8), "{:?}", started.elapsed());
    // Not that the handles are void: their client may try again.
    assert_eq!(codes([answer.status]), [Code::ProxyTimeout as i32]);
    assert_eq!(answer.entries.len(), 10);
    end(proxy, shutdown).await;
}

/// Like RocketMQ, the broker replaces the handle at a renewal. Its clock shows 1970.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_acknowledgement_that_is_repeated_after_a_failure_has_the_renewed_handle() {
    let acks = AtomicUsize::new(0);
    let broker = Fake::broker(move |_, request, out| {
        let to = ReplyTo::new(&request);
        let is_renewed = request.fields.get("extraInfo").is_some_and(|it| it.starts_with("0 77 "));
        match RequestCode::from_wire(request.code) {
            Some(RequestCode::ChangeInvisibleTime) => {
                let hidden = ChangeInvisibleTimeReply {
                    pop_time: 77,
                    invisible_time: 60_000,
                    revive_qid: 0,
                };
                out.now.reply(to, &hidden, &[]);
            }
            Some(RequestCode::AckMessage) if acks.fetch_add(1, Ordering::Relaxed) == 0 => {
                out.now.refuse(to, &Refusal::new(ReplyCode::SystemError, "stopping"));
            }
            _ if is_renewed => succeed(&request, out),
            _ => out.now.refuse(to, &Refusal::new(ReplyCode::NoMessage, "stale")),
        }
    });
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, quick());
    let shared = proxy.gateway.clone();
    let mut renewed = std::pin::pin!(shared.renewed.notified());
    renewed.as_mut().enable();
    let handles = hold(&proxy, "b", 1);
    tokio::time::timeout(WAIT, renewed).await.unwrap();
    let caller = Caller::new(proxy.addresses[0], "c").await;
    for expected in [Code::InternalServerError as i32, OK, OK] {
        let answer: AckMessageResponse = caller.ask("AckMessage", ack_request(&handles)).await;
        assert_eq!(codes([answer.status]), [expected]);
    }
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_expires_by_the_clock_of_its_broker() {
    let broker = Fake::broker(|_, request, out| succeed(&request, out));
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    for broker_ms in [1_000_000, 2 * clock::now_ms()] {
        proxy.gateway.broker_clocks.observe("b", broker_ms, clock::instant());
        let handles =
            [0, 600_001].map(|age_ms| format!("0 {} 600000 0 0 b 0 0 1", broker_ms - age_ms));
        let answer: AckMessageResponse = caller.ask("AckMessage", ack_request(&handles)).await;
        let results = codes(answer.entries.into_iter().map(|entry| entry.status));
        assert_eq!(results, [OK, Code::InvalidReceiptHandle as i32]);
    }
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_replica_leaves_to_its_master_is_asked_again_while_there_is_none() {
    let asked = AtomicUsize::new(0);
    let broker = Fake::broker(move |_, request, out| {
        if asked.fetch_add(1, Ordering::Relaxed) > 1 {
            return succeed(&request, out);
        }
        let refusal =
            Refusal::new(ReplyCode::ServiceNotAvailable, "only the master accepts this request");
        out.now.refuse(ReplyTo::new(&request), &refusal);
    });
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let acked: AckMessageResponse =
        caller.ask("AckMessage", ack_request(&[handle_at("b", 0)])).await;
    assert_eq!(codes([acked.status]), [OK]);
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forward_whose_acknowledgement_failed_is_repeated_without_a_second_copy() {
    let log = Log::default();
    let noted = log.clone();
    let broker = Fake::broker(move |peer, request, out| {
        noted.note(request.code, peer);
        if request.code == RequestCode::ConsumerSendMsgBack.to_wire()
            || noted.count(RequestCode::AckMessage) > 1
        {
            return succeed(&request, out);
        }
        let refusal = Refusal::new(ReplyCode::SystemError, "not now");
        out.now.refuse(ReplyTo::new(&request), &refusal);
    });
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let request = ForwardMessageToDeadLetterQueueRequest {
        group: named("g"),
        topic: named("t"),
        receipt_handle: handle_at("b", 0),
        message_id: "01".to_owned(),
        delivery_attempt: 2,
        max_delivery_attempts: 2,
        lite_topic: None,
    };
    for expected in [Code::InternalServerError as i32, OK] {
        let answer: ForwardMessageToDeadLetterQueueResponse =
            caller.ask("ForwardMessageToDeadLetterQueue", request.clone()).await;
        assert_eq!(codes([answer.status]), [expected]);
    }
    assert_eq!(log.count(RequestCode::ConsumerSendMsgBack), 1);
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_proxy_goes_on_with_what_it_knows_when_no_nameserver_answers() {
    let broker = Fake::broker(|_, request, out| succeed(&request, out));
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let acked = async || {
        let request = ack_request(&[handle_at("b", 0)]);
        let answer: AckMessageResponse = caller.ask("AckMessage", request).await;
        codes([answer.status])
    };
    assert_eq!(acked().await, [OK]);
    drop(name_server);
    for _ in 0..2 {
        // As when a broker could not be connected to, or is not known.
        proxy.gateway.backend.invalidate_masters();
        assert!(proxy.gateway.backend.address("elsewhere").await.is_err());
        assert_eq!(acked().await, [OK]);
    }
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_a_nameserver_has_forgotten_the_others_are_asked_for() {
    let broker = Fake::broker(|_, request, out| store(&request, out));
    let blank = Fake::map(&[]);
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy_of(&[&blank, &name_server], Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    assert_eq!(codes([caller.send(vec![message("t", "x")]).await.status]), [OK]);
    let acked: AckMessageResponse =
        caller.ask("AckMessage", ack_request(&[handle_at("b", 0)])).await;
    assert_eq!(codes([acked.status]), [OK]);
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_has_not_registered_again_yet_is_known_all_the_same() {
    let broker = Fake::broker(|_, request, out| succeed(&request, out));
    let restarted = Arc::new(AtomicBool::new(false));
    let name_server = Fake::restarted_map(&[("b", broker.address)], restarted.clone());
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    for forgotten in [false, true] {
        restarted.store(forgotten, Ordering::Relaxed);
        proxy.gateway.backend.invalidate_masters();
        let request = ack_request(&[handle_at("b", 0)]);
        let answer: AckMessageResponse = caller.ask("AckMessage", request).await;
        assert_eq!(codes([answer.status]), [OK]);
    }
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_hangs_keeps_no_client_from_learning_from_others() {
    let hung = Fake::serving(silent);
    let good = Fake::broker(|_, request, out| fake::refuse(&request, out));
    let name_server = Fake::map(&[("a", hung.address), ("b", good.address)]);
    for maps in [[&name_server, &hung], [&hung, &name_server]] {
        let (proxy, shutdown) = fake::proxy_of(&maps, Config::default());
        let caller = Caller::new(proxy.addresses[0], "c").await;
        let request = QueryRouteRequest { topic: named("t"), endpoints: None };
        // As long as clients wait unless they are told otherwise.
        let request = caller.request(request, Some(Duration::from_secs(3)));
        let answer: QueryRouteResponse = caller.try_ask("QueryRoute", request).await.unwrap();
        assert_eq!(codes([answer.status]), [OK]);
        assert_eq!(answer.message_queues.len(), 4);
        end(proxy, shutdown).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_of_which_nobody_says_what_it_takes_takes_everything() {
    let broker = Fake::serving(|_, request, out| fake::refuse(&request, out));
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let request = QueryRouteRequest { topic: named("t"), endpoints: None };
    let answer: QueryRouteResponse = caller.ask("QueryRoute", request).await;
    assert_eq!(answer.message_queues[0].accept_message_types, [1, 2, 3, 4]);
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_learns_whether_it_works_in_order_when_a_broker_can_say_it() {
    let asked = AtomicUsize::new(0);
    let broker = Fake::serving(move |_, request, out| {
        if asked.fetch_add(1, Ordering::Relaxed) < 2 {
            return fake::refuse(&request, out);
        }
        let rules = SubscriptionGroupConfig { consume_message_orderly: true, ..Default::default() };
        let body = json::write(&rules, Dialect::Standard);
        out.now.reply(ReplyTo::new(&request), &Empty {}, &[body.into()]);
    });
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let told = caller.describe(consumer("g", ClientType::PushConsumer)).await;
    let Some(settings::PubSub::Subscription(told)) = told.pub_sub else { panic!("a consumer") };
    assert_eq!(told.fifo, Some(true));
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn however_many_wait_nobody_who_acknowledges_is_behind_them() {
    let log = Log::default();
    let noted = log.clone();
    let broker = Fake::broker(move |peer, request, out| {
        noted.note(request.code, peer);
        if request.code != RequestCode::PopMessage.to_wire() {
            succeed(&request, out);
        }
    });
    let name_server = Fake::map(&[("b", broker.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let mut waiting = JoinSet::new();
    for _ in 0..=WAITING_MAX {
        let proxy = proxy.gateway.clone();
        waiting.spawn(async move {
            let request = PopMessage {
                max_msg_nums: 32,
                invisible_time: 30_000,
                poll_time: 30_000,
                born_time: clock::now_ms(),
                init_mode: 1,
                ..PopMessage::plain("g", "t")
            };
            let timeout = Duration::from_secs(40);
            proxy.backend.pop("b", &request, timeout, &Shutdown::new()).await.unwrap();
        });
    }
    until("all wait", || log.count(RequestCode::PopMessage) == WAITING_MAX + 1).await;
    let handle = handle_at("b", 0);
    let handle = Handle::parse(&handle).unwrap();
    let acked = proxy.gateway.backend.ack("b", "g", "t", &[handle]).await;
    assert_eq!(acked, [Ok(())]);
    let pops = log.peers(RequestCode::PopMessage);
    let acks = log.peers(RequestCode::AckMessage);
    assert_eq!((pops.len(), acks.len()), (2, 1));
    assert!(!pops.contains(&acks[0]), "an acknowledgement goes over a connection of its own");
    drop(waiting);
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_in_flight_at_the_end_has_as_long_as_is_configured() {
    let log = Log::default();
    let noted = log.clone();
    let broker = Fake::broker(move |peer, request, _| noted.note(request.code, peer));
    let name_server = Fake::map(&[("b", broker.address)]);
    let drain_max = Duration::from_millis(100);
    let config = with_gateway(proxy_gateway::Config { drain_max, ..Default::default() });
    let (proxy, shutdown) = fake::proxy(&name_server, config);
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let request = caller.request(ack_request(&[handle_at("b", 0)]), None);
    let asking = caller.try_ask::<_, AckMessageResponse>("AckMessage", request);
    let ending = async {
        until("the broker is asked", || log.count(RequestCode::AckMessage) == 1).await;
        let started = clock::instant();
        end(proxy, shutdown).await;
        started.elapsed()
    };
    let (_, took) = tokio::join!(asking, ending);
    assert!(took < Config::default().gateway.drain_max / 2, "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_takes_no_messages_is_left_for_others_and_heard_when_there_are_none() {
    for code in [ReplyCode::ServiceNotAvailable, ReplyCode::NoPermission] {
        let log = Log::default();
        let noted = log.clone();
        let full = Fake::broker(move |peer, request, out| {
            noted.note(request.code, peer);
            out.now.refuse(ReplyTo::new(&request), &Refusal::new(code, "the disk is full"));
        });
        let good = Fake::broker(|_, request, out| store(&request, out));
        let name_server = Fake::map(&[("full", full.address), ("good", good.address)]);
        let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
        let caller = Caller::new(proxy.addresses[0], "c").await;
        for n in 0..8 {
            let answer = caller.send(vec![message("t", &n.to_string())]).await;
            assert_eq!(codes([answer.status]), [OK]);
        }
        // The other refusal may concern this topic, or this kind of message, and no others.
        let asked = log.count(RequestCode::SendMessageV2);
        let left_alone = asked == 1;
        assert_eq!(left_alone, code == ReplyCode::ServiceNotAvailable);
        end(proxy, shutdown).await;

        let name_server = Fake::map(&[("full", full.address)]);
        let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
        let caller = Caller::new(proxy.addresses[0], "c").await;
        let status = caller.send(vec![message("t", "x")]).await.status.unwrap();
        assert!(status.message.contains("the disk is full"), "{status:?}");
        assert_eq!(log.count(RequestCode::SendMessageV2), asked + 1, "all its queues are full");
        end(proxy, shutdown).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_hears_in_time_of_a_broker_that_hangs_and_the_next_messages_go_elsewhere() {
    let hung = Fake::broker(silent);
    let good = Fake::broker(|_, request, out| store(&request, out));
    let name_server = Fake::map(&[("hung", hung.address), ("good", good.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let mut said = Vec::new();
    for n in 0..8 {
        let request = SendMessageRequest { messages: vec![message("t", &n.to_string())] };
        let request = caller.request(request, Some(Duration::from_secs(2)));
        let answer = caller.try_ask::<_, SendMessageResponse>("SendMessage", request).await;
        said.extend(codes([answer.unwrap().status]));
    }
    assert_eq!(said.iter().filter(|code| **code == Code::ProxyTimeout as i32).count(), 1);
    assert_eq!(said.iter().filter(|code| **code == OK).count(), 7, "{said:?}");
    end(proxy, shutdown).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_leaves_late_says_that_its_broker_hangs() {
    let hung = Fake::broker(silent);
    let name_server = Fake::map(&[("hung", hung.address)]);
    let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
    let caller = Caller::new(proxy.addresses[0], "c").await;
    let sending = caller.send(vec![message("t", "x")]);
    assert!(tokio::time::timeout(Duration::from_millis(900), sending).await.is_err());
    until("it is noted", || proxy.gateway.faults.avoids("hung", clock::instant())).await;
    end(proxy, shutdown).await;
}
