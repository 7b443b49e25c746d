//! Queue assignment by the broker, and the request mode of a group: pull or pop.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use broker_state::events::Event;
use protocol::body::{
    MessageModel, MessageQueue, MessageQueueAssignment, MessageRequestMode,
    QueryAssignmentRequestBody, QueryAssignmentResponseBody, SetMessageRequestModeRequestBody,
    TopicRouteData,
};
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::route::GetRouteInfo;
use protocol::json::{self, Dialect};
use protocol::perm;
use protocol::reply::{Refusal, ReplyCode};
use protocol::{light, name};
use remoting::outbox::Outbox;
use remoting::pool::Failed;
use tracing::debug;

use crate::answer::{self, Context, Outcome};
use crate::broker::Broker;

/// How long a nameserver may take to return a route.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(3);
/// The most pairs of topic and group that may have their own request mode.
const MODES_MAX: usize = 1_000_000;

/// Code 401.
pub fn set_mode(context: &Context<'_>) -> Outcome {
    let mode: SetMessageRequestModeRequestBody = context.body()?;
    let broker = context.broker;
    let SetMessageRequestModeRequestBody { topic, consumer_group: group, .. } = &mode;
    if name::retry_group(topic).is_some() {
        let remark = "retry topic is not allowed to set mode";
        return Err(Refusal::new(ReplyCode::NoPermission, remark));
    }
    if broker.state.topics.get(topic).is_none() {
        let remark = format!("topic[{topic}] not exist");
        return Err(Refusal::new(ReplyCode::TopicNotExist, remark));
    }
    broker.group(group)?;
    if broker.state.request_modes.get(topic, group).is_none()
        && broker.state.request_modes.len() >= MODES_MAX
    {
        let remark =
            format!("the broker has reached its limit of {MODES_MAX} request mode settings");
        return Err(Refusal::new(ReplyCode::SystemBusy, remark));
    }

    broker.record(&[Event::RequestMode(mode)])?;
    Ok(Command::reply(&Empty {}))
}

/// Code 402: all modes that were set, in the format of their file.
pub fn modes(context: &Context<'_>) -> Outcome {
    let body = json::write(&context.broker.state.request_modes.file(), Dialect::Fastjson);
    Ok(Command::reply(&Empty {}).with_body(body))
}

/// Code 400.
pub fn query(context: &Context<'_>, out: &mut Outbox) {
    let broker = context.broker.clone();
    match context.body::<QueryAssignmentRequestBody>() {
        Ok(request) => answer::later(context, out, async move {
            let assigned = assigned(&broker, &request).await;
            let body = QueryAssignmentResponseBody { message_queue_assignments: assigned };
            Ok(Command::reply(&Empty {}).with_body(json::write(&body, Dialect::Fastjson)))
        }),
        Err(refusal) => out.now.refuse(context.to, &refusal),
    }
}

/// The queues that a client should consume. Returns `None` if they cannot be determined, and the
/// client then keeps its current ones.
pub async fn assigned(
    broker: &Arc<Broker>,
    request: &QueryAssignmentRequestBody,
) -> Option<Vec<MessageQueueAssignment>> {
    let QueryAssignmentRequestBody { topic, consumer_group: group, client_id, .. } = request;
    let mode = mode_of(broker, topic, group);

    // Without a route from a nameserver, the queues of other brokers are unknown.
    let queues = queues_of(broker, topic).await?;
    let is_balanced_here = broker.config.load().server_load_balancer;
    let queues = if request.message_model == MessageModel::Broadcasting || !is_balanced_here {
        queues
    } else {
        let members = broker.clients.consumer_group(group)?.assignable_ids();
        let strategy = Strategy::named(&request.strategy_name)?;
        match mode.mode {
            MessageRequestMode::Pull => strategy.share(client_id, &queues, &members),
            MessageRequestMode::Pop => {
                share_for_pop(strategy, client_id, &queues, &members, mode.pop_share_queue_num)
            }
        }
    };

    let queues: BTreeSet<MessageQueue> = queues.into_iter().collect();
    let assignment = |queue| MessageQueueAssignment {
        attachments: None,
        message_queue: Some(queue),
        mode: mode.mode,
    };
    Some(queues.into_iter().map(assignment).collect())
}

fn mode_of(broker: &Broker, topic: &str, group: &str) -> SetMessageRequestModeRequestBody {
    if let Some(mode) = broker.state.request_modes.get(topic, group) {
        return mode;
    }

    let config = broker.config.load();
    // Retries are pulled, even if the default is to pop.
    let pops = config.pop_by_default && name::retry_group(topic).is_none();
    SetMessageRequestModeRequestBody {
        consumer_group: group.to_owned(),
        topic: topic.to_owned(),
        mode: if pops { MessageRequestMode::Pop } else { MessageRequestMode::Pull },
        pop_share_queue_num: if pops { config.pop_share_queues } else { 0 },
    }
}

/// The readable queues of a topic on all brokers, sorted. A broker without nameservers returns its
/// own.
async fn queues_of(broker: &Broker, topic: &str) -> Option<Vec<MessageQueue>> {
    let config = broker.config.load_full();
    if light::is_light(topic) && broker.state.topics.made(topic).is_none() {
        // Light queues have no route.
        return Some(vec![MessageQueue::new(topic, &config.name, light::QUEUE_ID)]);
    }

    let mut queues = Vec::new();
    let mut add = |broker: &str, count: i32| {
        queues.extend((0..count).map(|queue_id| MessageQueue::new(topic, broker, queue_id)));
    };
    if config.nameservers.is_empty() {
        let own = broker.state.topics.get(topic)?;
        add(&config.name, own.config.read_queue_nums);
    } else {
        let route = route(broker, &config.nameservers, topic).await?;
        for data in route.queue_datas.iter().filter(|data| perm::may_read(data.perm)) {
            add(&data.broker_name, data.read_queue_nums.min(broker_state::topics::QUEUES_MAX));
        }
    }

    queues.sort();
    Some(queues)
}

