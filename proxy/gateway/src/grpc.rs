//! The gRPC service: maps each call to the file that handles it.

pub mod access;
pub(crate) mod call;
pub mod check;
pub mod context;
pub mod direct;
mod framing;
pub mod namespaces;
pub mod sessions;
pub mod status;
pub mod time;

pub mod ack_message;
mod change_invisible_duration;
mod encoding;
pub(crate) mod end_transaction;
mod forward_to_dead_letters;
mod heartbeat;
pub(crate) mod notify_client_termination;
mod offsets;
mod pull_message;
mod query_assignment;
pub mod query_route;
mod recall_message;
mod receive_message;
mod send_message;
mod settings;
mod sync_lite_subscription;
pub(crate) mod telemetry;

use http::{HeaderMap, HeaderName};
use protocol::grpc::RECEIVE_ID_HEADER;
use remoting::handoff::{self, Job};

use call::Call;

/// The beginning of the path of each call of the messaging service.
pub(crate) const PATH: &str = "/apache.rocketmq.v2.MessagingService/";

/// Starts the task of any call of the messaging service except `Telemetry`.
pub(crate) fn start(method: &str, mut call: Call) {
    // Each task has only the size that its own call needs. A call that fails has no client left to tell.
    macro_rules! job {
        ($serving:expr) => {
            Box::pin(async move {
                let _ = $serving.await;
            })
        };
    }
    macro_rules! unary {
        ($handler:path) => { unary!($handler, metadata: HeaderMap::new()) };
        ($handler:path, metadata: $metadata:expr) => {
            job!(call.unary($metadata, async |gateway, context, it| $handler(gateway, context, it).await))
        };
        ($handler:path, without context) => {
            job!(call.unary(HeaderMap::new(), async |gateway, _, it| $handler(gateway, it).await))
        };
    }
    let job: Job = match method {
        "SendMessage" => unary!(send_message::send_message),
        "AckMessage" => unary!(ack_message::ack_message),
        "ReceiveMessage" => {
            // The worker that stores a message may run the call that waits for it.
            let handler = receive_message::receive_message;
            return handoff::spawn(job!(call.streaming(handler, receive_message::failed)));
        }
        "PullMessage" => job!(call.streaming(pull_message::pull_message, pull_message::failed)),
        "Heartbeat" => {
            let name = HeaderName::from_static(RECEIVE_ID_HEADER);
            let echo = call.headers.get(&name).map(|id| (name, id.clone()));
            unary!(heartbeat::heartbeat, metadata: HeaderMap::from_iter(echo))
        }
        "QueryRoute" => unary!(query_route::query_route),
        "QueryAssignment" => unary!(query_assignment::query_assignment),
        "ChangeInvisibleDuration" => unary!(change_invisible_duration::change),
        "ForwardMessageToDeadLetterQueue" => unary!(forward_to_dead_letters::forward),
        "SyncLiteSubscription" => unary!(sync_lite_subscription::sync),
        "NotifyClientTermination" => unary!(notify_client_termination::notify),
        "UpdateOffset" => unary!(offsets::update, without context),
        "GetOffset" => unary!(offsets::get, without context),
        "QueryOffset" => unary!(offsets::query, without context),
        "RecallMessage" => unary!(recall_message::recall, without context),
        "EndTransaction" => {
            unary!(end_transaction::end_transaction, without context)
        }
        _ => {
            let _ =
                call.responder.end(tonic::Status::unimplemented("unknown gRPC method").into_http());
            return;
        }
    };
    tokio::spawn(job);
}
