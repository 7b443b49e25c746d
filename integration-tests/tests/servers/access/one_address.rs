//! The command line through the address of a proxy, and users at controllers.

use std::net::{SocketAddr, TcpListener};

use auth::Credentials;
use integration_tests::access::members;
use integration_tests::ask;
use integration_tests::cluster::{self, ferromq, wait_until};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::relay::OpenRelay;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use crate::access::roles::{More, Roles, admin, outcome, wire};

fn open(server: SocketAddr) -> Command<'static> {
    ask::request(&OpenRelay { server: Some(server.to_string()) })
}

#[test]
fn commands_work_when_only_the_proxy_can_be_reached() {
    let data = tempfile::tempdir().unwrap();
    // The commands use no TLS, so these servers refuse them.
    let inside = [("tls.server.mode", "enforcing"), ("tls.enable", "true")];
    let (_nameserver, nameserver) =
        cluster::nameserver_with(&data.path().join("nameserver"), &inside).unwrap();
    let _broker =
        cluster::broker(&data.path().join("store"), &nameserver.to_string(), &inside).unwrap();
    let (_proxy, proxy) = cluster::proxy(nameserver, &inside[1..]).unwrap();
    let run = |line: &str| {
        let mut command = ferromq();
        command.env_clear().env("HOME", data.path()).current_dir(data.path());
        outcome(command.args(line.split(' ')), "")
    };

    for line in ["topic list", "event bus list"] {
        wait_until(line, || run(&format!("{line} -n {proxy}")).0);
    }
    assert!(!run(&format!("topic list -n {nameserver}")).0);
    for (flag, name) in [("-n", "first"), ("--proxy", "second")] {
        for (line, expected) in [
            ("topic create @", ""),
            ("group create @", ""),
            ("pub @ hat", ""),
            ("topic list", "@"),
            ("group reset @ -t @ --to start -y", ""),
            ("group lag @", "@"),
            ("event bus create bus-@", ""),
            ("export", "bus-@"),
            ("backup create backup-@", ""),
            ("status", "proxies: 1"),
            ("doctor", ""),
        ] {
            let line = format!("{} {flag} {proxy}", line.replace('@', name));
            let (is_done, said) = run(&line);
            assert!(is_done && said.contains(&expected.replace('@', name)), "{line}: {said}");
        }
    }
}

#[test]
fn a_proxy_relays_only_to_its_cluster_and_with_the_permissions_of_the_caller() {
    let roles = Roles::start(&More::default());
    roles.run("user create shop", "sesame");
    roles.run("user allow shop Topic:orders --actions Pub", "");
    let shop = Credentials::new("shop", "sesame");
    let denied = ReplyCode::NoPermission.to_wire();

    let stranger = TcpListener::bind("127.0.0.1:0").unwrap();
    stranger.set_nonblocking(true).unwrap();
    let reply = wire(roles.proxy, Some(&admin())).call(open(stranger.local_addr().unwrap()));
    assert_eq!(reply.unwrap().code, ReplyCode::BrokerNotExist.to_wire());
    assert!(stranger.accept().is_err(), "the proxy has connected to a server of no cluster");
    assert_eq!(wire(roles.proxy, None).call(open(roles.broker)).unwrap().code, denied);

    let mut relayed = wire(roles.proxy, Some(&shop));
    assert_eq!(relayed.call(open(roles.broker)).unwrap().code, 0);
    assert_eq!(relayed.call(ask::plain_send("orders", 0, b"x")).unwrap().code, 0);
    assert_eq!(relayed.call(ask::request(&ask::topic("other", 1))).unwrap().code, denied);
    let mut unsigned = relayed.signing_as(None);
    assert_eq!(unsigned.call(ask::plain_send("orders", 0, b"x")).unwrap().code, denied);

    let [_nameserver, mut broker, _proxy] = roles.processes;
    broker.kill();
    assert!(unsigned.is_closed_by_server());
}

#[test]
fn a_controller_serves_operators_by_their_permissions_and_brokers_by_the_cluster_credentials() {
    let data = tempfile::tempdir().unwrap();
    let roles = Roles::start(&More::default());
    for name in ["viewer", "shop"] {
        roles.run(&format!("user create {name}"), "sesame");
    }
    roles.run("user allow viewer Cluster:* --actions Get", "");
    roles.run("user allow viewer Topic:*,Group:* --actions Get,List", "");
    let [viewer, shop] = ["viewer", "shop"].map(|name| Credentials::new(name, "sesame"));

    // The controller knows only the brokers that it manages, so the test adds one, which gets the same users.
    let controller = roles.controller.to_string();
    let credentials = members().text();
    let first = integration_tests::access::of_broker(&admin());
    let settings = [
        ("brokerName", "managed"),
        ("enableControllerMode", "true"),
        ("controllerAddr", controller.as_str()),
        ("innerClientAuthenticationCredentials", credentials.as_str()),
        (first[0].0, first[0].1.as_str()),
        (first[1].0, first[1].1.as_str()),
    ];
    let _managed = cluster::broker(data.path(), &roles.nameserver.to_string(), &settings).unwrap();
    let is_admitted = |user: &Credentials, code: RequestCode| {
        let request = Command::request(code.to_wire(), &Empty {});
        let reply = wire(roles.controller, Some(user)).call(request).unwrap();
        reply.code != ReplyCode::NoPermission.to_wire()
    };
    wait_until("the users", || is_admitted(&viewer, RequestCode::ControllerGetMetadataInfo));

    for (code, expected) in [
        (RequestCode::ControllerGetMetadataInfo, [true, true, true, false]),
        (RequestCode::ControllerElectMaster, [true, true, false, false]),
        (RequestCode::ControllerAlterSyncStateSet, [true, false, false, false]),
        (RequestCode::BrokerHeartbeat, [true, false, false, false]),
    ] {
        let users = [&members(), &admin(), &viewer, &shop];
        assert_eq!(users.map(|user| is_admitted(user, code)), expected, "{code:?}");
    }
    let mut relayed = wire(roles.proxy, Some(&admin()));
    wait_until("the relay", || relayed.call(open(roles.controller)).unwrap().code == 0);
    relayed.ask_plain(RequestCode::ControllerGetMetadataInfo, Vec::new()).unwrap();
}
