//! A writer that stood still while another took its place.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use integration_tests::cluster::wait_until;
use integration_tests::image::freeze;
use integration_tests::s3::{self, S3};

use super::*;

/// What tells each whole object from one that took its name.
fn objects(root: &Path) -> BTreeMap<PathBuf, (u64, u64, i64, i64)> {
    let folders = ["segments", "manifests", "epochs"];
    let folders = folders.map(|name| root.join("DefaultCluster/broker-a").join(name));
    let files = folders.iter().flat_map(|folder| std::fs::read_dir(folder).unwrap()).flatten();
    let whole = files.filter(|file| file.path().extension().is_none_or(|it| it != "part"));
    let described = whole.map(|file| (file.path(), file.metadata().unwrap()));
    described.map(|(path, it)| (path, (it.ino(), it.len(), it.mtime(), it.mtime_nsec()))).collect()
}

/// With an S3 server if the environment names one, and with a directory otherwise.
#[test]
fn a_writer_that_was_stopped_and_replaced_changes_no_object() {
    const ROUND: i64 = 150;
    let home = tempfile::tempdir().unwrap();
    let s3 = std::env::var_os(s3::PROGRAM).map(|_| S3::start(&home.path().join("s3")).unwrap());
    let archive = s3.as_ref().map_or_else(|| home.path().join("archive"), |s3| s3.bucket.clone());
    // Slowly, so that the stop finds an upload on its way.
    let mut settings = vec![("tieredStoreMaxBytesPerSecond", "700000"), ("httpPort", "0")];
    settings.extend([("flushDiskType", "ASYNC_FLUSH")]);
    settings.extend(s3.iter().flat_map(S3::settings));
    let data = |round: i64| home.path().join(format!("data-{round}"));
    let start = |round| {
        let mut command = Standalone::command(&data(round), &settings);
        command.args(["--config", &conf(home.path())]);
        let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
        (Wire::connect(server.broker).unwrap(), server)
    };
    let (mut wire, mut server) = start(0);
    wire.ask(&ask::topic(TOPIC, 1)).unwrap();
    // When a log file has moved, it is the writer.
    send(&mut wire, 0..ROUND);
    wait_for_uploads(&mut wire);
    let mut known = BTreeMap::new();
    for round in 1..=kills() {
        send(&mut wire, round * ROUND..(round + 1) * ROUND);
        std::thread::sleep(Duration::from_millis(round.unsigned_abs() * 577 % 1300));
        freeze(&[&server.process]).unwrap();
        let mut copy = std::process::Command::new("cp");
        assert!(copy.arg("-a").args([data(round - 1), data(round)]).status().unwrap().success());
        let epochs =
            || objects(&archive).into_keys().filter(|it| it.iter().any(|it| it == "epochs"));
        let last = epochs().max();
        let (mut next_wire, next) = start(round);
        wait_until("the next one takes no epoch", || epochs().max() > last);
        wait_for_uploads(&mut next_wire);
        wait_until_moved(&next, &mut next_wire, &data(round).join("store/commitlog"));
        known.extend(objects(&archive));

        // Its log goes another way from here.
        server.process.resume().unwrap();
        send(&mut wire, -ROUND..0);
        wait_until("the old one goes on", || {
            server.process.said().contains("another broker has taken")
        });
        (wire, server) = (next_wire, next);
        std::fs::remove_dir_all(data(round - 1)).unwrap();
        let now = objects(&archive);
        let changed = known.iter().find(|(path, object)| now.get(*path) != Some(object));
        assert_eq!(changed, None, "in round {round}");
    }
    let sent = (kills() + 1) * ROUND;
    assert!(pulled(&mut wire, 0).into_iter().eq((0..sent).map(|it| (it, it))));
    clients::remoting_client_gets(server.nameserver, &mut wire, sent);
}
