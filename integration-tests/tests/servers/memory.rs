//! Servers in control groups of 512 MiB make their clients wait, and are never killed.

mod clients;
mod site;

use std::io::{Read as _, Write as _};
use std::sync::Barrier;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use integration_tests::ask;
use integration_tests::cluster::wait_until;
use integration_tests::wire::{Wire, success};
use protocol::header::pull::PullMessage;
use protocol::kafka::codec::Codec;
use tokio::runtime::Runtime;

use clients::{Grpc, Protocol, connect};
use site::{Site, Topology};

const BODY_BYTES: usize = 4_000_000;
/// One message for each of these clients is more than the memory of a server.
const CLIENTS: usize = 140;
const WAITS: &str = "ferromq_memory_budget_waits_total";

/// Runs `client` on so many threads at the same moment.
fn together(count: usize, client: impl Fn(usize) + Sync) {
    let start = Barrier::new(count);
    thread::scope(|threads| {
        for number in 0..count {
            let start = &start;
            let client = &client;
            threads.spawn(move || {
                start.wait();
                client(number);
            });
        }
    });
}

fn check_uploads(topology: Topology) {
    for protocol in [Protocol::Broker, Protocol::Relay, Protocol::Kafka, Protocol::Http] {
        let site = Site::start(topology, 1);
        let request = protocol.send(BODY_BYTES);
        together(CLIENTS, |_| {
            let mut stream = connect(protocol.address(site.at));
            // A slow link.
            for piece in request.chunks(BODY_BYTES / 10) {
                stream.write_all(piece).unwrap();
                thread::sleep(Duration::from_millis(100));
            }
            protocol.read_response(stream);
        });
        assert_eq!(site.stored(), CLIENTS, "{protocol:?}");
        assert!(site.metric(WAITS) > 0, "{protocol:?}");
        site.check(&format!("uploads: {protocol:?}"));
    }

    // The streams that wait must leave room on their connection for those that do not.
    for connections in [CLIENTS, 1] {
        let site = Site::start(topology, 1);
        let request = Grpc::send_request(BODY_BYTES);
        Runtime::new().unwrap().block_on(async {
            let clients = join_all((0..connections).map(|_| Grpc::connect(site.at.proxy))).await;
            let senders = clients.iter().cycle().take(CLIENTS);
            join_all(senders.map(|client| client.send(request.clone()))).await;
        });
        assert_eq!(site.stored(), CLIENTS);
        site.check(&format!("uploads: gRPC on {connections} connections"));
    }
}

#[test]
#[ignore = "needs root, for a control group"]
fn large_uploads_to_a_standalone_server_wait_in_every_protocol() {
    check_uploads(Topology::Standalone);
}

#[test]
#[ignore = "needs root, for a control group"]
fn large_uploads_to_a_proxy_and_a_broker_wait_in_every_protocol() {
    check_uploads(Topology::Separate);
}

#[test]
#[ignore = "needs root, for a control group"]
fn consumers_that_catch_up_together_wait_in_every_protocol() {
    for topology in [Topology::Standalone, Topology::Separate] {
        let site = Site::start(topology, 8);
        for queue in (0..8).cycle().take(32) {
            site.send(queue, 300_000);
        }
        together(300, |_| {
            let bytes = Protocol::Kafka.call(site.at, &clients::fetch(8));
            assert!(bytes > 8 * 3 * 300_000, "{bytes}");
        });
        site.check("consumers: Kafka");

        let site = Site::start(topology, 1);
        let mut wire = Wire::connect(site.at.broker).unwrap();
        for group in (0..2 * CLIENTS).map(|number| format!("g{number}")) {
            ask::make_group(&mut wire, &group).unwrap();
            wire.ask(&ask::update_offset(&(group, "t".to_owned(), 0), 0)).unwrap();
        }
        site.send(0, BODY_BYTES);

        for protocol in [Protocol::Broker, Protocol::Relay] {
            let pull = clients::frame(&ask::request(&PullMessage::everything("g", "t", 0, 0, 1)));
            together(CLIENTS, |_| assert!(protocol.call(site.at, &pull) > BODY_BYTES));
            site.check(&format!("consumers: {protocol:?}"));
        }
        together(CLIENTS, |number| {
            let request =
                clients::http(&format!("/v1/groups/g{number}/receive?topic=t&waitMs=20000"), "");
            assert!(Protocol::Http.call(site.at, &request) > BODY_BYTES);
        });
        site.check("consumers: Http");

        let receive = async |number| Grpc::connect(site.at.proxy).await.receive(number).await;
        let received =
            Runtime::new().unwrap().block_on(join_all((CLIENTS..2 * CLIENTS).map(receive)));
        assert!(received.iter().all(|bytes| *bytes > BODY_BYTES), "{received:?}");
        site.check("consumers: gRPC");
    }
}

