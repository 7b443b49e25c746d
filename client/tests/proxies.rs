//! The SDK before proxies that misbehave: what it does on the wire.

#![allow(
    clippy::unwrap_used,
    missing_debug_implementations,
    unreachable_pub,
    reason = "a test that cannot go on panics; nobody prints or publishes its proxies"
)]

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use fake::{Answer, Call, Proxy, Told, Turns, one, status, usual};
use ferromq_client::{
    Credentials, Error, Filter, Message, Options, Outcome, Producer, PushConsumer, SimpleConsumer,
    Topic,
};
use prost::Message as _;
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{self, Code, settings::PubSub};
use remoting::clock;
use tokio::sync::{mpsc, oneshot};

mod fake;

const PATIENCE: Duration = Duration::from_secs(20);

fn producers() -> grpc::Settings {
    let publishing = grpc::Publishing { max_body_size: 1 << 20, ..Default::default() };
    let initial = prost_types::Duration { seconds: 0, nanos: 50_000_000 };
    let exponential =
        grpc::ExponentialBackoff { initial: Some(initial), max: Some(initial), multiplier: 1.0 };
    let strategy = Some(grpc::retry_policy::Strategy::ExponentialBackoff(exponential));
    grpc::Settings {
        pub_sub: Some(PubSub::Publishing(publishing)),
        backoff_policy: Some(grpc::RetryPolicy { max_attempts: 3, strategy }),
        ..Default::default()
    }
}

fn consumers() -> grpc::Settings {
    let polling = Some(prost_types::Duration { seconds: 1, nanos: 0 });
    let subscription = grpc::Subscription { long_polling_timeout: polling, ..Default::default() };
    grpc::Settings { pub_sub: Some(PubSub::Subscription(subscription)), ..Default::default() }
}

fn options(proxies: &[&Proxy]) -> Options {
    let list: Vec<String> = proxies.iter().map(|proxy| proxy.address.to_string()).collect();
    Options::new(&list.join(";")).unwrap().plaintext()
}

fn message() -> Message {
    Message::builder("orders", "body").build().unwrap()
}

fn refuse(code: Code) -> Answer {
    one(&grpc::SendMessageResponse { status: Some(status(code)), entries: vec![] })
}

#[tokio::test]
async fn a_send_finds_another_proxy_at_once_when_one_dies() {
    let proxies = [Proxy::start(producers(), usual).await, Proxy::start(producers(), usual).await];
    let options = options(&[&proxies[0], &proxies[1]]).request_timeout(PATIENCE);
    let producer = Producer::builder(options).topic("orders").start().await.unwrap();
    producer.send(&message()).await.unwrap();
    let home = usize::from(proxies[1].count("SendMessage") > 0);
    proxies[home].die();
    let died = clock::instant();
    producer.send(&message()).await.unwrap();
    assert!(died.elapsed() < PATIENCE / 2, "{:?}", died.elapsed());
    assert_eq!(proxies[1 - home].count("SendMessage"), 1);
    assert!(!proxies[1 - home].settings.lock().is_empty(), "it knows who calls");
}

#[tokio::test]
async fn a_proxy_that_breaks_a_connection_is_passed_over_in_the_same_call() {
    let turns = Turns::default();
    let break_once = move |call: &Call| match call.rpc.as_str() {
        "SendMessage" if turns.next() == 0 => Answer::Die,
        _ => usual(call),
    };
    let turns = Turns::default();
    let break_once_too = move |call: &Call| match call.rpc.as_str() {
        "SendMessage" if turns.next() == 0 => Answer::Die,
        _ => usual(call),
    };
    let one = Proxy::start(producers(), break_once).await;
    let other = Proxy::start(producers(), break_once_too).await;
    let producer = Producer::builder(options(&[&one, &other])).start().await.unwrap();
    producer.send(&message()).await.unwrap();
    assert!(one.count("SendMessage") + other.count("SendMessage") >= 2);
}

