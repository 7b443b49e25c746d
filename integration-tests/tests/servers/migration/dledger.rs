//! The store of a real DLedger broker is refused in place, and served after `ferromq server store import`.

use integration_tests::cluster;
use integration_tests::cluster::wait_until;
use integration_tests::wire::{self, Wire};
use integration_tests::{ask, stock};
use protocol::fields::Sink as _;
use protocol::header::query::ViewMessage;
use protocol::id::decode_offset_id;
use protocol::message::BatchEntry;
use protocol::request::RequestCode;

use crate::migration::history::{self, STOCK_FILES, listing, send, stop, store};
use crate::migration::ours;

/// Sends single messages and a batch, and returns the offset message id and the body of each.
fn send_orders(wire: &mut Wire) -> Vec<(String, String)> {
    wire.ask(&ask::topic("orders", 1)).unwrap();
    let mut ids = vec![send(wire, || ask::plain_send("orders", 0, b"a")).msg_id];
    let mut batch = Vec::new();
    for body in [b"b", b"c", b"d"] {
        BatchEntry { flag: 0, body, properties: b"" }.encode_into(&mut batch).unwrap();
    }
    let sent = send(wire, || {
        let mut request = ask::plain_send("orders", 0, &batch);
        request.code = RequestCode::SendBatchMessage.to_wire();
        request.fields.put("m", b"true");
        request
    });
    ids.extend(sent.msg_id.split(',').map(str::to_owned));
    // It does not fit into the current file, so it is the first message of the next.
    let large = "e".repeat(900_000);
    ids.push(send(wire, || ask::plain_send("orders", 0, large.as_bytes())).msg_id);
    ids.push(send(wire, || ask::plain_send("orders", 0, b"f")).msg_id);
    assert_eq!(ids.len(), 6);
    ids.into_iter().zip(["a", "b", "c", "d", &large, "f"].map(str::to_owned)).collect()
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_dledger_store_is_imported_with_its_offsets_and_message_ids_and_stays_unchanged() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let peers = format!("n0-127.0.0.1:{}", stock::free_port().unwrap());
    let settings = [
        STOCK_FILES,
        ("enableDLegerCommitLog", "true"),
        ("dLegerGroup", "a"),
        ("dLegerPeers", &peers),
        ("dLegerSelfId", "n0"),
    ];
    let (old, address) =
        stock::broker_with(&data.path().join("stock"), namesrv, "a", &settings).unwrap();
    let mut wire = Wire::connect(address).unwrap();
    wait_until("an election", || wire.ask(&ask::topic("first", 1)).is_ok());
    history::write(&mut wire);
    let orders = send_orders(&mut wire);
    let root = data.path().join("stock/store");
    let new = data.path().join("new");
    let (imported, said) = store("import", &[&root, &new]);
    assert!(!imported && said.contains("is in use") && !new.exists(), "{said}");
    stop(old);
    history::expire(&root.join("dledger-n0/data"));

    let before = listing(&root);
    let refusal = format!("{:#}", cluster::broker(&root, "", &[]).unwrap_err());
    assert!(refusal.contains("dledger-n0") && refusal.contains("store import"), "{refusal}");
    let (ready, said) = store("inspect", &[&root]);
    assert!(!ready && said.contains("The last entry has term"), "{said}");
    let (imported, said) = store("import", &[&root, &new]);
    assert!(imported && said.contains("messages converted from DLedger: 21,"), "{said}");
    let (same, said) = store("verify", &[&new]);
    assert!(same, "{said}");

    let (_broker, address) = ours(&new, namesrv, &[]);
    let mut wire = Wire::connect(address).unwrap();
    history::assert_is_served(&mut wire);
    let bodies: Vec<String> = orders.iter().map(|(_, body)| body.clone()).collect();
    assert!(wire.bodies("orders", 0) == bodies);
    for (id, body) in orders {
        let view = ViewMessage { topic: None, offset: decode_offset_id(&id).unwrap().1 };
        assert!(wire::bodies(&wire.ask(&view).unwrap().1) == [body], "{id}");
    }
    assert_eq!(listing(&root), before);
}
