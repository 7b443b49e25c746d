//! Clients whose responses are lost in the network, and clients whose calls a load balancer spreads over two proxies.

use std::net::SocketAddr;
use std::time::Duration;

use protocol::body::SubscriptionGroupConfig;
use protocol::frame::Command;
use protocol::grpc::*;
use protocol::header::Empty;
use protocol::json::{self, Dialect};
use proxy::config::Config;
use proxy::process::Running;
use remoting::process::Shutdown;
use tokio::net::{TcpListener, TcpStream};

use crate::common::*;

const INVISIBLE_MS: i32 = 3_000;

both_ways! {
    a_response_on_a_broken_connection_is_delivered_again
    a_message_that_has_arrived_survives_a_new_connection
    a_repeated_attempt_ends_the_renewal_of_its_response
    acknowledgements_at_another_proxy_make_room_for_lite_messages
    a_message_returned_at_another_proxy_is_not_renewed
    a_renewed_message_is_acknowledged_at_a_proxy_that_does_not_know_the_client
    a_client_that_is_heard_at_another_proxy_keeps_its_message
    a_shutdown_at_another_proxy_releases_the_messages
    a_lost_lite_topic_is_announced_at_the_proxy_of_the_stream
    checks_count_only_if_they_reach_a_producer
}

fn config() -> Config {
    with_gateway(proxy_gateway::Config {
        renew_period: Duration::from_millis(100),
        invisible_default_ms: INVISIBLE_MS.into(),
        lite_receipts_max: 2,
        ..Default::default()
    })
}

async fn stage(way: Way) -> Stage {
    let stage = Stage::with(way, config()).await;
    stage.topic("t", "NORMAL", 1).await;
    stage.begun("t", "g").await;
    stage
}

fn renewing(topic: &str, group: &str) -> ReceiveMessageRequest {
    ReceiveMessageRequest { auto_renew: true, ..receive(topic, group, 20_000) }
}

async fn until(what: &str, is_done: impl Fn() -> bool) {
    let waiting = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(WAIT, waiting).await.expect(what);
}

fn receipts(proxy: &Running) -> usize {
    proxy.gateway.receipts.lock().len()
}

/// Sends a message, which `owner` receives as a push consumer.
async fn hold(stage: &Stage, owner: &Caller, request: ReceiveMessageRequest) -> Message {
    stage.send(vec![message("t", "held")]).await;
    let (status, mut messages) = owner.receive(request, None).await;
    assert_eq!(messages.len(), 1, "{}", status.message);
    messages.remove(0)
}

async fn assert_stays_hidden(stage: &Stage) {
    let (status, _) = stage.receive(receive("t", "g", 2 * INVISIBLE_MS), None).await;
    assert_eq!(status.code(), Code::MessageNotFound);
}

async fn assert_returns(stage: &Stage, attempt: i32) {
    let (status, mut messages) = stage.receive(receive("t", "g", 20_000), None).await;
    assert_eq!(messages.len(), 1, "{}", status.message);
    assert_eq!(messages.remove(0).system_properties.unwrap().delivery_attempt, Some(attempt));
}

/// The network of one connection to a proxy.
struct Network {
    address: SocketAddr,
    /// Stops all traffic.
    cut: Shutdown,
    /// Closes the connection after a cut.
    close: Shutdown,
}

impl Network {
    async fn to(proxy: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let network = Self { address, cut: Shutdown::new(), close: Shutdown::new() };
        let cut = network.cut.clone();
        let close = network.close.clone();
        tokio::spawn(async move {
            let (mut client, _) = listener.accept().await.unwrap();
            let mut server = TcpStream::connect(proxy).await.unwrap();
            tokio::select! {
                biased;
                () = cut.cancelled() => close.cancelled().await,
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
            }
        });
        network
    }
}

async fn a_response_on_a_broken_connection_is_delivered_again(stage: Stage) {
    stage.group("g", stage.way == Way::Cluster, 16).await;
    let network = Network::to(stage.proxy.addresses[0]).await;
    let owner = Caller::new(network.address, "owner").await;
    let _stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    let waiting = &stage.broker_process.broker.state.pops.waiting;
    let losing = async {
        until("the call waits", || waiting.load(std::sync::atomic::Ordering::SeqCst) == 1).await;
        network.cut.cancel();
        stage.send(vec![message("t", "lost")]).await;
        until("the proxy responds", || receipts(&stage.proxy) == 1).await;
    };
    tokio::select! {
        _ = owner.receive(renewing("t", "g"), None) => panic!("the response has passed the cut"),
        () = losing => network.close.cancel(),
    }

    assert_returns(&stage, 2).await;
    stage.end().await;
}

