//! Leaves out the queues of a source broker that has left its cluster, or that has only slaves left.
//!
//! The nameservers forget a broker that is down in the same way as one that was removed, so an operator decides.
//! `discovery` takes the queues back if their broker returns.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use mirror::report::{Problem, ProblemKind};
use protocol::reply::ReplyCode;
use remoting::clock;

use crate::checkpoints::Slot;
use crate::context::{Context, Link};
use crate::discovery;
use crate::gauge::{self, Gauge};
use crate::wording::list;

const REQUESTS_AT_ONCE: usize = 64;

/// The queues whose brokers are missing, by the name of the topic without a namespace.
pub(crate) type Missing = BTreeMap<String, Vec<Link>>;

/// Finds such queues in one topic or in all. A source without any broker is down, and has none.
pub(crate) async fn find(context: &Arc<Context>, topic: Option<&str>) -> worker::Result<Missing> {
    discovery::load(context).await?;
    let source = &context.source;
    let topics = context.topics();
    let brokers = source.brokers().await.map_err(|failed| source.describe(&failed))?;
    let mut questions = Vec::new();
    for it in topics.values().filter(|it| topic.is_none_or(|name| it.name == name)) {
        for link in &it.links {
            // A queue of a static topic may have moved, so only a request shows that it is missing.
            if !brokers.is_empty() && !brokers.contains(&link.source.broker) {
                questions.push(async move { (it, link, gauge::end(source, &link.source).await) });
            }
        }
    }
    let answers: Vec<_> = stream::iter(questions).buffered(REQUESTS_AT_ONCE).collect().await;
    let mut missing = Missing::new();
    for (topic, link, end) in answers {
        if end.is_err_and(|failed| failed.has_code(ReplyCode::BrokerNotExist))
            || source.lacks_master(&source.current_broker(&link.source)).await
        {
            missing.entry(topic.name.clone()).or_default().push(link.clone());
        }
    }
    Ok(missing)
}

/// Describes the effect of leaving these queues out.
pub(crate) async fn describe(context: &Context, gauge: &Gauge, missing: &Missing) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (topic, links) in missing {
        let mut brokers = BTreeMap::<&str, Uncopied>::new();
        for link in links {
            let count = uncopied(context, gauge, link).await;
            brokers.entry(&link.source.broker).or_default().add(count);
        }
        problems.extend(brokers.into_iter().map(|(broker, count)| Problem {
            kind: ProblemKind::Gap,
            topic: Some(topic.clone()),
            message: format!(
                "the source no longer has the broker `{broker}` as a master; its uncopied messages of topic \
                 `{topic}` are left out unless it returns: {count}"
            ),
            since_ms: clock::now_ms(),
        }));
    }
    problems
}

/// Returns a warning for each broker whose queues are left out.
pub(crate) async fn warnings(context: &Context, gauge: &Gauge) -> Vec<String> {
    let topics = context.topics();
    let mut brokers = BTreeMap::<&str, (Vec<String>, Uncopied)>::new();
    for topic in topics.values() {
        for link in &topic.removed {
            // A topic that still has queues on the broker has only shrunk there, which `discovery` reports.
            if topic.links.iter().all(|own| own.source.broker != link.source.broker) {
                let messages = uncopied(context, gauge, link).await;
                let (names, count) = brokers.entry(&link.source.broker).or_default();
                count.add(messages);
                if names.last() != Some(&topic.name) {
                    names.push(topic.name.clone());
                }
            }
        }
    }
    let warning = |(broker, (names, count)): (&str, (Vec<String>, Uncopied))| {
        format!(
            "The source broker `{broker}` was skipped. Its last messages of {} were not copied: {count}, and any \
             that it stored after its last answer.",
            list(&names)
        )
    };
    brokers.into_iter().map(warning).collect()
}

/// The number of messages between the checkpoint of a queue and its last known end.
async fn uncopied(context: &Context, gauge: &Gauge, link: &Link) -> worker::Result<i64> {
    let checkpoint = Box::pin(Slot::read(context, link)).await?.checkpoint.unwrap_or_default();
    let end = gauge.with(|known| known.queues.get(&link.source).map_or(0, |it| it.end));
    Ok((end.max(checkpoint.source_end) - checkpoint.next).max(0))
}

/// The sum of [`uncopied`] over several queues.
#[derive(Debug, Default)]
struct Uncopied {
    known: i64,
    /// The reason why a queue is missing from the sum.
    failure: Option<worker::Error>,
}

impl Uncopied {
    fn add(&mut self, count: worker::Result<i64>) {
        match count {
            Ok(count) => self.known += count,
            Err(error) => self.failure = Some(error),
        }
    }
}

impl fmt::Display for Uncopied {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} that are known", self.known)?;
        match &self.failure {
            Some(error) => write!(out, ", those of queues that cannot be counted ({error})"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sum_says_that_a_queue_could_not_be_counted() {
        let mut sum = Uncopied::default();
        sum.add(Ok(2));
        assert_eq!(sum.to_string(), "2 that are known");
        sum.add(Err("no answer".into()));
        sum.add(Ok(3));
        let expected = "5 that are known, those of queues that cannot be counted (no answer)";
        assert_eq!(sum.to_string(), expected);
    }
}
