//! Access control as users meet it: processes that ask each other, official clients, and the stock `mqadmin`.

mod accounts;
mod audit;
mod certificates;
mod commands;
mod containers;
mod exposure;
mod guards;
mod http;
mod one_address;
mod orders;
mod roles;
mod rotation;
mod sdk;
mod secrets;
mod transactions;

use std::net::SocketAddr;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use auth::Credentials;
use integration_tests::access::{members, of_broker, of_others};
use integration_tests::ask;
use integration_tests::cluster::{self, PATIENCE, Process, Standalone, ferromq};
use integration_tests::stock;
use protocol::header::route::GetRouteInfo;
use protocol::java_properties;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;

use roles::{admin, files, pairs, wire};

/// What `ferromq tools admin` prints when this user calls it.
fn tool(user: &Credentials, nameserver: SocketAddr, args: &[&str]) -> String {
    let mut command = ferromq();
    command.args(["tools", "admin"]).args(args).arg("-n").arg(nameserver.to_string());
    command.env("FERROMQ_ACCESS_KEY", &user.access_key);
    command.env("FERROMQ_SECRET_KEY", user.secret.reveal());
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{args:?}: {said}{}", String::from_utf8_lossy(&output.stderr));
    said
}

#[test]
fn processes_of_a_cluster_ask_who_calls_and_keep_what_they_know() {
    let data = tempfile::tempdir().unwrap();
    let admin = admin();
    let others = of_others();
    let first = of_broker(&admin);
    let (name_server, nameserver) =
        cluster::nameserver_with(&data.path().join("nameserver"), &pairs(&others)).unwrap();
    let small = [("mappedFileSizeCommitLog", "1048576")];
    let settings = [pairs(&first), pairs(&others), small.to_vec()].concat();
    let store = data.path().join("store");
    let (broker_process, broker) =
        cluster::broker(&store, &nameserver.to_string(), &settings).unwrap();
    let (proxy_process, proxy) = cluster::proxy(nameserver, &pairs(&others)).unwrap();

    let shop = Credentials::new("shop", "hunter2-of-the-shop");
    let at = broker.to_string();
    wire(broker, Some(&admin)).ask(&ask::topic("orders", 1)).unwrap();
    wire(broker, Some(&admin)).ask(&ask::topic("salaries", 1)).unwrap();
    tool(&admin, nameserver, &["createUser", "-b", &at, "-u", "shop", "-p", shop.secret.reveal()]);
    let allow = ["-s", "User:shop", "-r", "Topic:orders", "-a", "Pub", "-d", "Allow"];
    tool(&admin, nameserver, &[&["createAcl", "-b", &at][..], &allow].concat());

    let guess = Credentials::new("shop", "guessed");
    let refused = ReplyCode::NoPermission.to_wire();
    for (who, topic, expected) in [
        (None, "orders", refused),
        (Some(&guess), "orders", refused),
        (Some(&shop), "orders", 0),
        (Some(&shop), "salaries", refused),
        (Some(&admin), "salaries", 0),
    ] {
        for address in [nameserver, proxy] {
            let route = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: None };
            let reply = wire(address, who).call(ask::request(&route)).unwrap();
            assert_eq!(reply.code, expected, "{who:?} {topic} at {address}: {:?}", reply.remark);
        }
        for address in [broker, proxy] {
            let reply = wire(address, who).call(ask::plain_send(topic, 0, b"x")).unwrap();
            assert_eq!(reply.code, expected, "{who:?} {topic} at {address}: {:?}", reply.remark);
        }
    }

    let secrets =
        [admin.secret.reveal(), shop.secret.reveal(), members().secret.reveal()].map(str::to_owned);
    let config = wire(broker, Some(&admin)).ask_plain(RequestCode::GetBrokerConfig, vec![]);
    let mut told = vec![String::from_utf8(config.unwrap()).unwrap()];
    told.extend([&name_server, &broker_process, &proxy_process].map(Process::said));
    told.push(tool(&admin, nameserver, &["listUser", "-b", &at]));
    assert!(told[0].contains("authenticationEnabled=true") && told[4].contains("shop"), "{told:?}");
    for (text, secret) in told.iter().flat_map(|text| secrets.iter().map(move |it| (text, it))) {
        assert!(!text.contains(secret.as_str()), "{secret} is told:\n{text}");
    }
    drop((name_server, broker_process, proxy_process));
    let mut found = Vec::new();
    files(data.path(), &mut found);
    for path in found {
        let bytes = std::fs::read(&path).unwrap();
        let text = String::from_utf8_lossy(&bytes);
        for secret in &secrets {
            assert!(!text.contains(secret.as_str()), "{secret} is in {}", path.display());
        }
    }
}

