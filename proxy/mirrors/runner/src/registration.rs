//! Registers a mirror and its positions at the FerroMQ brokers of its source, whose plans then count its uncopied messages.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use backend::Failed;
use futures_util::future::join_all;
use mirror::pattern::Kind;
use mirror::report::ProblemKind;
use protocol::body::mirrors::{ByQueue, POSITION_TOPICS_MAX, Reader, Registered, Registration};
use protocol::frame::Command;
use protocol::header::scaling::RegisterMirror;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::pool::successful;

use crate::context::Context;
use crate::site::{self, Site, TIMEOUT};

/// A broker that does not answer delays the others by this time.
const EXCHANGE_TIME: Duration = Duration::from_secs(5);

/// The broker groups of the source. If it does not list them, these are the groups with mirrored queues.
pub(crate) async fn brokers(context: &Context) -> Result<BTreeSet<String>, Failed> {
    let source = &context.source;
    let topics = context.topics();
    let mut mapped = BTreeMap::<String, &String>::new();
    let has_moves = !source.moved_topics().is_empty();
    for link in topics.values().flat_map(|it| &it.links).rev() {
        if has_moves || !mapped.contains_key(link.source.broker.as_str()) {
            mapped.entry(source.current_broker(&link.source)).or_insert(&link.source.topic);
        }
    }
    for (broker, topic) in &mapped {
        source.find_broker(broker, topic).await;
    }
    let listed = source.brokers().await?;
    Ok(listed.into_iter().chain(mapped.into_keys()).collect())
}

/// The change that describes the mirror as it is now.
pub(crate) fn description(context: &Context) -> Registration {
    let definition = context.definition();
    let source = &context.source;
    let full = |kind: Kind, entries: &[String]| {
        let forms = entries.iter().flat_map(|entry| kind.forms(entry));
        forms.map(|form| source.full_name(&form)).collect()
    };
    let reader = Reader {
        name: definition.name.clone(),
        site: definition.to.site.clone(),
        topics: full(Kind::Topic, &definition.topics),
        exclude_topics: full(Kind::Topic, &definition.exclude_topics),
        groups: full(Kind::Group, &definition.groups),
        exclude_groups: full(Kind::Group, &definition.exclude_groups),
        has_ended: context.mirror.phase.has_ended(),
    };
    Registration { reader: Some(reader), ..unchanged(context) }
}

/// The change that only asks.
pub(crate) fn unchanged(context: &Context) -> Registration {
    Registration { id: context.id().to_owned(), ..Registration::default() }
}

/// Sends a change to one broker. Returns `None` for RocketMQ.
pub(crate) async fn send(
    site: &Site,
    broker: &str,
    mut change: Registration,
    with_offsets: bool,
) -> Result<Option<Registered>, Failed> {
    if !site.kind(broker).await?.stores_copies {
        return Ok(None);
    }
    let consumer_group = site.reader_group();
    let with_offsets = with_offsets.then_some(true);
    let header = RegisterMirror { consumer_group, with_offsets };
    let mut rest = std::mem::take(&mut change.positions).into_iter();
    let mut offsets = BTreeMap::<String, ByQueue<i64>>::new();
    loop {
        change.positions = rest.by_ref().take(POSITION_TOPICS_MAX).collect();
        let command = Command::request(RequestCode::RegisterMirror.to_wire(), &header);
        let command = command.with_body(json::write(&change, Dialect::Standard));
        let answer: Registered =
            site::read(&site.call(broker, command, TIMEOUT).await.and_then(successful)?)?;
        for (group, topics) in answer.offsets {
            offsets.entry(group).or_default().extend(topics);
        }
        if rest.len() == 0 {
            return Ok(Some(Registered { offsets, ..answer }));
        }
    }
}

/// Like [`send`], with a short time limit.
pub(crate) async fn exchange(
    site: &Site,
    broker: &str,
    change: Registration,
) -> Result<Option<Registered>, Failed> {
    let outcome = tokio::time::timeout(EXCHANGE_TIME, Box::pin(send(site, broker, change, false)));
    outcome.await.unwrap_or_else(|_| Err(Failed::Unreadable("no answer came in time".to_owned())))
}

/// Shows a refusal as a warning. The tasks that copy report all other failures.
pub(crate) fn report(context: &Context, key: &str, failure: Option<&Failed>) {
    let is_refusal = |it: &&Failed| {
        it.has_code(ReplyCode::NoPermission) || it.has_code(ReplyCode::InvalidParameter)
    };
    match failure.filter(is_refusal) {
        Some(it) => {
            context.problems.set(key, ProblemKind::Warning, None, refusal(&context.source, it))
        }
        None => context.problems.clear(key),
    }
}

/// Removes the registration of a deleted mirror. Returns a warning if it may remain.
pub(crate) async fn remove(context: &Context) -> Option<String> {
    let source = &context.source;
    let listed = tokio::time::timeout(EXCHANGE_TIME, Box::pin(brokers(context))).await;
    let listed = listed.ok().and_then(Result::ok);
    let change = Registration { removed: true, ..unchanged(context) };
    let removals: Vec<_> =
        listed.iter().flatten().map(|it| exchange(source, it, change.clone())).collect();
    let outcomes = join_all(removals).await;
    (listed.is_none() || outcomes.iter().any(Result::is_err)).then(|| {
        format!(
            "the mirror may remain registered at the site `{}`; if that runs FerroMQ, run `ferromq cluster broker \
             forget-mirror {}` there",
            source.name(),
            context.definition().name
        )
    })
}

/// Finds out whether a mirror may register at a broker, without registering one.
pub(crate) async fn test(source: &Site, broker: &str) -> worker::Result<String> {
    let change = Registration { id: "0".repeat(16), ..Registration::default() };
    Ok(match send(source, broker, change, false).await {
        Ok(Some(_)) => "the mirror may register at the source".to_owned(),
        Ok(None) => "the source is not FerroMQ, so its plans do not see the mirror".to_owned(),
        Err(failed) => return Err(refusal(source, &failed).into()),
    })
}

fn refusal(source: &Site, failed: &Failed) -> String {
    format!(
        "the site `{}` does not register the mirror ({failed}), so a retirement or a purge there does not wait for it, \
         and it copies the messages that a retirement moves a second time; the mirror's user needs Sub for the topics and for the group `{}`",
        source.name(),
        source.reader_group()
    )
}
