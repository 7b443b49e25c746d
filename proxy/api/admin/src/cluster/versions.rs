//! The versions of topics and groups, which cover their settings and none of their figures.

use admin::figures::{GroupDetail, TopicDetail};
use admin::{Admin, ErrorKind};
use api::{Result, version};

pub(crate) fn check_topic(name: &str, topic: Option<&TopicDetail>) -> Result<()> {
    let settings = topic.map(|topic| {
        let all = topic.brokers.iter();
        let mut all = Vec::from_iter(
            all.map(|it| (it.read_queues, it.write_queues, it.access, &it.attributes)),
        );
        // A broker group that does not answer changes nothing that a user has set.
        all.dedup();
        all
    });
    version::check("topic", name, settings)
}

/// Fails if the newest message of a queue is not the one that a dry run has counted. Its time tells a topic from one
/// that was deleted and created again.
pub(crate) fn check_messages(topic: &TopicDetail) -> Result<()> {
    let queues = topic.queue_list.iter().filter(|it| it.messages > 0);
    version::check_effect(Vec::from_iter(
        queues.map(|it| (&it.broker, it.queue, it.end, it.last_stored_ms)),
    ))
}

pub(crate) fn check_group(name: &str, group: Option<&GroupDetail>) -> Result<()> {
    version::check("group", name, group.map(|group| &group.settings))
}

/// Reads the topic for [`check_topic`], if the request needs its version.
pub(crate) async fn read_topic(admin: &Admin, name: &str) -> Result<Option<Box<TopicDetail>>> {
    if !version::is_needed() {
        return Ok(None);
    }
    let topic = found(Box::pin(admin.topic_detail(name)).await)?;
    check_topic(name, topic.as_ref())?;
    Ok(topic.map(Box::new))
}

/// Reads the group for [`check_group`], if the request needs its version.
pub(crate) async fn read_group(admin: &Admin, name: &str) -> Result<()> {
    if !version::is_needed() {
        return Ok(());
    }
    let group = found(Box::pin(admin.group_detail(name)).await)?;
    check_group(name, group.as_ref())
}

fn found<T>(lookup: Result<T, admin::Error>) -> Result<Option<T>> {
    match lookup {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        lookup => Ok(Some(lookup?)),
    }
}