#[tokio::test]
async fn a_proxy_that_hangs_is_not_asked_twice_when_there_are_others() {
    let hang = |call: &Call| match call.rpc.as_str() {
        "SendMessage" => Answer::Never,
        _ => usual(call),
    };
    let sends = Arc::new(Turns::default());
    let hang_once = |sends: Arc<Turns>| {
        move |call: &Call| match call.rpc.as_str() {
            "SendMessage" if sends.next() == 0 => hang(call),
            _ => usual(call),
        }
    };
    let one = Proxy::start(producers(), hang_once(sends.clone())).await;
    let other = Proxy::start(producers(), hang_once(sends)).await;
    let options = options(&[&one, &other]).request_timeout(Duration::from_millis(500));
    let producer = Producer::builder(options).topic("orders").start().await.unwrap();
    producer.send(&message()).await.unwrap();
    assert_eq!((one.count("SendMessage"), other.count("SendMessage")), (1, 1));
}

#[tokio::test]
async fn an_idle_client_connects_again_after_one_unanswered_heartbeat() {
    let hang = |call: &Call| match call.rpc.as_str() {
        "Heartbeat" => Answer::Never,
        _ => usual(call),
    };
    let proxy = Proxy::start(producers(), hang).await;
    let options = options(&[&proxy]).request_timeout(PATIENCE * 10);
    let _producer = Producer::builder(options).start().await.unwrap();
    let begun = clock::instant();
    while proxy.settings.lock().len() < 2 {
        assert!(begun.elapsed() < PATIENCE * 2, "it keeps the connection");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(proxy.count("Heartbeat") <= 2);
}

#[tokio::test]
async fn sends_of_the_same_time_share_requests_and_each_hears_of_its_own_message() {
    let proxy = Proxy::start(producers(), usual).await;
    let producer = Producer::builder(options(&[&proxy])).topic("orders").start().await.unwrap();
    let message = message();
    let ids = futures_util::future::join_all((0..100).map(|_| producer.send(&message))).await;
    let ids: HashSet<String> = ids.into_iter().map(|sent| sent.unwrap().message_id).collect();
    assert_eq!(ids.len(), 100);
    let requests = proxy.count("SendMessage");
    assert!((4..10).contains(&requests), "{requests} requests");
}

#[tokio::test]
async fn a_message_that_is_refused_takes_no_others_with_it() {
    let refuse_bad = |call: &Call| {
        let bad = |message: &grpc::Message| message.body == "bad";
        match call.rpc.as_str() {
            "SendMessage"
                if grpc::SendMessageRequest::decode(call.request.clone())
                    .is_ok_and(|request| request.messages.iter().any(bad)) =>
            {
                refuse(Code::MessageCorrupted)
            }
            _ => usual(call),
        }
    };
    let proxy = Proxy::start(producers(), refuse_bad).await;
    let producer = Producer::builder(options(&[&proxy])).topic("orders").start().await.unwrap();
    let bad = Message::builder("orders", "bad").build().unwrap();
    let good = message();
    let (one, other, refused) =
        tokio::join!(producer.send(&good), producer.send(&good), producer.send(&bad));
    assert!(one.is_ok() && other.is_ok(), "{one:?} {other:?}");
    assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
    assert_eq!(proxy.count("SendMessage"), 4, "one for all, then one for each");
}

#[tokio::test]
async fn who_shares_a_request_with_a_send_that_is_given_up_sends_by_itself() {
    let turns = Turns::default();
    let proxy = Proxy::start(producers(), move |call: &Call| match call.rpc.as_str() {
        "SendMessage" if turns.next() == 0 => Answer::Never,
        _ => usual(call),
    })
    .await;
    let producer = Producer::builder(options(&[&proxy])).topic("orders").start().await.unwrap();
    let message = message();
    let gives_up = async {
        tokio::select! {
            sent = producer.send(&message) => panic!("answered: {sent:?}"),
            () = async {
                while proxy.count("SendMessage") == 0 {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                }
            } => {}
        }
    };
    let ((), other) = tokio::join!(gives_up, producer.send(&message));
    other.unwrap();
    assert_eq!(proxy.count("SendMessage"), 2);
}

#[tokio::test]
async fn a_server_that_asks_for_patience_gets_it() {
    let turns = Turns::default();
    let proxy = Proxy::start(producers(), move |call: &Call| match call.rpc.as_str() {
        "SendMessage" if turns.next() < 2 => refuse(Code::TooManyRequests),
        _ => usual(call),
    })
    .await;
    let producer = Producer::builder(options(&[&proxy])).topic("orders").start().await.unwrap();
    let started = clock::instant();
    producer.send(&message()).await.unwrap();
    assert!(started.elapsed() >= Duration::from_millis(100), "two pauses of the server's");
    assert_eq!(proxy.count("SendMessage"), 3);
}

#[tokio::test]
async fn a_send_is_tried_as_often_as_its_sender_wants() {
    let proxy = Proxy::start(producers(), |call: &Call| match call.rpc.as_str() {
        "SendMessage" => refuse(Code::InternalServerError),
        _ => usual(call),
    })
    .await;
    let builder = Producer::builder(options(&[&proxy])).attempts_max(5);
    let producer = builder.start().await.unwrap();
    assert!(matches!(producer.send(&message()).await, Err(Error::Server { .. })));
    assert_eq!(proxy.count("SendMessage"), 5);
}

#[tokio::test]
async fn what_is_the_callers_mistake_is_not_tried_again() {
    let proxy = Proxy::start(producers(), |call: &Call| match call.rpc.as_str() {
        "SendMessage" => refuse(Code::IllegalMessageTag),
        _ => usual(call),
    })
    .await;
    let producer = Producer::builder(options(&[&proxy])).start().await.unwrap();
    let refused = producer.send(&message()).await;
    assert!(matches!(refused, Err(Error::Refused { code: 40004, .. })), "{refused:?}");
    assert_eq!(proxy.count("SendMessage"), 1);
    let large = Message::builder("orders", vec![0; (1 << 20) + 1]).build().unwrap();
    assert!(matches!(producer.send(&large).await, Err(Error::Invalid { .. })));
    assert_eq!(proxy.count("SendMessage"), 1, "the server's limit is known here");
}

#[tokio::test]
async fn a_client_that_no_proxy_takes_hears_why_at_once() {
    let refused = [(Code::Unauthorized, "key"), (Code::IllegalFilterExpression, "filter")];
    for (code, what) in refused {
        let proxies = [Proxy::start(code, usual).await, Proxy::start(code, usual).await];
        let started = clock::instant();
        let options = options(&[&proxies[0], &proxies[1]]).request_timeout(PATIENCE);
        let error = Producer::builder(options).start().await.unwrap_err();
        assert!(!error.is_retryable(), "{what}: {error}");
        assert!(started.elapsed() < PATIENCE / 2, "{what}: {:?}", started.elapsed());
    }
    let bad = Proxy::start(Code::Forbidden, usual).await;
    let good = Proxy::start(producers(), usual).await;
    let producer = Producer::builder(options(&[&bad, &good])).start().await.unwrap();
    producer.send(&message()).await.unwrap();
}

#[tokio::test]
async fn a_proxy_that_ends_each_stream_is_not_asked_without_a_pause() {
    let told = Told { ends: true, ..producers().into() };
    let proxy = Proxy::start(told, usual).await;
    let started = clock::instant();
    let start = Producer::builder(options(&[&proxy])).start();
    const STREAMS: u32 = 4;
    let streams = async {
        for _ in 0..STREAMS {
            tokio::time::timeout(PATIENCE, proxy.left.notified()).await.unwrap();
        }
    };
    // Whether a start sees such a proxy while it is up is a matter of luck.
    let (_started, ()) = tokio::join!(start, streams);
    let pauses = Duration::from_millis(100) * (STREAMS - 1);
    assert!(started.elapsed() >= pauses, "{:?}", started.elapsed());
}

#[tokio::test]
async fn checks_that_never_end_hold_up_neither_others_nor_the_end() {
    let orphan = |id: &str| {
        let system = grpc::SystemProperties { message_id: id.to_owned(), ..Default::default() };
        let message = grpc::Message {
            topic: Some(grpc::Resource { name: "orders".to_owned(), ..Default::default() }),
            system_properties: Some(system),
            ..Default::default()
        };
        Command::RecoverOrphanedTransactionCommand(grpc::RecoverOrphanedTransactionCommand {
            message: Some(message),
            transaction_id: id.to_owned(),
        })
    };
    let told = Told { asks: vec![orphan("1"), orphan("2")], ..producers().into() };
    let proxy = Proxy::start(told, usual).await;
    let (show, mut seen) = mpsc::unbounded_channel();
    let producer = Producer::builder(options(&[&proxy]))
        .checker(move |delivery| {
            show.send(delivery.message_id).unwrap();
            std::future::pending()
        })
        .start()
        .await
        .unwrap();
    for _ in 0..2 {
        tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
    }
    tokio::time::timeout(PATIENCE, producer.shutdown()).await.unwrap();
}

#[tokio::test]
async fn an_ordered_message_that_waits_for_its_next_attempt_does_not_hold_up_the_end() {
    let mut settings = ordered_consumers();
    let next = vec![prost_types::Duration { seconds: 3600, nanos: 0 }];
    let strategy =
        grpc::retry_policy::Strategy::CustomizedBackoff(grpc::CustomizedBackoff { next });
    let policy = grpc::RetryPolicy { max_attempts: 3, strategy: Some(strategy) };
    settings.backoff_policy = Some(policy);
    let receives = Turns::default();
    let proxy = Proxy::start(settings, move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" if receives.next() == 0 => Answer::Messages(vec![delivered(1, WHOLE)]),
        "ReceiveMessage" => nothing(),
        _ => usual(call),
    })
    .await;
    let (show, mut seen) = mpsc::unbounded_channel();
    let consumer = PushConsumer::builder(options(&[&proxy]), "group")
        .subscribe("orders", Filter::All)
        .start(move |_| {
            show.send(()).unwrap();
            async { Outcome::Failure }
        })
        .await
        .unwrap();
    tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
    tokio::time::timeout(PATIENCE, consumer.shutdown()).await.unwrap();
    assert_eq!(proxy.count("ChangeInvisibleDuration"), 1, "it comes again at once");
}

