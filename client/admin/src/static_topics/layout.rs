//! The segments of all queues of a static topic, and the changes that tools make to them. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use protocol::body::{LogicQueueMappingItem as Item, TopicConfig, TopicQueueMappingDetail};

/// The minimum increase from one epoch to the next, the same as in `mqadmin`.
const EPOCH_STEP: i64 = 1000;

/// A static topic on one broker group.
#[derive(Debug, Clone, PartialEq)]
pub struct Part {
    pub config: TopicConfig,
    pub mapping: TopicQueueMappingDetail,
}

/// A static topic in the whole cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Layout {
    /// The configuration for a broker group that does not have the topic yet.
    pub template: TopicConfig,
    /// The configuration on each broker group that has the topic.
    pub configs: BTreeMap<String, TopicConfig>,
    /// The segments of each queue, oldest first. While a queue moves, its last segment has no first offset.
    pub queues: BTreeMap<i32, Vec<Item>>,
    pub epoch: i64,
    scope: String,
    /// The next physical queue id on each broker group.
    next_ids: BTreeMap<String, i32>,
}

impl Layout {
    /// Combines the mappings of the broker groups, which differ after an interrupted change.
    pub fn of(topic: &str, parts: BTreeMap<String, Part>) -> Result<Self, String> {
        let first = parts.values().next();
        let plain = || TopicConfig { topic_name: topic.to_owned(), ..TopicConfig::default() };
        let mut layout = Self {
            template: first.map_or_else(plain, |part| part.config.clone()),
            scope: first.map(|part| part.mapping.clone()).unwrap_or_default().scope,
            configs: BTreeMap::new(),
            queues: BTreeMap::new(),
            epoch: 0,
            next_ids: BTreeMap::new(),
        };
        let mut total = 0;
        let mut ranks = BTreeMap::new();
        for (broker, Part { config, mapping }) in parts {
            total = total.max(mapping.total_queues);
            layout.epoch = layout.epoch.max(mapping.epoch);
            for (queue, mut items) in mapping.hosted_queues {
                // An offer counts only when the previous leader has sealed the queue, and then its list has it too.
                items.pop_if(|last| last.bname == broker && last.logic_offset < 0);
                let Some(last) = items.last() else { continue };
                let rank = (last.r#gen, last.logic_offset >= 0, last.bname == broker);
                if ranks.get(&queue).is_none_or(|best| rank > *best) {
                    ranks.insert(queue, rank);
                    layout.queues.insert(queue, items);
                }
            }
            layout.next_ids.insert(broker.clone(), config.write_queue_nums);
            layout.configs.insert(broker, config);
        }
        for item in layout.queues.values().flatten() {
            let next = layout.next_ids.entry(item.bname.clone()).or_default();
            *next = item.queue_id.saturating_add(1).max(*next);
        }
        match (0..total).find(|queue| !layout.queues.contains_key(queue)) {
            None => Ok(layout),
            Some(queue) => Err(format!(
                "no master has queue {queue} of the topic `{topic}`; start its broker group and repeat the command"
            )),
        }
    }

    /// The broker group that leads each queue, or that it is moving to.
    pub fn homes(&self) -> impl Iterator<Item = (i32, &str)> {
        self.queues.iter().filter_map(|(queue, items)| Some((*queue, &*items.last()?.bname)))
    }

    /// The queues that are moving, each with its previous and its next broker group.
    pub fn moving(&self) -> Vec<(i32, String, String)> {
        let moving = self.queues.iter().filter_map(|(queue, items)| match items.as_slice() {
            [.., from, to] if to.logic_offset < 0 => {
                Some((*queue, from.bname.clone(), to.bname.clone()))
            }
            _ => None,
        });
        moving.collect()
    }

    /// The number of queues that each of these broker groups leads.
    pub(super) fn counts(&self, brokers: &BTreeSet<String>) -> BTreeMap<String, usize> {
        let count = |broker: &String| self.homes().filter(|(_, home)| home == broker).count();
        brokers.iter().map(|broker| (broker.clone(), count(broker))).collect()
    }

    pub fn next_epoch(&mut self, now_ms: i64) {
        self.epoch = now_ms.max(self.epoch.saturating_add(EPOCH_STEP));
    }

    /// Adds a segment on `broker` to a queue. The segment of a queue that exists has no first offset yet.
    pub fn add_segment(&mut self, queue: i32, broker: &str) {
        let next_id = self.next_ids.entry(broker.to_owned()).or_default();
        let items = self.queues.entry(queue).or_default();
        let (r#gen, logic_offset) = items.last().map_or((0, 0), |last| (last.r#gen + 1, -1));
        let bname = broker.to_owned();
        let queue_id = *next_id;
        items.push(Item { bname, r#gen, logic_offset, queue_id, ..Item::default() });
        *next_id += 1;
    }

    /// Gives the segments of a queue on one broker group to another, which has copied their messages.
    pub fn reassign(&mut self, queue: i32, from: &str, to: &str) {
        let next_id = self.next_ids.entry(to.to_owned()).or_default();
        for item in self.queues.entry(queue).or_default().iter_mut().filter(|it| it.bname == from) {
            (item.bname, item.queue_id) = (to.to_owned(), *next_id);
            *next_id += 1;
        }
    }

    /// Grows the topic to `queues` queues. Each new queue goes to the broker group that has the fewest.
    pub fn grow(&mut self, queues: i32, brokers: &BTreeSet<String>) -> Result<(), String> {
        let present = i32::try_from(self.queues.len()).unwrap_or(i32::MAX);
        if queues <= present {
            return Err(format!("the topic has {present} queues; their number can only grow"));
        }
        let mut counts = self.counts(brokers);
        for queue in present..queues {
            let broker = take_emptiest(&mut counts).ok_or("there is no broker")?;
            self.add_segment(queue, &broker);
        }
        Ok(())
    }

    /// Spreads the queues evenly over these broker groups, and moves as few as possible.
    pub fn spread(&mut self, brokers: &BTreeSet<String>) {
        let total = self.queues.len();
        let count = brokers.len().max(1);
        // If the queues do not divide evenly, the groups with the most queues keep the extra ones.
        let mut order: Vec<_> = self.counts(brokers).into_iter().collect();
        order.sort_by_key(|(_, held)| std::cmp::Reverse(*held));
        let share = |at: usize| total / count + usize::from(at < total % count);
        let mut room: BTreeMap<_, _> =
            order.into_iter().enumerate().map(|(at, (broker, _))| (broker, share(at))).collect();
        let mut leaving = Vec::new();
        for (queue, home) in self.homes() {
            match room.get_mut(home) {
                Some(left) if *left > 0 => *left -= 1,
                _ => leaving.push(queue),
            }
        }
        let places = room.iter().flat_map(|(broker, left)| std::iter::repeat_n(broker, *left));
        for (queue, broker) in leaving.into_iter().zip(places) {
            self.add_segment(queue, broker);
        }
    }

    /// The configuration and the mapping for one broker group.
    pub fn part(&self, broker: &str) -> Part {
        let mut config = self.configs.get(broker).unwrap_or(&self.template).clone();
        let count = self.next_ids.get(broker).copied().unwrap_or(0);
        (config.read_queue_nums, config.write_queue_nums) = (count, count);
        let mut hosted_queues = self.queues.clone();
        hosted_queues.retain(|_, items| items.iter().any(|item| item.bname == broker));
        let mapping = TopicQueueMappingDetail {
            topic: config.topic_name.clone(),
            bname: broker.to_owned(),
            epoch: self.epoch,
            scope: self.scope.clone(),
            total_queues: i32::try_from(self.queues.len()).unwrap_or(i32::MAX),
            hosted_queues,
            ..TopicQueueMappingDetail::default()
        };
        Part { config, mapping }
    }
}

/// Returns the broker group with the fewest queues, and counts one more for it.
pub(super) fn take_emptiest(counts: &mut BTreeMap<String, usize>) -> Option<String> {
    let (broker, count) = counts.iter_mut().min_by_key(|(_, count)| **count)?;
    *count += 1;
    Some(broker.clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn queues_are_spread_evenly_and_a_move_counts_once_the_queue_is_sealed() {
        let mut layout = Layout::of("T", BTreeMap::new()).unwrap();
        layout.grow(5, &names(&["a", "b"])).unwrap();
        assert!(layout.grow(5, &names(&["a", "b"])).is_err(), "their number only grows");
        let before = layout.clone();
        layout.spread(&names(&["a", "b", "c"]));
        assert_eq!(layout.moving(), [(4, "a".to_owned(), "c".to_owned())]);
        let read = |on_a: &Layout| {
            let parts = [("a", on_a.part("a")), ("b", before.part("b")), ("c", layout.part("c"))];
            Layout::of("T", parts.map(|(name, part)| (name.to_owned(), part)).into()).unwrap()
        };
        assert_eq!(read(&before).queues, before.queues);
        assert_eq!(read(&layout).queues, layout.queues);
        assert!(Layout::of("T", [("a".to_owned(), before.part("a"))].into()).is_err());
    }
}
