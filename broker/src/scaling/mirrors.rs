//! Registers the mirrors that read this broker group, so that the plans of operators can see them.

use broker_core::access::permit::sight;
use broker_core::answer::{Context, Outcome, body};
use broker_state::error::invalid;
use broker_state::events::Event;
use broker_state::topics::QUEUES_MAX;
use protocol::body::mirrors::{POSITION_TOPICS_MAX, REGISTRATIONS_MAX, Registered, Registration};
use protocol::header::scaling::{ListMirrors, RegisterMirror};
use protocol::mirrors::is_id;
use protocol::reply::Refusal;

/// Limit (Mirror definitions): Name, site and patterns that one mirror registers with a broker
/// group.
const READER_BYTES_MAX: usize = 1 << 20;

/// Code 300117. A change without an effect writes nothing.
pub fn register(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let header = context.header::<RegisterMirror>()?;
    let state = &broker.state;
    let mut change = context.body::<Registration>()?;
    check(&change)?;
    change.positions.retain(|topic, queues| {
        queues.retain(|id, _| (0..QUEUES_MAX).contains(id));
        state.topics.made(topic).is_some()
    });
    let sight = sight(context);
    // A retirement sees this registration, or the answer shows its move. The offsets are final only after the status.
    let _deciding = broker.deciding.lock();
    let retirement = state.scaling.status().retirement.unwrap_or_default();
    let is_copying = retirement.is_copying || !retirement.mirrored.is_empty();
    let settled_ms = retirement.settled_ms;
    let retirement = retirement.id;
    let mut answer = Registered { retirement, settled_ms, is_copying, ..Registered::default() };
    for topic in change.positions.keys().filter(|_| header.with_offsets == Some(true)) {
        for group in state.offsets.groups_of(topic).into_iter().filter(|it| sight.group(it)) {
            let offsets = state.offsets.of_topic(&group, topic);
            answer.offsets.entry(group).or_default().insert(topic.clone(), offsets);
        }
    }
    let id = change.id.clone();
    if let Some(news) = state.mirrors.news(change) {
        if state.mirrors.get(&id).is_none() && state.mirrors.count() >= REGISTRATIONS_MAX {
            return Err(invalid(format_args!(
                "the broker has reached its limit of {REGISTRATIONS_MAX} mirrors; remove those that no longer exist \
                 with `ferromq cluster broker forget-mirror`"
            )));
        }
        broker.record(&[Event::Mirror(Box::new(news))])?;
    }
    body(&Registered { registration: state.mirrors.get(&id), ..answer })
}

/// Code 300118.
pub fn list(context: &Context<'_>) -> Outcome {
    let ListMirrors { topic } = context.header()?;
    let topic = topic.as_deref();
    let sight = sight(context);
    let all = context.broker.state.mirrors.list(topic).into_iter();
    body(&Vec::from_iter(all.filter_map(|mirror| crate::visible::mirror(&sight, topic, mirror))))
}

fn check(change: &Registration) -> Result<(), Refusal> {
    let texts = change.reader.iter().flat_map(|it| {
        let lists = [&it.topics, &it.exclude_topics, &it.groups, &it.exclude_groups];
        lists.into_iter().flatten().chain([&it.name, &it.site])
    });
    if !is_id(&change.id) {
        Err(invalid("the id of a mirror must have 16 lowercase hexadecimal digits"))
    } else if texts.map(|it| it.len() + 1).sum::<usize>() > READER_BYTES_MAX {
        Err(invalid(format_args!("the patterns of the mirror exceed {READER_BYTES_MAX} bytes")))
    } else if change.positions.len() > POSITION_TOPICS_MAX {
        Err(invalid(format_args!("a request can have positions in {POSITION_TOPICS_MAX} topics")))
    } else {
        Ok(())
    }
}