#[tokio::test]
async fn a_start_that_is_given_up_leaves_no_client() {
    let proxy = Proxy::start(Told::nothing(), usual).await;
    let start = Producer::builder(options(&[&proxy])).start();
    tokio::select! {
        _ = start => panic!("nobody has answered"),
        () = async { while proxy.settings.lock().is_empty() { tokio::task::yield_now().await } } => {}
    }
    tokio::time::timeout(PATIENCE, proxy.left.notified()).await.unwrap();
}

#[tokio::test]
async fn a_topic_that_is_not_there_is_not_announced() {
    let proxy = Proxy::start(producers(), |call: &Call| match call.rpc.as_str() {
        "QueryRoute" => {
            let asked = grpc::QueryRouteRequest::decode(call.request.clone()).unwrap();
            match asked.topic.unwrap().name.as_str() {
                "orders" => usual(call),
                _ => {
                    let status = Some(status(Code::TopicNotFound));
                    one(&grpc::QueryRouteResponse { status, message_queues: vec![] })
                }
            }
        }
        _ => usual(call),
    })
    .await;
    let producer = Producer::builder(options(&[&proxy])).start().await.unwrap();
    let missing = Message::builder("missing", "body").build().unwrap();
    let refused = producer.send(&missing).await;
    assert!(matches!(refused, Err(Error::TopicNotFound { .. })), "{refused:?}");
    producer.send(&message()).await.unwrap();
    let announced = async {
        while proxy.settings.lock().len() < 2 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, announced).await.unwrap();
    let told = proxy.settings.lock()[1].clone();
    let Some(PubSub::Publishing(publishing)) = told.pub_sub else { panic!("{told:?}") };
    let topics: Vec<&str> = publishing.topics.iter().map(|topic| topic.name.as_str()).collect();
    assert_eq!(topics, ["orders"]);
}

