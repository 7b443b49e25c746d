//! `ferromq cluster broker remove` shrinks a group, and removes a whole one only if it is retired.

use integration_tests::ask;
use integration_tests::cluster::{Process, wait_until};
use integration_tests::shell::{Shell, printed};
use integration_tests::wire::Wire;
use protocol::request::RequestCode;

use crate::recovery::controlled::Group;
use crate::recovery::{Settings, TOPIC, address_after, assert_holds, send, stop};

/// The minimum follows the number of replicas.
const DEFAULT_MINIMUM: Settings<'static> = &[("minInSyncReplicas", "0")];

fn shell_of(group: &Group) -> Shell {
    let nameserver = group.site.nameserver;
    Shell { nameserver, proxy: nameserver, user: None }
}

/// The addresses of the brokers with the ids 1, 2 and 3.
fn addresses(group: &Group) -> [String; 3] {
    let mut replicas = group.until_in_sync(3).in_sync_replicas;
    replicas.sort_by_key(|replica| replica.broker_id);
    [0, 1, 2].map(|index| replicas[index].broker_address.clone())
}

/// Starts the group `broker-b` with one broker, and waits until the nameserver lists both groups.
fn start_second_group(group: &Group) -> (Process, String) {
    let broker = group.start_with("b", &[("brokerName", "broker-b")]);
    let address = address_after(&broker, "broker ready as the master").to_string();
    until_masters(group, 2);
    (broker, address)
}

fn until_masters(group: &Group, count: usize) {
    wait_until("the registration of the masters", || {
        printed(&shell_of(group).run("cluster broker list", "")).matches(" master ").count()
            == count
    });
}

#[test]
fn a_group_shrinks_to_one_replica_and_grows_again() {
    let group = Group::new();
    let shell = shell_of(&group);
    let mut brokers = group.start_three(DEFAULT_MINIMUM);
    let [first, second, third] = addresses(&group);
    until_masters(&group, 1);
    let mut sent = Vec::new();
    send(&mut Wire::connect(first.parse().unwrap()).unwrap(), &mut sent, 3);

    let remove = format!("cluster broker remove {first} {second}");
    shell.fails("cluster broker remove broker-a", "", &["is not an address"]);
    shell.fails(&remove, "", &["still running", &first, &second]);
    let plan = shell.ok(&format!("{remove} --dry-run"), "");
    assert!(plan.contains(&format!("make {third} the master")), "{plan}");
    assert_eq!(group.state().unwrap().master_address, Some(first));

    shell.ok(&format!("{remove} --prepare"), "");
    assert_eq!(group.until_in_sync(3).master_address, Some(third.clone()));
    shell.fails(&format!("{remove} --wait --timeout 1s"), "", &["still running"]);
    let _master = brokers.pop();
    std::thread::scope(|scope| {
        scope.spawn(|| shell.ok(&format!("{remove} --wait"), ""));
        brokers.into_iter().for_each(stop);
    });
    assert!(printed(&shell.run(&remove, "")).contains("already removed"));
    shell.ok(&remove, "");

    let mut wire = Wire::connect(third.parse().unwrap()).unwrap();
    assert_holds(&mut wire, &sent);
    let mut accepts = || wire.call(ask::plain_send(TOPIC, 0, b"alone")).unwrap().code == 0;
    wait_until("a write to the last replica", &mut accepts);

    let added = ["4", "5"].map(|store| group.start_with(store, DEFAULT_MINIMUM));
    group.until_in_sync(3);
    added.into_iter().for_each(stop);
    group.until_in_sync(1);
    wait_until("the minimum of two replicas", || !accepts());
    let needed = format!("cluster broker remove {third} --prepare");
    shell.fails(&needed, "", &["must be running and in sync"]);
}

#[test]
fn a_whole_group_is_removed_only_after_its_retirement() {
    let group = Group::new();
    let shell = shell_of(&group);
    let _first = group.start("1");
    let (second, address) = start_second_group(&group);
    let remove = format!("cluster broker remove {address}");
    let retire = "cluster broker retire broker-b --wait";

    for flag in ["--prepare", "--wait"] {
        shell.fails(&format!("{remove} {flag}"), "", &["producers", retire]);
    }
    shell.fails("cluster broker retire broker-b --cancel", "", &["is not being retired"]);

    shell.ok(&format!("{retire} --grace 1s --yes"), "");
    shell.ok(&format!("{remove} --prepare"), "");
    stop(second);
    let removed = shell.ok(&format!("{remove} --wait"), "");
    assert_eq!(removed, format!("removed {address} from broker-b\n"));
    shell.ok(&format!("{remove} --prepare"), "");
}

#[test]
fn a_change_that_names_only_the_brokers_that_stay_meets_the_same_checks() {
    let group = Group::new();
    let shell = shell_of(&group);
    let _brokers = group.start_three(DEFAULT_MINIMUM);
    let [first, second, third] = addresses(&group);
    let (broker, other) = start_second_group(&group);
    let keep = |kept: &str| format!("cluster broker remove --except {kept}");
    let of_first_group = keep(&format!("{first} {second} {third}"));

    shell.ok(&format!("{} --prepare --whole-groups", keep("*")), "");
    shell.fails(&format!("{of_first_group} --prepare"), "", &["retire broker-b"]);
    let shrinking = format!("{} --prepare --whole-groups", keep(&format!("{first} {other}")));
    shell.fails(&shrinking, "", &["would lose its running replica"]);
    shell.ok("cluster level check", "");
    shell.fails("cluster level check --supported 1", "", &["supports only level 1"]);

    shell.ok("cluster broker retire broker-b --wait --grace 1s --yes", "");
    shell.ok(&format!("{of_first_group} --prepare --whole-groups"), "");
    stop(broker);
    let removed = shell.ok(&format!("{of_first_group} --wait"), "");
    assert_eq!(removed, format!("removed {other} from broker-b\n"));
}

#[test]
fn a_stopped_group_is_removed_only_after_it_is_forgotten() {
    let group = Group::new();
    let shell = shell_of(&group);
    let _first = group.start("1");
    let (second, address) = start_second_group(&group);
    let remove = format!("cluster broker remove {address}");
    let forget = "cluster broker forget broker-b";

    // The first group must have recorded the second before that one stops.
    wait_until("the list of groups", || {
        let mut wire = Wire::connect(group.state()?.master_address?.parse().ok()?).ok()?;
        let list = wire.ask_plain(RequestCode::GetKnownGroups, Vec::new()).ok()?;
        String::from_utf8_lossy(&list).contains("broker-b").then_some(())
    });
    stop(second);
    wait_until("the refusal", || printed(&shell.run(&remove, "")).contains(forget));

    wait_until("the group to be forgotten", || {
        shell.run(&format!("{forget} --yes"), "").status.success()
    });
    assert!(shell.ok(&remove, "").starts_with("removed"));
}