#[test]
#[ignore = "needs root, for a control group"]
fn small_requests_with_huge_gzip_batches_are_stored() {
    for topology in [Topology::Standalone, Topology::Separate] {
        let site = Site::start(topology, 50);
        let request = clients::produce(50, 2, 3_500_000, Codec::Gzip);
        together(2, |_| _ = Protocol::Kafka.call(site.at, &request));
        assert_eq!(site.stored(), 2 * 50 * 2);
        site.check("gzip batches");
    }
}

#[test]
#[ignore = "needs root, for a control group"]
fn stalled_uploads_delay_no_small_request_and_make_way_for_a_large_one() {
    let site = Site::start(Topology::Standalone, 1);
    for protocol in [Protocol::Broker, Protocol::Relay, Protocol::Kafka, Protocol::Http] {
        let request = protocol.send(BODY_BYTES);
        let stall = |_| {
            let mut stream = connect(protocol.address(site.at));
            stream.write_all(&request[..50_000]).unwrap();
            stream
        };
        // In the order of arrival, their turns would outlast the patience of a client.
        let mut stalled = Vec::from_iter((0..300).map(stall));
        wait_until("uploads that wait", || site.metric("ferromq_memory_budget_waiting") > 200);

        for bytes in [100, 30_000, 500_000] {
            protocol.call(site.at, &protocol.send(bytes));
        }
        protocol.call(site.at, &request);
        assert!(site.metric("ferromq_memory_budget_waiting") > 100, "{protocol:?}");

        // The end is a reset, or a response and the end of the stream.
        let ended = stalled[0].read_to_end(&mut Vec::new());
        assert!(!ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock));
        drop(stalled);
        wait_until("no waiting uploads", || site.metric("ferromq_memory_budget_waiting") == 0);
    }
    assert_eq!(site.stored(), 4 * 4);
    assert!(site.metric("ferromq_memory_budget_stalled_uploads_total") > 0);
    site.check("stalled uploads");
}

#[test]
#[ignore = "needs root, for a control group"]
fn long_polls_hold_no_memory_and_all_get_a_large_message() {
    for topology in [Topology::Standalone, Topology::Separate] {
        let site = Site::start(topology, 1);
        let fetch = clients::fetch(1);
        let poll = |_| {
            let mut stream = connect(site.at.proxy);
            stream.write_all(&fetch).unwrap();
            stream
        };
        let polls = Vec::from_iter((0..CLIENTS).map(poll));
        Protocol::Kafka.call(site.at, &Protocol::Kafka.send(BODY_BYTES));

        together(CLIENTS, |number| {
            let stream = polls[number].try_clone().unwrap();
            assert!(Protocol::Kafka.read_response(stream) > BODY_BYTES);
        });
        site.check("long polls");
    }
}

#[test]
#[ignore = "needs root, for a control group"]
fn groups_and_topics_are_refused_before_they_fill_the_memory() {
    const STEP: usize = 500;
    let mut site = Site::start(Topology::Standalone, 1);
    site.send(0, 100);

    let mut wire = Wire::connect(site.at.broker).unwrap();
    let mut created = 0;
    let mut refusal = String::new();
    for first in (0..100_000).step_by(STEP) {
        for number in first..first + STEP {
            let mut pull = PullMessage::everything(&format!("group-{number:08}"), "t", 0, 0, 1);
            pull.sys_flag |= ask::pull_flag::COMMIT;
            wire.push(ask::request(&pull));
        }
        wire.flush().unwrap();
        for _ in 0..STEP {
            match success(0, wire.receive().unwrap()) {
                Ok(_) => created += 1,
                Err(refused) => refusal = refused.remark,
            }
        }
    }
    println!("{created} groups were created");
    assert!(created > 40_000);
    assert!(refusal.contains("512 MiB of memory have no room for more"), "{refusal}");
    let refused = wire.ask(&ask::topic("more", 1)).unwrap_err().to_string();
    assert!(refused.contains("no room for more"), "{refused}");

    // The existing topics and groups work, also under load and after a restart.
    let request = Bytes::from(Protocol::Broker.send(BODY_BYTES));
    together(CLIENTS, |_| _ = Protocol::Broker.call(site.at, &request));
    site.await_files_with(&format!("group-{:08}", created - 1));
    site.check("groups");

    site.restart();
    let pull = PullMessage::everything("group-00000000", "t", 0, 0, 1);
    Wire::connect(site.at.broker).unwrap().ask(&pull).unwrap();
    site.check("groups after a restart");
}
