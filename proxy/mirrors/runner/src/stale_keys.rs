//! Finds the keys of compacted topics that only the target still has, because their deletion expired before it was copied.
//!
//! The mirror does not delete them, because they look the same as keys that the source has lost.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use backend::Failed;
use futures_util::{StreamExt as _, stream};
use mirror::map::is_of_group;
use mirror::mark::Mark;
use protocol::properties::{self, name};
use protocol::record::Record;
use remoting::clock;
use worker::Queue;

use crate::checkpoints;
use crate::context::{Context, Topic};
use crate::groups::read_queue;
use crate::site::{Site, unless_denied};
use crate::wording::{NAMES_MAX, list};

/// The warnings by the names of their topics.
const KEY: &str = "staleKeys";
type Warnings = BTreeMap<String, String>;

/// The shortest pause between two comparisons, and its length as a multiple of the last one.
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_FACTOR: u32 = 100;
/// Limit (Mirror switches): Time in which `promote` compares the keys of compacted topics again.
/// After it, `promote` reports the last result.
const SWITCH_TIME: Duration = Duration::from_secs(4);
const TOPICS_AT_ONCE: usize = 16;
/// Limit (Mirror reports): Keys of one compacted topic that are compared.
const KEYS_BYTES_MAX: usize = 64 << 20;
/// The memory of one key besides its text.
const KEY_OVERHEAD_BYTES: usize = 48;
/// Limit (Mirror reports): Compacted topics that a comparison names.
const WARNINGS_MAX: usize = 50;

/// Stores the warnings for a failover, until it is dropped.
pub(crate) async fn run(context: &Context) {
    let mut compared = HashMap::new();
    let mut topics = context.topics.subscribe();
    let _ = topics.wait_for(|it| !it.is_empty()).await.is_ok();
    loop {
        let started = clock::instant();
        // The copy tasks report a site that does not answer.
        let is_done = Box::pin(update(context, &mut compared)).await.is_ok();
        let factor = if is_done { PAUSE_FACTOR } else { 1 };
        tokio::time::sleep(PAUSE_MIN.max(started.elapsed() * factor)).await;
    }
}

/// Returns the warnings for a switch. Without the source, they are those of the last comparison.
pub(crate) async fn warnings(context: &Context, with_source: bool) -> Vec<String> {
    let topics = context.topics();
    let mut warnings = Vec::new();
    if with_source {
        let all = topics.values().map(|it| &**it).collect();
        let reason = match tokio::time::timeout(SWITCH_TIME, Box::pin(compare(context, all))).await
        {
            Ok(Ok(found)) => return found.into_values().take(WARNINGS_MAX).collect(),
            Ok(Err(error)) => error.to_string(),
            Err(_) => "it takes too long".to_owned(),
        };
        warnings.push(format!(
            "The keys of compacted topics are not compared again ({reason}). The target keeps those whose deletion has \
             expired at the source since the last comparison."
        ));
    }
    match load(context).await {
        Ok(stored) => {
            warnings.extend(stored.into_iter().filter(|it| topics.contains_key(&it.0)).map(|it| it.1));
        }
        Err(error) => warnings.push(format!(
            "The last comparison of compacted topics cannot be read ({error}). The target may have keys that the \
             source has deleted."
        )),
    }
    warnings
}

/// Compares the topics that have a warning, or in which the mirror has passed further offsets without a copy.
async fn update(context: &Context, compared: &mut HashMap<String, i64>) -> worker::Result<()> {
    let topics = context.topics();
    let all = checkpoints::read_all(context).await?;
    let passed = |topic: &Topic| -> i64 {
        let checkpoints = topic.links.iter().filter_map(|link| all.get(&link.source));
        checkpoints.map(|it| it.next - it.sequence.cast_signed()).sum()
    };
    let stored = load(context).await?;
    let is_due =
        |it: &&Topic| stored.contains_key(&it.name) || compared.get(&it.name) != Some(&passed(it));
    let due: Vec<&Topic> = topics.values().map(|it| &**it).filter(is_due).collect();
    let found = compare(context, due.clone()).await?;
    let found: Warnings = found.into_iter().take(WARNINGS_MAX).collect();
    if found != stored {
        let value = serde_json::to_vec(&found).expect("the keys are strings");
        context.home.put(KEY, &value).await?;
    }
    for topic in due {
        compared.insert(topic.name.clone(), passed(topic));
    }
    Ok(())
}

