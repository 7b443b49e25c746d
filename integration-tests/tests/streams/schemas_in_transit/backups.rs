//! The restore of one topic. `harness sequences` covers whole restores and retirements.

use super::{Site, assert_readable, framed, import, register, register_referrer, subject};

#[test]
fn a_restored_topic_brings_its_schemas_unless_an_id_has_another_meaning() {
    let [a, b, c] = ["a", "b", "c"].map(Site::ours);
    a.create_topic("orders", 1);
    import(&a, "orders-value", 7, "paid");
    register(&a, "base", "inner");
    register(&a, "payments-value", "secret");
    a.send("orders", 0, framed(7));
    a.send("orders", 0, framed(register_referrer(&a, "shop.Paid")));
    let folder = tempfile::tempdir().unwrap();
    a.ok(&format!("backup create {}", folder.path().display()), "");
    let restore = format!("backup restore {} --topic orders --as old", folder.path().display());

    b.ok(&format!("{restore} --dry-run"), "");
    assert!(b.queues("EVENTBRIDGE_RULES").is_empty());
    for site in [&a, &b, &b] {
        site.ok(&restore, "");
        assert_readable(site, "old", "paid");
        assert_readable(site, "old", "order.inner");
        assert_eq!(subject(site, "old-value")["versions"][0]["id"], 7);
    }
    // Three subjects with one schema each.
    assert_eq!(b.end("EVENTBRIDGE_RULES", 0), 6);

    import(&c, "payments-value", 7, "refunded");
    c.fails(&restore, "", &["the id 7", "--without-schemas"]);
    assert!(c.queues("old").is_empty());
    c.ok(&format!("{restore} --without-schemas"), "");
}
