//! One round of some faults of the program `faults`, which checks what has to hold after each.

use std::process::Command;

fn survives(faults: &[&str]) {
    let output = Command::new(env!("CARGO_BIN_EXE_harness")).arg("faults").args(faults).output();
    let output = output.unwrap();
    println!("{}", String::from_utf8_lossy(&output.stdout));
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "needs `ip`, and user and network namespaces"]
fn a_master_that_is_cut_off_acknowledges_and_shows_nothing_that_is_lost() {
    survives(&["cut"]);
}

#[test]
#[ignore = "needs `ip`, and user and network namespaces"]
fn a_master_that_stops_during_an_election_of_the_controllers_hands_over() {
    survives(&["ended-with-controller"]);
}

#[test]
#[ignore = "needs `ip`, `strace`, and user and network namespaces"]
fn consumers_and_heartbeats_do_not_wait_for_a_stalled_disk() {
    survives(&["slow-disk"]);
}

#[test]
#[ignore = "needs `ip`, and user and network namespaces"]
fn damaged_records_are_repaired_from_another_replica_and_not_copied() {
    survives(&["flipped-bits-at-master"]);
}

#[test]
#[ignore = "needs `ip`, and user and network namespaces"]
fn a_group_comes_back_by_itself_after_every_process_was_killed() {
    survives(&["all-killed"]);
}

#[test]
#[ignore = "needs `ip`, and user and network namespaces"]
fn processes_that_return_at_other_addresses_are_found_again() {
    survives(&["one-of-each-moved"]);
}

#[test]
#[ignore = "needs libfaketime, `ip`, and user and network namespaces"]
fn consumers_work_although_the_clocks_of_servers_differ() {
    survives(&["clocks-differ"]);
}
