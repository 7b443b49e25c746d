//! Text from producers does not act on the terminal or the spreadsheet of an operator.

use integration_tests::cluster::wait_until;
use serde_json::json;

use super::server::{Server, send};

const TEXT: &str = "marked\x1b[2J\x07\r\u{9b}\u{202e}\nforged";

#[test]
fn listings_print_no_control_character_and_no_forged_line() {
    let server = Server::start(&[]);
    let mut wire = server.wire();
    server.ok("topic create orders --queues 1");
    let properties = [("TAGS", TEXT), ("KEYS", TEXT), ("own", TEXT), ("TIMER_DELAY_SEC", "3600")];
    send(&mut wire, ("orders", 0), &properties[..3], TEXT);
    send(&mut wire, ("orders", 0), &properties, TEXT);
    wait_until("the timer", || server.ok("message timer list").find("marked"));
    let file = json!({"buses": [{"name": "shop", "description": TEXT}]});
    assert!(server.run("apply -f -", &file.to_string()).is_ok);
    let unknown = json!({TEXT: []}).to_string();
    let lines = [
        "message find orders --offset 0",
        "sub orders --no-follow -o wide",
        "sub orders --no-follow -o json",
        "message timer list",
        "message timer list -o yaml",
        "event bus list",
        "event bus show shop",
        "tools admin printMsg -t orders",
    ];
    let error = server.run("apply -f -", &unknown).err;
    for text in lines.map(|line| server.ok(line)).into_iter().chain([error]) {
        let is_plain = text.chars().all(|it| it == '\n' || it == ' ' || it.is_ascii_graphic());
        assert!(text.contains("marked") && is_plain && !text.contains("\nforged"), "{text:?}");
    }
    // Programs still get the data itself.
    assert_eq!(server.ok("sub orders --no-follow"), format!("{TEXT}\n"));
    assert_eq!(server.json("sub orders --no-follow")["body"], TEXT);
}

#[test]
fn csv_has_no_formula_and_keeps_numbers() {
    let server = Server::start(&[]);
    send(&mut server.wire(), ("orders", 0), &[("TAGS", "=1+1"), ("KEYS", "@cmd")], "-5");
    let row = server.ok("sub orders --no-follow -o csv");
    assert!(row.contains(",'=1+1,'@cmd,") && row.ends_with(",-5,\n"), "{row}");
    assert!(server.ok("message find orders --offset 0 -o csv").contains(",'=1+1,"));
    server.ok("event bus create shop --description =A1");
    assert!(server.ok("event bus list -o csv").contains("shop,shop,'=A1"));
    server.ok("group create billing --retries=3");
    assert!(server.ok("group show billing -o csv").contains(",3,"));
}
