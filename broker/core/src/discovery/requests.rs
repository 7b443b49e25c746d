//! The requests for the observations of the catalogue (codes 300065 and 300066).

use broker_state::error::{failed, invalid};
use protocol::body::catalog::{ObservationsReply, ObservationsRequest, Observed, Subscribed};
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;

use super::{is_recorded, load, refresh};
use crate::answer::{Context, Outcome, done};
use crate::broker::Broker;

const PAGE_BYTES: usize = 2 << 20;

/// Code 300065.
pub fn read_observations(context: &Context<'_>) -> Outcome {
    let request: ObservationsRequest = context.body()?;
    check_master(context.broker)?;
    let reply = observations(context.broker, &request.after, clock::now_ms());
    Ok(done().with_body(serde_json::to_vec(&reply).map_err(failed)?))
}

pub(super) fn observations(broker: &Broker, after: &str, now_ms: i64) -> ObservationsReply {
    load(broker);
    if after.is_empty() {
        refresh(broker, now_ms);
    }
    let (mut topics, has_more) = broker.discovery.table.lock().page(after, PAGE_BYTES, now_ms);
    let is_discovering = broker.config.load().discovery;
    // A group that has offsets is a consumer, even if it left before its filter was recorded.
    for Observed { topic, subscribed, .. } in topics.iter_mut().filter(|_| is_discovering) {
        let known = subscribed.len();
        for group in broker.state.offsets.groups_of(topic).into_iter().take(GROUPS_MAX) {
            let is_new = subscribed[..known].binary_search_by(|it| it.group.cmp(&group)).is_err();
            if is_new && is_recorded(topic, &group) && broker.state.groups.get(&group).is_some() {
                subscribed.push(Subscribed { group, filter: None, is_sql: false, last_ms: 0 });
            }
        }
    }
    ObservationsReply { topics, has_more, is_discovering }
}

/// The groups of one topic that are listed because of their offsets.
const GROUPS_MAX: usize = 1000;

/// Code 300066.
pub fn report_shapes(context: &Context<'_>) -> Outcome {
    let broker = context.broker;
    let Observed { topic, sampled, .. } = context.body()?;
    check_master(broker)?;
    broker.topic(&topic)?;
    load(broker);
    let mut table = broker.discovery.table.lock();
    for shape in sampled {
        if !table.set_shape(&topic, shape) {
            return Err(invalid("the broker has no room for this shape"));
        }
    }
    Ok(done())
}

fn check_master(broker: &Broker) -> Result<(), Refusal> {
    if broker.follows {
        return Err(Refusal::new(ReplyCode::ServiceNotAvailable, "a slave has no observations"));
    }
    Ok(())
}
