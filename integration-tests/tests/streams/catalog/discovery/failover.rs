//! Discovery in a replicated broker group whose master changes.

use integration_tests::ask;
use integration_tests::cluster::wait_until;
use integration_tests::demo::{Demo, GROUP, master_address, switch_master};
use integration_tests::shell::Shell;
use integration_tests::wire::Wire;
use rustix::process::{Signal, kill_process};

use super::stored_observations;
use crate::catalog::support::{Api, becomes, send};

/// Waits until the logs of all replicas have observations with these names.
fn until_replicated(demo: &Demo, names: &[&str]) {
    for replica in 0..3 {
        wait_until("the observations on a replica", || {
            let stored = stored_observations(&demo.data.path().join(format!("{GROUP}-{replica}")));
            names.iter().all(|name| stored.contains(name))
        });
    }
}

#[test]
#[ignore = "takes a minute"]
fn a_new_master_continues_the_observations_of_the_old_one() {
    let demo = Demo::start(&[("mappedFileSizeCommitLog", "4194304")]).unwrap();
    let api = Api::new(Shell { nameserver: demo.nameserver, proxy: demo.proxy, user: None });
    let first = demo.master().unwrap();
    let master = |but| {
        wait_until("the master", || {
            master_address(demo.nameserver).ok().filter(|it| Some(*it) != but)
        })
    };
    let orders =
        || Vec::from_iter(api.summary().into_iter().filter(|it| it.starts_with("topic:orders/")));
    let killed = master(None);
    Wire::connect(killed).unwrap().ask(&ask::topic("orders", 2)).unwrap();
    send(killed, "checkout", "orders", [("paid", "{}")]);
    api.receive("billing", "orders", "paid");
    until_replicated(&demo, &["checkout", "billing"]);

    kill_process(first.pid, Signal::KILL).unwrap();
    let second = demo.master_but(&first.name).unwrap();
    let switched = master(Some(killed));
    becomes(["topic:orders/paid 1 from group checkout to group billing"], orders);
    send(switched, "till", "orders", [("paid", "{}")]);
    let expected = ["topic:orders/paid 2 from group checkout, group till to group billing"];
    becomes(expected, orders);
    until_replicated(&demo, &["till"]);

    // The next master is the restarted broker, or one that has only been a slave.
    switch_master(&demo.controllers).unwrap();
    demo.master_but(&second.name).unwrap();
    let third = master(Some(switched));
    becomes(expected, orders);
    send(third, "checkout", "orders", [("paid", "{}")]);
    becomes([expected[0].replace(" 2 ", " 3 ")], orders);
}
