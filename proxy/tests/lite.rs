//! Lite topics, before brokers of ours and before some that do what a test wants.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use protocol::body::{
    LiteSubscriptionAction as Action, LiteSubscriptionCtlRequestBody, OffsetOptionType,
    SubscriptionGroupConfig, TopicConfig,
};
use protocol::fields::Header;
use protocol::frame::Command;
use protocol::grpc::*;
use protocol::header::Empty;
use protocol::header::lite::{NotifyUnsubscribeLite, PopLiteMessage, PopLiteMessageReply};
use protocol::header::pop::{AckMessage, ChangeInvisibleTime, ChangeInvisibleTimeReply};
use protocol::json::{self, Dialect};
use protocol::properties::{self, name};
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use proxy::config::Config;
use proxy::process::Running;
use remoting::clock;
use remoting::outbox::{Outbox, ReplyTo};
use remoting::process::Shutdown;

use crate::common::fake::{self, Fake};
use crate::common::*;

/// What brokers were asked, in order.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<(&'static str, Command<'static>)>>>);

impl Log {
    fn of(&self, code: RequestCode) -> Vec<(&'static str, Command<'static>)> {
        let log = self.0.lock();
        log.iter().filter(|(_, asked)| asked.code == code.to_wire()).cloned().collect()
    }

    fn last<T: for<'f> Header<'f>>(&self, code: RequestCode) -> T {
        self.of(code).last().unwrap().1.fields.read().unwrap()
    }

    /// What brokers were told of clients: by whom it was heard, and what it was.
    fn told(&self) -> Vec<(&'static str, protocol::body::LiteSubscription)> {
        let read = |(broker, command): (&'static str, Command<'static>)| {
            let body: LiteSubscriptionCtlRequestBody = json::read(&command.body).unwrap();
            (broker, body.subscription_set.into_iter().next().unwrap())
        };
        self.of(RequestCode::LiteSubscriptionCtl).into_iter().map(read).collect()
    }
}

/// The seventh message of the lite topic `chat-1`, as a broker stores it.
fn record() -> Bytes {
    let host = "127.0.0.1:10911".parse().unwrap();
    let properties = properties::encode([
        (name::LITE_TOPIC, "chat-1"),
        (name::INNER_MULTI_DISPATCH, "%LMQ%$chats$chat-1"),
        (name::INNER_MULTI_QUEUE_OFFSET, "7"),
        (name::UNIQ_KEY, "01A"),
    ]);
    let record = Record {
        body_crc: 0,
        queue_id: 3,
        flag: 0,
        queue_offset: 99,
        physical_offset: 4711,
        sys_flag: 0,
        born_timestamp: 1,
        born_host: host,
        store_timestamp: 1,
        store_host: host,
        reconsume_times: 0,
        prepared_transaction_offset: 0,
        body: b"hello",
        topic: "chats",
        properties: &properties,
    };
    let mut bytes = Vec::new();
    record.encode_into(&mut bytes).unwrap();
    bytes.into()
}

/// A broker where the group `g` reads lite topics of `chats`. Whoever wants `taken` loses `chat-1`, and nobody can have
/// `full`.
fn broker(own_name: &'static str, log: &Log) -> Fake {
    let log = log.clone();
    Fake::serving(move |_, request, out| {
        log.0.lock().push((own_name, request.clone().into_owned()));
        let to = ReplyTo::new(&request);
        match RequestCode::from_wire(request.code).unwrap() {
            RequestCode::GetSubscriptionGroupConfig => {
                let mut rules = SubscriptionGroupConfig::default();
                if request.fields.get("group") == Some("g") {
                    rules.attributes.insert("lite.bind.topic".to_owned(), "chats".to_owned());
                    rules.attributes.insert("lite.sub.client.quota".to_owned(), "5".to_owned());
                }
                let body = json::write(&rules, Dialect::Standard);
                out.now.reply(to, &Empty {}, &[Bytes::from(body)]);
            }
            RequestCode::GetTopicConfig => {
                let body = json::write(&TopicConfig::default(), Dialect::Standard);
                out.now.reply(to, &Empty {}, &[Bytes::from(body)]);
            }
            RequestCode::LiteSubscriptionCtl => subscribe(&request, out),
            RequestCode::PopLiteMessage => {
                let header = PopLiteMessageReply {
                    pop_time: clock::now_ms(),
                    invisible_time: 60_000,
                    revive_qid: 999,
                    start_offset_info: None,
                    msg_offset_info: None,
                    order_count_info: Some("2".to_owned()),
                };
                out.now.reply(to, &header, &[record()]);
            }
            RequestCode::ChangeInvisibleTime => {
                let pop_time = clock::now_ms();
                let invisible_time = 30_000;
                let hidden = ChangeInvisibleTimeReply { pop_time, invisible_time, revive_qid: 999 };
                out.now.reply(to, &hidden, &[]);
            }
            RequestCode::AckMessage => out.now.reply(to, &Empty {}, &[]),
            _ => fake::refuse(&request, out),
        }
    })
}

