//! What becomes of messages whose receipts the proxy renews: with whom they stay, and when they come back.

use std::time::Duration;

use protocol::grpc::*;
use protocol::header::pop::PopMessage;
use proxy::config::Config;

use crate::common::*;

// Each runs in two ways; each has servers of its own.
both_ways! {
    a_cancelled_receive_stops_waiting_at_the_broker
    a_stream_that_ends_takes_nothing_from_its_client
    what_nobody_received_is_held_by_nobody
    what_was_not_read_is_held_by_nobody
    an_unread_response_ends_at_its_deadline
    who_has_left_gets_nothing_more
    a_proxy_that_ends_gives_back_what_it_renewed
    a_client_that_shuts_down_uses_up_no_attempt
    a_stale_handle_in_a_batch_is_refused_alone
    a_repeated_forward_makes_one_dead_letter
}

/// Renewed as soon as somebody has it.
fn quick() -> Config {
    let renew_period = Duration::from_millis(100);
    with_gateway(proxy_gateway::Config {
        renew_period,
        invisible_default_ms: 5_000,
        ..Default::default()
    })
}

async fn stage(way: Way) -> Stage {
    let stage = Stage::with(way, quick()).await;
    stage.topic("t", "NORMAL", 1).await;
    stage.begun("t", "g").await;
    stage
}

fn renewing(polling_ms: i32) -> ReceiveMessageRequest {
    ReceiveMessageRequest { auto_renew: true, ..receive("t", "g", polling_ms) }
}

async fn leave(caller: &Caller) {
    let request = NotifyClientTerminationRequest { group: named("g") };
    let answer: NotifyClientTerminationResponse =
        caller.ask("NotifyClientTermination", request).await;
    assert_eq!(codes([answer.status]), [OK]);
}

async fn a_stream_that_ends_takes_nothing_from_its_client(stage: Stage) {
    let owner = stage.caller("owner").await;
    let stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    stage.send(vec![message("t", "kept")]).await;
    let (status, got) = owner.receive(renewing(5_000), None).await;
    assert_eq!((status.code(), got.len()), (Code::Ok, 1), "{}", status.message);
    drop(stream);
    // Longer than the message was hidden for at first.
    let (status, _) = stage.receive(receive("t", "g", 7_000), None).await;
    assert_eq!(status.code(), Code::MessageNotFound);
    leave(&owner).await;
    assert_eq!(body(&stage.gather("t", "g", 1).await[0]), "kept");
    stage.end().await;
}

async fn what_nobody_received_is_held_by_nobody(stage: Stage) {
    stage.group("g", true, 16).await;
    let owner = stage.caller("owner").await;
    let _stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    let request = owner.request(renewing(20_000), None);
    let gone = owner.stream::<_, ReceiveMessageResponse>("ReceiveMessage", request);
    assert!(tokio::time::timeout(Duration::from_millis(300), gone).await.is_err());
    // What the proxy hears on the same connection comes after the end of that request.
    let beat = HeartbeatRequest { group: named("g"), client_type: ClientType::PushConsumer.into() };
    let answer: HeartbeatResponse = owner.ask("Heartbeat", beat).await;
    assert_eq!(codes([answer.status]), [OK]);
    // The request itself ends in a task of its own, on a busy machine a little later.
    tokio::time::sleep(Duration::from_millis(500)).await;
    stage.send(vec![message("t", "free")]).await;
    assert_eq!(body(&stage.gather("t", "g", 1).await[0]), "free");
    assert!(stage.proxy.gateway.receipts.lock().is_empty());
    stage.end().await;
}

async fn a_cancelled_receive_stops_waiting_at_the_broker(stage: Stage) {
    stage.cancel_all_receives_but_one(&stage, "t", message("t", "wanted")).await;
    stage.end().await;
}

