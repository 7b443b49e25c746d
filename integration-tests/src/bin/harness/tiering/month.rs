//! A long history in the object store, and little of it on the local disk.

use anyhow::{Result, ensure};
use integration_tests::ask;
use integration_tests::cluster::status_bytes;
use integration_tests::wire::Wire;
use protocol::record::Record;
use protocol::request::RequestCode;

use crate::tiering::{BODY, MIB, Ours, QUEUES, bytes_below, call_all, read_checked, row, status};

const FILE_BYTES: usize = 8 << 20;
/// Messages between two requests to delete what has moved.
const ROUND: usize = 256 << 10;

/// Sends messages that all differ, and reads each of them back.
pub(crate) fn measure(messages: usize) -> Result<()> {
    let data = tempfile::tempdir()?;
    let archive = data.path().join("archive").display().to_string();
    let settings = [
        ("tieredStoreFilePath", &*archive),
        ("fileReservedTime", "0"),
        ("tieredStoreFileReservedTime", "720"),
    ];
    let ours = Ours::start_with(data, FILE_BYTES, &settings)?;
    let broker = ours.server.broker;
    Wire::connect(broker)?.ask(&ask::topic("old", QUEUES))?;
    for first in (0..messages).step_by(ROUND) {
        let send = |number| ask::plain_send("old", number as i32 % QUEUES, &body(number));
        call_all(broker, ROUND.min(messages - first), |number| send(first + number))?;
        Wire::connect(broker)?.ask_plain(RequestCode::DeleteExpiredCommitLog, Vec::new())?;
    }
    ours.move_away()?;
    let mib = |folder| bytes_below(&ours.data.path().join(folder)) as f64 / MIB;
    let log = mib("store/commitlog");
    let all = mib("store");
    let objects = status(&mut Wire::connect(broker)?, "tieredStoreObjects")?;
    row("in the object store", "", &format!("{:.0} MiB, {objects} objects", mib("archive")));
    row("local log files", "≤ 2", &format!("{:.0}", log * MIB / FILE_BYTES as f64));
    let rest = format!("{:.1} MiB = {:.2} %", all - log, (all - log) / mib("archive") * 100.0);
    row("all other local files, against the object store", "≤ 10 %", &rest);

    let is_right = |record: &Record<'_>| {
        let number = record.queue_offset * i64::from(QUEUES) + i64::from(record.queue_id);
        record.body == body(number as usize)
    };
    let mut found = 0;
    for queue_id in 0..QUEUES {
        found += read_checked(broker, "old", (queue_id, 0), || true, is_right)?.0;
    }
    ensure!(found == messages, "only {found} messages were read");
    row("messages read, in order and byte for byte", &messages.to_string(), &found.to_string());
    let memory = status_bytes(ours.server.process.id(), "RssAnon:")? >> 20;
    row("anonymous memory after that", "", &format!("{memory} MiB"));
    Ok(())
}

fn body(number: usize) -> Vec<u8> {
    let words = BODY.len() / size_of::<usize>();
    (number * words..(number + 1) * words).flat_map(usize::to_be_bytes).collect()
}