fn subscribe(request: &Command<'_>, out: &mut Outbox) {
    let body: LiteSubscriptionCtlRequestBody = json::read(&request.body).unwrap();
    let said = &body.subscription_set[0];
    let wants = |name: &str| said.lite_topic_set.iter().flatten().any(|wanted| wanted == name);
    if wants("full") {
        let refusal = Refusal::new(ReplyCode::LiteSubscriptionQuotaExceeded, "too many");
        return out.now.refuse(ReplyTo::new(request), &refusal);
    }
    if wants("taken") {
        let lost = NotifyUnsubscribeLite {
            lite_topic: "chat-1".to_owned(),
            consumer_group: "g".to_owned(),
            client_id: said.client_id.clone(),
        };
        let mut lost = Command::request(RequestCode::NotifyUnsubscribeLite.to_wire(), &lost);
        lost.set_oneway();
        out.now.command(lost);
    }
    out.now.reply(ReplyTo::new(request), &Empty {}, &[]);
}

struct Setting {
    log: Log,
    proxy: Running,
    shutdown: Shutdown,
    _fakes: Vec<Fake>,
}

impl Setting {
    async fn new() -> Self {
        let log = Log::default();
        let brokers = [("a", broker("a", &log)), ("b", broker("b", &log))];
        let name_server =
            Fake::map(&brokers.each_ref().map(|(name, broker)| (*name, broker.address)));
        let (proxy, shutdown) = fake::proxy(&name_server, Config::default());
        let mut fakes: Vec<Fake> = brokers.into_iter().map(|(_, broker)| broker).collect();
        fakes.push(name_server);
        Self { log, proxy, shutdown, _fakes: fakes }
    }

    async fn caller(&self) -> Caller {
        Caller::new(self.proxy.addresses[0], "c").await
    }

    async fn end(self) {
        self.shutdown.cancel();
        tokio::time::timeout(WAIT, self.proxy.finished()).await.unwrap();
    }
}

fn lite_consumer() -> Settings {
    let mut settings = consumer("g", ClientType::LitePushConsumer);
    if let Some(settings::PubSub::Subscription(said)) = &mut settings.pub_sub {
        let entry = SubscriptionEntry { topic: named("chats"), expression: None };
        said.subscriptions.push(entry);
    }
    settings
}

async fn subscribed(caller: &Caller, topic: &str, group: &str, wanted: &[&str]) -> i32 {
    let option = OffsetOption { offset_type: Some(offset_option::OffsetType::TailN(3)) };
    let request = SyncLiteSubscriptionRequest {
        action: LiteSubscriptionAction::PartialAdd.into(),
        topic: named(topic),
        group: named(group),
        lite_topic_set: wanted.iter().map(|&name| name.to_owned()).collect(),
        version: None,
        offset_option: Some(option),
    };
    let answer: SyncLiteSubscriptionResponse = caller.ask("SyncLiteSubscription", request).await;
    answer.status.unwrap().code
}

both_ways! {
    a_cancelled_receive_stops_waiting_at_the_broker
    a_lite_topic_is_read_by_whoever_asked_for_it_last
}

