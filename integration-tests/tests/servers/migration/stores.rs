//! Store folders without a running stock broker: wrong folders, and a slave that has only a stock broker's tables.

use std::fs;

use integration_tests::cluster::wait_until;
use integration_tests::wire::Wire;
use integration_tests::{ask, cluster};

use crate::migration::history::{listing, stop, store};
use crate::migration::ours;

#[test]
fn a_command_on_a_wrong_folder_fails_and_writes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let root = data.path().join("store");
    let missing = data.path().join("missing");
    stop(cluster::broker(&root, "", &[("mappedFileSizeCommitLog", "1048576")]).unwrap().0);
    let before = listing(data.path());
    for folder in [data.path(), &root.join("commitlog"), &missing] {
        for command in ["export", "verify", "inspect", "import"] {
            let folders = [folder, &missing];
            let (succeeded, said) =
                store(command, &folders[..1 + usize::from(command == "import")]);
            assert!(!succeeded && said.contains("is not a broker's store"), "{command}: {said}");
            assert_eq!(said.contains(&format!("{}?", root.display())), folder != missing, "{said}");
        }
    }
    let elsewhere = format!("export --set storePathCommitLog={}", missing.display());
    let (succeeded, said) = store(&elsewhere, &[&root]);
    assert!(!succeeded && said.contains("has no log files"), "{said}");
    let (succeeded, said) = store("verify", &[&root]);
    assert!(!succeeded && said.contains("no consume queues"), "{said}");
    assert_eq!(listing(data.path()), before);

    assert!(store("export", &[&root]).0);
    let before = listing(&root);
    let (same, said) = store("verify", &[&root]);
    assert!(same, "{said}");
    let beside_the_log = |all: Vec<String>| all.into_iter().filter(|it| !it.contains("commitlog"));
    assert!(
        beside_the_log(listing(&root)).eq(beside_the_log(before)),
        "a stock broker still has its queues"
    );
}

#[test]
fn an_export_names_the_size_of_the_log_files_and_fails_if_they_differ() {
    let data = tempfile::tempdir().unwrap();
    let send_and_export = |file_bytes, first_offset: i64| {
        let settings = [("mappedFileSizeCommitLog", file_bytes)];
        let (process, address) = cluster::broker(data.path(), "", &settings).unwrap();
        let mut wire = Wire::connect(address).unwrap();
        wire.ask(&ask::topic("t", 1)).unwrap();
        for offset in first_offset..first_offset + 20 {
            let reply = wire.call(ask::plain_send("t", 0, &vec![b'x'; 200_000])).unwrap();
            assert_eq!(
                reply.fields.get("queueOffset"),
                Some(offset.to_string().as_str()),
                "{reply:?}"
            );
        }
        stop(process);
        store("export", &[data.path()])
    };
    let (succeeded, said) = send_and_export("1048576", 0);
    assert!(succeeded && said.contains("Set mappedFileSizeCommitLog=1048576"), "{said}");
    // The second round shows that the failed export has lost nothing.
    for first_offset in [20, 40] {
        let (succeeded, said) = send_and_export("2097152", first_offset);
        let sizes = "differ in size (1048576 and 2097152 bytes)";
        assert!(!succeeded && said.contains(sizes), "{said}");
        assert!(!data.path().join("consumequeue").exists());
    }
}

#[test]
fn a_slave_keeps_the_tables_of_a_stock_broker_until_a_master_replaces_them() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let offsets = r#"{"offsetTable":{"t@g":{"0":6}}}"#;
    let topics = r#"{"topicConfigTable":{"t":{"topicName":"t","readQueueNums":1,"writeQueueNums":1,"perm":6}}}"#;
    let [one, other] = ["one", "other"].map(|name| data.path().join(name));
    let slave = [("brokerRole", "SLAVE"), ("brokerId", "1")];
    for root in [&one, &other] {
        fs::create_dir_all(root.join("config")).unwrap();
        fs::write(root.join("config/consumerOffset.json"), offsets).unwrap();
        fs::write(root.join("config/topics.json"), topics).unwrap();
        stop(ours(root, namesrv, &slave).0);
    }
    let (master, address) = ours(&one, namesrv, &[]);
    let mut wire = Wire::connect(address).unwrap();
    let consumed = ("g".to_owned(), "t".to_owned(), 0);
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 6);

    let (copy, _) = ours(&other, namesrv, &slave);
    wait_until("replacing the tables", || !other.join("config/consumerOffset.json").exists());
    assert_eq!(fs::read_to_string(other.join("config/replaced/topics.json")).unwrap(), topics);
    stop(master);
    stop(copy);
    let (_master, address) = ours(&other, namesrv, &[]);
    let mut wire = Wire::connect(address).unwrap();
    assert_eq!(wire.ask(&ask::query_offset(&consumed)).unwrap().0.offset, 6);
}
