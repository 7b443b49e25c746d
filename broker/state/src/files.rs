//! The state as RocketMQ's files `config/*.json`: written when it has changed, read at the start.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use machine::atomic_file::{put_in_place, write_atomically, write_beside};
use protocol::body::{
    ConsumerOffsetFile, DataVersion, DelayOffsetFile, LightConsumerOffsetFile,
    MessageRequestModeFile, SubscriptionGroupWrapper, TopicConfigSerializeWrapper,
    TopicQueueMappingDetail,
};
use protocol::json::{self, Dialect};
use protocol::light;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::State;

pub const TOPICS: &str = "topics.json";
pub const GROUPS: &str = "subscriptionGroup.json";
pub const OFFSETS: &str = "consumerOffset.json";
/// What a stock broker with light queues has in its place.
pub const LIGHT_OFFSETS: &str = "lmqConsumerOffset.json";
pub const DELAYS: &str = "delayOffset.json";
pub const MODES: &str = "messageRequestMode.json";
/// Only a stock broker adds to it.
pub const MAPPINGS: &str = "topicQueueMapping.json";
const FILES: [&str; 6] = [TOPICS, GROUPS, OFFSETS, LIGHT_OFFSETS, DELAYS, MODES];

/// Checksums of the files as we left them, and of their backups: whatever else is there, somebody else has
/// written, a stock broker that ran on the directory in between.
pub const OURS: &str = "ferromq.files";

/// What the files said at the start.
#[derive(Debug, Default)]
pub struct Found {
    pub topics: Read<TopicConfigSerializeWrapper>,
    pub groups: Read<SubscriptionGroupWrapper>,
    pub offsets: Read<ConsumerOffsetFile>,
    pub delays: Read<DelayOffsetFile>,
    pub modes: Read<MessageRequestModeFile>,
}

impl Found {
    /// Whether any of it is newer than our log.
    pub fn is_replaced(&self) -> bool {
        let Self { topics, groups, offsets, delays, modes } = self;
        topics.replaced || groups.replaced || offsets.replaced || delays.replaced || modes.replaced
    }
}

/// What one file said.
#[derive(Debug, Default)]
pub struct Read<T> {
    pub value: T,
    /// It is not as we left it: what it says is newer than what our log says.
    pub replaced: bool,
}

/// Checksums by file name, newest last.
#[derive(Debug, Default)]
struct Sums(BTreeMap<String, Vec<u32>>);

impl Sums {
    /// `None` where we have never written.
    fn read(folder: &Path) -> Option<Self> {
        let text = std::fs::read_to_string(folder.join(OURS)).ok()?;
        let mut sums = Self::default();
        for (name, sum) in text.lines().filter_map(|line| line.split_once(' ')) {
            let sum = u32::from_str_radix(sum, 16).ok()?;
            sums.0.entry(name.to_owned()).or_default().push(sum);
        }
        Some(sums)
    }

    /// Of everything that is there, whoever wrote it.
    fn of_all(folder: &Path) -> std::io::Result<Self> {
        let mut sums = Self::default();
        for name in FILES {
            let there = sums_there(&folder.join(name))?;
            if !there.is_empty() {
                sums.0.insert(name.to_owned(), there);
            }
        }
        Ok(sums)
    }

    /// Adds what comes next. What is there stays known for as long as it is, however often this fails.
    fn add(&mut self, folder: &Path, name: &str, bytes: &[u8]) -> std::io::Result<()> {
        let there = sums_there(&folder.join(name))?;
        let next = crc32fast::hash(bytes);
        let of_file = self.0.entry(name.to_owned()).or_default();
        of_file.retain(|sum| *sum != next && there.contains(sum));
        of_file.push(next);
        Ok(())
    }

    fn write(&self, folder: &Path) -> std::io::Result<()> {
        let mut text = String::new();
        for (name, sums) in &self.0 {
            for sum in sums {
                text.push_str(&format!("{name} {sum:08x}\n"));
            }
        }
        write_atomically(&folder.join(OURS), text.as_bytes())
    }

