//! Who may ask what over gRPC, remoting and HTTP, with the users in the same process and behind sockets alike.

use auth::Credentials;
use protocol::fields::Fields;
use protocol::frame::Command;
use protocol::grpc::*;
use protocol::header::Empty;
use protocol::header::auth::{CreateAcl, CreateUser, DeleteUser};
use protocol::header::route::GetRouteInfo;
use protocol::reply::ReplyCode;
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;

use crate::common::*;

pub(crate) const SECRET: &str = "sesame";

async fn stage(way: Way) -> Stage {
    Stage::guarded(way, &Credentials::new("admin", SECRET)).await
}

both_ways! {
    every_rpc_is_served_to_those_alone_who_may
    a_user_who_is_gone_is_served_no_longer
    the_dead_letters_of_a_denied_topic_are_refused
    remoting_clients_ask_for_routes_in_their_own_name
    whoever_sends_too_fast_has_to_wait
}

/// Makes a user who may do this with the resources.
pub(crate) async fn user(stage: &Stage, name: &str, resources: &str, actions: &str) {
    let username = Some(name.to_owned());
    let subject = Some(format!("User:{name}"));
    let body = format!(r#"{{"password":"{SECRET}"}}"#);
    stage.admin(Command::request(3001, &CreateUser { username }).with_body(body)).await;
    if resources.is_empty() {
        return;
    }
    let entries: Vec<String> = resources
        .split(' ')
        .map(|resource| {
            let actions = actions.replace(' ', r#"",""#);
            format!(r#"{{"resource":"{resource}","actions":["{actions}"],"decision":"Allow"}}"#)
        })
        .collect();
    let body = format!(r#"{{"policies":[{{"entries":[{}]}}]}}"#, entries.join(","));
    stage.admin(Command::request(3006, &CreateAcl { subject }).with_body(body)).await;
}

/// What each RPC answers first: refused, or anything else.
#[allow(clippy::needless_update, reason = "some requests have nothing else")]
async fn may(caller: &Caller) -> Vec<(&'static str, bool)> {
    let refused = |code: i32| code == Code::Unauthorized as i32 || code == Code::Forbidden as i32;
    let mut found = Vec::new();
    macro_rules! ask {
        ($($request:ident => $answer:ident { $($field:ident: $value:expr),* })*) => {$(
            let request = $request { $($field: $value,)* ..$request::default() };
            let rpc = stringify!($request).strip_suffix("Request").unwrap();
            let answer: $answer = caller.ask(rpc, request).await;
            found.push((rpc, !refused(answer.status.unwrap().code)));
        )*};
    }
    let queue = || Some(MessageQueue { topic: named("t"), ..MessageQueue::default() });
    ask! {
        QueryRouteRequest => QueryRouteResponse { topic: named("t") }
        SendMessageRequest => SendMessageResponse { messages: vec![message("t", "x")] }
        EndTransactionRequest => EndTransactionResponse { topic: named("t") }
        RecallMessageRequest => RecallMessageResponse { topic: named("t") }
        HeartbeatRequest => HeartbeatResponse { group: named("g") }
        QueryAssignmentRequest => QueryAssignmentResponse { topic: named("t"), group: named("g") }
        AckMessageRequest => AckMessageResponse { topic: named("t"), group: named("g") }
        ForwardMessageToDeadLetterQueueRequest => ForwardMessageToDeadLetterQueueResponse {
            topic: named("t"), group: named("g")
        }
        ChangeInvisibleDurationRequest => ChangeInvisibleDurationResponse {
            topic: named("t"), group: named("g")
        }
        UpdateOffsetRequest => UpdateOffsetResponse { group: named("g"), message_queue: queue() }
        GetOffsetRequest => GetOffsetResponse { group: named("g"), message_queue: queue() }
        QueryOffsetRequest => QueryOffsetResponse { message_queue: queue() }
        NotifyClientTerminationRequest => NotifyClientTerminationResponse {}
    }
    let (status, _) = caller.receive(receive("t", "g", 0), None).await;
    found.push(("ReceiveMessage", !refused(status.code)));
    found
}

const PRODUCING: [&str; 4] = ["QueryRoute", "SendMessage", "EndTransaction", "RecallMessage"];

async fn every_rpc_is_served_to_those_alone_who_may(stage: Stage) {
    stage.topic("t", "NORMAL", 1).await;
    stage.group("g", false, 16).await;
    user(&stage, "producer", "Topic:t", "Pub").await;
    user(&stage, "consumer", "Topic:t Group:g", "Sub").await;
    user(&stage, "half", "Topic:t", "Sub").await;
    user(&stage, "tenant", "Topic:other* Group:other*", "All").await;
    user(&stage, "nobody", "", "").await;
    // What is about nothing in particular is served to everybody who signs.
    let ends = |rpc: &str| rpc == "NotifyClientTermination";
    let reads = |rpc: &str| !PRODUCING.contains(&rpc) || rpc == "QueryRoute";
    let of_topic = |rpc: &str| matches!(rpc, "QueryRoute" | "QueryOffset");
    type May<'m> = &'m dyn Fn(&str) -> bool;
    let cases: [(Option<(&str, &str)>, May<'_>); 9] = [
        (None, &|_| false),
        (Some(("stranger", SECRET)), &|_| false),
        (Some(("admin", "guessed")), &|_| false),
        (Some(("admin", SECRET)), &|_| true),
        // Its heartbeat names a group, which only consumers have.
        (Some(("producer", SECRET)), &|rpc| PRODUCING.contains(&rpc) || ends(rpc)),
        (Some(("consumer", SECRET)), &reads),
        (Some(("half", SECRET)), &|rpc| of_topic(rpc) || ends(rpc)),
        (Some(("tenant", SECRET)), &ends),
        (Some(("nobody", SECRET)), &ends),
    ];
    for (who, expected) in cases {
        let mut caller = stage.caller("c").await;
        caller.user = who.map(|(name, secret)| Credentials::new(name, secret));
        for (rpc, served) in may(&caller).await {
            assert_eq!(served, expected(rpc), "{rpc} by {who:?}");
        }
        let telemetry = caller.try_describe(consumer("g", ClientType::SimpleConsumer)).await;
        let topic = named("t");
        let group = named("gone");
        let delete = DeleteSubscriptionRequest { topic, group, ..Default::default() };
        let delete = caller.request(delete, None);
        let deleted = caller.try_ask("Admin/DeleteSubscription", delete).await;
        let deleted = deleted.map(|it: DeleteSubscriptionResponse| it.status.unwrap().code());
        let denied = Err(tonic::Code::PermissionDenied);
        let is_super = who == Some(("admin", SECRET));
        let expected = if is_super { Ok(Code::ConsumerGroupNotFound) } else { denied };
        assert_eq!(deleted.map_err(|it| it.code()), expected, "DeleteSubscription by {who:?}");
        let is_known = who.is_some_and(|(name, secret)| name != "stranger" && secret == SECRET);
        assert_eq!(telemetry.is_ok(), is_known, "Telemetry by {who:?}: {telemetry:?}");
    }
    stage.end().await;
}

async fn the_dead_letters_of_a_denied_topic_are_refused(stage: Stage) {
    user(&stage, "ann", "*", "All").await;
    let deny = r#"{"policies":[{"entries":[{"resource":"Topic:closed","actions":["All"],"decision":"Deny"}]}]}"#;
    let subject = Some("User:ann".to_owned());
    stage.admin(Command::request(3007, &CreateAcl { subject }).with_body(deny.to_owned())).await;
    let mut admin = stage.caller("admin").await;
    let mut ann = stage.caller("ann").await;
    admin.user = Some(Credentials::new("admin", SECRET));
    ann.user = Some(Credentials::new("ann", SECRET));
    stage.group("reader", false, 16).await;
    for (name, expected) in [("open", Code::Ok), ("closed", Code::Forbidden)] {
        let dead = format!("%DLQ%{name}");
        stage.group(name, false, 16).await;
        for (topic, group) in [(name, name), (&dead, "reader")] {
            stage.topic(topic, "NORMAL", 1).await;
            admin.begun(topic, group).await;
        }
        admin.send(vec![message(name, "x")]).await;
        let receipt_handle = handle(&admin.gather(name, name, 1).await[0]);
        let topic = named(name);
        let group = named(name);
        let forward = ForwardMessageToDeadLetterQueueRequest {
            topic,
            group,
            receipt_handle,
            ..Default::default()
        };
        let forwarded: ForwardMessageToDeadLetterQueueResponse =
            admin.ask("ForwardMessageToDeadLetterQueue", forward).await;
        assert_eq!(codes([forwarded.status]), [OK]);
        let (status, messages) = ann.receive(receive(&dead, "reader", 900), None).await;
        assert_eq!((status.code(), messages.len()), (expected, usize::from(name == "open")));
    }
    assert_eq!(body(&admin.gather("%DLQ%closed", "reader", 1).await[0]), "x");
    stage.end().await;
}

async fn a_user_who_is_gone_is_served_no_longer(stage: Stage) {
    stage.topic("t", "NORMAL", 1).await;
    user(&stage, "ann", "Topic:t", "Pub").await;
    let mut ann = stage.caller("ann").await;
    ann.user = Some(Credentials::new("ann", SECRET));
    assert_eq!(codes([ann.send(vec![message("t", "x")]).await.status]), [OK]);
    let username = Some("ann".to_owned());
    stage.admin(Command::request(3003, &DeleteUser { username })).await;
    // A proxy may know somebody for some seconds longer.
    let refusing = async {
        while codes([ann.send(vec![message("t", "x")]).await.status]) == [OK] {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(WAIT, refusing).await.unwrap();
    stage.end().await;
}

async fn remoting_clients_ask_for_routes_in_their_own_name(stage: Stage) {
    stage.topic("t", "NORMAL", 1).await;
    user(&stage, "ann", "Topic:t", "Pub").await;
    let address = stage.proxy.addresses[0].to_string();
    let shutdown = Shutdown::new();
    for (who, topic, expected) in [
        (None, "t", ReplyCode::NoPermission),
        (Some(("ann", "guessed")), "t", ReplyCode::NoPermission),
        (Some(("ann", SECRET)), "t", ReplyCode::Success),
        (Some(("ann", SECRET)), "other", ReplyCode::NoPermission),
        (Some(("admin", SECRET)), "other", ReplyCode::TopicNotExist),
    ] {
        let user = who.map(|(name, secret)| Credentials::new(name, secret));
        let pool = Pool::new(shutdown.clone()).signing_as(user);
        let route = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: None };
        let reply = pool.call(&address, Command::request(105, &route), WAIT).await.unwrap();
        assert_eq!(reply.code, expected.to_wire(), "{who:?} {topic}: {:?}", reply.remark);
    }
    shutdown.cancel();
    stage.end().await;
}

async fn whoever_sends_too_fast_has_to_wait(stage: Stage) {
    for topic in ["slow", "fast"] {
        stage.topic(topic, "NORMAL", 1).await;
    }
    let quotas = "quotas=Topic:slow messages=5";
    stage.admin(Command::request(25, &Empty {}).with_body(quotas)).await;
    let mut admin = stage.caller("admin").await;
    admin.user = Some(Credentials::new("admin", SECRET));
    let started = clock::instant();
    for _ in 0..5 {
        for topic in ["slow", "fast"] {
            assert_eq!(codes([admin.send(vec![message(topic, "x")]).await.status]), [OK]);
        }
    }
    let took = started.elapsed();
    assert!(took.as_millis() >= 590, "5 messages over gRPC took {took:?}");

    // A remoting client is slowed down, and nothing of it is refused.
    let send = Fields::default()
        .with("a", "p")
        .with("b", "slow")
        .with("c", "TBW102")
        .with("d", "1")
        .with("e", "0")
        .with("f", "0")
        .with("g", "1")
        .with("h", "0");
    let started = clock::instant();
    for _ in 0..5 {
        let request = Command::request(310, &Empty {});
        stage.admin(Command { fields: send.clone(), ..request }.with_body("x")).await;
    }
    let took = started.elapsed();
    // Two may pass at once, if the quota has recovered meanwhile.
    assert!(took.as_millis() >= 590, "5 messages took {took:?}");
    stage.end().await;
}
