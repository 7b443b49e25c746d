//! Certificates of clients: who is let in, and as which user.

use std::net::SocketAddr;
use std::path::Path;

use ferromq_client::{Message, Options, Producer};
use integration_tests::ask;
use integration_tests::cluster::{PATIENCE, ferromq};
use protocol::reply::ReplyCode;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::tls::{Connector, Party, Settings};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpStream};

use crate::access::roles::{More, Roles, outcome};

/// A folder with the file `ca`, and for each name a file with its certificate and key.
pub(crate) fn authority(names: &[&str]) -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let named = |name: &str| {
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, "admin");
        params.distinguished_name.push(DnType::CommonName, name);
        (params, KeyPair::generate().unwrap())
    };
    // Only the common name of the subject counts, not that of the issuer.
    let (mut params, key) = named("admin");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    std::fs::write(folder.path().join("ca"), params.self_signed(&key).unwrap().pem()).unwrap();
    let issuer = Issuer::new(params, key);
    for name in names {
        let (params, key) = named(name);
        let pem = params.signed_by(&key, &issuer).unwrap().pem() + &key.serialize_pem();
        std::fs::write(folder.path().join(name), pem).unwrap();
    }
    folder
}

/// Roles that take certificates for users; `shop` may send to `orders`, and not to `salaries`.
pub(crate) fn start(authority: &TempDir) -> Roles {
    let [ca, server] =
        ["ca", "server"].map(|name| authority.path().join(name).display().to_string());
    let all = &[
        ("tls.enable", "true"),
        ("tls.server.certPath", &server),
        ("tls.server.keyPath", &server),
        ("tls.client.certPath", &server),
        ("tls.client.keyPath", &server),
        ("tls.server.trustCertPath", &ca),
        ("tls.server.need.client.auth", "require"),
        ("tls.server.clientIsUser", "true"),
    ];
    let roles = Roles::start(&More { all, ..More::default() });
    roles.run("topic create salaries", "");
    roles.run("user create shop", "never sent");
    roles.run("user allow shop Topic:orders", "");
    roles
}

fn showing(file: &Path) -> Connector {
    let client =
        Party { cert_path: Some(file.into()), key_path: Some(file.into()), ..Party::default() };
    let settings =
        Settings { client_enabled: true, test_mode: false, client, ..Settings::default() };
    Connector::new(&settings).unwrap().unwrap()
}

/// Where plain connections are taken, to go on encrypted.
async fn tunnel(connector: Connector, to: SocketAddr) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut plain, _)) = listener.accept().await {
            let stream = TcpStream::connect(to).await.unwrap();
            let mut encrypted = connector.connect("127.0.0.1", stream).await.unwrap();
            tokio::spawn(
                async move { tokio::io::copy_bidirectional(&mut plain, &mut encrypted).await },
            );
        }
    });
    address
}

#[tokio::test]
async fn a_verified_certificate_stands_for_its_user_and_for_nobody_else() {
    let ours = authority(&["server", "shop", "cluster"]);
    let theirs = authority(&["shop"]);
    let roles = start(&ours);
    for (authority, name, topic, expected) in [
        (&ours, "shop", "orders", true),
        (&ours, "shop", "salaries", false),
        (&ours, "cluster", "orders", false),
        (&theirs, "shop", "orders", false),
    ] {
        let file = authority.path().join(name);
        for address in [roles.nameserver, roles.proxy] {
            let mut command = ferromq();
            command
                .env_clear()
                .args(["pub", topic, "x", "-n", &address.to_string(), "--tls-cert"])
                .arg(&file)
                .env("FERROMQ_TRUST", ours.path().join("ca"));
            let (sent, said) = outcome(&mut command, "");
            assert_eq!(sent, expected, "{name} to {topic} at {address}: {said}");
        }
    }
    for process in [&roles.processes[0], &roles.processes[2]] {
        process.line(|line| line.contains("invalid peer certificate").then_some(())).unwrap();
    }
    let address = tunnel(showing(&ours.path().join("shop")), roles.proxy).await;
    let options = Options::new(&address).unwrap().plaintext().request_timeout(PATIENCE);
    let producer = Producer::builder(options).topic("orders").start().await.unwrap();
    producer.send(&Message::builder("orders", "x").build().unwrap()).await.unwrap();
    producer.send(&Message::builder("salaries", "x").build().unwrap()).await.unwrap_err();

    // A proxy lends its own certificate to nobody.
    roles.run("user create server --admin", "never sent");
    let sent = crate::access::roles::wire(roles.proxy, None)
        .call(ask::plain_send("orders", 0, b"x"))
        .unwrap();
    assert_eq!(sent.code, ReplyCode::NoPermission.to_wire());
}

#[test]
fn a_proxy_with_an_unknown_certificate_is_reported_when_the_command_discovers_it() {
    let ours = authority(&["server"]);
    let [ca, server] = ["ca", "server"].map(|name| ours.path().join(name).display().to_string());
    let (_server, shell) = integration_tests::shell::start(&[
        ("FERROMQ_PROXY__TLS_SERVER_MODE", "enforcing"),
        ("FERROMQ_PROXY__TLS_SERVER_CERT_PATH", &server),
        ("FERROMQ_PROXY__TLS_SERVER_KEY_PATH", &server),
    ]);
    let list = |variables: &[(&str, &str)]| {
        let mut command = ferromq();
        command.env_clear().envs(variables.iter().copied());
        outcome(command.args(["rule", "list", "-n", &shell.nameserver.to_string()]), "")
    };

    let (is_listed, said) = list(&[]);
    assert!(!is_listed && said.contains("not from a trusted authority"), "{said}");
    let (is_listed, said) = list(&[("SSL_CERT_FILE", &ca)]);
    assert!(is_listed, "{said}");
}

#[tokio::test]
async fn a_new_client_certificate_is_shown_at_the_next_connection() {
    let ours = authority(&["server", "shop"]);
    let theirs = authority(&["shop"]);
    let roles = start(&ours);
    let file = theirs.path().join("shop");
    let connector = showing(&file);
    let broker = roles.broker.to_string();
    let is_served = async || {
        let pool = Pool::new(Shutdown::new()).with_tls(Some(connector.clone()));
        pool.call(&broker, ask::plain_send("orders", 0, b"x"), PATIENCE)
            .await
            .is_ok_and(|reply| reply.code == 0)
    };
    assert!(!is_served().await);
    std::fs::copy(ours.path().join("shop"), &file).unwrap();
    assert!(is_served().await);
    std::fs::write(&file, "half written").unwrap();
    assert!(is_served().await, "the last usable one stays");
}