    fn knows(&self, name: &str, bytes: &[u8]) -> bool {
        self.0.get(name).is_some_and(|sums| sums.contains(&crc32fast::hash(bytes)))
    }
}

/// The checksums of a file and of its backup, as far as they are there.
fn sums_there(path: &Path) -> std::io::Result<Vec<u32>> {
    let mut sums = Vec::new();
    for path in [&backup(path), path] {
        match std::fs::read(path) {
            Ok(bytes) => sums.push(crc32fast::hash(&bytes)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(sums)
}

/// What the files say is in the log now, so that from here on the log is newer.
pub fn adopt(root: &Path) -> std::io::Result<()> {
    let folder = root.join("config");
    Sums::of_all(&folder)?.write(&folder)
}

/// Marks the files as another broker's, so that they override the log at the next start as a master.
pub fn disown(root: &Path) -> std::io::Result<()> {
    Sums::default().write(&root.join("config"))
}

/// Whether another broker wrote any of the files, so that the log may lack their contents.
pub fn are_foreign(root: &Path) -> bool {
    let folder = root.join("config");
    let ours = Sums::read(&folder).unwrap_or_default();
    FILES.iter().any(|name| {
        let path = folder.join(name);
        let bytes = std::fs::read(&path).or_else(|_| std::fs::read(backup(&path)));
        bytes.is_ok_and(|bytes| !ours.knows(name, &bytes))
    })
}

/// The names of the files and of their backups.
pub fn with_backups() -> impl Iterator<Item = String> {
    FILES.iter().flat_map(|name| [(*name).to_owned(), format!("{name}.bak")])
}

/// Reads one file, or its backup, and changes nothing. It is an error if one exists and neither can be parsed.
pub fn parse<T: DeserializeOwned>(root: &Path, name: &str) -> Result<Option<T>, String> {
    let path = root.join("config").join(name);
    let mut outcome = Ok(None);
    for path in [path.clone(), backup(&path)] {
        match std::fs::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            Err(error) => outcome = Err(error.to_string()),
            Ok(text) if text.is_empty() => {}
            Ok(text) => match json::read(&text) {
                Ok(value) => return Ok(Some(value)),
                Err(error) => outcome = Err(error.to_string()),
            },
        }
    }
    outcome
}

/// A stock broker's `topicQueueMapping.json`: its static topics.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct MappingFile {
    pub topic_queue_mapping_info_map: BTreeMap<String, TopicQueueMappingDetail>,
}

impl MappingFile {
    /// Names a static topic that cannot be served, with the steps to take.
    pub fn refusal(&self) -> Option<String> {
        let mut refused =
            self.topic_queue_mapping_info_map.values().filter(|it| !is_importable(it));
        let topic = &refused.next()?.topic;
        let more = refused.count();
        Some(format!(
            "The queues of the static topic {topic:?}, and of {more} more, have been moved or are stored under \
             different ids. Let the groups consume these topics, delete them on the RocketMQ broker, and create \
             them again after the migration."
        ))
    }
}

/// Whether the queues of a stock broker's static topic can be served. Stock stores them under physical ids, and
/// FerroMQ under logical ids, so the two must be equal, and no queue may have moved between brokers.
fn is_importable(mapping: &TopicQueueMappingDetail) -> bool {
    mapping.hosted_queues.iter().all(|(queue, ranges)| {
        matches!(ranges.as_slice(), [only] if only.queue_id == *queue
            && only.bname == mapping.bname
            && (only.logic_offset, only.start_offset) == (0, 0))
    })
}

/// The static topics of a stock broker that can be served.
pub(super) fn static_topics(root: &Path) -> Vec<TopicQueueMappingDetail> {
    let file: MappingFile = read_file(&root.join("config"), MAPPINGS, None).value;
    file.topic_queue_mapping_info_map.into_values().filter(is_importable).collect()
}

/// Reads what is there; a damaged file is passed over for its backup, and said so.
pub fn read(root: &Path) -> Found {
    let folder = root.join("config");
    let ours = Sums::read(&folder);
    Found {
        topics: read_file(&folder, TOPICS, ours.as_ref()),
        groups: read_file(&folder, GROUPS, ours.as_ref()),
        offsets: newer(
            read_file(&folder, OFFSETS, ours.as_ref()),
            read_file(&folder, LIGHT_OFFSETS, ours.as_ref()),
        ),
        delays: read_file(&folder, DELAYS, ours.as_ref()),
        modes: read_file(&folder, MODES, ours.as_ref()),
    }
}

/// The offsets that were written last, with or without light queues.
fn newer(
    plain: Read<ConsumerOffsetFile>,
    light: Read<LightConsumerOffsetFile>,
) -> Read<ConsumerOffsetFile> {
    let LightConsumerOffsetFile { data_version, lmq_offset_table, mut offset_table } = light.value;
    let is_there = !(offset_table.is_empty() && lmq_offset_table.is_empty());
    // A stock broker changes the version of its file only after many commits, so the time alone does not tell.
    let plain_age = (plain.replaced, plain.value.data_version.timestamp);
    if !is_there || (light.replaced, data_version.timestamp) < plain_age {
        return plain;
    }
    let of_light = |(key, offset)| (key, BTreeMap::from([(light::QUEUE_ID, offset)]));
    offset_table.extend(lmq_offset_table.into_iter().map(of_light));
    let value = ConsumerOffsetFile { data_version, offset_table, ..plain.value };
    Read { value, replaced: light.replaced }
}

/// The same offsets as a stock broker with light queues has them.
fn with_light(file: &ConsumerOffsetFile) -> LightConsumerOffsetFile {
    let mut light =
        LightConsumerOffsetFile { data_version: file.data_version, ..Default::default() };
    for (key, queues) in &file.offset_table {
        let is_light = key.split_once('@').is_some_and(|(_, group)| light::is_light(group));
        match queues.get(&light::QUEUE_ID).filter(|_| is_light) {
            Some(offset) => drop(light.lmq_offset_table.insert(key.clone(), *offset)),
            None => drop(light.offset_table.insert(key.clone(), queues.clone())),
        }
    }
    light
}

/// Writes all files for a stock broker, whatever its `enableLmq` says. After a crash, the files are behind the log.
pub fn export(state: &State, root: &Path, now_ms: i64) -> std::io::Result<()> {
    let mut writer = Writer { always_light: true, ..Writer::default() };
    writer.write_tables(state, root)?;
    writer.write_offsets(state, root, now_ms)?;
    // The static topics that a stock broker had earlier may have been moved or deleted since.
    let folder = root.join("config");
    let mut file: MappingFile = read_file(&folder, MAPPINGS, None).value;
    let before = file.topic_queue_mapping_info_map.len();
    file.topic_queue_mapping_info_map.retain(|topic, old| {
        let mapping = state.topics.made(topic).and_then(|topic| topic.mapping.clone());
        mapping.is_some_and(|it| it.hosted_queues == old.hosted_queues)
    });
    if file.topic_queue_mapping_info_map.len() == before {
        return Ok(());
    }
    write_atomically(&folder.join(MAPPINGS), &json::write(&file, Dialect::Standard))
}

fn read_file<T: DeserializeOwned + Default>(
    folder: &Path,
    name: &str,
    ours: Option<&Sums>,
) -> Read<T> {
    let path = folder.join(name);
    for (path, is_backup) in [(path.clone(), false), (backup(&path), true)] {
        match std::fs::read(&path) {
            Err(_) => {}
            Ok(text) if text.is_empty() => {}
            Ok(text) => match json::read(&text) {
                Ok(value) => {
                    // A backup always lacks something, and is never a reason to give up what the log says.
                    let unknown = ours.is_some_and(|ours| !ours.knows(name, &text));
                    return Read { value, replaced: unknown && !is_backup };
                }
                Err(error) => {
                    warn!(path = %path.display(), %error, "skipping a damaged file");
                    keep_damaged(&path);
                }
            },
        }
    }
    Read::default()
}

/// Both the file and its backup will be written anew; somebody may want to look at this one.
fn keep_damaged(path: &Path) {
    let mut name = path.as_os_str().to_owned();
    name.push(".damaged");
    if let Err(error) = std::fs::copy(path, &name) {
        warn!(path = %path.display(), %error, "cannot keep a copy of a damaged file");
    }
}

fn backup(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".bak");
    name.into()
}

