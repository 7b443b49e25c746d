//! The guards that SECURITY.md lists, each on processes of this test.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use auth::Credentials;
use ferromq_client::{Message, Options, Producer};
use integration_tests::access::members;
use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Standalone, wait_until, workspace};
use integration_tests::sources::outside_tests;
use integration_tests::wire::Wire;
use protocol::header::route::GetRouteInfo;
use protocol::header::send::Send;
use protocol::proxy_header;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode as Code;

use crate::access::roles::{More, Roles, admin, files, wire};

#[test]
fn no_name_and_no_setting_from_the_network_becomes_a_path() {
    let roles = Roles::start(&More::default());
    let mut own = wire(roles.broker, Some(&admin()));
    let outside = roles.data.path().join("outside").display().to_string();
    for name in ["../outside", "a/../../outside", "..\\outside", "outside\0", "..", &outside] {
        own.ask(&ask::topic(name, 1)).unwrap_err();
        ask::send_one(&mut own, name, 0).unwrap_err();
        ask::make_group(&mut own, name).unwrap_err();
    }
    for (address, code, keys) in [
        (
            roles.broker,
            Code::UpdateBrokerConfig,
            "rocketmqHome brokerConfigPath storePathRootDir configBlackList",
        ),
        (
            roles.broker,
            Code::UpdateBrokerConfig,
            "storePathCommitLog tieredStoreFilePath tls.server.keyPath",
        ),
        (
            roles.nameserver,
            Code::UpdateNamesrvConfig,
            "configStorePath kvConfigPath rocketmqHome configBlackList",
        ),
        (roles.controller, Code::UpdateControllerConfig, "configStorePath controllerStorePath"),
    ] {
        for key in keys.split(' ') {
            let changed =
                wire(address, Some(&members())).ask_plain(code, format!("{key}={outside}").into());
            assert!(changed.is_err(), "{code:?} takes {key}");
        }
    }
    let mut found = Vec::new();
    files(roles.data.path(), &mut found);
    assert!(!format!("{found:?}").contains("outside"), "{found:?}");
}

#[test]
fn no_server_code_starts_a_program() {
    let mut found = Vec::new();
    for folder in ["protocol", "store", "nameserver", "broker", "proxy"] {
        files(&workspace().join(folder), &mut found);
    }
    found.retain(|path| path.strip_prefix(workspace()).unwrap().iter().any(|part| part == "src"));
    assert!(found.len() > 100);
    for path in found {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        let code: String = outside_tests(&text).collect();
        assert!(
            !code.contains("process::Command") && !code.contains(" Command::new("),
            "{}",
            path.display()
        );
    }
}

