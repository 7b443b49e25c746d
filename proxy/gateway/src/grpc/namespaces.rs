//! The namespaces of gRPC clients.
//!
//! A remoting client prefixes its names itself. For a gRPC client the proxy does it, before any other step, so that
//! permissions, quotas and brokers see only stored names. Responses get the client's own names back.

use protocol::grpc::settings::PubSub;
use protocol::grpc::*;
use protocol::{name, namespace};

/// The namespaces that stand for the names without a prefix (`ignoredNamespaces`).
#[derive(Debug, Clone, Default)]
pub struct Ignored(Vec<String>);

impl Ignored {
    /// Reads names that are separated by commas. `*` stands for all namespaces.
    pub fn parse(text: &str) -> Self {
        let names = text.split(',').map(str::trim).filter(|name| !name.is_empty());
        Self(names.map(str::to_owned).collect())
    }

    fn contains(&self, namespace: &str) -> bool {
        self.0.iter().any(|ignored| ignored == "*" || ignored == namespace)
    }
}

/// A message of the protocol that names topics or groups.
pub trait Resources {
    fn visit(&mut self, visit: &mut dyn FnMut(&mut Resource));
}

/// Replaces the names of a request with stored names. A resource keeps its namespace only if its name got the prefix,
/// so that [`to_client`] can restore each copy of it.
///
/// `of_client` is the header `x-mq-namespace`. Node's client omits the namespace in most resources, and Apache's Rust
/// client omits the header.
pub fn to_stored(request: &mut impl Resources, of_client: &str, ignored: &Ignored) {
    request.visit(&mut |resource| {
        if resource.resource_namespace.is_empty() && of_client.is_empty() {
            return;
        }

        let own = std::mem::take(&mut resource.resource_namespace);
        let namespace = if own.is_empty() { of_client.to_owned() } else { own };
        let stays = resource.name.is_empty()
            || ignored.contains(&namespace)
            || name::is_system_topic(&resource.name)
            || name::is_system_group(&resource.name)
            || namespace::remove(Some(&namespace), &resource.name).is_some();
        if !stays {
            resource.name = namespace::add(Some(&namespace), &resource.name);
            resource.resource_namespace = namespace;
        }
    });
}

/// Restores the names that [`to_stored`] has replaced, in a response.
pub fn to_client(response: &mut impl Resources) {
    response.visit(&mut |resource| strip(&resource.resource_namespace, &mut resource.name));
}

/// Like [`to_client`], but also for the topic from which a dead letter came.
pub fn message_to_client(message: &mut Message) {
    let Some(topic) = &mut message.topic else { return };
    strip(&topic.resource_namespace, &mut topic.name);

    let system = message.system_properties.as_mut();
    if let Some(origin) = system.and_then(|system| system.dead_letter_queue.as_mut()) {
        strip(&topic.resource_namespace, &mut origin.topic);
    }
}

fn strip(namespace: &str, name: &mut String) {
    if !namespace.is_empty()
        && let Some(own) = namespace::remove(Some(namespace), name)
    {
        *name = own;
    }
}

impl Resources for Resource {
    fn visit(&mut self, visit: &mut dyn FnMut(&mut Resource)) {
        visit(self);
    }
}

impl Resources for PubSub {
    fn visit(&mut self, visit: &mut dyn FnMut(&mut Resource)) {
        match self {
            Self::Publishing(publishing) => publishing.visit(visit),
            Self::Subscription(subscription) => subscription.visit(visit),
        }
    }
}

/// Each field is optional or repeated.
macro_rules! resources {
    ($($message:ident { $($field:ident)* })*) => {$(
        impl Resources for $message {
            #[allow(unused_variables, reason = "some messages name nothing")]
            fn visit(&mut self, visit: &mut dyn FnMut(&mut Resource)) {
                $(self.$field.iter_mut().for_each(|part| part.visit(visit));)*
            }
        }
    )*};
}

resources! {
    Message { topic }
    MessageQueue { topic }
    Assignment { message_queue }
    Settings { pub_sub }
    Publishing { topics }
    Subscription { group subscriptions }
    SubscriptionEntry { topic }

    QueryRouteRequest { topic }
    HeartbeatRequest { group }
    SendMessageRequest { messages }
    QueryAssignmentRequest { topic group }
    ReceiveMessageRequest { group message_queue }
    AckMessageRequest { topic group }
    ForwardMessageToDeadLetterQueueRequest { topic group }
    PullMessageRequest { group message_queue }
    UpdateOffsetRequest { group message_queue }
    GetOffsetRequest { group message_queue }
    QueryOffsetRequest { message_queue }
    EndTransactionRequest { topic }
    NotifyClientTerminationRequest { group }
    ChangeInvisibleDurationRequest { topic group }
    RecallMessageRequest { topic }
    SyncLiteSubscriptionRequest { topic group }

    QueryRouteResponse { message_queues }
    QueryAssignmentResponse { assignments }
    HeartbeatResponse {}
    SendMessageResponse {}
    AckMessageResponse {}
    ForwardMessageToDeadLetterQueueResponse {}
    UpdateOffsetResponse {}
    GetOffsetResponse {}
    QueryOffsetResponse {}
    EndTransactionResponse {}
    NotifyClientTerminationResponse {}
    ChangeInvisibleDurationResponse {}
    RecallMessageResponse {}
    SyncLiteSubscriptionResponse {}

    DescribeTopicStatusRequest { topic }
    ListSubscriptionRequest { topic group }
    DescribeSubscriptionRequest { topic group }
    DeleteSubscriptionRequest { topic group }
    DescribeGroupAccumulationRequest { group topics }
    ListConsumerConnectionRequest { topic group }
    ResetGroupOffsetRequest { topic group }
    ListMessageRequest { topic }
    PrintThreadStackTraceRequest { group }
    VerifyMessageRequest { topic group }
    AdminSendMessageRequest { topic }
    GetConsumerRunningInfoRequest { group }
    GetTopicRouteRequest { topic }
    QueryTimeSpanRequest { group topics }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_stored_as_a_remoting_client_would_send_it_and_comes_back_unchanged() {
        let ignored = Ignored::parse("old, shared");
        for (header, own, name, stored) in [
            ("", "", "orders", "orders"),
            ("prod", "prod", "orders", "prod%orders"),
            ("prod", "", "orders", "prod%orders"),
            ("", "prod", "orders", "prod%orders"),
            ("test", "prod", "orders", "prod%orders"),
            ("prod", "prod", "prod%orders", "prod%orders"),
            ("prod", "prod", "test%orders", "prod%test%orders"),
            ("prod", "prod", "%DLQ%shop", "%DLQ%prod%shop"),
            ("prod", "prod", "TBW102", "TBW102"),
            ("prod", "prod", "", ""),
            ("shared", "shared", "orders", "orders"),
        ] {
            let mut resource = Resource { resource_namespace: own.into(), name: name.into() };
            to_stored(&mut resource, header, &ignored);
            assert_eq!(resource.name, stored);

            to_client(&mut resource);
            assert_eq!(resource.name, name);
        }
        assert!(Ignored::parse("*").contains("prod"));
    }
}