#[test]
fn one_switch_is_enough_and_the_first_secret_is_in_a_file() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[("auth.enabled", "true")]).unwrap();
    let told = std::fs::read_to_string(data.path().join("store/config/first-user.txt")).unwrap();
    let secret = told.lines().find_map(|line| line.strip_prefix("secretKey: ")).unwrap();
    let admin = Credentials::new("admin", secret);
    for (who, expected) in [(Some(&admin), 0), (None, ReplyCode::NoPermission.to_wire())] {
        let made = wire(server.broker, who).call(ask::request(&ask::topic("orders", 1))).unwrap();
        assert_eq!(made.code, expected);
        let route = GetRouteInfo { topic: "orders".to_owned(), accept_standard_json_only: None };
        for address in [server.nameserver, server.proxy] {
            let reply = wire(address, who).call(ask::request(&route)).unwrap();
            assert_eq!(reply.code, expected, "{address}: {:?}", reply.remark);
        }
    }
    assert!(!server.process.said().contains(secret));

    let contexts = data.path().join("contexts.toml");
    for (flags, is_saved) in [("", true), ("--access-key admin", true), ("--access-key ann", false)]
    {
        let _ = std::fs::remove_file(&contexts);
        let mut create = ferromq();
        create.env("FERROMQ_CONTEXTS", &contexts).args(["context", "create", "a", "-n", "a:1"]);
        let (_, said) = roles::outcome(create.args(flags.split_whitespace()), &told);

        let saved = std::fs::read_to_string(&contexts).unwrap_or_default();
        assert_eq!(saved.contains(&format!("secretKey = \"{secret}\"")), is_saved, "{said}");
    }
}

/// What a process is told to ask who calls, and what becomes of those who do not say it.
fn asking(mode: &str) -> Vec<(&'static str, String)> {
    of_others().into_iter().chain([("auth.mode", mode.to_owned())]).collect()
}

/// Asks until it is granted. What has just started may have to find others first, but never lacks a permission.
fn granted(what: &str, mut ask: impl FnMut() -> i32) {
    let started = clock::instant();
    loop {
        let code = ask();
        if code == 0 {
            return;
        }
        assert_ne!(code, ReplyCode::NoPermission.to_wire(), "{what}");
        assert!(started.elapsed() < PATIENCE, "{what}: {code}");
        cluster::a_moment();
    }
}

