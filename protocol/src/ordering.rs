//! Keeps each order key in its queue while a broker group is down.
//!
//! A sender chooses the queue of a key from all writable queues of the topic, and a route omits the groups that have no
//! master. A nameserver then lists all queues in the route's `orderTopicConf`, from which RocketMQ's clients choose too.
//! A send fails if its queue is down.

use std::collections::BTreeMap;

use crate::attributes::MESSAGE_TYPE;
use crate::body::TopicRouteData;
use crate::perm;
use crate::record::JavaHash;
use crate::reply::{Refusal, ReplyCode};

/// A field of a broker's registration: the other groups of its cluster, whether or not they run, as a JSON array.
pub const PEERS_FIELD: &str = "peerGroups";
/// With this field, a route query gets the [`KeyQueues`] of any topic. Otherwise only a FIFO topic has them.
pub const KEY_QUEUES_FIELD: &str = "keyQueues";
/// With this field, a query for a group's settings says that the group is about to read a FIFO topic.
pub const READS_FIFO_FIELD: &str = "readsFifoTopic";
/// The limit of writable queues in a route. Further queues are not used.
pub const QUEUES_MAX: usize = 65_536;

/// Whether a topic with these attributes has the type FIFO.
pub fn is_fifo(attributes: &BTreeMap<String, String>) -> bool {
    attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "FIFO")
}

/// The index of a key's queue among `queues` queues. RocketMQ's proxies choose the same one, with Guava's
/// `consistentHash`.
pub fn index_of_key(key: &str, queues: usize) -> usize {
    let buckets = i32::try_from(queues).unwrap_or(i32::MAX);
    let mut state = i64::from(JavaHash::default().with(key.as_bytes()).0).cast_unsigned();
    let mut candidate = 0i32;
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let next =
            f64::from(((state >> 33) as u32).cast_signed().wrapping_add(1)) / f64::from(1u32 << 31);
        let next = (f64::from(candidate.wrapping_add(1)) / next) as i32;
        if next < 0 || next >= buckets {
            return candidate.unsigned_abs() as usize;
        }
        candidate = next;
    }
}

/// The queues for the keys of a topic while one of its broker groups is down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyQueues {
    /// The broker group and the id of each queue. The list is not empty.
    pub queues: Vec<(String, i32)>,
    /// False if the nameserver has never seen a group that is down. The place of every key is then unknown, so the list
    /// has only that group.
    pub is_complete: bool,
}

impl KeyQueues {
    /// The value of `orderTopicConf` for these groups and their numbers of queues.
    pub fn encode<'g>(groups: impl IntoIterator<Item = (&'g str, i32)>) -> String {
        let groups = groups.into_iter().map(|(name, queues)| format!("{name}:{queues}"));
        Vec::from_iter(groups).join(";")
    }

    /// Returns `None` if the queues of the route are all that keys can select.
    pub fn of(route: &TopicRouteData) -> Option<Self> {
        let listed = route.order_topic_conf.as_deref()?;
        if route.topic_queue_mapping_by_broker.as_ref().is_some_and(|all| !all.is_empty()) {
            return None;
        }

        let groups = listed.split(';').filter_map(|group| group.rsplit_once(':'));
        let queues = groups.flat_map(|(name, count)| {
            (0..count.parse::<i32>().unwrap_or(0)).map(move |id| (name.to_owned(), id))
        });
        let queues = Vec::from_iter(queues.take(QUEUES_MAX));

        let has_master = |name: &str| {
            let mut groups = route.broker_datas.iter();
            groups.any(|group| group.broker_name == name && group.broker_addrs.contains_key(&0))
        };
        let writable = route.queue_datas.iter().filter(|holder| {
            perm::may_write(holder.perm)
                && holder.write_queue_nums > 0
                && has_master(&holder.broker_name)
        });
        let writable = Vec::from_iter(writable.map(|holder| &holder.broker_name));

        let is_listed = |name: &&String| queues.iter().any(|(group, _)| group == *name);
        let is_complete = writable.iter().all(is_listed);
        let is_any_down = queues.iter().any(|(group, _)| !writable.contains(&group));
        is_any_down.then_some(Self { queues, is_complete })
    }

    /// The broker group and the id of a key's queue.
    pub fn place(&self, key: &str) -> (&str, i32) {
        let (group, queue) = &self.queues[index_of_key(key, self.queues.len())];
        (group, *queue)
    }
}

/// The refusal of a message whose key has to wait for a broker group.
pub fn waits_for(group: &str) -> Refusal {
    let remark = format!(
        "a message with this order key could overtake earlier ones while the broker group `{group}` has no master; \
         try again, or run `ferromq cluster broker forget {group}` if that group will not return"
    );
    Refusal::new(ReplyCode::ServiceNotAvailable, remark)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::{BrokerData, QueueData};

    /// A route in which only the group `b` runs.
    fn route(listed: &str) -> TopicRouteData {
        let broker_name = "b".to_owned();
        TopicRouteData {
            broker_datas: vec![BrokerData {
                broker_addrs: [(0, "b:1".to_owned())].into(),
                broker_name: broker_name.clone(),
                ..BrokerData::default()
            }],
            queue_datas: vec![QueueData {
                broker_name,
                perm: perm::READ_WRITE,
                write_queue_nums: 2,
                ..QueueData::default()
            }],
            order_topic_conf: Some(listed.to_owned()),
            ..TopicRouteData::default()
        }
    }

    #[test]
    fn keys_select_from_the_listed_queues_only_while_a_group_is_down() {
        let listed = KeyQueues::of(&route(&KeyQueues::encode([("a", 1), ("b", 2)]))).unwrap();
        let queues = [("a", 0), ("b", 0), ("b", 1)].map(|(group, id)| (group.to_owned(), id));
        assert_eq!(listed, KeyQueues { queues: queues.to_vec(), is_complete: true });

        let unknown = KeyQueues::of(&route("a:1")).unwrap();
        assert!(!unknown.is_complete);
        assert_eq!(unknown.place("any key"), ("a", 0));

        for listed in ["b:2", "", "a", "a:x", "a:-1"] {
            assert_eq!(KeyQueues::of(&route(listed)), None, "{listed}");
        }
    }

    #[test]
    fn a_key_stays_or_moves_to_the_new_queue_when_a_queue_is_added() {
        for key in (0..1000).map(|number| format!("order-{number}")) {
            let mut before = index_of_key(&key, 1);
            assert_eq!(before, 0);
            for queues in 2..50 {
                let now = index_of_key(&key, queues);
                assert!(now == before || now == queues - 1, "{key} {queues}");
                before = now;
            }
        }
    }
}
