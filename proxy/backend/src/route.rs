//! The route of a topic, in the form that the proxy uses.

use protocol::body::{QueueData, TopicRouteData};
use protocol::ordering::{self, KeyQueues, QUEUES_MAX};
use protocol::perm;
use protocol::reply::Refusal;
use remoting::pool::Failed;

/// The masters that hold a topic.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Route {
    /// The masters that hold the topic, sorted by broker name.
    pub brokers: Vec<Holder>,
    /// All writable queues, as an index into `brokers` and a queue id. The order is the same on all
    /// proxies.
    pub writable: Vec<(usize, i32)>,
    /// The queue ids of a static topic do not start at 0 on each broker, so consumers take from all
    /// queues of a broker.
    pub is_static: bool,
    /// The broker group that leads each queue of a static topic, by queue id; `None` while the
    /// queue moves, or while its group is not registered. Other topics have no entries.
    pub leaders: Vec<Option<String>>,
    /// While a broker group is down, the queues that order keys select in place of `writable`.
    pub key_queues: Option<KeyQueues>,
}

/// One broker's queues of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holder {
    pub broker: String,
    pub cluster: String,
    pub address: String,
    pub read_queues: i32,
    pub write_queues: i32,
    pub readable: bool,
    pub writable: bool,
}

impl Holder {
    /// Returns `None` if the broker group has no master and no acting master.
    fn new(data: &TopicRouteData, queues: &QueueData) -> Option<Self> {
        let group =
            data.broker_datas.iter().find(|group| group.broker_name == queues.broker_name)?;

        // Broker id 0 is the master. Without one, the replica with the lowest id may act as master.
        let acting_master =
            || group.broker_addrs.values().next().filter(|_| group.enable_acting_master);
        let address = group.broker_addrs.get(&0).or_else(acting_master)?;

        Some(Self {
            broker: queues.broker_name.clone(),
            cluster: group.cluster.clone(),
            address: address.clone(),
            read_queues: queues.read_queue_nums.max(0),
            write_queues: queues.write_queue_nums.max(0),
            readable: queues.perm & perm::READ != 0,
            writable: queues.perm & perm::WRITE != 0,
        })
    }
}

impl Route {
    /// Builds a route from a nameserver's response. Broker groups without a master or an acting
    /// master are omitted.
    pub fn new(data: &TopicRouteData) -> Self {
        let holders = data.queue_datas.iter().filter_map(|queues| Holder::new(data, queues));
        let mut brokers: Vec<Holder> = holders.collect();
        brokers.sort_by(|a, b| a.broker.cmp(&b.broker));
        let mut route = Self { key_queues: KeyQueues::of(data), ..Self::of(brokers) };

        // Only a static topic has mappings.
        let mappings = data.topic_queue_mapping_by_broker.iter().flat_map(|all| all.values());
        let Some(newest) = mappings.clone().max_by_key(|mapping| mapping.epoch) else {
            return route;
        };

        // Every queue is listed, even without a leader, so that a message group always selects the
        // same queue.
        let leader = |queue_id: i32| {
            let claims =
                mappings.clone().filter(|mapping| mapping.curr_id_map.contains_key(&queue_id));
            claims.max_by_key(|mapping| mapping.epoch).map(|mapping| mapping.bname.clone())
        };
        let leaders: Vec<_> = (0..newest.total_queues).take(QUEUES_MAX).map(leader).collect();

        let place = |(queue_id, leader): (i32, &Option<String>)| {
            let leader = leader.as_ref().unwrap_or(&newest.bname);
            let index = route.brokers.iter().position(|holder| holder.broker == *leader);
            (index.unwrap_or(0), queue_id)
        };
        if !route.writable.is_empty() {
            route.writable = (0..).zip(&leaders).map(place).collect();
        }

        // A topic that is and always was on one broker is like any other.
        let mut with_queues = route.brokers.iter().filter(|holder| holder.read_queues > 0);
        let is_plain =
            with_queues.next().is_some_and(|holder| holder.read_queues == newest.total_queues)
                && with_queues.next().is_none();
        Self { is_static: !is_plain, leaders, ..route }
    }