#[test]
fn settings_that_would_leave_a_process_open_by_mistake_are_refused() {
    let data = tempfile::tempdir().unwrap();
    for (settings, expected) in [
        (&[("authorizationEnabled", "true")][..], "authenticationEnabled"),
        (&[("authenticationEnabled", "true"), ("auth.enabled", "false")], "contradicts"),
        (&[("tls.server.clientIsUser", "true")], "tls.server.trustCertPath"),
        (&[("listener.trustedProxies", "some")], "addresses or networks"),
    ] {
        let alone = cluster::nameserver_with(data.path(), settings).unwrap_err();
        for error in [alone, Standalone::start(data.path(), settings).unwrap_err()] {
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
    // A stock file may spell its defaults out.
    let spelt_out = [
        ("auth.enabled", "true"),
        ("authenticationEnabled", "false"),
        ("authorizationEnabled", "false"),
    ];
    let server = Standalone::start(data.path(), &spelt_out).unwrap();
    wire(server.broker, None).ask(&ask::topic("orders", 1)).unwrap_err();
}

#[test]
fn one_process_enforces_encryption_for_all_of_its_roles() {
    let data = tempfile::tempdir().unwrap();
    let settings = [("tls.enable", "true"), ("tls.server.mode", "enforcing")];
    let server = Standalone::start(data.path(), &settings).unwrap();
    for address in [server.nameserver, server.broker, server.proxy] {
        let answer = wire(address, None).call(ask::plain_send("orders", 0, b"x"));
        assert!(answer.is_err(), "{address} answers a plain request");
    }
}

#[tokio::test]
async fn the_permissive_mode_serves_everybody_and_is_changed_by_operators_only() {
    let roles = Roles::start(&More { all: &[("auth.mode", "permissive")], ..More::default() });
    let producer = Producer::builder(grpc(&roles)).topic("orders").start().await.unwrap();
    producer.send(&Message::builder("orders", "x").build().unwrap()).await.unwrap();
    let read_config = || wire(roles.controller, None).ask_plain(Code::GetControllerConfig, vec![]);
    read_config().unwrap();
    roles.run("user create ops", "sesame");
    roles.run("user allow ops Cluster:* --actions Update", "");
    let ops = Credentials::new("ops", "sesame");
    for (address, code) in
        [(roles.controller, Code::UpdateControllerConfig), (roles.proxy, Code::UpdateNamesrvConfig)]
    {
        let change = |user: Option<&Credentials>| {
            wire(address, user).ask_plain(code, "auth.mode=enforcing".into())
        };
        change(None).unwrap_err();
        change(Some(&ops)).unwrap_err();
        change(Some(&members())).unwrap();
    }
    read_config().unwrap_err();
}

fn grpc(roles: &Roles) -> Options {
    Options::new(&roles.proxy.to_string()).unwrap().plaintext().request_timeout(PATIENCE)
}

#[tokio::test]
async fn a_proxy_by_itself_keeps_users_within_their_quota() {
    let roles =
        Roles::start(&More { proxy: &[("quotas", "User:admin bytes=1")], ..More::default() });
    let options = grpc(&roles)
        .credentials(ferromq_client::Credentials::new("admin", admin().secret.reveal()));
    let producer = Producer::builder(options).topic("orders").start().await.unwrap();
    let message = Message::builder("orders", "x".repeat(1000)).build().unwrap();
    producer.send(&message).await.unwrap();
    let error = producer.send(&message).await.unwrap_err();
    assert!(error.to_string().contains("quota of User:admin"), "{error}");
}

#[test]
fn an_address_has_no_more_connections_than_its_limit() {
    const LIMIT: usize = 30;
    let all = &[("listener.connectionsPerAddress", &*LIMIT.to_string())];
    let roles = Roles::start(&More { all, ..More::default() });
    for address in [roles.proxy, roles.controller, roles.nameserver, roles.broker] {
        let served = || {
            let mut wire = wire(address, None);
            wire.call(ask::request(&ask::topic("orders", 1))).ok().map(|_| wire)
        };
        // The connections that the proxy made to the broker for these clients close a moment after theirs.
        let mut open: Vec<Wire> = Vec::new();
        wait_until("a first connection", || {
            open.extend(served());
            !open.is_empty()
        });
        open.extend(std::iter::from_fn(served).take(LIMIT));
        assert!(open.len() <= LIMIT, "{address} serves {}", open.len());
        drop(open);
        wait_until("closed connections count no more", || served().is_some());
    }
}

#[test]
fn a_nameserver_tells_strangers_routes_if_asked_to_and_nothing_else() {
    let denied = ReplyCode::NoPermission.to_wire();
    let route = GetRouteInfo { topic: "orders".to_owned(), accept_standard_json_only: None };
    for (codes, expected) in [("106", denied), ("106, 105", ReplyCode::TopicNotExist.to_wire())] {
        let data = tempfile::tempdir().unwrap();
        let settings = [("auth.enabled", "true"), ("authenticationWhitelist", codes)];
        let server = Standalone::start(data.path(), &settings).unwrap();
        let mut stranger = wire(server.nameserver, None);
        assert_eq!(stranger.call(ask::request(&route)).unwrap().code, expected, "{codes}");
        assert!(stranger.ask_plain(Code::GetBrokerClusterInfo, Vec::new()).is_err());
    }
}

#[test]
fn only_trusted_proxies_say_where_a_client_is() {
    let denied = ReplyCode::NoPermission.to_wire();
    for (trusted, expected) in
        [(Some("127.0.0.0/30"), 0), (Some("127.0.0.2"), denied), (None, denied)]
    {
        let all = Vec::from_iter(trusted.map(|trusted| ("listener.trustedProxies", trusted)));
        let roles = Roles::start(&More { all: &all, ..More::default() });
        roles.run("user create shop", "sesame");
        roles.run("user allow shop Topic:orders --source-ip 127.0.0.9", "");
        // An address restricts a user; it never admits anybody by itself.
        for (user, expected) in
            [(Some(&Credentials::new("shop", "sesame")), expected), (None, denied)]
        {
            let mut wire = wire(roles.broker, user);
            wire.stream
                .write_all(&proxy_header::write(([127, 0, 0, 9], 1).into(), roles.broker))
                .unwrap();
            assert_eq!(
                wire.call(ask::plain_send("orders", 0, b"x")).unwrap().code,
                expected,
                "{trusted:?}"
            );
        }
    }
}

#[test]
fn a_proxy_names_its_clients_to_a_broker_that_lists_no_peer() {
    // This test is the load balancer of the proxy.
    let proxy = &[("listener.trustedProxies", "127.0.0.1")];
    let roles = Roles::start(&More { proxy, ..More::default() });
    roles.run("user create shop", "sesame");
    roles.run("user allow shop Topic:orders --source-ip 192.0.2.7", "");
    let send_from = |client: [u8; 4]| {
        let mut wire = wire(roles.proxy, Some(&Credentials::new("shop", "sesame")));
        wire.stream.write_all(&proxy_header::write((client, 1).into(), roles.proxy)).unwrap();
        wire.call(ask::plain_send("orders", 0, b"x")).unwrap().code
    };

    wait_until("a send from the permitted address", || send_from([192, 0, 2, 7]) == 0);
    assert_eq!(send_from([192, 0, 2, 8]), ReplyCode::NoPermission.to_wire());
}

#[test]
fn a_delay_that_overflows_is_refused() {
    let roles = Roles::start(&More::default());
    let mut own = wire(roles.broker, Some(&admin()));
    for name in ["TIMER_DELAY_SEC", "TIMER_DELAY_MS", "TIMER_DELIVER_MS"] {
        for value in [i64::MAX, i64::MAX / 1000 + 1] {
            let properties = format!("{name}\u{1}{value}\u{2}");
            let send = Send { properties: Some(&properties), ..Send::plain("tests", "orders", 0) };
            let reply = own.call(ask::send(Code::SendMessageV2, &send, "x".into())).unwrap();
            assert_ne!(reply.code, 0, "{name} {value}");
        }
    }
}

/// Whether the server ends an HTTP/2 connection after these frames: kind, flags, stream and content.
fn is_ended_by<'f>(
    address: SocketAddr,
    frames: impl Iterator<Item = (u8, u8, u32, &'f [u8])>,
) -> bool {
    const SETTINGS: (u8, u8, u32, &[u8]) = (4, 0, 0, &[]);
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    for (kind, flags, stream, content) in [SETTINGS].into_iter().chain(frames) {
        let len = u32::try_from(content.len()).unwrap().to_be_bytes();
        bytes.extend([&len[1..], &[kind, flags], &stream.to_be_bytes(), content].concat());
    }
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.set_write_timeout(Some(PATIENCE)).unwrap();
    let ended = stream.write_all(&bytes).and_then(|()| stream.read_to_end(&mut Vec::new()));
    !ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
}

#[test]
fn endless_headers_and_resets_of_http2_end_their_connection() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const CONTINUATION: u8 = 9;
    const END_HEADERS: u8 = 4;
    // POST, http and / in HPACK's static table; the error code CANCEL.
    let post: &[u8] = &[0x83, 0x86, 0x84];
    let cancel: &[u8] = &[0, 0, 0, 8];
    let roles = Roles::start(&More::default());
    let more = std::iter::repeat_n((CONTINUATION, 0, 1, &[][..]), 1000);
    assert!(is_ended_by(roles.proxy, [(HEADERS, 0, 1, post)].into_iter().chain(more)));
    let resets = (1..20_000)
        .step_by(2)
        .flat_map(|id| [(HEADERS, END_HEADERS, id, post), (RESET, 0, id, cancel)]);
    assert!(is_ended_by(roles.proxy, resets));
    roles.run("event bus list", "");
}

#[test]
fn the_tests_that_the_security_page_names_exist() {
    let page = std::fs::read_to_string(workspace().join("SECURITY.md")).unwrap();
    let mut found = Vec::new();
    for folder in ["protocol", "broker", "proxy", "client", "integration-tests/tests"] {
        files(&workspace().join(folder), &mut found);
    }
    found.retain(|path| path.extension().is_some_and(|it| it == "rs"));
    let code: String = found.iter().map(|path| std::fs::read_to_string(path).unwrap()).collect();
    let names: Vec<_> =
        page.split('`').skip(1).step_by(2).filter(|it| it.matches('_').count() > 3).collect();
    assert!(names.len() > 14);
    for name in names {
        assert!(code.contains(&format!("fn {name}(")), "{name}");
    }
}
