//! Copies a compacted queue from a stock master, which keeps its earlier messages outside the commit log.

use std::fs::File;
use std::io::Write as _;

use anyhow::{Context as _, Result, bail, ensure};
use broker_core::broker::Broker;
use machine::atomic_file::replace_with;
use protocol::frame::Command;
use protocol::header::pull::{PullMessage, PullMessageReply};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::blocking::spawn_blocking;
use store::stock::files::numbered;

use super::TIMEOUT;
use crate::migration::compacted::LOGS;

/// Every broker has this group, and a pull does not change its offsets.
const GROUP: &str = "TOOLS_CONSUMER";
const PULL_MESSAGES: i32 = 1024;
const ANSWERS: [ReplyCode; 4] = [
    ReplyCode::Success,
    ReplyCode::PullNotFound,
    ReplyCode::PullRetryImmediately,
    ReplyCode::PullOffsetMoved,
];

/// Saves the messages before `end` as a stock compaction log, in place of the previous one. A start as the master
/// imports it.
pub(super) async fn copy(
    broker: &Broker,
    master: &str,
    (topic, queue_id): (&str, i32),
    end: i64,
) -> Result<()> {
    ensure!(!topic.contains('/') && !topic.starts_with('.'), "{topic:?} is not a valid topic name");
    let folder = broker.store.root().join(LOGS).join(topic).join(queue_id.to_string());
    if end == 0 {
        return Ok(());
    }
    std::fs::create_dir_all(&folder)?;
    let partial = folder.join("partial");
    let path = folder.join(format!("{:020}", 0));
    let mut file = File::create(&partial)?;
    let mut offset = 0;
    while offset < end {
        let pull = PullMessage::everything(GROUP, topic, queue_id, offset, PULL_MESSAGES);
        let request = Command::request(RequestCode::PullMessage.to_wire(), &pull);
        let reply = broker.pool.download(master, request, TIMEOUT).await?;
        if !ANSWERS.iter().any(|code| code.to_wire() == reply.code) {
            bail!(
                "the master refused a pull request with code {}: {}",
                reply.code,
                reply.remark.unwrap_or_default()
            );
        }
        let next = reply.fields.read::<PullMessageReply>()?.next_begin_offset;
        file.write_all(&reply.body)
            .with_context(|| format!("cannot write {}", partial.display()))?;
        if next <= offset {
            break;
        }
        offset = next;
    }
    let replace = move || -> Result<()> {
        replace_with(&file, &partial, &path)?;
        let mut earlier = numbered(&[&folder])?.into_iter().filter(|it| it.path != path);
        Ok(earlier.try_for_each(|it| std::fs::remove_file(it.path))?)
    };
    spawn_blocking(replace).await?
}