#[tokio::test]
async fn one_entry_for_a_batch_gives_each_message_its_id() {
    let proxy = Proxy::start(producers(), |call: &Call| match call.rpc.as_str() {
        "SendMessage" => {
            let ok = Some(status(Code::Ok));
            let message_id = "a,b,c".to_owned();
            let entry =
                grpc::SendResultEntry { status: ok.clone(), message_id, ..Default::default() };
            one(&grpc::SendMessageResponse { status: ok, entries: vec![entry] })
        }
        _ => usual(call),
    })
    .await;
    let producer = Producer::builder(options(&[&proxy])).start().await.unwrap();
    let receipts = producer.send_batch(&[message(), message(), message()]).await.unwrap();
    let ids: Vec<String> = receipts.into_iter().map(|one| one.unwrap().message_id).collect();
    assert!(ids.iter().all(|id| id.len() == 34), "{ids:?}");
    assert!(ids[0] < ids[1] && ids[1] < ids[2], "{ids:?}");
}

#[tokio::test]
async fn every_call_says_who_makes_it_and_is_signed() {
    let proxy = Proxy::start(producers(), usual).await;
    let options = options(&[&proxy]).credentials(Credentials::new("key", "secret")).namespace("ns");
    let producer = Producer::builder(options).topic("orders").start().await.unwrap();
    producer.send(&message()).await.unwrap();
    for call in proxy.calls.lock().iter() {
        let header = |name: &str| call.headers.get(name).and_then(|value| value.to_str().ok());
        assert_eq!(header("x-mq-language"), Some("RUST"));
        assert_eq!(header("x-mq-protocol"), Some("v2"));
        assert_eq!(header("x-mq-namespace"), Some("ns"));
        assert_eq!(header("x-mq-date-time").map(str::len), Some(16));
        let authorization = header("authorization").unwrap();
        assert!(authorization.starts_with("MQv2-HMAC-SHA1 Credential=key, "), "{authorization}");
        for name in ["x-mq-client-id", "x-mq-client-version", "x-mq-request-id", "grpc-timeout"] {
            assert!(header(name).is_some(), "{}: {name}", call.rpc);
        }
    }
    let told = proxy.settings.lock()[0].clone();
    assert_eq!(told.client_type(), grpc::ClientType::Producer);
}

