//! The gRPC service `grpc.health.v1.Health`. It reports what `/readyz` of the same port reports, and needs no credentials.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use remoting::process::Shutdown;
use tonic::{Request, Response, Status};

use crate::service::health_check_response::ServingStatus;
use crate::service::health_server::{Health, HealthServer};
use crate::service::{
    HealthCheckRequest, HealthCheckResponse, HealthListRequest, HealthListResponse,
};

pub(crate) const PATH: &str = "/grpc.health.v1.Health/";
pub(crate) const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/health.bin"));

/// The names that have a status. The empty name stands for the whole server.
const SERVICES: [&str; 3] = ["", "apache.rocketmq.v2.MessagingService", "apache.rocketmq.v2.Admin"];
/// A request has only the name of a service.
const REQUEST_BYTES_MAX: usize = 1024;
/// How often a watch checks the readiness. It reports a shutdown at once.
const WATCH_PERIOD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
pub(crate) struct Readiness {
    pub(crate) health: Arc<remoting::http::Health>,
    pub(crate) shutdown: Shutdown,
}

impl Readiness {
    pub(crate) fn into_server(self) -> HealthServer<Self> {
        HealthServer::new(self).max_decoding_message_size(REQUEST_BYTES_MAX)
    }

    fn status(&self, service: &str) -> ServingStatus {
        if !SERVICES.contains(&service) {
            ServingStatus::ServiceUnknown
        } else if self.health.ready().is_ok() {
            ServingStatus::Serving
        } else {
            ServingStatus::NotServing
        }
    }

    /// Waits for a status other than `sent`. Returns `None` at a shutdown, because an open stream would delay it.
    async fn next_status(
        &self,
        service: &str,
        sent: Option<ServingStatus>,
    ) -> Option<ServingStatus> {
        loop {
            // This is read first, so that the last status of a stream is from after the shutdown began.
            let is_ending = self.shutdown.is_cancelled();
            let status = self.status(service);
            if Some(status) != sent {
                return Some(status);
            }
            if is_ending {
                return None;
            }
            self.shutdown.run_until_cancelled(tokio::time::sleep(WATCH_PERIOD)).await;
        }
    }
}

#[tonic::async_trait]
impl Health for Readiness {
    type WatchStream = BoxStream<'static, Result<HealthCheckResponse, Status>>;

    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        match self.status(&request.get_ref().service) {
            ServingStatus::ServiceUnknown => Err(Status::not_found(format!(
                "unknown service; leave the name empty, or use {}",
                SERVICES[1..].join(" or ")
            ))),
            status => Ok(Response::new(response(status))),
        }
    }

    async fn list(
        &self,
        _: Request<HealthListRequest>,
    ) -> Result<Response<HealthListResponse>, Status> {
        let statuses = SERVICES.map(|service| (service.to_owned(), response(self.status(service))));
        Ok(Response::new(HealthListResponse { statuses: statuses.into() }))
    }

    async fn watch(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let start = (self.clone(), request.into_inner().service, None);
        let changes = stream::unfold(start, |(readiness, service, sent)| async move {
            let status = readiness.next_status(&service, sent).await?;
            Some((Ok(response(status)), (readiness, service, Some(status))))
        });
        Ok(Response::new(changes.boxed()))
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse { status: status.into() }
}
