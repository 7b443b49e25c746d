//! Finds the parts of a stock store that need a step by the operator. It only reads.

use std::io;
use std::path::Path;

use broker_state::files::{self, MappingFile};
use protocol::body::{
    ConsumerOffsetFile, DelayOffsetFile, LightConsumerOffsetFile, MessageRequestModeFile,
    SubscriptionGroupWrapper, TopicConfigSerializeWrapper,
};
use serde::de::DeserializeOwned;
use store::stock::files::gap;

use super::layout::{Finding, Layout, Status, UNFINISHED_IMPORT};
use super::{compacted, rocksdb};

/// The items that `ferromq server store import` resolves.
pub(super) const DLEDGER: &str = "DLedger log";
pub(super) const SEVERAL_LOGS: &str = "commit log in several folders";

/// A store that FerroMQ has `opened` before keeps starting: the data that it lacks is reported as ignored.
pub(super) fn find(layout: &Layout, opened: bool) -> io::Result<Vec<Finding>> {
    let root = &layout.root;
    let unfinished = root.join(UNFINISHED_IMPORT);
    if unfinished.exists() {
        let detail = "`ferromq server store import` has not finished. Run the same command again.";
        return Ok(vec![Finding::new(Status::Refused, "import", &unfinished, detail)]);
    }
    let unfinished = root.join(store::UNFINISHED_RESTORE);
    if unfinished.exists() {
        let detail = "`ferromq backup restore` has not finished. Run the same command again.";
        return Ok(vec![Finding::new(Status::Refused, "restore", &unfinished, detail)]);
    }
    let mut found = dledger(layout)?;
    if found.is_empty() && !opened {
        found.extend(log(layout)?);
    }
    found.extend(rocksdb::find(root)?);
    found.extend(tiered_storage(root)?);
    found.extend(static_topics(root));
    if opened {
        found.extend(compacted::skipped(layout)?);
        for finding in found.iter_mut().filter(|finding| !rocksdb::is_always_refused(finding)) {
            finding.status = Status::Ignored;
            finding.detail.insert_str(0, "FerroMQ does not support this Apache RocketMQ data. ");
        }
    } else {
        found.extend(damaged_tables(root));
        found.extend(compacted::damaged(root)?);
        found.extend(controller_mode(root));
    }
    Ok(found)
}

fn dledger(layout: &Layout) -> io::Result<Vec<Finding>> {
    let steps = format!(
        "Stop all members of the group and convert the store of the last leader with `ferromq server store import {} NEW -c \
         broker.conf`, which leaves it unchanged. Then remove enableDLegerCommitLog and storePathCommitLog from \
         broker.conf, set storePathRootDir to NEW, and start the other members with empty stores.",
        layout.root.display()
    );
    let members = layout.dledger()?;
    Ok(members.iter().map(|(it, _)| Finding::new(Status::Refused, DLEDGER, it, &steps)).collect())
}

/// Finds log files that are in a folder that the configuration does not name.
fn log(layout: &Layout) -> io::Result<Option<Finding>> {
    let files = layout.log_files()?;
    let folder = &layout.logs[0];
    let steps = "Move all log files into one folder and set storePathCommitLog to it, or copy the store with `ferromq server store \
     import STORE NEW -c broker.conf`, using the RocketMQ broker's broker.conf.";
    let end = files.last().map_or(0, |last| last.end());
    let missing = if let Some((one, next)) = gap(&files) {
        format!(
            "The log file that ends at {} is followed by one that starts at {}.",
            one.end(),
            next.base
        )
    } else if let Some(newest) = store::newest_stock_position(&layout.root)?.filter(|at| *at >= end)
    {
        format!(
            "The consume queues refer to position {newest}, but no log file contains that position. If the file \
             is lost, start and stop the RocketMQ broker once so that it corrects its queues."
        )
    } else if layout.logs.len() > 1 {
        return Ok(Some(Finding::new(Status::Refused, SEVERAL_LOGS, folder, steps)));
    } else {
        return Ok(None);
    };
    let detail = format!("{missing} {steps}");
    Ok(Some(Finding::new(Status::Refused, "incomplete commit log", folder, detail)))
}

fn tiered_storage(root: &Path) -> io::Result<Option<Finding>> {
    let path = root.join("config/tieredStoreMetadata.json");
    let text = match std::fs::read(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    /// Whether a table, or a table in it, has an entry.
    fn has_entry(value: &serde_json::Value) -> bool {
        value.as_object().is_none_or(|table| table.values().any(has_entry))
    }
    let tables: Result<serde_json::Map<_, _>, _> = protocol::json::read(&text);
    let is_unused =
        tables.is_ok_and(|tables| !tables.values().any(|it| it.is_object() && has_entry(it)));
    let detail = "FerroMQ cannot read the objects of RocketMQ's tiered storage. Let all groups consume the messages that are \
     no longer in the local log. Then stop the RocketMQ broker, move this file out of the store, and use a \
     different bucket or path for FerroMQ's tiered storage.";
    Ok((!is_unused).then(|| Finding::new(Status::Refused, "tiered storage", &path, detail)))
}

fn static_topics(root: &Path) -> Option<Finding> {
    let file: MappingFile = files::parse(root, files::MAPPINGS).ok()??;
    let detail = file.refusal()?;
    Some(Finding::new(
        Status::Refused,
        "static topics",
        &root.join("config").join(files::MAPPINGS),
        detail,
    ))
}

fn damaged_tables(root: &Path) -> impl Iterator<Item = Finding> {
    fn check<T: DeserializeOwned>(root: &Path, name: &str) -> Option<Finding> {
        let error = files::parse::<T>(root, name).err()?;
        let detail = format!(
            "Neither the file nor its backup can be read ({error}). Correct it, copy it from a replica, or move it out \
             of the store to start without it."
        );
        Some(Finding::new(
            Status::Refused,
            "damaged table",
            &root.join("config").join(name),
            detail,
        ))
    }
    let found = [
        check::<TopicConfigSerializeWrapper>(root, files::TOPICS),
        check::<SubscriptionGroupWrapper>(root, files::GROUPS),
        check::<ConsumerOffsetFile>(root, files::OFFSETS),
        check::<LightConsumerOffsetFile>(root, files::LIGHT_OFFSETS),
        check::<DelayOffsetFile>(root, files::DELAYS),
        check::<MessageRequestModeFile>(root, files::MODES),
        check::<MappingFile>(root, files::MAPPINGS),
    ];
    found.into_iter().flatten()
}

fn controller_mode(root: &Path) -> Option<Finding> {
    let path = root.join("brokerIdentity");
    let detail = "The RocketMQ broker ran with a controller. FerroMQ's controllers cannot read the state of RocketMQ's \
     controllers, and in this mode a FerroMQ replica cannot replicate from a RocketMQ master. Note which broker \
     is the master, stop the whole group, and delete brokerIdentity and epochFileCheckpoint in each store. Set \
     controllerAddr to FerroMQ's controllers, start the old master first, and start the other brokers once it has \
     been elected.";
    path.exists().then(|| Finding::new(Status::Manual, "controller mode", &path, detail))
}