fn delivered(number: usize, checksum: &str) -> Vec<u8> {
    let system = grpc::SystemProperties {
        message_id: format!("id-{number}"),
        receipt_handle: Some(format!("handle-{number}")),
        delivery_attempt: Some(1),
        body_digest: Some(grpc::Digest {
            r#type: grpc::DigestType::Crc32.into(),
            checksum: checksum.to_owned(),
        }),
        ..Default::default()
    };
    let name = "orders".to_owned();
    let message = grpc::Message {
        topic: Some(grpc::Resource { name, ..Default::default() }),
        system_properties: Some(system),
        body: "123456789".into(),
        ..Default::default()
    };
    let content = Some(grpc::receive_message_response::Content::Message(message));
    grpc::ReceiveMessageResponse { content }.encode_to_vec()
}

/// The message that a call hides.
fn hidden_id(call: &Call) -> String {
    grpc::ChangeInvisibleDurationRequest::decode(call.request.clone()).unwrap().message_id
}

fn nothing() -> Answer {
    let content = grpc::receive_message_response::Content::Status(status(Code::MessageNotFound));
    one(&grpc::ReceiveMessageResponse { content: Some(content) })
}

const WHOLE: &str = "CBF43926";

#[tokio::test]
async fn a_damaged_message_is_hidden_and_not_shown() {
    let turns = Turns::default();
    let (tell, mut hidden) = mpsc::unbounded_channel();
    let proxy = Proxy::start(consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" if turns.next() == 0 => {
            Answer::Messages(vec![delivered(1, "00000000"), delivered(2, WHOLE)])
        }
        "ReceiveMessage" => nothing(),
        "ChangeInvisibleDuration" => {
            tell.send(hidden_id(call)).unwrap();
            usual(call)
        }
        _ => usual(call),
    })
    .await;
    let (show, mut seen) = mpsc::unbounded_channel();
    let consumer = PushConsumer::builder(options(&[&proxy]), "group")
        .subscribe("orders", Filter::All)
        .start(move |delivery| {
            show.send(delivery.message_id.clone()).unwrap();
            async { Outcome::Success }
        })
        .await
        .unwrap();
    let first = tokio::time::timeout(PATIENCE, hidden.recv()).await.unwrap();
    assert_eq!(first.as_deref(), Some("id-1"));
    let first = tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
    assert_eq!(first.as_deref(), Some("id-2"));
    consumer.shutdown().await;
    assert!(tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap().is_none());
    assert_eq!(proxy.count("NotifyClientTermination"), 1);
}

