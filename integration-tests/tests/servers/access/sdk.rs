//! The Rust SDK with verified servers, client certificates and credentials that change.

use ferromq_client::{
    ClientCertificate, Credentials, Error, Message, Options, Producer, Resolution,
};
use integration_tests::cluster::PATIENCE;
use tokio::sync::{mpsc, watch};

use crate::access::certificates::{authority, start};
use crate::access::roles::{More, Roles};

async fn send(options: Options, topic: &str) -> Result<(), Error> {
    let producer = Producer::builder(options).start().await?;
    producer.send(&Message::builder(topic, "x").build()?).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sdk_verifies_the_server_and_presents_its_current_certificate() {
    let ours = authority(&["server", "shop"]);
    let theirs = authority(&["shop"]);
    let roles = start(&ours);
    let ca = ours.path().join("ca");
    let shop = ours.path().join("shop");
    let options = |host: &str, ca, certificate| {
        let options = Options::new(&format!("{host}:{}", roles.proxy.port())).unwrap();
        options.verify_server_with(ca).unwrap().client_certificate(certificate)
    };
    let pem = std::fs::read_to_string(&shop).unwrap();
    let from_windows = format!("\u{feff}{}", pem.replace('\n', "\r\n"));
    let valid = ClientCertificate::from_pem(from_windows.clone(), from_windows);
    let trusted = options("127.0.0.1", ca.clone(), valid.clone()).request_timeout(PATIENCE);
    assert!(!format!("{valid:?}").contains(|c: char| c.is_ascii_digit()), "the key is printed");
    send(trusted.clone(), "orders").await.unwrap();
    assert!(matches!(send(trusted.clone(), "salaries").await, Err(Error::Forbidden { .. })));

    // The first certificate is from another authority, and is replaced while the client is connecting.
    let file = theirs.path().join("shop");
    let other_key = std::fs::read(&file).unwrap();
    let renewed = trusted.clone().client_certificate(ClientCertificate::from_files(&file, &file));
    let connecting = tokio::spawn(send(renewed, "orders"));
    let is_refusal = |line: &str| line.contains("invalid peer certificate").then_some(());
    roles.processes[2].line(is_refusal).unwrap();
    std::fs::copy(&shop, &file).unwrap();
    connecting.await.unwrap().unwrap();

    let encrypted = pem.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
    for (certificate, expected) in [
        (ClientCertificate::from_pem(pem.clone(), other_key), "does not belong"),
        (ClientCertificate::from_pem(pem, encrypted), "is encrypted"),
        (ClientCertificate::from_files(&shop, &ca), "no valid private key"),
        (ClientCertificate::from_files(ca.with_extension("missing"), &shop), "ca.missing"),
    ] {
        let error = send(trusted.clone().client_certificate(certificate), "orders").await;
        assert!(
            matches!(&error, Err(Error::Invalid { why, .. }) if why.contains(expected)),
            "{error:?}"
        );
    }
    assert!(matches!(send(trusted.plaintext(), "orders").await, Err(Error::Invalid { .. })));

    let by_name = options("localhost", ca.clone(), valid.clone()).request_timeout(PATIENCE);
    send(by_name.clone().server_name("127.0.0.1"), "orders").await.unwrap();
    send(by_name.insecure(), "orders").await.unwrap();

    let by_default = options("127.0.0.1", ca.clone(), valid.clone()).security(Default::default());
    let (unknown, wrong_name, wrong_authority) = tokio::join!(
        send(by_default, "orders"),
        send(options("localhost", ca, valid.clone()), "orders"),
        send(options("127.0.0.1", theirs.path().join("ca"), valid), "orders"),
    );
    for (sent, expected) in [
        (unknown, "`Options::insecure`"),
        (wrong_name, "it names 127.0.0.1;"),
        (wrong_authority, "verify_server_with"),
    ] {
        let error = sent.unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_producer_continues_as_another_user_after_its_first_user_is_deleted() {
    let broker = &[
        ("transactionTimeOut", "100"),
        ("transactionCheckInterval", "200"),
        ("transactionCheckMax", "1000"),
    ];
    let roles = Roles::start(&More { broker, ..More::default() });
    roles.run("topic create payments --kind transaction", "");
    for user in ["old", "new"] {
        roles.run(&format!("user create {user}"), &format!("the secret of {user}"));
        roles.run(&format!("user allow {user} Topic:payments"), "");
    }
    let (update, current) = watch::channel(Credentials::new("old", "the secret of old"));
    let options = Options::new(&format!("127.0.0.1:{}", roles.proxy.port())).unwrap();
    let options = options.plaintext().request_timeout(PATIENCE);
    let (checked, mut checks) = mpsc::unbounded_channel();
    let builder = Producer::builder(options.credentials_provider(move || current.borrow().clone()));
    let builder = builder.topic("payments").checker(move |delivery| {
        let _ = checked.send(delivery.body);
        async { Resolution::Commit }
    });
    let producer = builder.start().await.unwrap();
    let message = Message::builder("payments", "x").build().unwrap();

    update.send(Credentials::new("new", "guessed")).unwrap();
    let refused = producer.send_in_transaction(&message).await;
    // A telemetry stream that opens just now is refused first, with gRPC's PERMISSION_DENIED.
    let Err(Error::Unauthenticated { reason } | Error::Forbidden { reason }) = refused else {
        panic!("{refused:?}");
    };
    assert!(reason.contains("the secret key is wrong"), "{reason}");
    update.send(Credentials::new("new", "the secret of new")).unwrap();
    roles.run("user delete old --yes", "");
    drop(producer.send_in_transaction(&message).await.unwrap());
    // The check arrives on the telemetry stream, which the deleted user had opened.
    assert_eq!(tokio::time::timeout(PATIENCE, checks.recv()).await.unwrap().unwrap(), "x");
}