/// Writes the files whose content has changed since it was last written.
#[derive(Debug, Default)]
pub struct Writer {
    topics: Option<DataVersion>,
    groups: Option<DataVersion>,
    /// The generation of the offsets in their file, the file's version, and its number of entries.
    offsets: Option<u64>,
    offsets_version: DataVersion,
    offset_entries: usize,
    /// Whether [`LIGHT_OFFSETS`] is written even if no group reads a light queue.
    always_light: bool,
    delays: (DelayOffsetFile, bool),
    modes: Option<MessageRequestModeFile>,
    sums: Sums,
    /// Periods since topics and groups were last due.
    periods: usize,
}

/// The number of entries that lengthen the time between two writes of their files by one period.
const ENTRIES_PER_PERIOD: usize = 10_000;

impl Writer {
    /// Called once a period. Large tables are due less often, so that an import does not rewrite them all the time.
    pub fn tables_are_due(&mut self, state: &State) -> bool {
        let is_due = self.periods >= (state.topics.len() + state.groups.len()) / ENTRIES_PER_PERIOD;
        self.periods = if is_due { 0 } else { self.periods + 1 };
        is_due
    }

    /// The least number of periods between two writes of the offsets. It grows with their file.
    pub fn offset_periods_min(&self) -> u64 {
        (self.offset_entries / ENTRIES_PER_PERIOD).max(1) as u64
    }

