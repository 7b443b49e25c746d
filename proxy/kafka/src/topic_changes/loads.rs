//! Chooses the broker groups for the new topics of one request.

use admin::cluster::Master;
use kafka_core::error::Refusal;
use kafka_core::topics::capabilities::Group;
use kafka_protocol::error::ResponseError;
use parking_lot::Mutex;
use protocol::internal;
use tokio::sync::OnceCell;

use crate::server::Server;
use crate::settings::brokers::Brokers;

/// The load of each master. It needs all their topics, so it is read once, for the first new topic.
#[derive(Debug, Default)]
pub(crate) struct Loads(OnceCell<Mutex<Vec<Load>>>);

#[derive(Debug)]
struct Load {
    master: Master,
    is_drained: bool,
    queues: i64,
}

impl Loads {
    /// The master in service that has the fewest queues among those whose group passes the check, or
    /// else the first refusal. The new queues count for the next topic.
    pub(super) async fn choose<'b>(
        &self,
        server: &Server,
        brokers: &'b Brokers,
        queues: i32,
        check: impl Fn(&Group) -> Result<(), Refusal>,
    ) -> Result<(Master, &'b Group), Refusal> {
        let mut loads = self.0.get_or_try_init(|| Box::pin(read(server))).await?.lock();
        loads.sort_by(|one, other| {
            (one.is_drained, one.queues, &one.master.name).cmp(&(
                other.is_drained,
                other.queues,
                &other.master.name,
            ))
        });

        let mut first_refusal = None;
        for load in loads.iter_mut() {
            let name = &load.master.name;
            let group = brokers.groups.iter().find(|group| group.name == *name);
            let group = group.ok_or_else(|| {
                Refusal::unavailable(format!("the broker group {name} has just started; try again"))
            })?;
            match check(group) {
                Ok(()) => {
                    load.queues += i64::from(queues);
                    return Ok((load.master.clone(), group));
                }
                Err(refusal) => first_refusal = first_refusal.or(Some(refusal)),
            }
        }
        Err(first_refusal.unwrap_or_else(|| Refusal::unavailable("no broker group has a master")))
    }
}

async fn read(server: &Server) -> Result<Mutex<Vec<Load>>, Refusal> {
    let cluster = server.admin.cluster();
    let mut loads = Vec::new();
    for master in cluster.masters().await? {
        // Each group has a topic with its own name, which is read-only while the group is drained.
        let own = server.topics.loader.route(&master.name).await?;
        let is_drained = !own.brokers.is_empty() && own.writable.is_empty();

        let topics = cluster.topic_configs(&master.address).await?.topic_config_table;
        let of_users =
            topics.values().filter(|config| internal::contents(&config.topic_name).is_none());
        let queues = of_users.map(|config| i64::from(config.write_queue_nums)).sum();
        loads.push(Load { master, is_drained, queues });
    }
    Ok(Mutex::new(loads))
}

/// Fails if a master has a topic with this name, which its route may not show yet.
pub(super) async fn check_absence(server: &Server, stored: &str) -> Result<(), Refusal> {
    let cluster = server.admin.cluster();
    for master in cluster.masters().await? {
        if cluster.topic_config(&master.address, stored).await?.is_some() {
            let message = format!("{} already has a topic `{stored}`", master.name);
            return Err(Refusal::new(ResponseError::TopicAlreadyExists, message));
        }
    }
    Ok(())
}