async fn an_unread_response_ends_at_its_deadline(stage: Stage) {
    let owner = Caller::narrow(stage.proxy.addresses[0], "owner", 1024).await;
    let large = Message { body: vec![b'x'; 200_000].into(), ..message("t", "large") };
    assert_eq!(codes([stage.send(vec![large]).await.status]), [OK]);
    let deadline = Duration::from_secs(4);
    let request = owner.request(renewing(5_000), Some(deadline));
    let _unread = owner.stream::<_, ReceiveMessageResponse>("ReceiveMessage", request).await;
    assert_eq!(stage.proxy.gateway.receipts.lock().len(), 1);
    tokio::time::sleep(deadline).await;
    let returned = stage.gather("t", "g", 1).await.remove(0);
    assert_eq!(returned.system_properties.unwrap().delivery_attempt, Some(1));
    stage.end().await;
}

async fn what_was_not_read_is_held_by_nobody(stage: Stage) {
    const SENT: usize = 7;
    let owner = Caller::narrow(stage.proxy.addresses[0], "owner", 1024).await;
    let large = "x".repeat(30_000);
    stage.send((0..SENT).map(|n| message("t", &format!("{n}{large}"))).collect()).await;
    let request = owner.request(renewing(5_000), None);
    let mut answers = owner.stream::<_, ReceiveMessageResponse>("ReceiveMessage", request).await;
    assert!(answers.message().await.unwrap().is_some(), "the status");
    drop(answers);
    // The client's window has never had room for a whole message.
    for message in stage.gather("t", "g", SENT).await {
        assert_eq!(message.system_properties.unwrap().delivery_attempt, Some(1));
    }
    assert!(stage.proxy.gateway.receipts.lock().is_empty());
    stage.end().await;
}

