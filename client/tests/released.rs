//! The parts of the released interface that a change of the crates could break unnoticed. The compiler checks them.

use std::fmt::Debug;
use std::panic::{RefUnwindSafe, UnwindSafe};

use client::service::messaging_service_client::MessagingServiceClient;
use client::{Credentials, Delivery, Filter, Message, Options, Outcome, Security, Timers};
use remoting::pool::Pool;
use remoting::process::Shutdown;
use tonic::transport::Endpoint;

#[tokio::test]
async fn signatures_accept_the_types_of_protocol_and_remoting() {
    let code: protocol::grpc::Code = client::Code::Ok;
    assert_eq!(code as i32, 20_000);

    let mut stub = MessagingServiceClient::new(Endpoint::from_static("http://a:1").connect_lazy());
    // The request is never polled, so nothing is sent.
    drop(stub.heartbeat(protocol::grpc::HeartbeatRequest::default()));

    let _: client::timers::Timers = Timers::new("a:1").unwrap().over(Pool::new(Shutdown::new()));
    assert!(matches!(Timers::new("a"), Err(client::Error::Invalid { .. })));
}

#[test]
fn values_keep_their_variants_fields_and_traits() {
    fn value<T: Clone + Debug + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>(_: &T) {}
    fn handle<T: Debug + Send + Sync + Unpin>() {}

    let mut options = Options::new("a:1").unwrap();
    let access_key = "a".to_owned();
    let secret = "s".to_owned();
    options.credentials = Some(Credentials { access_key, secret, session_token: None });
    value(&options);
    match options.security {
        Security::Unverified => {}
        Security::Plaintext | Security::SystemRoots | Security::Roots(_) => panic!("a new default"),
    }
    let (Filter::All | Filter::Tag(_) | Filter::Sql(_)) = Filter::All;
    let (Outcome::Success | Outcome::Failure) = client::push::Outcome::Success;

    let message = Message::builder("orders", "body").build().unwrap();
    value(&message);
    value(&Delivery::for_test(message));
    handle::<client::producer::Producer>();
    handle::<client::simple::SimpleConsumer>();
    handle::<client::push::PushConsumer>();
    handle::<client::Transaction>();
}
