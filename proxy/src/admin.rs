//! The gRPC admin service. The listener admits only super users to it.

#![allow(clippy::needless_update, reason = "some answers have nothing but a status")]

mod clients;
mod groups;
mod topics;

use std::sync::Arc;

use protocol::grpc::*;
use proxy_gateway::Gateway;
use proxy_gateway::grpc::context::Context;
use proxy_gateway::grpc::namespaces::{self, Resources};
use proxy_gateway::grpc::status::Failure;
use tonic::{Request, Response, Status as Refused};

use crate::config::ChangeLogLevel;
use crate::service::admin_server;

/// Serves [`admin_server::Admin`].
#[derive(Debug, Clone)]
pub(crate) struct Admin {
    pub gateway: Arc<Gateway>,
    pub change_log_level: Option<ChangeLogLevel>,
}

impl Admin {
    /// The request with stored names.
    fn stored<T: Resources>(&self, request: Request<T>) -> T {
        let mut request = request.into_inner();
        namespaces::to_stored(&mut request, "", &self.gateway.config.ignored_namespaces);
        request
    }
}

type Answer<T> = Result<Response<T>, Refused>;

/// Puts what went wrong into the answer's status.
macro_rules! answered {
    ($reply:ident, $outcome:expr) => {
        Ok(Response::new($outcome.unwrap_or_else(|failure: Failure| $reply {
            status: Some(failure.status()),
            ..$reply::default()
        })))
    };
}

#[tonic::async_trait]
impl admin_server::Admin for Admin {
    async fn change_log_level(
        &self,
        request: Request<ChangeLogLevelRequest>,
    ) -> Answer<ChangeLogLevelResponse> {
        let level = request.into_inner().level();
        let Some(change) = self.change_log_level else {
            return Err(Refused::unimplemented("ChangeLogLevel is not supported"));
        };
        let level = level.as_str_name();
        match change(level) {
            Ok(()) => {
                let remark = format!("the log level is {level}");
                Ok(Response::new(ChangeLogLevelResponse { remark }))
            }
            Err(reason) => Err(Refused::internal(reason)),
        }
    }

    async fn describe_topic_status(
        &self,
        request: Request<DescribeTopicStatusRequest>,
    ) -> Answer<DescribeTopicStatusResponse> {
        let outcome = topics::describe(&self.gateway, self.stored(request)).await;
        answered!(DescribeTopicStatusResponse, outcome)
    }

    async fn list_subscription(
        &self,
        request: Request<ListSubscriptionRequest>,
    ) -> Answer<ListSubscriptionResponse> {
        Ok(Response::new(clients::subscriptions(&self.gateway, &self.stored(request))))
    }

    async fn describe_subscription(
        &self,
        request: Request<DescribeSubscriptionRequest>,
    ) -> Answer<DescribeSubscriptionResponse> {
        Ok(Response::new(clients::describe_subscription(&self.gateway, &self.stored(request))))
    }

    async fn delete_subscription(
        &self,
        request: Request<DeleteSubscriptionRequest>,
    ) -> Answer<DeleteSubscriptionResponse> {
        let outcome = groups::delete_subscription(&self.gateway, self.stored(request)).await;
        answered!(DeleteSubscriptionResponse, outcome)
    }

    async fn describe_group_accumulation(
        &self,
        request: Request<DescribeGroupAccumulationRequest>,
    ) -> Answer<DescribeGroupAccumulationResponse> {
        let outcome = groups::accumulation(&self.gateway, self.stored(request)).await;
        answered!(DescribeGroupAccumulationResponse, outcome)
    }

    async fn list_consumer_connection(
        &self,
        request: Request<ListConsumerConnectionRequest>,
    ) -> Answer<ListConsumerConnectionResponse> {
        let outcome = clients::connections(&self.gateway, self.stored(request)).await;
        answered!(ListConsumerConnectionResponse, outcome)
    }

    async fn reset_group_offset(
        &self,
        request: Request<ResetGroupOffsetRequest>,
    ) -> Answer<ResetGroupOffsetResponse> {
        let outcome = groups::reset(&self.gateway, self.stored(request)).await;
        answered!(ResetGroupOffsetResponse, outcome)
    }

    async fn query_message(
        &self,
        request: Request<ListMessageRequest>,
    ) -> Answer<ListMessageResponse> {
        let outcome = topics::messages(&self.gateway, self.stored(request)).await;
        answered!(ListMessageResponse, outcome)
    }

    async fn print_thread_stack_trace(
        &self,
        request: Request<PrintThreadStackTraceRequest>,
    ) -> Answer<PrintThreadStackTraceResponse> {
        let outcome = clients::stack_trace(&self.gateway, self.stored(request)).await;
        answered!(PrintThreadStackTraceResponse, outcome)
    }

    async fn verify_message(
        &self,
        request: Request<VerifyMessageRequest>,
    ) -> Answer<VerifyMessageResponse> {
        let outcome = clients::verify(&self.gateway, self.stored(request)).await;
        answered!(VerifyMessageResponse, outcome)
    }

    async fn admin_send_message(
        &self,
        request: Request<AdminSendMessageRequest>,
    ) -> Answer<AdminSendMessageResponse> {
        let connection = request.extensions().get().expect("each request has its connection");
        let context = Context::read_any(request.metadata().as_ref(), connection);
        let outcome = topics::send(&self.gateway, &context, self.stored(request)).await;
        answered!(AdminSendMessageResponse, outcome)
    }

    async fn get_consumer_running_info(
        &self,
        request: Request<GetConsumerRunningInfoRequest>,
    ) -> Answer<GetConsumerRunningInfoResponse> {
        let outcome = clients::running_info(&self.gateway, self.stored(request)).await;
        answered!(GetConsumerRunningInfoResponse, outcome)
    }

    async fn get_topic_route(
        &self,
        request: Request<GetTopicRouteRequest>,
    ) -> Answer<GetTopicRouteResponse> {
        let outcome = topics::route(&self.gateway, self.stored(request)).await;
        answered!(GetTopicRouteResponse, outcome)
    }

    async fn query_time_span(
        &self,
        request: Request<QueryTimeSpanRequest>,
    ) -> Answer<QueryTimeSpanResponse> {
        let outcome = groups::time_span(&self.gateway, self.stored(request)).await;
        answered!(QueryTimeSpanResponse, outcome)
    }

    async fn get_proxy_runtime_stats(
        &self,
        _: Request<GetProxyRuntimeStatsRequest>,
    ) -> Answer<GetProxyRuntimeStatsResponse> {
        Ok(Response::new(clients::runtime_stats(&self.gateway)))
    }
}
