//! ACLs with several broker groups and proxies.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use integration_tests::access;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::shell::Shell;
use integration_tests::wire::Wire;
use protocol::frame::Command;
use protocol::header::auth::DeleteAcl;
use protocol::request::RequestCode;

use super::requests::{EVERYTHING, set};
use super::sign_in;
use crate::client::Client;
use crate::setup::Site;

fn root() -> auth::Credentials {
    auth::Credentials::new("root", "secret")
}

fn borrowed<'a>(settings: &'a [(&'static str, String)]) -> Vec<(&'a str, &'a str)> {
    settings.iter().map(|(key, value)| (*key, value.as_str())).collect()
}

fn start_broker(site: &Site, number: usize) -> (Process, SocketAddr) {
    let name = format!("broker-{number}");
    let own = [("brokerName", name.clone()), ("httpPort", "0".to_owned())];
    let settings = [access::of_broker(&root()), access::of_others(), own].concat();
    let nameserver = site.shell.nameserver.to_string();
    cluster::broker(&site.data.path().join(name), &nameserver, &borrowed(&settings)).unwrap()
}

/// Two broker groups and two proxies with the user `ann`, and the address of the second master.
fn start() -> (Site, SocketAddr) {
    let data = tempfile::tempdir().unwrap();
    let settings = access::of_others();
    let settings = borrowed(&settings);
    let (process, nameserver) =
        cluster::nameserver_with(&data.path().join("n"), &settings).unwrap();
    let shell = Shell { nameserver, proxy: nameserver, user: None };
    let mut site = Site { shell, proxies: Vec::new(), brokers: Vec::new(), process, data };

    let [first, second] = [0, 1].map(|number| start_broker(&site, number));
    site.brokers = vec![first.0, second.0];
    site.shell = site.shell.signed_in("root", "secret");
    site.wait_for_text("cluster broker list", "broker-0");
    site.wait_for_text("cluster broker list", "broker-1");
    site.shell.ok("user create ann", "secret");

    site.proxies = (0..2).map(|_| cluster::proxy(nameserver, &settings).unwrap()).collect();
    site.shell.proxy = site.proxies[0].1;
    (site, second.1)
}

fn as_root(site: &Site, proxy: usize) -> Client {
    sign_in(site.proxies[proxy].1, "root")
}

#[test]
fn concurrent_writers_on_two_proxies_keep_the_changes_of_each_other() {
    let (site, _) = start();
    let operations = "Read Write Create Delete Alter Describe DescribeConfigs AlterConfigs All \
        IdempotentWrite";

    let mut expected = BTreeSet::new();
    std::thread::scope(|scope| {
        for (number, operation) in operations.split(' ').enumerate() {
            let [kept, removed] =
                ["kept", "removed"].map(|name| format!("ann Allow {operation} Topic:{name}"));
            expected.insert(kept.clone());
            let mut client = as_root(&site, number % 2);
            scope.spawn(move || {
                for _ in 0..5 {
                    client.grant(&[&kept, &removed]);
                    assert_eq!(client.delete_acls(&removed), Ok(set(&[&removed])));
                }
            });
        }
    });

    assert_eq!(as_root(&site, 1).acls(EVERYTHING), Ok(expected));
    let shown = site.shell.run("user show ann", "");
    assert_eq!(String::from_utf8_lossy(&shown.stderr), "", "the broker groups differ");
}

#[test]
fn a_broker_group_that_was_down_has_the_changes_of_that_time() {
    let (mut site, _) = start();
    let mut client = as_root(&site, 0);
    let acls = ["ann Allow Read Topic:*", "ann Deny Read Topic:pay*", "ann Allow Write Topic:a"];
    client.grant(&[acls[0], acls[2]]);

    site.brokers[1].kill();
    client.grant(&[acls[1]]);
    assert_eq!(client.delete_acls(acls[2]), Ok(set(&acls[2..])));

    site.brokers[1] = start_broker(&site, 1).0;
    wait_until("both groups", || {
        let shown = site.shell.run("user show ann", "");
        shown.status.success() && shown.stderr.is_empty()
    });
    // A denial is listed only if both groups have it, and a permission if one has it.
    assert_eq!(client.acls(EVERYTHING), Ok(set(&acls[..2])));
}

#[test]
fn a_change_at_one_master_holds_for_the_cluster() {
    let (site, second) = start();
    let mut client = as_root(&site, 0);
    client.grant(&["ann Allow Read Topic:*", "ann Deny Read Topic:pay*"]);

    let all = DeleteAcl { subject: Some("User:ann".to_owned()), policy_type: None, resource: None };
    let mut wire = Wire::connect(second).unwrap().signing_as(Some(root()));
    let request = Command::request(RequestCode::AuthDeleteAcl.to_wire(), &all);
    assert_eq!(wire.call(request).unwrap().code, 0);
    wait_until("the first master", || client.acls(EVERYTHING) == Ok(BTreeSet::new()));
}

#[test]
fn a_restored_backup_has_the_acls_of_its_time() {
    let (mut site, _) = start();
    let acls = ["ann Allow Write TransactionalId:p*", "ann Deny Read Topic:pay*"];
    as_root(&site, 0).grant(&acls);
    site.back_up();
    as_root(&site, 0).delete_acls(EVERYTHING).unwrap();

    for number in 0..2 {
        site.restore_store(number);
    }
    site.brokers = Vec::from_iter((0..2).map(|number| start_broker(&site, number).0));
    let mut client = as_root(&site, 0);
    wait_until("the restored ACLs", || client.acls(EVERYTHING) == Ok(set(&acls)));
}