async fn a_message_that_has_arrived_survives_a_new_connection(stage: Stage) {
    let network = Network::to(stage.proxy.addresses[0]).await;
    let owner = Caller::new(network.address, "owner").await;
    let _stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    hold(&stage, &owner, renewing("t", "g")).await;
    assert_stays_hidden(&stage).await;

    network.cut.cancel();
    network.close.cancel();
    let owner = stage.caller("owner").await;
    let _stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    assert_stays_hidden(&stage).await;
    stage.end().await;
}

async fn a_repeated_attempt_ends_the_renewal_of_its_response(stage: Stage) {
    let owner = stage.caller("owner").await;
    let request = ReceiveMessageRequest { attempt_id: Some("1".to_owned()), ..renewing("t", "g") };
    hold(&stage, &owner, request.clone()).await;

    let (status, again) = owner.receive(request, None).await;
    assert_eq!(again.iter().map(body).collect::<Vec<_>>(), ["held"], "{}", status.message);
    stage.end().await;
}

/// Creates the topic `chats`, and the group `lite` for its lite topics.
async fn create_chats(stage: &Stage) {
    stage.topic("chats", "LITE", 1).await;
    let mut rules = SubscriptionGroupConfig { group_name: "lite".to_owned(), ..Default::default() };
    for (name, value) in [("+lite.bind.topic", "chats"), ("+lite.sub.model", "Exclusive")] {
        rules.attributes.insert(name.to_owned(), value.to_owned());
    }
    let rules = json::write(&rules, Dialect::Standard);
    stage.admin(Command::request(200, &Empty {}).with_body(rules)).await;
}

async fn subscribe(caller: &Caller) {
    let request = SyncLiteSubscriptionRequest {
        action: LiteSubscriptionAction::PartialAdd.into(),
        topic: named("chats"),
        group: named("lite"),
        lite_topic_set: vec!["red".to_owned()],
        ..Default::default()
    };
    let answer: SyncLiteSubscriptionResponse = caller.ask("SyncLiteSubscription", request).await;
    assert_eq!(codes([answer.status]), [OK]);
}

async fn chat(stage: &Stage, count: usize) {
    let mut message = message("chats", "hello");
    message.system_properties.as_mut().unwrap().lite_topic = Some("red".to_owned());
    assert_eq!(codes([stage.send(vec![message; count]).await.status]), [OK]);
}

async fn acknowledgements_at_another_proxy_make_room_for_lite_messages(stage: Stage) {
    // This proxy's periodic renewals would also find the acknowledged messages.
    let gateway = proxy_gateway::Config { invisible_default_ms: 600_000, ..config().gateway };
    let other = stage.other_proxy(with_gateway(gateway));
    let receiver = Caller::new(other.addresses[0], &stage.id).await;
    create_chats(&stage).await;
    subscribe(&stage).await;

    let mut held = Vec::new();
    for _round in 0..3 {
        if !held.is_empty() {
            let request = ack("chats", "lite", &held);
            let answer: AckMessageResponse = stage.ask("AckMessage", request).await;
            assert_eq!(codes([answer.status]), [OK]);
        }
        chat(&stage, 2).await;
        let (status, messages) = receiver.receive(renewing("chats", "lite"), None).await;
        assert_eq!(messages.len(), 2, "{}", status.message);
        held = messages;
    }
    let (status, _) = receiver.receive(renewing("chats", "lite"), None).await;
    assert_eq!(status.code(), Code::Forbidden);
    stage.end().await;
}

async fn a_message_returned_at_another_proxy_is_not_renewed(stage: Stage) {
    let other = stage.other_proxy(config());
    let receiver = Caller::new(other.addresses[0], &stage.id).await;
    create_chats(&stage).await;
    subscribe(&stage).await;
    chat(&stage, 1).await;
    stage.group("ordered", true, 16).await;
    stage.send(vec![message("t", "first")]).await;

    for (topic, group) in [("t", "ordered"), ("chats", "lite")] {
        let (_, mut held) = receiver.receive(renewing(topic, group), None).await;
        for (suspend, attempt) in [(true, 1), (false, 2)] {
            let request = ChangeInvisibleDurationRequest {
                group: named(group),
                topic: named(topic),
                receipt_handle: handle(&held[0]),
                invisible_duration: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
                suspend: Some(suspend),
                ..Default::default()
            };
            let answer: ChangeInvisibleDurationResponse =
                stage.ask("ChangeInvisibleDuration", request).await;
            assert_eq!(codes([answer.status]), [OK]);

            held = receiver.receive(renewing(topic, group), None).await.1;
            let system = held.first().and_then(|it| it.system_properties.as_ref());
            assert_eq!(system.and_then(|it| it.delivery_attempt), Some(attempt), "{group}");
        }
        let _: AckMessageResponse = receiver.ask("AckMessage", ack(topic, group, &held)).await;
    }
    stage.end().await;
}