/// A cluster where clients of the group `g` have lite topics of `chats` for themselves.
async fn stage(way: Way) -> Stage {
    let stage = Stage::new(way).await;
    stage.topic("chats", "LITE", 4).await;
    let mut rules = SubscriptionGroupConfig { group_name: "g".to_owned(), ..Default::default() };
    for (name, value) in [("+lite.bind.topic", "chats"), ("+lite.sub.model", "Exclusive")] {
        rules.attributes.insert(name.to_owned(), value.to_owned());
    }
    let rules = json::write(&rules, Dialect::Standard);
    stage.admin(Command::request(200, &Empty {}).with_body(rules)).await;
    stage
}

fn to_lite_topic(lite_topic: &str, body: &str) -> Message {
    let mut message = message("chats", body);
    message.system_properties.as_mut().unwrap().lite_topic = Some(lite_topic.to_owned());
    message
}

async fn a_lite_topic_is_read_by_whoever_asked_for_it_last(stage: Stage) {
    let first = stage.caller("first").await;
    let second = stage.caller("second").await;
    let mut told = first.telemetry(lite_consumer()).await;
    let _described = second.telemetry(lite_consumer()).await;
    assert_eq!(subscribed(&first, "chats", "g", &["red"]).await, OK);
    for (lite_topic, text) in [("blue", "b1"), ("red", "r1"), ("red", "r2")] {
        let answer = stage.send(vec![to_lite_topic(lite_topic, text)]).await;
        assert_eq!(codes([answer.status]), [OK]);
    }
    let mut all = first.gather("chats", "g", 1).await;
    let given_up = ForwardMessageToDeadLetterQueueRequest {
        group: named("g"),
        topic: named("chats"),
        receipt_handle: handle(&all[0]),
        message_id: "01r1".to_owned(),
        delivery_attempt: 1,
        max_delivery_attempts: 1,
        lite_topic: None,
    };
    let answer: ForwardMessageToDeadLetterQueueResponse =
        first.ask("ForwardMessageToDeadLetterQueue", given_up).await;
    assert_eq!(codes([answer.status]), [OK]);
    if all.len() == 1 {
        all.extend(first.gather("chats", "g", 1).await);
    }
    assert_eq!(all.iter().map(body).collect::<Vec<_>>(), ["r1", "r2"]);
    let answer: AckMessageResponse = first.ask("AckMessage", ack("chats", "g", &all[1..])).await;
    assert_eq!(codes([answer.status]), [OK]);

    assert_eq!(subscribed(&second, "chats", "g", &["red"]).await, OK);
    assert_eq!(lost(&mut told).await, "red");
    stage.send(vec![to_lite_topic("red", "r3")]).await;
    let rest = second.gather("chats", "g", 1).await;
    // It asked for the three messages before, and there were two.
    assert_eq!(rest.iter().map(body).collect::<Vec<_>>(), ["r1", "r2", "r3"]);
    stage.end().await;
}

async fn a_cancelled_receive_stops_waiting_at_the_broker(stage: Stage) {
    let _described = stage.telemetry(lite_consumer()).await;
    assert_eq!(subscribed(&stage, "chats", "g", &["red"]).await, OK);
    stage.cancel_all_receives_but_one(&stage, "chats", to_lite_topic("red", "r1")).await;
    stage.end().await;
}

