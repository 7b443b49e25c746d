//! Users belong to the cluster: they converge between broker groups, keep an administrator, and rotate their secrets.

use std::net::SocketAddr;
use std::path::Path;

use auth::Credentials;
use integration_tests::access::{members, of_broker, of_others};
use integration_tests::ask;
use integration_tests::cluster::{self, Process, Standalone, wait_until};
use integration_tests::shell::{Shell, printed};
use protocol::header::route::GetRouteInfo;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use tempfile::TempDir;

use super::roles::{More, Roles, admin, pairs, wire};

/// A nameserver with access control, and the command line as the user `root`.
struct Site {
    shell: Shell,
    _nameserver: Process,
    data: TempDir,
}

impl Site {
    fn start() -> Self {
        let data = tempfile::tempdir().unwrap();
        let (process, nameserver) =
            cluster::nameserver_with(&data.path().join("n"), &pairs(&of_others())).unwrap();
        let shell = Shell { nameserver, proxy: nameserver, user: Some(("root", "secret")) };
        Self { shell, _nameserver: process, data }
    }

    fn broker(&self, name: &str, more: &[(&str, &str)]) -> (Process, SocketAddr) {
        let secured = [of_others(), of_broker(&Credentials::new("root", "secret"))].concat();
        let settings = [&pairs(&secured)[..], &[("brokerName", name)], more].concat();
        let nameserver = self.shell.nameserver.to_string();
        cluster::broker(&self.data.path().join(name), &nameserver, &settings).unwrap()
    }

    fn wait_for(&self, group: &str) {
        wait_until(group, || printed(&self.shell.run("cluster broker list", "")).contains(group));
    }
}

/// Whether a broker authenticates this pair. Every user may read the level.
fn knows(broker: SocketAddr, name: &str, secret: &str) -> bool {
    let user = Credentials::new(name, secret);
    wire(broker, Some(&user)).ask_plain(RequestCode::GetLevel, vec![]).is_ok()
}

#[test]
fn a_returning_or_new_group_has_the_current_users_from_its_first_answer_on() {
    let site = Site::start();
    let shell = &site.shell;
    let _first = site.broker("broker-a", &[]);
    let (mut second, _) = site.broker("broker-b", &[]);
    site.wait_for("broker-a");
    site.wait_for("broker-b");
    for user in ["leaver", "shop", "boss"] {
        shell.ok(&format!("user create {user}"), "old");
    }
    shell.ok("user role grant admin --user boss", "");

    second.kill();
    shell.ok("user delete leaver --yes", "");
    shell.ok("user password shop", "new");
    shell.ok("user delete root --yes", "");

    for name in ["broker-b", "broker-c"] {
        let (_process, broker) = site.broker(name, &[]);
        let keys = [("root", "secret"), ("leaver", "old"), ("shop", "old"), ("shop", "new")];
        let known = keys.map(|(user, secret)| knows(broker, user, secret));
        assert_eq!(known, [false, false, false, true], "{name}");
        let boss = Credentials::new("boss", "old");
        wire(broker, Some(&boss)).ask_plain(RequestCode::ListRoles, vec![]).unwrap();
    }
}

#[test]
fn a_cluster_keeps_its_users_from_another_one_at_the_same_nameserver() {
    let site = Site::start();
    let _first = site.broker("broker-a", &[]);
    site.wait_for("broker-a");
    site.shell.ok("user create shop", "old");

    let (_process, other) = site.broker("broker-x", &[("brokerClusterName", "other")]);
    assert!(knows(other, "root", "secret") && !knows(other, "shop", "old"));
}

#[test]
fn the_last_administrator_stays_and_pruning_keeps_the_first_user() {
    let site = Site::start();
    let _broker = site.broker("broker-a", &[]);
    site.wait_for("broker-a");
    let root = &site.shell;
    for line in [
        "user delete root --yes",
        "user delete root --dry-run",
        "user update root --enabled false",
        "user update root --admin false",
    ] {
        root.fails(line, "", &["last administrator"]);
    }

    root.ok("user create boss", "secret");
    root.ok("user role grant admin --user boss", "");
    let boss =
        Shell { user: Some(("boss", "secret")), nameserver: root.nameserver, proxy: root.proxy };
    let pruned = boss.run("apply -f - --prune --yes", "users: [{name: boss}]");
    assert!(printed(&pruned).contains("it is the first user"), "{}", printed(&pruned));

    boss.ok("user update root --enabled false", "");
    boss.fails("user role revoke admin --user boss", "", &["without an administrator"]);
}

#[test]
fn every_server_accepts_both_secrets_until_the_rotation_ends() {
    let roles = Roles::start(&More::default());
    roles.run("user create shop --admin", "one");
    let expect = |valid: [bool; 3]| {
        let route = GetRouteInfo { topic: "orders".to_owned(), accept_standard_json_only: None };
        for address in [roles.broker, roles.nameserver, roles.proxy] {
            let accepts = |secret: &str| {
                let user = Credentials::new("shop", secret);
                let reply = wire(address, Some(&user)).call(if address == roles.broker {
                    ask::plain_send("orders", 0, b"x")
                } else {
                    ask::request(&route)
                });
                reply.unwrap().code != ReplyCode::NoPermission.to_wire()
            };
            wait_until("the valid secrets", || ["one", "two", "three"].map(accepts) == valid);
        }
    };

    roles.run("user password shop --keep-old", "two");
    expect([true, true, false]);
    assert!(roles.http("GET /v1/users/shop", "").contains("hasOldPassword"));
    assert!(roles.try_run("user password shop --keep-old", "three").1.contains("--end-old"));
    roles.run("user password shop --end-old", "");
    expect([false, true, false]);

    roles.http("PUT /v1/users/shop", r#"{"password": "three", "keepOldPassword": true}"#);
    expect([false, true, true]);
    roles.run("user password shop", "one");
    expect([true, false, false]);

    // The way back for a lost password in a cluster.
    let at = roles.broker.to_string();
    super::tool(
        &members(),
        roles.nameserver,
        &["updateUser", "-b", &at, "-u", "admin", "-p", "found"],
    );
    assert!(
        knows(roles.broker, "admin", "found")
            && !knows(roles.broker, "admin", admin().secret.reveal())
    );
}

#[test]
fn a_standalone_server_has_a_way_back_for_a_lost_password() {
    let start = |data: &Path, more: &[(&str, &str)]| {
        Standalone::start(data, &[&[("auth.enabled", "true")], more].concat()).unwrap()
    };
    let data = tempfile::tempdir().unwrap();
    drop(start(data.path(), &[]));

    let rescue = ("initAuthenticationUser", r#"{"username":"rescue","password":"secret"}"#);
    let server = start(data.path(), &[rescue]);
    let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
    let shell = shell.signed_in("rescue", "secret");
    shell.ok("user password admin", "found");
    shell.ok("user delete rescue --yes", "");
    drop(server);

    let server = start(data.path(), &[rescue]);
    assert!(knows(server.broker, "admin", "found") && !knows(server.broker, "rescue", "secret"));
}