#[test]
fn users_are_switched_on_one_process_after_the_other_while_clients_go_on() {
    let data = tempfile::tempdir().unwrap();
    let folder = |name: &str| data.path().join(name);
    let (mut name_server, nameserver) = cluster::nameserver(&folder("nameserver")).unwrap();
    // What is acknowledged is at the slave, too: so each state shows that the two understand each other.
    let group = [("brokerName", "b-a"), ("mappedFileSizeCommitLog", "1048576")];
    let of_master = [("brokerRole", "SYNC_MASTER"), ("inSyncReplicas", "2")];
    let of_slave = [("brokerRole", "SLAVE"), ("brokerId", "1")];
    // The slave looks for its master where that was.
    let replicas = OnceLock::<String>::new();
    let start = |name: &str, port: u16, more: &[(&str, &str)]| {
        let own = if name == "master" { of_master } else { of_slave };
        let port = port.to_string();
        let ha_port = replicas.get().filter(|_| name == "master");
        let ports = [("listenPort", &*port), ("haListenPort", ha_port.map_or("0", String::as_str))];
        let settings = [&group[..], &own, &ports, more].concat();
        cluster::broker(&folder(name), &nameserver.to_string(), &settings).unwrap()
    };
    let (mut master, broker) = start("master", 0, &[]);
    let (mut slave, copy) = start("slave", 0, &[]);
    let config = wire(broker, None).ask_plain(RequestCode::GetBrokerConfig, vec![]).unwrap();
    let mut config = java_properties::read(std::str::from_utf8(&config).unwrap());
    replicas.set(config.remove("haListenPort").unwrap()).unwrap();
    let (mut proxy_process, mut proxy) = cluster::proxy(nameserver, &[]).unwrap();
    granted("a topic", || {
        wire(broker, None).call(ask::request(&ask::topic("orders", 1))).unwrap().code
    });
    let goes_on = |who: Option<&Credentials>, proxy: SocketAddr, when: &str| {
        let route = GetRouteInfo { topic: "orders".to_owned(), accept_standard_json_only: None };
        for address in [nameserver, proxy] {
            let ask = || wire(address, who).call(ask::request(&route)).unwrap().code;
            granted(&format!("{when}: a route from {address}"), ask);
        }
        for address in [broker, proxy] {
            let send = || wire(address, who).call(ask::plain_send("orders", 0, b"x")).unwrap().code;
            granted(&format!("{when}: a message to {address}"), send);
        }
    };
    goes_on(None, proxy, "open");

    let first = asking("permissive");
    let of_admin = of_broker(&admin());
    let of_brokers = [pairs(&first), pairs(&of_admin)].concat();
    let stop = |process: &mut Process| {
        process.terminate().unwrap();
        process.ended().unwrap();
    };
    stop(&mut master);
    (master, _) = start("master", broker.port(), &of_brokers);
    goes_on(None, proxy, "the master asks");
    stop(&mut slave);
    (slave, _) = start("slave", copy.port(), &of_brokers);
    goes_on(None, proxy, "its slave, too");
    stop(&mut name_server);
    let port = nameserver.port().to_string();
    let of_nameserver = [pairs(&first), vec![("listenPort", &*port)]].concat();
    (name_server, _) = cluster::nameserver_with(&folder("nameserver"), &of_nameserver).unwrap();
    goes_on(None, proxy, "the nameserver, too");
    stop(&mut proxy_process);
    (proxy_process, proxy) = cluster::proxy(nameserver, &pairs(&first)).unwrap();
    goes_on(None, proxy, "all ask");
    let admin = admin();
    goes_on(Some(&admin), proxy, "who signs");
    for process in [&master, &name_server, &proxy_process] {
        let named = |line: &str| line.contains("served an unauthenticated request").then_some(());
        process.line(named).unwrap();
    }
    // A signature counts already, and users are made by users alone.
    let guess = Credentials::new("admin", "guessed");
    let refused = ReplyCode::NoPermission.to_wire();
    let sent = wire(broker, Some(&guess)).call(ask::plain_send("orders", 0, b"x")).unwrap();
    assert_eq!(sent.code, refused, "{:?}", sent.remark);
    let listed = wire(broker, None).ask_plain(RequestCode::AuthListUser, vec![]);
    assert!(listed.is_err(), "{listed:?}");

    let last = b"auth.mode=enforcing\n".to_vec();
    for (address, code) in [
        (broker, RequestCode::UpdateBrokerConfig),
        (copy, RequestCode::UpdateBrokerConfig),
        (nameserver, RequestCode::UpdateNamesrvConfig),
    ] {
        let asked = wire(address, None).ask_plain(code, last.clone());
        assert!(asked.is_err(), "nobody changes the mode: {asked:?}");
        wire(address, Some(&admin)).ask_plain(code, last.clone()).unwrap();
        goes_on(Some(&admin), proxy, "some refuse who does not sign");
    }
    stop(&mut proxy_process);
    (proxy_process, proxy) = cluster::proxy(nameserver, &pairs(&asking("enforcing"))).unwrap();
    goes_on(Some(&admin), proxy, "all refuse who does not sign");
    for address in [broker, copy, proxy] {
        let sent = wire(address, None).call(ask::plain_send("orders", 0, b"x")).unwrap();
        assert_eq!(sent.code, refused, "{address}: {:?}", sent.remark);
    }
    drop((master, slave, name_server, proxy_process));
}