    /// Topics and groups; called often, writes seldom.
    pub fn write_tables(&mut self, state: &State, root: &Path) -> std::io::Result<()> {
        let folder = root.join("config");
        let version = state.topics.version();
        if self.topics != Some(version) {
            self.sums.write_json(&folder, TOPICS, &topics_file(state))?;
            self.topics = Some(version);
        }
        let version = state.groups.version();
        if self.groups != Some(version) {
            self.sums.write_json(&folder, GROUPS, &groups_file(state))?;
            self.groups = Some(version);
        }
        Ok(())
    }

    /// Offsets of groups and delay levels.
    pub fn write_offsets(
        &mut self,
        state: &State,
        root: &Path,
        now_ms: i64,
    ) -> std::io::Result<()> {
        let folder = root.join("config");
        let generation = Some(state.offsets.generation());
        if self.offsets != generation {
            self.offsets_version.next_version(0, now_ms);
            let file = ConsumerOffsetFile {
                data_version: self.offsets_version,
                offset_table: state.offsets.all(),
                ..ConsumerOffsetFile::default()
            };
            self.offset_entries = file.offset_table.len();
            self.sums.write_json(&folder, OFFSETS, &file)?;
            let is_light = |key: &String| light::is_light(key) || key.contains("@%LMQ%");
            // A file that exists must not become outdated.
            if self.always_light
                || folder.join(LIGHT_OFFSETS).exists()
                || file.offset_table.keys().any(is_light)
            {
                self.sums.write_json(&folder, LIGHT_OFFSETS, &with_light(&file))?;
            }
            self.offsets = generation;
        }
        let offset_table: BTreeMap<i32, i64> = state.delay_offsets.lock().clone();
        let (last, written) = &mut self.delays;
        if !*written || last.offset_table != offset_table {
            last.offset_table = offset_table;
            last.data_version.next_version(0, now_ms);
            self.sums.write_json(&folder, DELAYS, last)?;
            *written = true;
        }
        let modes = state.request_modes.file();
        if self.modes.as_ref() != Some(&modes) {
            self.sums.write_json(&folder, MODES, &modes)?;
            self.modes = Some(modes);
        }
        Ok(())
    }
}

