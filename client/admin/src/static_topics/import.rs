//! Creates and changes the static topics of an import. It never moves a queue.

use std::collections::{BTreeMap, BTreeSet};

use protocol::attributes::Changes;
use protocol::body::TopicConfig;
use remoting::clock;

use super::layout::take_emptiest;
use super::mappings::Mappings;
use crate::batch::topic_config;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::handle::Admin;
use crate::setup::Topic;
use crate::update::TopicRequest;

/// Refuses the changes of `staticQueues` that an import cannot make.
pub(crate) fn check(new: &Topic, old: Option<&Topic>) -> Result<(), String> {
    match (new.static_queues.len(), old.map(|it| it.static_queues.len())) {
        (0, _) | (_, None) => Ok(()),
        (_, Some(0)) => Err("an existing topic cannot become static; delete it first, or remove \
                             `staticQueues`"
            .to_owned()),
        (wanted, Some(present)) if wanted != present => Err(format!(
            "`staticQueues` has {wanted} entries, but the topic has {present} queues; add queues with \
             `ferromq tools admin updateStaticTopic`"
        )),
        _ => Ok(()),
    }
}

/// The request that changes the settings of a static topic on a broker, which keeps its own number of queues.
pub(crate) fn change(on_broker: &TopicConfig, new: &Topic, old: Option<&Topic>) -> TopicConfig {
    TopicConfig {
        read_queue_nums: on_broker.read_queue_nums,
        write_queue_nums: on_broker.write_queue_nums,
        ..topic_config(&on_broker.topic_name, new, old)
    }
}

pub(crate) async fn put(
    cluster: &Cluster,
    name: &str,
    new: &Topic,
    old: Option<&Topic>,
    retention_edits: &(dyn Fn(&str) -> Changes + Sync),
    is_copy: bool,
) -> Result<(), Error> {
    let mut mappings = Mappings::read(cluster, name).await?;
    if !mappings.layout.configs.is_empty() {
        for (broker, config) in &mappings.layout.configs {
            let mut config = change(config, new, old);
            config.attributes.extend(retention_edits(broker));
            let request = TopicRequest { config: &config, is_copy, mapping: None };
            request.put(cluster, mappings.address(broker)?).await?;
        }
        return Ok(());
    }
    let open = Admin::from(cluster.clone()).in_service(cluster.masters().await?).await;
    let open = open.into_iter().map(|it| it.name).collect();
    let brokers = place(&new.static_queues, &open).ok_or_else(|| cluster.no_master())?;
    mappings.is_copy = is_copy;
    let layout = &mut mappings.layout;
    (0..).zip(&brokers).for_each(|(queue, broker)| layout.add_segment(queue, broker));

    let mut attributes = new.attributes.clone();
    new.retention_change().apply(&mut attributes);
    layout.template = TopicConfig { attributes, ..topic_config(name, new, None) };
    layout.next_epoch(clock::now_ms());
    mappings.write_all().await
}

/// Keeps each queue on its broker group if that is in service. The others go to the groups with the fewest queues.
fn place(wanted: &[String], open: &BTreeSet<String>) -> Option<Vec<String>> {
    let count =
        |broker: &String| (broker.clone(), wanted.iter().filter(|it| *it == broker).count());
    let mut counts: BTreeMap<_, _> = open.iter().map(count).collect();
    let broker = |name: &String| match open.contains(name) {
        true => Some(name.clone()),
        false => take_emptiest(&mut counts),
    };
    wanted.iter().map(broker).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_of_unknown_broker_groups_go_to_the_emptiest_ones() {
        let wanted = ["a", "x", "a", "y", ""].map(str::to_owned);
        let open = BTreeSet::from(["a", "b"].map(str::to_owned));
        assert_eq!(place(&wanted, &open).unwrap(), ["a", "b", "a", "b", "a"]);
        assert_eq!(place(&wanted, &BTreeSet::new()), None);
    }
}
