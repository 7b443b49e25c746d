//! The namespaces of gRPC clients.

use protocol::grpc::*;
use proxy_gateway::grpc::namespaces::Ignored;

use crate::common::*;
use crate::transactions::check_often;

async fn stage(way: Way) -> Stage {
    let ignored_namespaces = Ignored::parse("shared");
    Stage::with(
        way,
        with_gateway(proxy_gateway::Config { ignored_namespaces, ..Default::default() }),
    )
    .await
}

both_ways! {
    each_namespace_has_its_own_topics_and_groups
    a_missing_topic_of_a_namespace_names_both_remedies
    a_check_names_the_topic_as_its_producer_does
}

async fn client_in(stage: &Stage, namespace: &'static str) -> Caller {
    let mut caller = stage.caller(&format!("client-{namespace}")).await;
    caller.namespace = namespace;
    caller
}

async fn each_namespace_has_its_own_topics_and_groups(stage: Stage) {
    let stored = [("prod", "prod%t", "prod%g"), ("test", "test%t", "test%g"), ("shared", "t", "g")];
    for (namespace, topic, group) in stored {
        stage.topic(topic, "NORMAL", 1).await;
        stage.group(group, false, 1).await;
        stage.group(&format!("{group}-plain"), false, 1).await;
        stage.begun(topic, &format!("{group}-plain")).await;
        client_in(&stage, namespace).await.begun("t", "g").await;
    }
    for (namespace, ..) in stored {
        let sent = client_in(&stage, namespace).await.send(vec![message("t", namespace)]).await;
        assert_eq!(codes([sent.status]), [OK]);
    }

    for (namespace, topic, group) in stored {
        let client = client_in(&stage, namespace).await;
        let request = QueryRouteRequest { topic: named("t"), endpoints: None };
        let route: QueryRouteResponse = client.ask("QueryRoute", request).await;
        assert_eq!(route.message_queues[0].topic.as_ref().unwrap().name, "t");

        let received = client.gather("t", "g", 1).await;
        assert_eq!(received.iter().map(body).collect::<Vec<_>>(), [namespace]);
        assert_eq!(received[0].topic.as_ref().unwrap().name, "t");
        let acked: AckMessageResponse = client.ask("AckMessage", ack("t", "g", &received)).await;
        assert_eq!(codes([acked.status]), [OK]);

        let by_stored_name = stage.gather(topic, &format!("{group}-plain"), 1).await;
        assert_eq!(by_stored_name.iter().map(body).collect::<Vec<_>>(), [namespace]);
    }
    stage.end().await;
}

async fn a_missing_topic_of_a_namespace_names_both_remedies(stage: Stage) {
    stage.topic("t", "NORMAL", 1).await;
    let topic = Some(Resource { resource_namespace: "prod".to_owned(), name: "t".to_owned() });
    let route: QueryRouteResponse =
        stage.ask("QueryRoute", QueryRouteRequest { topic, endpoints: None }).await;

    let status = route.status.unwrap();
    assert_eq!(status.code(), Code::TopicNotFound);
    assert!(
        status.message.contains("`prod%t` does not exist; create it, or add `prod`"),
        "{}",
        status.message
    );
    stage.end().await;
}

async fn a_check_names_the_topic_as_its_producer_does(stage: Stage) {
    stage.topic("prod%t", "TRANSACTION", 1).await;
    check_often(&stage).await;
    let client = client_in(&stage, "prod").await;
    let mut stream = client.telemetry(producer_of("t")).await;
    assert_eq!(codes([client.send(vec![half_message("t")]).await.status]), [OK]);

    let told =
        tokio::time::timeout(WAIT, stream.answers.message()).await.unwrap().unwrap().unwrap();
    let Some(telemetry_command::Command::RecoverOrphanedTransactionCommand(check)) =
        told.command.clone()
    else {
        panic!("{told:?}");
    };
    let half = check.message.unwrap();
    assert_eq!(half.topic.unwrap().name, "t");
    assert!(half.user_properties.is_empty(), "{:?}", half.user_properties);

    drop(stream);
    stage.end().await;
}
