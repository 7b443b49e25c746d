//! In a pair, a ring and a hub, each message reaches each site once, in its queue and in the order of its origin.

use std::collections::BTreeMap;

use serde_json::json;

use crate::mirrors::clients::number;
use crate::mirrors::harness::Site;

/// The indexes of a mirror's source and target, and its `hops`.
type Edge = (usize, usize, u32);

const PAIR: [Edge; 2] = [(0, 1, 1), (1, 0, 1)];
const RING: [Edge; 3] = [(0, 1, 2), (1, 2, 2), (2, 0, 2)];
const HUB: [Edge; 4] = [(1, 0, 1), (2, 0, 1), (0, 1, 2), (0, 2, 2)];
const QUEUES: usize = 2;
/// The messages of site N have numbers from N times this.
const BLOCK: u64 = 1_000_000;

#[test]
fn a_pair_a_ring_and_a_hub_bring_each_message_to_each_site_once() {
    let sites = ["a", "b", "c"].map(Site::ours);
    let networks = [
        Network::connect("pair", &sites[..2], &PAIR),
        Network::connect("ring", &sites, &RING),
        Network::connect("hub", &sites, &HUB),
    ];
    // The second round passes each mirror behind any copy of the first that travels too far.
    for round in 0..2 {
        for Network { topic, sites, .. } in &networks {
            for (index, site) in sites.iter().enumerate() {
                let first = index as u64 * BLOCK + round * 10;
                site.send_all(topic, 0, first..first + 5);
                site.send_all(topic, 1, first + 5..first + 10);
            }
        }
        networks.iter().for_each(Network::check);
    }
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn a_pair_with_rocketmq_4_9_has_each_message_once() {
    under_load(&[Site::ours("a"), Site::stock_4_9("b", &[])], &PAIR);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn a_ring_through_rocketmq_5_5_has_each_message_once() {
    under_load(&[Site::ours("a"), Site::stock_5_5("b", &[]), Site::ours("c")], &RING);
}

#[test]
#[ignore = "needs Java and Maven; see docs/internals/testing.md"]
fn a_hub_between_rocketmq_4_9_and_5_5_has_each_message_once() {
    under_load(&[Site::ours("hub"), Site::stock_4_9("b", &[]), Site::stock_5_5("c", &[])], &HUB);
}

/// An official producer writes at each site at the same time.
fn under_load(sites: &[Site], edges: &[Edge]) {
    let network = Network::connect("orders", sites, edges);
    let start = |(index, site): (usize, &Site)| {
        site.producer("orders", &format!("--first {}", index as u64 * BLOCK))
    };
    let producers: Vec<_> = sites.iter().enumerate().map(start).collect();
    producers.iter().for_each(|producer| producer.wait_for(300));
    drop(producers);
    network.check();
}

/// The mirrors of one topic.
struct Network<'s> {
    topic: &'static str,
    sites: &'s [Site],
    /// The site that runs each mirror, and the mirror's name.
    mirrors: Vec<(&'s Site, String)>,
}

impl<'s> Network<'s> {
    /// Each mirror runs at its target, unless the target is RocketMQ.
    fn connect(topic: &'static str, sites: &'s [Site], edges: &[Edge]) -> Self {
        sites.iter().for_each(|site| site.create_topic(topic, QUEUES as i32));
        let mirrors = edges.iter().map(|&(from, to, hops)| {
            let from = &sites[from];
            let to = &sites[to];
            let (home, other) = if to.proxies.is_empty() { (from, to) } else { (to, from) };
            if other.user.is_some() {
                home.connect_to(other);
            }
            let side =
                |site: &Site| if site.name == home.name { site.local() } else { site.remote() };
            let name = format!("{topic}-{}-{}", from.name, to.name);
            home.mirror(&name, side(from), side(to), json!({"topics": [topic], "hops": hops}));
            (home, name)
        });
        Self { topic, sites, mirrors: mirrors.collect() }
    }

    /// Waits until the mirrors are idle, and compares each site with the messages that were born at each site.
    fn check(&self) {
        let mut born = BTreeMap::new();
        for (index, site) in self.sites.iter().enumerate() {
            born.extend(
                self.by_origin(site).into_iter().filter(|((origin, _), _)| *origin == index),
            );
        }
        assert_eq!(born.len(), self.sites.len() * QUEUES);
        for site in self.sites {
            site.wait_for(self.topic, born.values().map(Vec::len).sum());
        }
        self.mirrors.iter().for_each(|(home, name)| home.wait_for_no_lag(name));
        for site in self.sites {
            assert_eq!(self.by_origin(site), born, "{} at {}", self.topic, site.name);
        }
    }

    /// The numbers at a site, for each origin and queue.
    fn by_origin(&self, site: &Site) -> BTreeMap<(usize, usize), Vec<u64>> {
        let mut found = BTreeMap::<_, Vec<u64>>::new();
        for (queue, messages) in site.read(self.topic).iter().enumerate() {
            for number in messages.iter().map(number) {
                found.entry(((number / BLOCK) as usize, queue)).or_default().push(number);
            }
        }
        found
    }
}