pub fn topics_file(state: &State) -> TopicConfigSerializeWrapper {
    let topics = state.topics.all();
    let table = topics.iter().map(|topic| (topic.name.to_string(), topic.config.clone())).collect();
    TopicConfigSerializeWrapper { data_version: state.topics.version(), topic_config_table: table }
}

pub fn groups_file(state: &State) -> SubscriptionGroupWrapper {
    let groups = state.groups.all();
    SubscriptionGroupWrapper {
        data_version: state.groups.version(),
        forbidden_table: state.groups.all_forbidden(),
        subscription_group_table: groups
            .iter()
            .map(|group| (group.group_name.clone(), group.as_ref().clone()))
            .collect(),
    }
}

impl Sums {
    fn write_json(
        &mut self,
        folder: &Path,
        name: &str,
        value: &impl Serialize,
    ) -> std::io::Result<()> {
        let bytes = json::write(value, Dialect::Standard);
        if self.0.is_empty() {
            // Where we write for the first time, what a stock broker left is what our log builds upon.
            *self = Self::read(folder).map_or_else(|| Self::of_all(folder), Ok)?;
        }
        let path = folder.join(name);
        // What needs room comes first: if there is none, nothing has changed.
        let written = write_beside(&path, &bytes)?;
        // Then the checksum: the file is known as ours whichever of its states a crash leaves.
        self.add(folder, name, &bytes)?;
        self.write(folder)?;
        // The file before becomes the backup, as the stock broker keeps one.
        if path.exists() {
            std::fs::rename(&path, backup(&path))?;
        }
        put_in_place(&written, &path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_is_passed_over_for_its_backup_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(DELAYS);
        std::fs::write(&path, "{oh").unwrap();
        std::fs::write(backup(&path), r#"{"offsetTable":{1:5}}"#).unwrap();
        let found: Read<DelayOffsetFile> = read_file(dir.path(), DELAYS, None);
        assert_eq!(found.value.offset_table, BTreeMap::from([(1, 5)]));
        let kept = std::fs::read(dir.path().join("delayOffset.json.damaged")).unwrap();
        assert_eq!(kept, b"{oh");
    }

    fn delays(offset: i64) -> DelayOffsetFile {
        let offset_table = BTreeMap::from([(1, offset)]);
        DelayOffsetFile { offset_table, ..DelayOffsetFile::default() }
    }

    fn found(folder: &Path) -> Read<DelayOffsetFile> {
        read_file(folder, DELAYS, Sums::read(folder).as_ref())
    }

    #[test]
    fn offsets_are_those_of_the_stock_broker_that_ran_last_with_light_queues_or_without() {
        let offsets = |timestamp, key: &str| ConsumerOffsetFile {
            data_version: DataVersion { timestamp, ..DataVersion::default() },
            offset_table: BTreeMap::from([
                (key.to_owned(), BTreeMap::from([(0, timestamp)])),
                ("t@g".to_owned(), BTreeMap::from([(3, timestamp)])),
            ]),
            ..ConsumerOffsetFile::default()
        };
        let light = with_light(&offsets(2, "%LMQ%a@%LMQ%g"));
        assert_eq!(light.lmq_offset_table, BTreeMap::from([("%LMQ%a@%LMQ%g".to_owned(), 2)]));
        for (plain, expected) in [(1, 2), (2, 2), (3, 3)] {
            let plain = Read { value: offsets(plain, "%LMQ%a@%LMQ%g"), replaced: false };
            let found = newer(plain, Read { value: light.clone(), replaced: false });
            assert_eq!(found.value, offsets(expected, "%LMQ%a@%LMQ%g"));
        }
        // The file that the stock broker has written wins, even with an earlier version.
        for (plain, is_light, expected) in [(1, false, 1), (3, true, 2)] {
            let plain = Read { value: offsets(plain, "%LMQ%a@%LMQ%g"), replaced: !is_light };
            let found = newer(plain, Read { value: light.clone(), replaced: is_light });
            assert_eq!((found.value, found.replaced), (offsets(expected, "%LMQ%a@%LMQ%g"), true));
        }
    }

    #[test]
    fn a_file_that_somebody_else_wrote_counts_as_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path();
        let mut sums = Sums::default();
        for offset in 1..5 {
            sums.write_json(folder, DELAYS, &delays(offset)).unwrap();
            assert!(!found(folder).replaced);
        }
        // The new one never got into its place.
        std::fs::rename(folder.join(DELAYS), backup(&folder.join(DELAYS))).unwrap();
        assert!(!found(folder).replaced);
        std::fs::write(folder.join(DELAYS), r#"{"offsetTable":{1:3}}"#).unwrap();
        assert!(found(folder).replaced);
        // Where we have never been, there is nothing it could be newer than.
        std::fs::remove_file(folder.join(OURS)).unwrap();
        assert!(!found(folder).replaced);
    }

    #[test]
    fn a_file_that_could_not_be_written_leaves_the_one_before_known_as_ours() {
        // The large file finds no room, or it cannot get into its place.
        for blocked in [format!("{DELAYS}.tmp"), format!("{DELAYS}.bak")] {
            let dir = tempfile::tempdir().unwrap();
            let folder = dir.path();
            let mut sums = Sums::default();
            sums.write_json(folder, DELAYS, &delays(1)).unwrap();
            let blocked = folder.join(blocked);
            std::fs::create_dir_all(blocked.join("something")).unwrap();
            for offset in [2, 3, 3, 4, 5] {
                assert!(sums.write_json(folder, DELAYS, &delays(offset)).is_err());
                let Read { value, replaced } = found(folder);
                assert_eq!((value, replaced), (delays(1), false), "{}", blocked.display());
            }
            std::fs::remove_dir_all(&blocked).unwrap();
            // As after a restart.
            let mut sums = Sums::default();
            for offset in [6, 7, 7] {
                sums.write_json(folder, DELAYS, &delays(offset)).unwrap();
                let Read { value, replaced } = found(folder);
                assert_eq!((value, replaced), (delays(offset), false));
                assert!(sums.0[DELAYS].len() <= 3, "{sums:?}");
            }
        }
    }

    #[test]
    fn a_backup_that_nobody_knows_does_not_count_as_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path();
        Sums::default().write_json(folder, DELAYS, &delays(1)).unwrap();
        std::fs::remove_file(folder.join(DELAYS)).unwrap();
        std::fs::write(backup(&folder.join(DELAYS)), r#"{"offsetTable":{1:9}}"#).unwrap();
        let Read { value, replaced } = found(folder);
        assert_eq!((value, replaced), (delays(9), false));
    }

    #[test]
    fn what_was_taken_over_does_not_count_as_replaced_a_second_time() {
        let dir = tempfile::tempdir().unwrap();
        let folder = &dir.path().join("config");
        std::fs::create_dir(folder).unwrap();
        // A stock broker was here before us, and we were gone before we had written every file.
        std::fs::write(folder.join(DELAYS), r#"{"offsetTable":{1:3}}"#).unwrap();
        Sums::default().write_json(folder, MODES, &MessageRequestModeFile::default()).unwrap();
        assert!(!found(folder).replaced);
        // And it was here again.
        std::fs::write(folder.join(DELAYS), r#"{"offsetTable":{1:4}}"#).unwrap();
        assert!(found(folder).replaced);
        adopt(dir.path()).unwrap();
        assert!(!found(folder).replaced);
    }
}
