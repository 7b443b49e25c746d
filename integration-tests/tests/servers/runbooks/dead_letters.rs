//! The runbook "Redriving dead letters".

use integration_tests::cluster::wait_until;
use integration_tests::load::{Consumer, Producer};

use super::shell::Shell;

#[test]
fn dead_letters_in_every_queue_are_listed_and_redriven_once() {
    let shell = Shell::start();
    shell.ok("ferromq group create g --retries 0; ferromq topic create %DLQ%g --queues 4
        seq 2 | ferromq pub t; ferromq sub t --group g --no-follow --exec false");
    let mut wire = integration_tests::wire::Wire::connect(shell.server.broker).unwrap();
    let mut request = integration_tests::ask::plain_send("%DLQ%g", 3, b"3");
    let properties = protocol::properties::encode([("RETRY_TOPIC", "t")]);
    protocol::fields::Sink::put(&mut request.fields, "i", &properties);
    assert_eq!(wire.call(request).unwrap().code, 0);
    assert_eq!(shell.row("ferromq dead list")["count"], 3);
    assert!(shell.ok("ferromq dead list --group g").contains("broker-a:3:0"));
    assert!(shell.ok("ferromq dead redrive --group g --id broker-a:3:0").contains("redrove 1 "));
    shell.ok("ferromq dead redrive --group g & ferromq dead redrive --group g; wait");
    assert_eq!(shell.ok("ferromq sub t --group g --no-follow | sort"), "1\n2\n3\n");
    assert_eq!(shell.row("ferromq group list")["deadLetters"], 0);
    shell.fails("ferromq topic delete %DLQ%g", "is a system topic");
}

#[test]
#[ignore = "needs the official Java client"]
fn a_redrive_under_load_reaches_only_its_group_and_only_once() {
    let shell = Shell::start();
    let nameserver = shell.server.nameserver;
    shell.ok("ferromq topic create orders --queues 4
        ferromq group create billing; ferromq group create shipping");
    let billing = Consumer::start(nameserver, "orders", "billing", "--fail-every 5 --retries 0");
    let shipping = Consumer::start(nameserver, "orders", "shipping", "");
    let producer = Producer::start(nameserver, "orders", "--rate 50");
    let pending = || shell.row("ferromq dead list")["count"].as_u64().unwrap_or(0);
    wait_until("dead letters", || pending() >= 20);
    billing.stop_failing();
    let first = shell.row("ferromq dead list --group billing");
    let one =
        format!("ferromq dead redrive --group billing --id {}", first["id"].as_str().unwrap());
    assert!(shell.ok(&one).contains("redrove 1 "));
    assert!(shell.ok(&one).contains("redrove 0 "));
    shell.ok(
        "ferromq dead redrive --group billing --since 1h & ferromq dead redrive --group billing; wait",
    );
    producer.wait_for_more(50);
    let sent = producer.stop();
    // A failure that was under way during the redrive is a new dead letter.
    wait_until("the last dead letters", || {
        shell.ok("ferromq dead redrive --group billing");
        integration_tests::load::numbers(&sent)
            .is_subset(&integration_tests::load::numbers(&billing.received()))
    });
    shipping.wait_for_all(&sent);
    assert_eq!(pending(), 0);
    for received in [billing.stop(), shipping.stop()] {
        assert_eq!(
            integration_tests::load::numbers(&received).len(),
            received.len(),
            "a message came twice"
        );
    }
}
