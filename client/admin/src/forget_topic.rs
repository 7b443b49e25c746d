//! Makes a consumer group forget one topic: its offsets, its pop state and its retries.

use std::time::Duration;

use protocol::header::group::{ForgetTopic, ForgetTopicReply};
use protocol::name;
use protocol::reply::ReplyCode;

use crate::cluster::{Master, Outcome};
use crate::error::Error;
use crate::handle::Admin;
use crate::hazard::Hazard;
use crate::kafka_transactions::Change;

/// A group that pops a topic again within this time still consumes it.
const IDLE_MIN: Duration = Duration::from_secs(2);

/// A planned removal of a topic from a group.
#[derive(Debug)]
#[must_use = "a plan changes nothing until it is applied"]
pub struct ForgetTopicPlan {
    /// The messages that the group has not acknowledged. Its filter is not applied.
    pub unread: i64,
    /// The messages in the group's retry topic, or on their way to it, that are dropped.
    pub retries: i64,
    /// The masters on which the group knows the topic.
    pub masters: Vec<Master>,
    pub hazards: Vec<Hazard>,
    request: ForgetTopic,
    admin: Admin,
}

impl Admin {
    /// Plans to make a group forget a topic. While the group consumes the topic, this fails with the code
    /// `IllegalOperation`.
    pub async fn plan_forget_topic(
        &self,
        group: &str,
        topic: &str,
    ) -> Result<ForgetTopicPlan, Error> {
        name::check_group(group).map_err(|error| Error::Invalid(error.to_string()))?;
        name::check_topic(topic).map_err(|error| Error::Invalid(error.to_string()))?;
        let mut hazards = Box::pin(self.group_hazards(group)).await?;
        let request =
            ForgetTopic { group: group.to_owned(), topic: topic.to_owned(), dry_run: true };

        let mut parts = self.preview_forgetting(&request).await?;
        // A busy consumer that pops has no waiting request, and may send no heartbeat.
        if has_just_popped(&parts) {
            tokio::time::sleep(IDLE_MIN).await;
            parts = self.preview_forgetting(&request).await?;
        }
        if has_just_popped(&parts) {
            let remark = format!("consumers of group {group} pop topic {topic}; stop them first");
            return Err(Error::refusal(ReplyCode::IllegalOperation, remark));
        }
        if parts.is_empty() {
            self.group(group).await?;
            let text =
                format!("the group `{group}` has no offsets or retries in the topic `{topic}`");
            return Err(Error::NotFound(text));
        }

        let sum = |count: fn(&ForgetTopicReply) -> i64| -> i64 {
            parts.iter().map(|(_, reply)| count(reply)).sum()
        };
        let kept = sum(|it| it.kept_retries);
        hazards.extend((kept > 0).then_some(Hazard::KeptRetries { count: kept }));
        hazards.extend(Change::Offsets(&[group], Some(topic)).hazard(&self.cluster).await);
        Ok(ForgetTopicPlan {
            unread: sum(|it| it.unread),
            retries: sum(|it| it.retries),
            masters: parts.into_iter().map(|(master, _)| master).collect(),
            hazards,
            request: ForgetTopic { dry_run: false, ..request },
            admin: self.clone(),
        })
    }

    /// Asks all masters, because retries and the segments of a static topic can be outside the topic's route.
    async fn preview_forgetting(
        &self,
        request: &ForgetTopic,
    ) -> Result<Vec<(Master, ForgetTopicReply)>, Error> {
        let mut parts = Vec::new();
        for master in self.cluster.masters().await? {
            let answer = self.cluster.ask(&master.address, request).await;
            let (reply, _) =
                answer.map_err(|error| error.with_upgrade_advice("make a group forget a topic"))?;
            if reply.has_position || reply.retries + reply.kept_retries > 0 {
                parts.push((master, reply));
            }
        }
        Ok(parts)
    }
}

fn has_just_popped(parts: &[(Master, ForgetTopicReply)]) -> bool {
    let idle_min_ms = IDLE_MIN.as_millis() as i64;
    parts.iter().any(|(_, reply)| reply.idle_ms.is_some_and(|idle_ms| idle_ms < idle_min_ms))
}

impl ForgetTopicPlan {
    /// Sends the change to each master, and stops at the first error.
    pub async fn apply(self) -> Outcome {
        let mut outcome = Outcome::default();
        for Master { address, .. } in &self.masters {
            let result = self.admin.cluster.ask(address, &self.request).await;
            let Some(_) = outcome.record(address, result) else { break };
        }
        outcome
    }
}
