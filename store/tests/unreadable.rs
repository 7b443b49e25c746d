//! A disk that cannot read what it took. In a process of its own: from then on nothing is mapped there.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

#[allow(dead_code, reason = "the other tests use the rest")]
mod common;

use common::{PLENTY, bodies, open, send};

#[test]
fn a_page_that_cannot_be_read_fails_the_read_and_not_the_process() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let large = vec![b'x'; 20_000];
    send(&store, "large", 0, &large);
    send(&store, "small", 0, b"hello");
    assert_eq!(bodies(&store, "small", 0, 0), ["hello"]);
    // Pages behind the end of a file fail as those of a broken disk do.
    let log = dir.path().join("commitlog").join(format!("{:020}", 0));
    let file = std::fs::OpenOptions::new().write(true).open(log).unwrap();
    file.set_len(4096).unwrap();
    for topic in ["large", "small"] {
        let queue = store.queue(topic, 0).unwrap();
        let read = store.read(queue, 0, PLENTY, store::Access::Blocking, store::All);
        assert!(read.is_err(), "{topic}: {read:?}");
    }
}