/// An official client of this user.
fn command(user: Option<&Credentials>, args: &[&str]) -> Command {
    let mut command = stock::client(args);
    if let Some(user) = user {
        command.env("FERROMQ_ACCESS_KEY", &user.access_key);
        command.env("FERROMQ_SECRET_KEY", user.secret.reveal());
    }
    command
}

/// What it says, and whether it ended well.
fn client(user: Option<&Credentials>, args: &[&str]) -> (bool, String) {
    let output = command(user, args).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn official_clients_are_served_as_what_their_users_may() {
    let data = tempfile::tempdir().unwrap();
    let admin = admin();
    let server = Standalone::start(&data.path().join("ours"), &pairs(&of_broker(&admin))).unwrap();
    let name_server = server.nameserver.to_string();
    let at = server.broker.to_string();
    let mut own = wire(server.broker, Some(&admin));
    // The names that the cases of the suites have.
    for topic in ["orders", "salaries", "T-shop-send", "T-other-send"] {
        own.ask(&ask::topic(topic, 1)).unwrap();
    }
    let home = data.path().join("home");
    let mqadmin = |args: &[&str]| stock::mqadmin_as(&home, &admin, args).unwrap();
    let said =
        mqadmin(&["createUser", "-n", &name_server, "-b", &at, "-u", "shop", "-p", "sesame"]);
    assert!(said.contains("success"), "{said}");
    let resources = "Topic:orders,Topic:T-shop*,Group:shop,Group:G-shop*";
    let allow = ["-s", "User:shop", "-r", resources, "-a", "Pub,Sub", "-d", "Allow"];
    mqadmin(&[&["createAcl", "-n", &name_server, "-b", &at][..], &allow].concat());
    let listed = mqadmin(&["listAcl", "-n", &name_server, "-b", &at]);
    assert!(listed.contains("User:shop") && listed.contains("Topic:T-shop*"), "{listed}");

    let [shop, guess] = ["sesame", "guessed"].map(|secret| Credentials::new("shop", secret));
    let proxy = server.proxy.to_string();
    for (who, topic, run, expected) in [
        (Some(&shop), "orders", "shop", true),
        (Some(&guess), "orders", "shop", false),
        (Some(&shop), "salaries", "other", false),
    ] {
        // What is refused is so by the server, whatever the client.
        let versions: &[&str] = if expected { &["5.5.0", "4.9.8"] } else { &["5.5.0"] };
        for version in versions {
            let args = ["java-produce", version, &name_server, "--topic", topic, "--count", "1"];
            let (_, said) = client(who, &args);
            let stored = said.lines().any(|line| line.split(' ').count() == 4);
            assert_eq!(stored, expected, "{version} {who:?} {topic}:\n{said}");
        }
        let args = ["python", "--endpoints", &proxy, "--run", run, "--only", "send"];
        let (ended_well, said) = client(who, &args);
        assert_eq!(ended_well, expected, "{who:?} {run}:\n{said}");
    }
    let args = ["java-consume", "5.5.0", &name_server, "--topic", "orders", "--group", "shop"];
    let consumer = Process::start(command(Some(&shop), &args)).unwrap();
    // A first rebalance that is skipped comes 20 s later.
    let patience = Duration::from_secs(60);
    for offset in ["0", "1"] {
        let is_it = |line: &str| line.split(' ').nth(2).is_some_and(|it| it == offset);
        let got = |line: &str| (line.split(' ').count() == 5 && is_it(line)).then_some(());
        consumer.line_within(patience, got).unwrap();
    }
    println!("each client was served what its user may, and nothing else");
}