pub async fn route(broker: &Broker, nameservers: &[String], topic: &str) -> Option<TopicRouteData> {
    try_route(broker, nameservers, topic).await.ok().flatten()
}

/// `None` if a nameserver has answered, but none knows the topic.
pub(crate) async fn try_route(
    broker: &Broker,
    nameservers: &[String],
    topic: &str,
) -> Result<Option<TopicRouteData>, Failed> {
    let mut is_missing = false;
    let mut failure = None;
    for address in nameservers {
        let request =
            GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
        let error = match broker.pool.ask(address, &request, Vec::new(), ROUTE_TIMEOUT).await {
            Ok((_, reply)) => match json::read(&reply.body) {
                Ok(route) => return Ok(Some(route)),
                Err(error) => Failed::Unreadable(error.to_string()),
            },
            Err(error) => error,
        };

        debug!(topic, address, %error, "cannot get the route of a topic from a nameserver");
        let missing = ReplyCode::TopicNotExist.to_wire();
        is_missing |= matches!(error, Failed::Refused { code, .. } if code == missing);
        failure = Some(error);
    }
    failure.filter(|_| !is_missing).map_or(Ok(None), Err)
}

/// How queues are shared among the members of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Neighbouring queues to each member.
    Average,
    /// One queue to each member in turns.
    Circle,
}

impl Strategy {
    pub fn named(name: &str) -> Option<Self> {
        match name {
            "AVG" => Some(Self::Average),
            "AVG_BY_CIRCLE" => Some(Self::Circle),
            _ => None,
        }
    }

    /// The queues of one member. Both lists must be sorted.
    pub fn share(
        self,
        member: &str,
        queues: &[MessageQueue],
        members: &[String],
    ) -> Vec<MessageQueue> {
        let Some(index) = members.iter().position(|known| known == member) else {
            return Vec::new();
        };
        let step = members.len();
        match self {
            Self::Circle => queues.iter().skip(index).step_by(step).cloned().collect(),
            Self::Average => {
                // The first members get one more each until nothing is left over.
                let each = queues.len() / step;
                let over = queues.len() % step;
                let from = index * each + index.min(over);
                let count = each + usize::from(index < over);
                queues[from..from + count].to_vec()
            }
        }
    }
}

/// The share of a member that pops: all queues of each broker, or its own and those of the next
/// members.
pub fn share_for_pop(
    strategy: Strategy,
    member: &str,
    queues: &[MessageQueue],
    members: &[String],
    share_queues: i32,
) -> Vec<MessageQueue> {
    let next = usize::try_from(share_queues).unwrap_or(0);
    if next == 0 || next + 1 >= members.len() {
        // The queue id -1 stands for all queues of a broker.
        let all = |queue: &MessageQueue| MessageQueue { queue_id: -1, ..queue.clone() };
        return queues.iter().map(all).collect();
    }

    let Some(index) = members.iter().position(|known| known == member) else { return Vec::new() };
    if members.len() > queues.len() {
        let queue = (!queues.is_empty()).then(|| queues[index % queues.len()].clone());
        return queue.into_iter().collect();
    }
    let shared = (index..=index + next).map(|at| &members[at % members.len()]);
    shared.flat_map(|member| strategy.share(member, queues, members)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queues(count: i32) -> Vec<MessageQueue> {
        (0..count).map(|queue_id| MessageQueue::new("t", "b", queue_id)).collect()
    }

    fn members(count: usize) -> Vec<String> {
        (0..count).map(|at| format!("m{at}")).collect()
    }

    fn ids(queues: &[MessageQueue]) -> Vec<i32> {
        queues.iter().map(|queue| queue.queue_id).collect()
    }

    #[test]
    fn every_queue_goes_to_exactly_one_member_and_nobody_gets_two_more_than_another() {
        for strategy in [Strategy::Average, Strategy::Circle] {
            for (queue_count, member_count) in [(8, 3), (3, 8), (4, 4), (0, 2), (7, 1)] {
                let queues = queues(queue_count);
                let members = members(member_count);
                let shares: Vec<Vec<i32>> = members
                    .iter()
                    .map(|member| ids(&strategy.share(member, &queues, &members)))
                    .collect();
                let mut all = shares.concat();
                all.sort_unstable();
                assert_eq!(all, ids(&queues));
                let sizes = shares.iter().map(Vec::len);
                assert!(sizes.clone().max().unwrap() - sizes.min().unwrap() <= 1);
            }
        }
        let share = |strategy: Strategy| ids(&strategy.share("m0", &queues(8), &members(3)));
        assert_eq!(share(Strategy::Average), [0, 1, 2]);
        assert_eq!(share(Strategy::Circle), [0, 3, 6]);
        assert_eq!(Strategy::Average.share("x", &queues(8), &members(3)), []);
        assert_eq!(Strategy::named("CONSISTENT_HASH"), None);
    }

    #[test]
    fn who_pops_shares_all_queues_or_those_of_the_next_members() {
        let pop = |share: i32, members: &[String]| {
            ids(&share_for_pop(Strategy::Average, "m2", &queues(4), members, share))
        };
        for share in [-1, 0, 3, 4] {
            assert_eq!(pop(share, &members(4)), [-1; 4], "{share}");
        }
        assert_eq!(pop(1, &members(4)), [2, 3]);
        assert_eq!(pop(2, &members(4)), [2, 3, 0]);
        assert_eq!(pop(1, &members(6)), [2], "more members than queues");
    }
}