async fn load(context: &Context) -> worker::Result<Warnings> {
    let row = context.home.read(KEY).await?;
    Ok(row.and_then(|it| serde_json::from_slice(&it.value).ok()).unwrap_or_default())
}

async fn compare(context: &Context, topics: Vec<&Topic>) -> worker::Result<Warnings> {
    let mut asks = Vec::new();
    let mut found = Warnings::new();
    for topic in &topics {
        asks.push(is_compacted(context, topic));
    }
    let answers: Vec<_> = stream::iter(asks).buffered(TOPICS_AT_ONCE).collect().await;
    for (topic, is_compacted) in topics.into_iter().zip(answers) {
        if is_compacted? && let Some(warning) = Box::pin(of_topic(context, topic)).await? {
            found.insert(topic.name.clone(), warning);
        }
    }
    Ok(found)
}

/// The target is asked, because it has the attributes of the source's topic and shows them more often.
async fn is_compacted(context: &Context, topic: &Topic) -> worker::Result<bool> {
    let link = topic.links.first().filter(|_| !is_of_group(&topic.name));
    let Some(link) = link else { return Ok(false) };
    let config = match context.target.backend()?.topic(&link.target.topic).await {
        Err(Failed::Refused { .. }) => None,
        config => config.map_err(|it| context.target.describe(&it))?,
    };
    Ok(config.is_some_and(|it| it.is_compacted()))
}

/// The target is read first, so that a key which is copied meanwhile does not count.
async fn of_topic(context: &Context, topic: &Topic) -> worker::Result<Option<String>> {
    let mut keys = BTreeSet::new();
    let mut bytes = 0;
    let mut add = |key: &str, record: &Record<'_>| {
        let is_copy = Mark::of(record).is_some_and(|it| it.from.site == context.source.name());
        if !is_copy || record.is_tombstone() {
            keys.remove(key);
        } else if bytes < KEYS_BYTES_MAX && keys.insert(key.to_owned()) {
            bytes += key.len() + KEY_OVERHEAD_BYTES;
        }
    };
    for queue in topic.all_links().map(|link| &link.target).collect::<BTreeSet<_>>() {
        read(&context.target, queue, &mut add).await?;
    }
    for link in &topic.links {
        let mut remove = |key: &str, _: &Record<'_>| {
            keys.remove(key);
        };
        if !read(&context.source, &link.source, &mut remove).await? {
            return Ok(None);
        }
    }
    let name = &topic.name;
    let count = keys.len();
    if bytes >= KEYS_BYTES_MAX {
        return Ok(Some(format!(
            "The compacted topic `{name}` has too many keys to compare them all. The target has at least {count} that \
             the source no longer has."
        )));
    }
    let first: Vec<String> = keys.into_iter().take(NAMES_MAX).collect();
    Ok((count > 0).then(|| {
        format!(
            "The target has {count} keys of the compacted topic `{name}` that the source no longer has, such as {}. \
             Their deletions expired before they were copied, or the source has lost them. To delete such a key at the \
             target, send it with an empty body.",
            list(&first)
        )
    }))
}

/// Reads a whole queue. Returns false if the site does not permit it.
async fn read(
    site: &Site,
    queue: &Queue,
    see: &mut (dyn FnMut(&str, &Record<'_>) + Send),
) -> worker::Result<bool> {
    let mut see = |record: &Record<'_>| {
        see(properties::get_str(record.properties, name::KEYS).unwrap_or_default(), record);
    };
    let outcome = unless_denied(read_queue(site, queue, &mut see).await);
    Ok(outcome.map_err(|it| site.describe(&it))?.is_some())
}
