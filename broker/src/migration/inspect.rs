//! Lists the parts of a store, and what a move does with each. It only reads.

use std::io;
use std::path::Path;

use anyhow::Result;
use broker_state::files::{self, MappingFile};
use protocol::body::{
    ConsumerOffsetFile, LightConsumerOffsetFile, SubscriptionGroupWrapper,
    TopicConfigSerializeWrapper,
};
use store::stock::files::entries;
use store::stock::{ReadLock, dledger};

use super::layout::{Finding, Layout, Status, file_name};
use super::{compacted, obstacles};

/// Parts that need no counting: path, status, item and detail.
const PARTS: [(&str, Status, &str, &str); 9] = [
    (
        "config/delayOffset.json",
        Status::Imported,
        "delay levels",
        "Pending delayed messages are delivered when they are due.",
    ),
    (
        "config/timercheck",
        Status::Imported,
        "timers",
        "Pending delayed messages are delivered when they are due.",
    ),
    (
        "config/messageRequestMode.json",
        Status::Imported,
        "request modes",
        "Each group keeps its request mode (pull or pop).",
    ),
    (
        "config/consumerFilter.json",
        Status::Rebuilt,
        "SQL filters",
        "Consumers register their filters again.",
    ),
    (
        "config/consumerOrderInfo.json",
        Status::Rebuilt,
        "ordered pops",
        "Unacknowledged messages are delivered again.",
    ),
    (
        "consumequeue_ext",
        Status::Rebuilt,
        "filter bitmaps",
        "Filters are evaluated directly on the messages.",
    ),
    ("index", Status::Rebuilt, "key index", "The index is built from the log."),
    ("timerwheel", Status::Rebuilt, "timer wheel", "The timer index is rebuilt from the log."),
    ("timerlog", Status::Rebuilt, "timer log", "The timer index is rebuilt from the log."),
];

/// Other folders of the root that a stock broker or FerroMQ creates, by the part of their name before a dot.
const KNOWN_FOLDERS: [&str; 12] = [
    "commitlog",
    "config",
    "consumequeue",
    "batchconsumequeue",
    "compaction",
    "consumequeue_rocksdb",
    "rocksdbstore",
    "kvStore",
    "tiered_index_file",
    "ferromq",
    store::KEPT_FOLDER,
    "lost+found",
];

/// The findings, with those that need a step last.
pub fn inspect(layout: &Layout) -> Result<Vec<Finding>> {
    layout.require_store()?;
    let root = &layout.root;
    let mut found = obstacles::find(layout, layout.was_opened())?;
    for (member, files) in layout.dledger()? {
        let last = match dledger::last_entry(&files)? {
            Some(last) => {
                format!("The last entry has term {} and index {}. ", last.term, last.index)
            }
            None => "No entry was found; check storePathDLedgerCommitLog. ".to_owned(),
        };
        let of_member = found.iter_mut().filter(|finding| finding.path == member);
        of_member.for_each(|finding| finding.detail.insert_str(0, &last));
    }
    if let Err(store::OpenError::InUse(_)) = ReadLock::take(root) {
        let detail = "A running broker is using the store. Stop it before the migration, and inspect the store again.";
        found.push(Finding::new(Status::Manual, "running broker", &root.join("lock"), detail));
    }
    let mut parts = messages(layout)?;
    parts.extend(tables(root));
    for (name, status, item, detail) in PARTS.iter().filter(|(name, ..)| root.join(name).exists()) {
        parts.push(Finding::new(*status, item, &root.join(name), *detail));
    }
    for folder in entries(root)?.iter().filter(|path| path.is_dir()) {
        let name = file_name(folder).split('.').next().unwrap_or_default();
        let is_listed = parts.iter().any(|part| part.path.starts_with(folder));
        if !is_listed && !KNOWN_FOLDERS.contains(&name) && !name.starts_with("dledger-") {
            let detail = "FerroMQ neither reads nor changes this folder.";
            parts.push(Finding::new(Status::Ignored, "unknown folder", folder, detail));
        }
    }
    parts.retain(|part| !found.iter().any(|it| it.path == part.path || it.item == part.item));
    parts.extend(found);
    parts.sort_by_key(|part| part.status);
    Ok(parts)
}

fn messages(layout: &Layout) -> io::Result<Vec<Finding>> {
    let root = &layout.root;
    let mut parts = Vec::new();
    let mut add = |item, path: &Path, detail| {
        parts.push(Finding::new(Status::Imported, item, path, detail));
    };
    if let files @ [first, ..] = layout.log_files()?.as_slice() {
        let count = files.len();
        let bytes = first.bytes;
        let base = first.base;
        let detail = format!(
            "The log has {count} file(s) of {bytes} bytes each and starts at position {base}."
        );
        add("commit log", &layout.logs[0], detail);
    }
    let queues = store::stock_queue_ends(root)?.len();
    if queues > 0 {
        let detail =
            format!("Queues: {queues}. Each queue is rebuilt from the log and keeps its offsets.");
        add("consume queues", &root.join("consumequeue"), detail);
    }
    let logs = compacted::logs(root)?;
    if !logs.is_empty() {
        let detail =
            format!("Compacted queues: {}. The last message of each key is kept.", logs.len());
        add(compacted::ITEM, &root.join("compaction"), detail);
    }
    if let Some((topic, _, folder)) = logs.iter().find(|(_, queue_id, _)| *queue_id > 0) {
        let detail = format!(
            "{topic} has several queues. FerroMQ chooses the queue by the key, so a new message may fail to \
             replace an imported one. After the migration, copy the messages of each such topic to a new topic."
        );
        parts.push(Finding::new(Status::Manual, "queues of compacted topics", folder, detail));
    }
    Ok(parts)
}

fn tables(root: &Path) -> impl Iterator<Item = Finding> {
    fn count<T: serde::de::DeserializeOwned>(
        root: &Path,
        (name, item): (&str, &'static str),
        count: impl Fn(T) -> usize,
    ) -> Option<Finding> {
        let detail = format!("Entries: {}.", count(files::parse(root, name).ok()??));
        Some(Finding::new(Status::Imported, item, &root.join("config").join(name), detail))
    }
    let found = [
        count(root, (files::TOPICS, "topics"), |file: TopicConfigSerializeWrapper| {
            file.topic_config_table.len()
        }),
        count(root, (files::MAPPINGS, "static topics"), |file: MappingFile| {
            file.topic_queue_mapping_info_map.len()
        }),
        count(root, (files::GROUPS, "groups"), |file: SubscriptionGroupWrapper| {
            file.subscription_group_table.len()
        }),
        count(root, (files::OFFSETS, "offsets"), |file: ConsumerOffsetFile| {
            file.offset_table.len()
        }),
        count(root, (files::LIGHT_OFFSETS, "offsets"), |file: LightConsumerOffsetFile| {
            file.offset_table.len() + file.lmq_offset_table.len()
        }),
    ];
    found.into_iter().flatten()
}