#[tokio::test]
async fn a_message_whose_listener_panics_at_once_comes_again() {
    let turns = Turns::default();
    let (tell, mut hidden) = mpsc::unbounded_channel();
    let proxy = Proxy::start(consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" if turns.next() == 0 => Answer::Messages(vec![delivered(1, WHOLE)]),
        "ReceiveMessage" => nothing(),
        "ChangeInvisibleDuration" => {
            tell.send(hidden_id(call)).unwrap();
            usual(call)
        }
        _ => usual(call),
    })
    .await;
    let panics = |_| -> std::future::Ready<Outcome> { panic!("before there is a future") };
    let consumer = PushConsumer::builder(options(&[&proxy]), "group")
        .subscribe("orders", Filter::All)
        .start(panics)
        .await
        .unwrap();
    let first = tokio::time::timeout(PATIENCE, hidden.recv()).await.unwrap();
    assert_eq!(first.as_deref(), Some("id-1"));
    consumer.shutdown().await;
}

/// A push consumer that shows what its listener is given.
async fn watched(proxy: &Proxy) -> (PushConsumer, mpsc::UnboundedReceiver<String>) {
    let (show, seen) = mpsc::unbounded_channel();
    let consumer = PushConsumer::builder(options(&[proxy]), "group")
        .subscribe("orders", Filter::All)
        .start(move |delivery| {
            let _ = show.send(delivery.message_id.clone());
            async { Outcome::Success }
        })
        .await
        .unwrap();
    (consumer, seen)
}

fn ordered_consumers() -> grpc::Settings {
    let mut settings = consumers();
    if let Some(PubSub::Subscription(subscription)) = &mut settings.pub_sub {
        subscription.fifo = Some(true);
    }
    settings
}

fn acknowledged(code: Code) -> Answer {
    one(&grpc::AckMessageResponse { status: Some(status(code)), entries: vec![] })
}

