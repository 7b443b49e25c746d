//! Moves the tasks of a flow whose home is a retiring group, without losing, repeating or reordering an event.
//!
//! The tasks are stopped stage by stage, each after its input on that group has been read. A task is stopped by giving
//! its checkpoint the flow's next revision, which its owner refuses to run. The checkpoints and the state are then
//! copied, and the record of that revision names the new home. `docs/internals/storage-format.md` describes the keys.

use std::collections::BTreeSet;
use std::time::Duration;

use protocol::body::{ClusterInfo, TopicConfig};
use protocol::flows::{self, KEY_QUEUES};
use protocol::offsets::Offsets;
use protocol::perm;
use protocol::reply::ReplyCode;
use remoting::clock;
use serde_json::{Value, json};

use super::copy::Mover;
use super::flows::Flow;
use super::group::{Group, Values};
use crate::error::Error;
use crate::update::put_topic;

/// How long a flow may take to empty its queues on the retiring group. Its stopped tasks then continue.
const PATIENCE: Duration = Duration::from_secs(10);
const CHECK_PERIOD: Duration = Duration::from_millis(200);
/// A busy task replaces its checkpoint continuously, so the first attempts to stop it may conflict.
const STOP_ATTEMPTS: usize = 200;

/// A task whose home is the source.
struct Task {
    key: String,
    /// The broker group that becomes its home.
    home: String,
    /// The topics with its keys on the source and on that group.
    topics: [String; 2],
}

pub(super) struct FlowMover<'a> {
    pub(super) mover: &'a Mover,
    pub(super) info: &'a ClusterInfo,
    /// The checkpoints of the source's tasks without state.
    pub(super) checkpoints: Values,
    /// The static topics that the source has.
    pub(super) static_topics: &'a BTreeSet<String>,
}