async fn a_renewed_message_is_acknowledged_at_a_proxy_that_does_not_know_the_client(stage: Stage) {
    let other = stage.other_proxy(config());
    let receiver = Caller::new(other.addresses[0], &stage.id).await;
    stage.send(vec![message("t", "earlier")]).await;
    stage.gather("t", "g", 1).await;
    let held = hold(&stage, &receiver, renewing("t", "g")).await;
    assert_stays_hidden(&stage).await;

    let answer: AckMessageResponse = stage.ask("AckMessage", ack("t", "g", &[held])).await;
    assert_eq!(codes([answer.status]), [OK]);
    stage.end().await;
}

async fn until_reported(stage: &Stage, group: &str) {
    let reports = &stage.broker_process.broker.grpc_consumers;
    until("the broker knows the consumer", || !reports.of_group(group).is_empty()).await;
}

async fn a_client_that_is_heard_at_another_proxy_keeps_its_message(stage: Stage) {
    let client_silent_max = Duration::from_secs(1);
    let gateway = proxy_gateway::Config { client_silent_max, ..config().gateway };
    let other = stage.other_proxy(with_gateway(gateway));
    let owner = stage.caller("owner").await;
    let stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    until_reported(&stage, "g").await;
    let receiver = Caller::new(other.addresses[0], "owner").await;
    hold(&stage, &receiver, renewing("t", "g")).await;
    assert_stays_hidden(&stage).await;

    drop((stream, owner));
    assert_returns(&stage, 2).await;
    stage.end().await;
}

async fn a_shutdown_at_another_proxy_releases_the_messages(stage: Stage) {
    let other = stage.other_proxy(config());
    let owner = stage.caller("owner").await;
    let _stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    until_reported(&stage, "g").await;
    hold(&stage, &owner, renewing("t", "g")).await;

    let leaving = Caller::new(other.addresses[0], "owner").await;
    let request = NotifyClientTerminationRequest { group: named("g") };
    let _: NotifyClientTerminationResponse = leaving.ask("NotifyClientTermination", request).await;
    assert_returns(&stage, 1).await;
    stage.end().await;
}

async fn a_lost_lite_topic_is_announced_at_the_proxy_of_the_stream(stage: Stage) {
    let other = stage.other_proxy(config());
    create_chats(&stage).await;
    let first = stage.caller("first").await;
    let mut stream = first.telemetry(consumer("lite", ClientType::LitePushConsumer)).await;
    until_reported(&stage, "lite").await;
    subscribe(&Caller::new(other.addresses[0], "first").await).await;

    subscribe(&Caller::new(other.addresses[0], "second").await).await;
    let told = tokio::time::timeout(WAIT, stream.answers.message()).await.unwrap();
    let lost = NotifyUnsubscribeLiteCommand { lite_topic: "red".to_owned() };
    let expected = telemetry_command::Command::NotifyUnsubscribeLiteCommand(lost);
    assert_eq!(told.unwrap().unwrap().command, Some(expected));
    stage.end().await;
}

async fn checks_count_only_if_they_reach_a_producer(stage: Stage) {
    let broker = stage.broker_process.broker.clone();
    stage.topic("paid", "TRANSACTION", 1).await;
    let often = "transactionTimeOut=1\ntransactionCheckInterval=500\ntransactionCheckMax=3";
    stage.admin(Command::request(25, &Empty {}).with_body(often)).await;
    let publishing = Publishing { topics: Vec::from_iter(named("paid")), ..Default::default() };
    let settings = Settings {
        client_type: Some(ClientType::Producer.into()),
        pub_sub: Some(settings::PubSub::Publishing(publishing)),
        ..Settings::default()
    };
    let stream = stage.telemetry(settings).await;
    let producers = || broker.clients.producer_group("paid").len();
    until("the producer is reported", || producers() == 1).await;
    drop(stream);
    until("a producer without a stream is withdrawn", || producers() == 0).await;

    // The broker's list can be out of date.
    let heartbeat = r#"{"clientID":"proxy","producerDataSet":[{"groupName":"paid"}]}"#;
    let heartbeat = Command::request(34, &Empty {}).with_body(heartbeat);
    stage.proxy.gateway.backend.command("b-a", heartbeat).await.unwrap();
    let mut half = message("paid", "half");
    half.system_properties.as_mut().unwrap().message_type = MessageType::Transaction.into();
    assert_eq!(codes([stage.send(vec![half]).await.status]), [OK]);

    // Each check writes a copy of the half message.
    let halves = broker.store.find_queue("RMQ_SYS_TRANS_HALF_TOPIC", 0).unwrap();
    until("more checks than the limit", || broker.store.max_offset(halves) > 6).await;
    assert_eq!(broker.transactions.waiting(), 1);
    drop(broker);
    stage.end().await;
}