#[tokio::test]
async fn an_ordered_sequence_that_is_given_up_comes_again_at_once_and_in_order() {
    let turns = Turns::default();
    let (tell, mut hidden) = mpsc::unbounded_channel();
    let proxy = Proxy::start(ordered_consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" if turns.next() == 0 => {
            Answer::Messages((1..=3).map(|number| delivered(number, WHOLE)).collect())
        }
        "ReceiveMessage" => nothing(),
        "AckMessage" => acknowledged(Code::Forbidden),
        "ChangeInvisibleDuration" => {
            tell.send(hidden_id(call)).unwrap();
            usual(call)
        }
        _ => usual(call),
    })
    .await;
    let (consumer, mut seen) = watched(&proxy).await;
    for id in ["id-1", "id-2", "id-3"] {
        let next = tokio::time::timeout(PATIENCE, hidden.recv()).await.unwrap();
        assert_eq!(next.as_deref(), Some(id));
    }
    consumer.shutdown().await;
    assert_eq!(tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap().as_deref(), Some("id-1"));
    assert!(
        tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap().is_none(),
        "nothing overtakes the first"
    );
}

#[tokio::test]
async fn nothing_overtakes_a_message_whose_acknowledgement_may_not_have_counted() {
    let receives = Turns::default();
    let acks = Turns::default();
    let (tell, mut hidden) = mpsc::unbounded_channel();
    let proxy = Proxy::start(ordered_consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" if receives.next() == 0 => {
            Answer::Messages((1..=2).map(|number| delivered(number, WHOLE)).collect())
        }
        "ReceiveMessage" => nothing(),
        "AckMessage" => match acks.next() {
            0 => acknowledged(Code::ProxyTimeout),
            1 => acknowledged(Code::InvalidReceiptHandle),
            _ => usual(call),
        },
        "ChangeInvisibleDuration" => {
            tell.send(hidden_id(call)).unwrap();
            usual(call)
        }
        _ => usual(call),
    })
    .await;
    let (consumer, mut seen) = watched(&proxy).await;
    for id in ["id-1", "id-2"] {
        let given_back = tokio::time::timeout(PATIENCE, hidden.recv()).await.unwrap();
        assert_eq!(given_back.as_deref(), Some(id));
    }
    consumer.shutdown().await;
    assert_eq!(tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap().as_deref(), Some("id-1"));
    assert!(
        tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap().is_none(),
        "the second comes again, behind the first if that does"
    );
}

#[tokio::test]
async fn a_poll_ends_with_its_subscription() {
    let (ask, mut asked) = mpsc::unbounded_channel();
    let proxy = Proxy::start(consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" => {
            ask.send(()).unwrap();
            Answer::Never
        }
        _ => usual(call),
    })
    .await;
    let (consumer, _seen) = watched(&proxy).await;
    tokio::time::timeout(PATIENCE, asked.recv()).await.unwrap();
    consumer.unsubscribe(&Topic::new("orders").unwrap());
    tokio::time::timeout(PATIENCE, proxy.given_up.notified()).await.unwrap();
    consumer.shutdown().await;
}

#[tokio::test]
async fn a_receive_in_order_that_breaks_off_is_repeated_as_a_whole() {
    let receives = Turns::default();
    let attempts = Arc::new(parking_lot::Mutex::new(Vec::new()));
    let named = attempts.clone();
    let proxy = Proxy::start(ordered_consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" => {
            let asked = grpc::ReceiveMessageRequest::decode(call.request.clone()).unwrap();
            named.lock().push(asked.attempt_id);
            match receives.next() {
                0 => Answer::Broken(vec![delivered(1, WHOLE)]),
                1 => Answer::Messages(vec![delivered(1, WHOLE), delivered(2, WHOLE)]),
                _ => nothing(),
            }
        }
        _ => usual(call),
    })
    .await;
    let (consumer, mut seen) = watched(&proxy).await;
    for id in ["id-1", "id-2"] {
        let next = tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
        assert_eq!(next.as_deref(), Some(id));
    }
    consumer.shutdown().await;
    let attempts = attempts.lock();
    assert_eq!(attempts[0], attempts[1]);
    assert!(attempts.get(2).is_none_or(|third| *third != attempts[0]));
}

