//! Runs a few fixed seeds.

#![cfg(all(target_os = "linux", target_env = "gnu"))]

use std::process::Command;

/// Returns the fingerprint of a run that passes.
fn simulate(seed: u64, scenario: &str, minutes: u32) -> String {
    let flags = format!("--seeds {seed} --scenario {scenario} --minutes {minutes}");
    let output = Command::new(env!("CARGO_BIN_EXE_simulator")).args(flags.split(' ')).output();
    let output = output.expect("the simulator starts");

    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}{}", String::from_utf8_lossy(&output.stderr));
    let (_, rest) = text.split_once("fingerprint ").expect("the verdict has a fingerprint");
    rest[..16].to_owned()
}

#[test]
fn a_seed_always_gives_the_same_run() {
    let [first, again, other] = [1, 1, 2].map(|seed| simulate(seed, "rules", 1));
    assert_eq!(first, again);
    assert_ne!(first, other);
}

#[test]
fn flows_process_each_message_once() {
    simulate(0, "flows", 2);
}

#[test]
fn a_standby_continues_where_its_source_has_stopped() {
    simulate(2, "standby", 2);
}

#[test]
fn an_acknowledged_pop_never_returns() {
    simulate(4, "pops", 2);
}

#[test]
fn a_failover_and_the_way_back_lose_nothing() {
    simulate(5, "failover", 2);
}

#[test]
fn kafka_transactions_copy_each_record_once() {
    simulate(3, "kafka", 2);
}