async fn who_has_left_gets_nothing_more(stage: Stage) {
    let owner = stage.caller("owner").await;
    let _stream = owner.telemetry(consumer("g", ClientType::PushConsumer)).await;
    let waiting = owner.receive(renewing(20_000), None);
    let leaving = async {
        let waits = async {
            while stage
                .broker_process
                .broker
                .state
                .pops
                .find("g", "t")
                .is_none_or(|pop| pop.wait_queues.waiting() == 0)
            {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(WAIT, waits).await.unwrap();
        leave(&owner).await;
        stage.send(vec![message("t", "free")]).await
    };
    let ((status, _), _) = tokio::join!(waiting, leaving);
    assert_eq!(status.code(), Code::MessageNotFound);
    assert_eq!(body(&stage.gather("t", "g", 1).await[0]), "free");
    assert!(stage.proxy.gateway.receipts.lock().is_empty());
    stage.end().await;
}

async fn a_proxy_that_ends_gives_back_what_it_renewed(stage: Stage) {
    stage.group("g", stage.way == Way::Cluster, 16).await;
    let proxy = stage.proxy.gateway.clone();
    let mut renewed = std::pin::pin!(proxy.renewed.notified());
    renewed.as_mut().enable();
    stage.send(vec![message("t", "back")]).await;
    let (status, got) = stage.receive(renewing(5_000), None).await;
    assert_eq!((status.code(), got.len()), (Code::Ok, 1), "{}", status.message);
    tokio::time::timeout(WAIT, renewed).await.unwrap();
    let in_order = stage.way == Way::Cluster;
    let alone = stage.end_proxy().await;
    let request = PopMessage {
        max_msg_nums: 32,
        invisible_time: 30_000,
        poll_time: 10_000,
        init_mode: 1,
        order: Some(in_order),
        ..PopMessage::plain("g", "t")
    };
    // Hidden for a minute otherwise.
    let address = alone.broker_process.address.to_string();
    let popped = alone.pool.ask(&address, &request, Vec::new(), WAIT).await;
    assert!(popped.is_ok(), "{popped:?}");
    alone.end().await;
}

async fn a_client_that_shuts_down_uses_up_no_attempt(stage: Stage) {
    stage.send(vec![message("t", "cached")]).await;
    let owner = stage.caller("owner").await;
    assert_eq!(owner.receive(renewing(5_000), None).await.1.len(), 1);
    leave(&owner).await;
    let again = stage.gather("t", "g", 1).await;
    assert_eq!(again[0].system_properties.as_ref().unwrap().delivery_attempt, Some(1));
    stage.end().await;
}

async fn a_stale_handle_in_a_batch_is_refused_alone(stage: Stage) {
    stage.send(["a", "b", "c"].map(|body| message("t", body)).into()).await;
    let got = stage.gather("t", "g", 3).await;
    assert_eq!(codes([stage.change(&handle(&got[1]), 3600).await.status]), [OK]);
    let answer: AckMessageResponse = stage.ask("AckMessage", ack("t", "g", &got)).await;
    let results = codes(answer.entries.into_iter().map(|entry| entry.status));
    assert_eq!(results, [OK, Code::InvalidReceiptHandle as i32, OK]);
    stage.end().await;
}

async fn a_repeated_forward_makes_one_dead_letter(stage: Stage) {
    stage.send(vec![message("t", "dead")]).await;
    let got = stage.gather("t", "g", 1).await;
    let request = ForwardMessageToDeadLetterQueueRequest {
        group: named("g"),
        topic: named("t"),
        receipt_handle: handle(&got[0]),
        message_id: "01dead".to_owned(),
        ..Default::default()
    };
    for _repeated in 0..2 {
        let answer: ForwardMessageToDeadLetterQueueResponse =
            stage.ask("ForwardMessageToDeadLetterQueue", request.clone()).await;
        assert_eq!(codes([answer.status]), [OK]);
    }

    // The consumer still holds a message that is no longer in flight.
    stage.send(vec![message("t", "settled")]).await;
    let got = stage.gather("t", "g", 1).await;
    let answer: AckMessageResponse = stage.ask("AckMessage", ack("t", "g", &got)).await;
    assert_eq!(codes([answer.status]), [OK]);
    let late =
        ForwardMessageToDeadLetterQueueRequest { receipt_handle: handle(&got[0]), ..request };
    let answer: ForwardMessageToDeadLetterQueueResponse =
        stage.ask("ForwardMessageToDeadLetterQueue", late).await;
    assert_eq!(codes([answer.status]), [OK]);

    let store = &stage.broker_process.broker.store;
    assert_eq!(store.max_offset(store.find_queue("%DLQ%g", 0).unwrap()), 1);
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_is_silent_for_too_long_gives_back_what_was_renewed_for_it() {
    let client_silent_max = Duration::from_secs(1);
    let config = with_gateway(proxy_gateway::Config { client_silent_max, ..quick().gateway });
    let stage = Stage::with(Way::Inside, config).await;
    stage.topic("t", "NORMAL", 1).await;
    stage.begun("t", "g").await;
    stage.send(vec![message("t", "back")]).await;
    let owner = stage.caller("owner").await;
    let (status, got) = owner.receive(renewing(5_000), None).await;
    assert_eq!((status.code(), got.len()), (Code::Ok, 1), "{}", status.message);
    // Renewed for a minute by then.
    let (status, _) = stage.receive(receive("t", "g", 500), None).await;
    assert_eq!(status.code(), Code::MessageNotFound);
    assert_eq!(body(&stage.gather("t", "g", 1).await[0]), "back");
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_poll_of_a_client_that_goes_away_ends_with_it() {
    let stage = stage(Way::Inside).await;
    let waiting = async |wanted: usize| {
        let pop = stage.broker_process.broker.state.pops.find("g", "t").unwrap();
        let waiting = async {
            while pop.wait_queues.waiting() != wanted {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(5), waiting).await.expect("long before its time");
    };
    let request = stage.request(receive("t", "g", 20_000), None);
    let gone = stage.stream::<_, ReceiveMessageResponse>("ReceiveMessage", request);
    tokio::select! {
        _ = gone => panic!("nobody sends"),
        () = waiting(1) => {}
    }
    waiting(0).await;
    stage.end().await;
}
