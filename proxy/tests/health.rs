//! The gRPC health service, as probes and load balancers use it.

use auth::Credentials;
use proxy::service::health_check_response::ServingStatus;
use proxy::service::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Request, Streaming};
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::ServerReflectionRequest;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;

use crate::common::{Stage, WAIT, Way};

const MESSAGING: &str = "apache.rocketmq.v2.MessagingService";

async fn connect(stage: &Stage) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", stage.proxy.addresses[0])).unwrap();
    endpoint.connect().await.unwrap()
}

/// Calls a method without credentials.
async fn call<Q, A>(stage: &Stage, method: &str, request: Q) -> Result<Streaming<A>, Code>
where
    Q: prost::Message + 'static,
    A: prost::Message + Default + 'static,
{
    let mut client = Grpc::new(connect(stage).await);
    client.ready().await.unwrap();

    let path = format!("/grpc.health.v1.Health/{method}").parse().unwrap();
    let codec = ProstCodec::<Q, A>::default();
    let response = client.server_streaming(Request::new(request), path, codec).await;
    response.map(tonic::Response::into_inner).map_err(|status| status.code())
}

fn about(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

async fn next(stream: &mut Streaming<HealthCheckResponse>) -> Option<ServingStatus> {
    let message = tokio::time::timeout(WAIT, stream.message()).await.unwrap();
    message.unwrap().map(|response| response.status())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn health_checks_need_no_credentials() {
    let admin = Credentials::new("admin", "a secret of the test");
    let stage = Stage::guarded(Way::Cluster, &admin).await;
    for (service, expected) in [
        ("", Ok(Some(ServingStatus::Serving))),
        (MESSAGING, Ok(Some(ServingStatus::Serving))),
        ("shop.Orders", Err(Code::NotFound)),
        (&"x".repeat(2000), Err(Code::OutOfRange)),
    ] {
        let status = match call(&stage, "Check", about(service)).await {
            Ok(mut stream) => Ok(next(&mut stream).await),
            Err(code) => Err(code),
        };
        assert_eq!(status, expected, "{service}");
    }

    let mut lists = call(&stage, "List", HealthListRequest {}).await.unwrap();
    let list: HealthListResponse = lists.message().await.unwrap().unwrap();
    assert_eq!(list.statuses.len(), 3);
    assert_eq!(list.statuses[MESSAGING].status(), ServingStatus::Serving);
    stage.end().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_reports_the_shutdown_and_ends() {
    let stage = Stage::new(Way::Inside).await;
    let mut known = call(&stage, "Watch", about("")).await.unwrap();
    let mut unknown = call(&stage, "Watch", about("shop.Orders")).await.unwrap();
    assert_eq!(next(&mut known).await, Some(ServingStatus::Serving));
    assert_eq!(next(&mut unknown).await, Some(ServingStatus::ServiceUnknown));

    stage.end().await;
    assert_eq!(next(&mut known).await, Some(ServingStatus::NotServing));
    assert_eq!(next(&mut known).await, None);
    assert_eq!(next(&mut unknown).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reflection_lists_the_health_service() {
    let stage = Stage::new(Way::Inside).await;
    let message_request = Some(MessageRequest::ListServices(String::new()));
    let request =
        tokio_stream::once(ServerReflectionRequest { host: String::new(), message_request });
    let mut client = ServerReflectionClient::new(connect(&stage).await);
    let mut responses = client.server_reflection_info(request).await.unwrap().into_inner();

    let response = responses.message().await.unwrap().unwrap().message_response;
    let Some(MessageResponse::ListServicesResponse(list)) = response else {
        panic!("{response:?}")
    };
    assert!(list.service.iter().any(|it| it.name == "grpc.health.v1.Health"), "{list:?}");
    stage.end().await;
}