    /// Builds a route from brokers that are sorted by name.
    pub fn of(brokers: Vec<Holder>) -> Self {
        let writable = brokers.iter().enumerate().filter(|(_, broker)| broker.writable);
        let writable =
            writable.flat_map(|(at, broker)| (0..broker.write_queues).map(move |id| (at, id)));
        let writable = writable.take(QUEUES_MAX).collect();
        Self { brokers, writable, is_static: false, leaders: Vec::new(), key_queues: None }
    }

    /// Returns the entry of `writable` for a lite topic. Brokers use the same rule to decide which
    /// of them owns it.
    pub fn queue_of(&self, key: &str) -> Option<(usize, i32)> {
        self.writable.get(ordering::index_of_key(key, self.writable.len())).copied()
    }

    /// Returns the queue for an order key, as an index into `brokers` and a queue id. Fails while
    /// that queue is down, because the key must not go to another.
    pub fn ordered_queue_of(&self, key: &str) -> Result<Option<(usize, i32)>, Failed> {
        let Some(key_queues) = &self.key_queues else { return Ok(self.queue_of(key)) };
        let (broker, queue_id) = key_queues.place(key);
        match self.brokers.iter().position(|holder| holder.broker == broker) {
            Some(holder) => Ok(Some((holder, queue_id))),
            None => {
                let Refusal { code, remark } = ordering::waits_for(broker);
                Err(Failed::Refused { code: code.to_wire(), remark: remark.into_owned() })
            }
        }
    }

    /// The brokers, beginning with those on which the topic is readable. A topic that has moved can
    /// remain in the route of its former broker, without any permission.
    pub fn readable_first(&self) -> impl Iterator<Item = &Holder> {
        let with = |readable| self.brokers.iter().filter(move |holder| holder.readable == readable);
        with(true).chain(with(false))
    }

    /// The broker group that leads a queue of a static topic.
    pub fn leader(&self, queue_id: i32) -> Option<&str> {
        self.leaders.get(usize::try_from(queue_id).ok()?)?.as_deref()
    }

    /// Returns the queues on the broker with this name.
    pub fn holder(&self, broker: &str) -> Option<&Holder> {
        self.brokers.iter().find(|holder| holder.broker == broker)
    }
}

#[cfg(test)]
mod tests {
    use protocol::body::BrokerData;

    use super::*;

    fn data() -> TopicRouteData {
        let broker = |name: &str, id: i64, acting| BrokerData {
            broker_addrs: [(id, format!("{name}:1"))].into(),
            broker_name: name.to_owned(),
            enable_acting_master: acting,
            ..BrokerData::default()
        };
        let queues = |name: &str, perm, write| QueueData {
            broker_name: name.to_owned(),
            perm,
            read_queue_nums: 2,
            write_queue_nums: write,
            topic_sys_flag: 0,
        };
        TopicRouteData {
            broker_datas: vec![
                broker("c", 0, false),
                broker("a", 0, false),
                broker("slave", 1, false),
                broker("acting", 2, true),
            ],
            queue_datas: vec![
                queues("c", 6, 2),
                queues("a", 4, 2),
                queues("slave", 6, 2),
                queues("acting", 6, 1),
                queues("gone", 6, 1),
            ],
            ..TopicRouteData::default()
        }
    }

    #[test]
    fn only_masters_count_and_only_writable_queues_take_messages() {
        let route = Route::new(&data());
        let names: Vec<_> = route.brokers.iter().map(|holder| holder.broker.as_str()).collect();
        assert_eq!(names, ["a", "acting", "c"]);
        assert_eq!(route.writable, [(1, 0), (2, 0), (2, 1)]);
    }

    #[test]
    fn a_key_keeps_its_queue_or_is_refused_while_a_group_is_down() {
        let mut whole = data();
        whole.queue_datas[1].perm = perm::READ_WRITE;
        let mut partial = whole.clone();
        partial.broker_datas.retain(|group| group.broker_name != "a");
        partial.order_topic_conf = Some("a:2;acting:1;c:2".to_owned());
        let whole = Route::new(&whole);
        let partial = Route::new(&partial);

        for key in (0..100).map(|number| format!("order-{number}")) {
            let (holder, queue_id) = whole.ordered_queue_of(&key).unwrap().unwrap();
            // The first holder is the one that has left.
            let expected = holder.checked_sub(1).map(|holder| Some((holder, queue_id)));
            assert_eq!(partial.ordered_queue_of(&key).ok(), expected, "{key}");
        }
    }
}