/// The lite topic that a client is told to have lost.
async fn lost(telemetry: &mut Telemetry) -> String {
    let told = tokio::time::timeout(WAIT, telemetry.answers.message()).await.unwrap();
    match told.unwrap().unwrap().command {
        Some(telemetry_command::Command::NotifyUnsubscribeLiteCommand(lost)) => lost.lite_topic,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_gets_and_acknowledges_messages_of_the_lite_topics_it_wants() {
    let setting = Setting::new().await;
    let caller = setting.caller().await;
    let log = &setting.log;
    let told = caller.describe(lite_consumer()).await;
    let Some(settings::PubSub::Subscription(told)) = told.pub_sub else { panic!("a consumer") };
    assert_eq!((told.lite_subscription_quota, told.max_lite_topic_size), (Some(5), Some(64)));
    assert_eq!(subscribed(&caller, "chats", "g", &["chat-1"]).await, OK);
    let mut heard = log.told();
    heard.sort_by_key(|(broker, _)| *broker);
    assert_eq!([heard[0].0, heard[1].0], ["a", "b"], "whoever has messages of it");
    let wanted = &heard[0].1;
    assert_eq!((wanted.action, wanted.client_id.as_str()), (Action::PartialAdd, "c"));
    let begins = wanted.offset_option.unwrap();
    assert_eq!((begins.r#type, begins.value), (OffsetOptionType::TailN, 3));

    let request = ReceiveMessageRequest { auto_renew: true, ..receive("chats", "g", 1_000) };
    let (status, messages) = caller.receive(request, None).await;
    assert_eq!((status.code, messages.len()), (OK, 1), "{}", status.message);
    let popped: PopLiteMessage = log.last(RequestCode::PopLiteMessage);
    assert_eq!((popped.client_id.as_str(), popped.topic.as_str()), ("c", "chats"));
    let system = messages[0].system_properties.as_ref().unwrap();
    assert_eq!((system.lite_topic.as_deref(), system.queue_offset), (Some("chat-1"), Some(7)));
    assert_eq!((system.delivery_attempt, system.message_type()), (Some(3), MessageType::Lite));
    assert!(messages[0].user_properties.is_empty(), "{:?}", messages[0].user_properties);

    let change = ChangeInvisibleDurationRequest {
        group: named("g"),
        topic: named("chats"),
        receipt_handle: handle(&messages[0]),
        invisible_duration: Some(prost_types::Duration { seconds: 30, nanos: 0 }),
        message_id: String::new(),
        lite_topic: None,
        suspend: Some(true),
    };
    let changed: ChangeInvisibleDurationResponse =
        caller.ask("ChangeInvisibleDuration", change).await;
    let hidden: ChangeInvisibleTime = log.last(RequestCode::ChangeInvisibleTime);
    assert_eq!((hidden.lite_topic.as_deref(), hidden.suspend), (Some("chat-1"), true));
    let mut request = ack("chats", "g", &messages);
    request.entries[0].receipt_handle = changed.receipt_handle;
    let answer: AckMessageResponse = caller.ask("AckMessage", request).await;
    assert_eq!(codes([answer.status]), [OK]);
    let acked: AckMessage = log.last(RequestCode::AckMessage);
    assert_eq!((acked.lite_topic.as_deref(), acked.offset), (Some("chat-1"), 7));
    assert_eq!((acked.queue_id, acked.topic.as_str()), (0, "chats"));

    let leaving = NotifyClientTerminationRequest { group: named("g") };
    let _: NotifyClientTerminationResponse = caller.ask("NotifyClientTermination", leaving).await;
    let gone = log.told().split_off(2);
    let gone: Vec<Action> = gone.iter().map(|(_, said)| said.action).collect();
    assert_eq!(gone, [Action::CompleteRemove; 2]);
    setting.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_is_told_that_it_lost_a_lite_topic() {
    let setting = Setting::new().await;
    let caller = setting.caller().await;
    let mut telemetry = caller.telemetry(lite_consumer()).await;
    assert_eq!(subscribed(&caller, "chats", "g", &["taken"]).await, OK);
    assert_eq!(lost(&mut telemetry).await, "chat-1");
    setting.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_that_cannot_be_says_why() {
    let setting = Setting::new().await;
    let caller = setting.caller().await;
    let long = "x".repeat(65);
    let many: Vec<String> = (0..306).map(|number| format!("chat-{number}")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    for (topic, group, wanted, code) in [
        ("chats", "g", &["full"][..], Code::LiteSubscriptionQuotaExceeded),
        ("chats", "g", &many, Code::LiteSubscriptionQuotaExceeded),
        ("chats", "g", &["a$b"], Code::IllegalLiteTopic),
        ("chats", "g", &[""], Code::IllegalLiteTopic),
        ("chats", "g", &[&long], Code::IllegalLiteTopic),
        ("other", "g", &["chat-1"], Code::IllegalTopic),
        ("chats", "plain", &["chat-1"], Code::IllegalTopic),
    ] {
        assert_eq!(subscribed(&caller, topic, group, wanted).await, code as i32, "{wanted:?}");
    }
    for (group, kind) in [("g", ClientType::PushConsumer), ("plain", ClientType::LitePushConsumer)]
    {
        let refused = caller.try_describe(consumer(group, kind)).await.unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument, "{refused}");
    }
    setting.end().await;
}
