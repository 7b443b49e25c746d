//! Reads commit logs from the disks, without the help of a broker's recovery.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;

use anyhow::{Result, ensure};
use integration_tests::wire::{Wire, bodies};
use protocol::body::EpochEntryCache;
use protocol::record::{Record, RecordError};
use protocol::request::RequestCode;
use protocol::{json, whole_batch};

use crate::power::group::Node;
use crate::power::load::number_of;

/// The numbers of a topic's messages between position `from` and the first gap or damaged record of the log.
pub(crate) fn messages(broker: &Node, topic: &str, from: usize) -> Result<BTreeSet<u64>> {
    let log = read(broker)?;
    let mut position = from;
    let mut numbers = BTreeSet::new();
    while let Some(rest) = log.get(position..) {
        match Record::decode(rest) {
            Ok((record, size)) if record.check_body().is_ok() => {
                if record.topic == topic {
                    let messages = whole_batch::open_all(rest[..size].to_vec().into())?;
                    numbers
                        .extend(bodies(&messages).iter().filter_map(|it| number_of(it.as_bytes())));
                }
                position += size;
            }
            Err(RecordError::Blank { size: size @ 1.. }) => position += size as usize,
            _ => break,
        }
    }
    Ok(numbers)
}

/// The log of the brokers, if all have the same epochs and the same bytes.
pub(crate) fn common(brokers: &[Node]) -> Result<Vec<u8>> {
    let report = |broker: &Node| {
        let mut wire = Wire::connect(broker.address)?;
        let body = wire.ask_plain(RequestCode::GetBrokerEpochCache, Vec::new())?;
        let report: EpochEntryCache = json::read(&body)?;
        Ok((report.max_offset, report.epoch_list))
    };
    let reports = brokers.iter().map(report).collect::<Result<Vec<_>>>()?;
    ensure!(reports.iter().all(|it| *it == reports[0]), "the ends or epochs differ: {reports:?}");
    let mut logs = brokers.iter().map(read).collect::<Result<Vec<_>>>()?;
    let end = usize::try_from(reports[0].0)?;
    logs.iter_mut().for_each(|log| log.truncate(end));
    ensure!(logs.iter().all(|log| log.len() == end), "a log ends before position {end}");
    ensure!(logs.iter().all(|log| *log == logs[0]), "the bytes before position {end} differ");
    Ok(logs.swap_remove(0))
}

/// Writes the log to the disk, so that the next power cut cannot take messages of this round.
pub(crate) fn flush(broker: &Node) -> Result<()> {
    files(broker)?.iter().try_for_each(|(_, path)| Ok(File::open(path)?.sync_data()?))
}

/// The log files joined, up to the first one that is missing or short.
fn read(broker: &Node) -> Result<Vec<u8>> {
    let mut log = Vec::new();
    for (start, path) in files(broker)? {
        if start != log.len() {
            break;
        }
        log.extend_from_slice(&fs::read(path)?);
    }
    Ok(log)
}

/// The log files with their first positions, in order.
fn files(broker: &Node) -> Result<Vec<(usize, PathBuf)>> {
    let entries = fs::read_dir(broker.log_folder())?.flatten();
    let mut files: Vec<_> = entries
        .filter_map(|it| Some((it.file_name().to_str()?.parse().ok()?, it.path())))
        .collect();
    files.sort();
    Ok(files)
}