impl FlowMover<'_> {
    /// Moves the tasks of a flow and marks the source as retired, unless the flow still has work there.
    pub(super) async fn run(&self, flow: &mut Flow) -> Result<(), Error> {
        let source = &self.mover.source.name;
        let target = &self.mover.target.name;
        let mut stopped = Vec::new();
        let is_idle = self.stop_all(flow, &mut stopped).await?;
        if is_idle {
            for task in &stopped {
                self.copy(flow, task).await?;
            }
            let homes = flow.identity.homes.iter_mut().chain(&mut flow.identity.state_homes);
            homes.filter(|home| *home == source).for_each(|home| home.clone_from(target));
            flow.identity.retired.push(source.clone());
        }
        if is_idle || !stopped.is_empty() { flow.save().await } else { Ok(()) }
    }

    /// Returns false if the flow has not emptied its queues on the source in time.
    async fn stop_all(&self, flow: &Flow, stopped: &mut Vec<Task>) -> Result<bool, Error> {
        let source = &self.mover.source;
        let target = &self.mover.target;
        let id = &flow.identity.id;
        let resets = flow.identity.state_resets;
        let definition: Value =
            serde_json::from_str(flow.record["definition"].as_str().unwrap_or_default())
                .unwrap_or_default();
        let outbox = flows::outbox_topic(id);
        let stateless = flows::checkpoint_topic(&source.name);
        let peers = Group::peers(self.info, &source.name)?;
        let peers: Vec<Group> = peers.iter().map(|it| self.group(it)).collect::<Result<_, _>>()?;
        let forward = format!("{id}/forward/{}", source.name);
        let tag = flows::broker_tag(&source.name);
        for peer in &peers {
            if !is_read(flow, (source, &stateless, &forward), peer, (&outbox, 0), &tag).await? {
                return Ok(false);
            }
        }
        // The tasks that read another cluster or system continue at another home.
        let is_foreign = definition["source"]["config"]["nameserver"].is_string()
            || !matches!(definition["source"]["type"].as_str(), Some("rocketmq" | "bus"));
        let prefix = format!("{id}/source/");
        let sources = self.checkpoints.range(prefix.clone()..).map(|it| it.0);
        for key in sources.take_while(|it| it.starts_with(&prefix)).filter(|it| !it.contains('#')) {
            let home = if is_foreign { Some(&target.name) } else { self.next_home(flow, key) };
            if let Some(home) = home.cloned() {
                let topics = [stateless.clone(), flows::checkpoint_topic(&home)];
                stopped.push(Task { key: key.clone(), home, topics });
                self.stop(flow, &stopped[stopped.len() - 1]).await?;
            } else if has_overflow(&checkpoint(source, &stateless, key).await?.1) {
                return Ok(false);
            }
        }
        let layout = &flow.record["layout"];
        let partitions = 0..i32::try_from(layout["partitions"].as_i64().unwrap_or(0)).unwrap_or(0);
        let homes = Vec::from_iter(partitions.zip(flow.identity.state_homes.iter().cycle()));
        for stage in 1..=layout["fingerprints"].as_array().map_or(0, Vec::len) {
            let shuffle = flows::shuffle_topic(id, resets, stage);
            for &(partition, home) in &homes {
                let key = format!("{id}/state/{stage}/{partition}");
                let topics = [home, &target.name].map(|it| flows::state_topic(id, resets, it));
                let reader = (&self.group(home)?, topics[0].as_str(), key.as_str());
                if !is_read(flow, reader, source, (&shuffle, partition), "*").await? {
                    return Ok(false);
                }
                if *home == source.name {
                    stopped.push(Task { key, home: target.name.clone(), topics });
                    self.stop(flow, &stopped[stopped.len() - 1]).await?;
                }
            }
        }
        let targets = definition["targets"].as_array().into_iter().flatten();
        let names = targets.filter_map(|it| it["name"].as_str());
        let deliveries = names
            .map(|it| (source, format!("{id}/target/{it}/{}", source.name), flows::target_tag(it)));
        let mut readers: Vec<_> =
            deliveries.filter(|it| self.checkpoints.contains_key(&it.1)).collect();
        readers.extend(
            peers
                .iter()
                .map(|it| (it, format!("{id}/forward/{}", it.name), flows::broker_tag(&it.name))),
        );
        for (home, key, tag) in readers {
            let topic = flows::checkpoint_topic(&home.name);
            if !is_read(flow, (home, &topic, &key), source, (&outbox, 0), &tag).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The home at which the runner looks for a source task after the retirement, if its queue is one of a static
    /// topic. The key is `ID/source/TOPIC/ORIGIN/QUEUE`. Other queues end with their broker group.
    fn next_home<'f>(&'f self, flow: &'f Flow, key: &str) -> Option<&'f String> {
        let source = &self.mover.source.name;
        let homes = &flow.identity.homes;
        let name = key.split_once('/')?.1;
        let (topic, queue) = name.strip_prefix("source/")?.split_once('/')?;
        if queue.rsplit_once('/')?.0 == source && !self.static_topics.contains(topic) {
            return None;
        }
        let home =
            homes.get((flows::hash(&[name.as_bytes()]) as usize).checked_rem(homes.len())?)?;
        Some(if home == source { &self.mover.target.name } else { home })
    }

    async fn stop(&self, flow: &Flow, task: &Task) -> Result<(), Error> {
        let source = &self.mover.source;
        let topic = &task.topics[0];
        for _ in 0..STOP_ATTEMPTS {
            let (offset, mut value) = checkpoint(source, topic, &task.key).await?;
            if value["revision"].as_i64() > Some(flow.revision()) {
                return Ok(());
            }
            // That output is addressed to queues of the old home.
            if has_overflow(&value) {
                tokio::time::sleep(CHECK_PERIOD).await;
                continue;
            }
            (value["revision"], value["owner"]) =
                (json!(flow.revision() + 1), json!("retirement@0"));
            match source.put(topic, offset, &[(&task.key, value.to_string().as_bytes())]).await {
                Err(error) if error.is(ReplyCode::PreconditionFailed) => {}
                // The task has never run.
                Err(error) if error.is(ReplyCode::TopicNotExist) => return Ok(()),
                stored => return stored.map(drop),
            }
        }
        Err(Error::refusal(
            ReplyCode::SystemBusy,
            format!("cannot stop a task of the flow `{}`; try again", flow.name),
        ))
    }

    /// Every write depends on the checkpoint on the target, so it fails if a task has begun to run there.
    async fn copy(
        &self,
        flow: &Flow,
        Task { key, home, topics: [from, to] }: &Task,
    ) -> Result<(), Error> {
        let source = &self.mover.source;
        let target = &self.group(home)?;
        let (Some(_), value) = checkpoint(source, from, key).await? else { return Ok(()) };
        let (mut offset, known) = checkpoint(target, to, key).await?;
        let text = value.to_string();
        // A reset or a cancelled retirement leaves an old checkpoint behind, while the task continues elsewhere.
        let age = |it: &Value| (it["work"]["positionResets"].as_u64(), it["sequence"].as_u64());
        if age(&known) > age(&value) {
            return Ok(());
        }
        if !flow.is_current().await? {
            return Err(Error::refusal(
                ReplyCode::PreconditionFailed,
                format!("the flow `{}` has changed; try again", flow.name),
            ));
        }
        let first = (key.as_str(), text.as_bytes());
        offset = match target.put(to, offset, &[first]).await {
            Err(error) if error.is(ReplyCode::TopicNotExist) => {
                put_topic(&target.cluster, &target.address, &key_topic(to)).await?;
                target.put(to, None, &[first]).await?
            }
            stored => stored?,
        };
        for area in 0..2 {
            for index in 0..value["areas"][area]["parts"].as_u64().unwrap_or(0) {
                let part = format!("{key}#{area}.{index}");
                let (_, bytes) =
                    source.get(from, &part).await?.ok_or_else(|| Error::no_such("key", &part))?;
                offset = target.put(to, offset, &[first, (&part, &bytes)]).await?;
            }
        }
        Ok(())
    }

    fn group(&self, name: &str) -> Result<Group, Error> {
        Group::of(&self.mover.source.cluster, self.info, name)
    }
}

/// Waits until a task, which is given by its home, topic and key, has read all messages with `tags` in a queue.
async fn is_read(
    flow: &Flow,
    (home, topic, key): (&Group, &str, &str),
    holder: &Group,
    queue: (&str, i32),
    tags: &str,
) -> Result<bool, Error> {
    let started = clock::instant();
    loop {
        let mut offset =
            position(home, topic, key, &format!("{}/{}/{}", queue.0, holder.name, queue.1)).await?;
        if holder.read(queue, tags, &mut offset).await?.is_none()
            && !has_overflow(&checkpoint(home, topic, key).await?.1)
        {
            return Ok(true);
        }
        if flow.record["paused"] == true || started.elapsed() > PATIENCE {
            return Ok(false);
        }
        tokio::time::sleep(CHECK_PERIOD).await;
    }
}

/// The next offset that a task reads in the queue `TOPIC/BROKER/ID`.
pub(super) async fn position(
    home: &Group,
    topic: &str,
    key: &str,
    queue: &str,
) -> Result<i64, Error> {
    let (_, value) = checkpoint(home, topic, key).await?;
    let mut positions = value["work"]["positions"].as_array().into_iter().flatten();
    Ok(positions
        .find(|it| it["queue"] == queue)
        .and_then(|it| it["offset"].as_i64())
        .unwrap_or(0)
        .max(0))
}

/// The dead letters after the position of a redrive that a selection has redriven or purged.
pub(super) async fn settled(home: &Group, topic: &str, key: &str) -> Result<Offsets, Error> {
    let (_, value) = checkpoint(home, topic, key).await?;
    let settled = serde_json::from_value::<Option<Offsets>>(value["work"]["settled"].clone());
    Ok(settled.map_err(|it| Error::unreadable(&home.address, it))?.unwrap_or_default())
}

/// The offset and the value of a checkpoint. A missing one is an empty object.
async fn checkpoint(home: &Group, topic: &str, key: &str) -> Result<(Option<i64>, Value), Error> {
    let Some((offset, bytes)) = home.get(topic, key).await? else { return Ok((None, json!({}))) };
    let value =
        serde_json::from_slice(&bytes).map_err(|it| Error::unreadable(&home.address, it))?;
    Ok((Some(offset), Value::Object(value)))
}

fn has_overflow(checkpoint: &Value) -> bool {
    checkpoint["areas"][2]["parts"].as_u64() > Some(0)
}

fn key_topic(name: &str) -> TopicConfig {
    TopicConfig {
        topic_name: name.to_owned(),
        read_queue_nums: KEY_QUEUES.cast_signed(),
        write_queue_nums: KEY_QUEUES.cast_signed(),
        perm: perm::READ_WRITE,
        attributes: [("+cleanup.policy".to_owned(), "COMPACTION".to_owned())].into(),
        ..TopicConfig::default()
    }
}
