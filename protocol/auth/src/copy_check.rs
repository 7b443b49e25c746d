//! Refuses reads that would give a consumer the copies of a denied topic's messages.
//!
//! A read is refused as a whole. If it left out single messages, the consumer would commit offsets beyond them.

use std::net::IpAddr;

use protocol::light;
use protocol::record::Record;
use protocol::reply::{Refusal, ReplyCode};

use crate::access::Access;
use crate::copies::{Denials, consumed_topic, is_derived, is_mixed, resource_of};
use crate::need::Action;
use crate::permissions::Permissions;
use crate::policy::Decision;
use crate::principal::Principal;

/// The check of the records that one user reads from one topic. The default accepts every record.
#[derive(Debug, Clone, Default)]
pub struct CopyCheck(Option<Box<Reader>>);

#[derive(Debug, Clone)]
struct Reader {
    user: String,
    permissions: Permissions,
    source: IpAddr,
    topic: String,
    any: &'static [Action],
    /// The user reads dead letters only through their group, which does not include the contents of other topics.
    is_of_group: bool,
}

impl CopyCheck {
    /// Whether a topic can have copies, so that [`Self::new`] is needed.
    pub fn applies_to(topic: &str) -> bool {
        is_mixed(topic) && !light::is_light(topic) || is_derived(topic)
    }

    /// Prepares the check for a user who may do one of the actions on `topic`. Fails if the topic's records do not name
    /// their source, and that source could be denied.
    pub fn new(
        access: &Access,
        principal: &Principal,
        topic: &str,
        any: &'static [Action],
        source: IpAddr,
    ) -> Result<Self, Refusal> {
        if principal.is_super() || !Self::applies_to(topic) {
            return Ok(Self(None));
        }
        Self::with(&access.permissions(principal), principal.name(), topic, any, source)
    }

    /// Like [`Self::new`], with the permissions of a user who is not a super user.
    pub fn with(
        permissions: &Permissions,
        user: &str,
        topic: &str,
        any: &'static [Action],
        source: IpAddr,
    ) -> Result<Self, Refusal> {
        if !Self::applies_to(topic) {
            return Ok(Self(None));
        }

        let denials =
            Denials { permissions, source, lineage: None, holder: resource_of(topic), any };
        if is_derived(topic) {
            let Some(denied) = denials.of_unknown_source() else { return Ok(Self(None)) };
            let remark = format!(
                "user {user} may not read Topic:{denied}, and {topic} could have copies of its messages; \
                 use the HTTP API, or allow Topic:{topic} by its exact name"
            );
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }
        let is_of_group = permissions.reads_through_group(topic, any, source);
        Ok(Self((is_of_group || denials.any_topic().is_some()).then(|| {
            let user = user.to_owned();
            let topic = topic.to_owned();
            let permissions = permissions.clone();
            Box::new(Reader { user, permissions, source, topic, any, is_of_group })
        })))
    }

    /// Checks buffers of whole records.
    #[inline]
    pub fn records(&self, buffers: &[impl AsRef<[u8]>]) -> Result<(), Refusal> {
        if self.0.is_none() {
            return Ok(());
        }
        buffers.iter().try_for_each(|buffer| self.buffer(buffer.as_ref()))
    }

    fn buffer(&self, mut rest: &[u8]) -> Result<(), Refusal> {
        while let Ok((record, size)) = Record::decode(rest) {
            self.record(&record)?;
            rest = &rest[size..];
        }
        Ok(())
    }

    pub fn record(&self, record: &Record<'_>) -> Result<(), Refusal> {
        let Some(Reader { user, permissions, source, topic, any, is_of_group }) = self.0.as_deref()
        else {
            return Ok(());
        };
        let may_read = |original: &str| {
            let read = &[Action::Sub, Action::Get];
            permissions.decide(resource_of(original), read, *source) == Some(Decision::Allow)
        };
        if *is_of_group && !consumed_topic(record.topic, record.properties).is_some_and(may_read) {
            let remark = format!(
                "user {user} may not read the topic from which the message at offset {} of {topic} came; \
                 the console and the HTTP API show the other messages",
                record.queue_offset
            );
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }

        let holder = resource_of(topic);
        let denials = Denials { permissions, source: *source, lineage: None, holder, any };
        let Some(denied) = denials.of_message(record.topic, record.properties) else {
            return Ok(());
        };
        let remark = format!(
            "user {user} may not read Topic:{denied}, and the message at offset {} of {topic} is a copy from it; \
             the console and the HTTP API show the other messages",
            record.queue_offset
        );
        Err(Refusal::new(ReplyCode::NoPermission, remark))
    }
}