#[tokio::test]
async fn a_receive_that_breaks_off_keeps_what_has_come() {
    let receives = Turns::default();
    let proxy = Proxy::start(consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" if receives.next() == 0 => Answer::Broken(vec![delivered(1, WHOLE)]),
        "ReceiveMessage" => nothing(),
        _ => usual(call),
    })
    .await;
    let (consumer, mut seen) = watched(&proxy).await;
    let next = tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
    assert_eq!(next.as_deref(), Some("id-1"));
    consumer.shutdown().await;
}

#[tokio::test]
async fn the_longest_times_are_as_good_as_for_ever() {
    let proxy = Proxy::start(consumers(), |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" => nothing(),
        _ => usual(call),
    })
    .await;
    let consumer =
        SimpleConsumer::builder(options(&[&proxy]).request_timeout(Duration::MAX), "group")
            .subscribe("orders", Filter::All)
            .await_duration(Duration::MAX)
            .start()
            .await
            .unwrap();
    assert!(consumer.receive(1, Duration::from_secs(10)).await.unwrap().is_empty());
}

#[tokio::test]
async fn a_short_poll_leaves_the_proxy_the_time_it_wants() {
    let proxy = Proxy::start(consumers(), |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" => nothing(),
        _ => usual(call),
    })
    .await;
    let consumer = SimpleConsumer::builder(options(&[&proxy]), "group")
        .subscribe("orders", Filter::All)
        .await_duration(Duration::from_millis(100))
        .start()
        .await
        .unwrap();
    let received = consumer.receive(1, Duration::from_secs(10)).await.unwrap();
    assert!(received.is_empty());
    let calls = proxy.calls.lock();
    let receive = calls.iter().find(|call| call.rpc == "ReceiveMessage").unwrap();
    let timeout = receive.headers["grpc-timeout"].to_str().unwrap();
    let micros: u64 = timeout.strip_suffix('u').unwrap().parse().unwrap();
    assert!(micros > 7_000_000, "a stock proxy wants 5 s and does not count those on the way");
}

#[tokio::test]
async fn a_full_consumer_asks_for_no_more() {
    const MAX: usize = 4;
    let turns = Turns::default();
    let (asked, mut batches) = mpsc::unbounded_channel();
    let proxy = Proxy::start(consumers(), move |call: &Call| match call.rpc.as_str() {
        "ReceiveMessage" => {
            let request = grpc::ReceiveMessageRequest::decode(call.request.clone()).unwrap();
            let from = turns.next() * MAX;
            let _ = asked.send(request.batch_size);
            Answer::Messages((from..from + MAX).map(|number| delivered(number, WHOLE)).collect())
        }
        _ => usual(call),
    })
    .await;
    let (open, gate) = oneshot::channel::<()>();
    let gate = Arc::new(tokio::sync::Mutex::new(Some(gate)));
    let (show, mut seen) = mpsc::unbounded_channel();
    let consumer = PushConsumer::builder(options(&[&proxy]), "group")
        .subscribe("orders", Filter::All)
        .cached_messages_max(MAX)
        .start(move |_| {
            let show = show.clone();
            let gate = gate.clone();
            async move {
                let _ = show.send(());
                if let Some(gate) = gate.lock().await.take() {
                    let _ = gate.await;
                }
                Outcome::Success
            }
        })
        .await
        .unwrap();
    for _ in 0..MAX {
        tokio::time::timeout(PATIENCE, seen.recv()).await.unwrap();
    }
    // All wait for the gate, which the first holds: nothing more was asked for.
    assert_eq!(tokio::time::timeout(PATIENCE, batches.recv()).await.unwrap(), Some(MAX as i32));
    assert!(batches.try_recv().is_err());
    open.send(()).unwrap();
    let next = tokio::time::timeout(PATIENCE, batches.recv()).await.unwrap().unwrap();
    assert!((1..=MAX as i32).contains(&next), "{next}");
    drop(consumer);
}
