//! The route of a topic, in the form that the proxy uses.

use protocol::body::{QueueData, TopicRouteData};
use protocol::perm;
use protocol::record::JavaHash;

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
        let mut route = Self::of(brokers);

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
        Self { brokers, writable, is_static: false, leaders: Vec::new() }
    }

    /// Returns the entry of `writable` for a key, such as a message group or a lite topic. Stock
    /// proxies choose the same queue, and brokers use the same rule to decide which of them owns a
    /// lite topic.
    pub fn queue_of(&self, key: &str) -> Option<(usize, i32)> {
        let hash = i64::from(JavaHash::default().with(key.as_bytes()).0);
        let buckets = i32::try_from(self.writable.len()).unwrap_or(i32::MAX);
        self.writable.get(consistent_hash(hash, buckets) as usize).copied()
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

/// The limit of writable queues in a route. Further queues are not used.
const QUEUES_MAX: usize = 65_536;

/// Guava's `consistentHash`: the bucket of a message group, as stock proxies choose it.
pub fn consistent_hash(input: i64, buckets: i32) -> i32 {
    let mut state = input.cast_unsigned();
    let mut candidate = 0i32;
    loop {
        state = state.wrapping_mul(2_862_933_555_777_941_757).wrapping_add(1);
        let next =
            f64::from(((state >> 33) as u32).cast_signed().wrapping_add(1)) / f64::from(1u32 << 31);
        let next = (f64::from(candidate.wrapping_add(1)) / next) as i32;
        if next < 0 || next >= buckets {
            return candidate;
        }
        candidate = next;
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
    fn a_bucket_stays_or_moves_to_the_new_one_when_a_bucket_is_added() {
        for input in -500..500i64 {
            let mut before = consistent_hash(input, 1);
            assert_eq!(before, 0);
            for buckets in 2..50 {
                let now = consistent_hash(input, buckets);
                assert!(now == before || now == buckets - 1, "{input} {buckets}");
                before = now;
            }
        }
    }
}
