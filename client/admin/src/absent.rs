//! Finds the hazards of changing a topic or group while a broker group has no master or is missing.

use futures_util::future::join_all;
use protocol::body::{ClusterInfo, TopicRouteData};

use crate::cluster::{Cluster, Master, address_of};
use crate::error::{Error, ErrorKind, MissingBroker};
use crate::hazard::Hazard;
use crate::masters;

/// The subject of a change.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Object<'a> {
    Topic(&'a str),
    Group(&'a str),
}

impl Object<'_> {
    /// The hazard of the broker groups that would keep their old state. Fails if a registered master does not answer,
    /// because the change would stop there halfway. With a `route`, only its masters must answer.
    pub(crate) async fn absent_masters(
        self,
        cluster: &Cluster,
        info: &ClusterInfo,
        route: Option<&TopicRouteData>,
    ) -> Result<Option<Hazard>, Error> {
        let (masters, mut brokers) = masters::split(info);
        let asked = Vec::from_iter(masters.iter().map(|it| self.is_on(cluster, &it.address)));
        for (Master { name, .. }, answer) in masters.iter().zip(join_all(asked).await) {
            // A refusal is an answer: the change may need fewer permissions than this request.
            let Some(error) = answer.err().filter(|it| it.kind() == ErrorKind::Unreachable) else {
                continue;
            };
            if route.is_none_or(|it| it.broker_datas.iter().any(|it| it.broker_name == *name)) {
                let reason = format!("{error}; nothing was changed");
                return Err(Error::BrokerUnavailable { broker: name.clone(), reason });
            }
            brokers.push(MissingBroker::new(name, &error));
        }
        Ok((!brokers.is_empty()).then_some(Hazard::AbsentMasters { brokers }))
    }

    /// The hazard of a deletion, unless a replica of each group without a master says that it lacks the object.
    pub(crate) async fn revival(self, cluster: &Cluster, info: &ClusterInfo) -> Option<Hazard> {
        for group in info.broker_addr_table.values() {
            if Master::of(group).is_some() {
                continue;
            }
            let is_free = match address_of(group) {
                Some(replica) => self.is_on(cluster, replica).await == Ok(false),
                None => false,
            };
            if !is_free {
                let (kind, name) = match self {
                    Self::Topic(name) => ("topic", name.to_owned()),
                    Self::Group(name) => ("group", name.to_owned()),
                };
                return Some(Hazard::RevivedObject {
                    kind,
                    name,
                    broker: group.broker_name.clone(),
                });
            }
        }
        None
    }

    async fn is_on(self, cluster: &Cluster, address: &str) -> Result<bool, Error> {
        Ok(match self {
            Self::Topic(name) => cluster.topic_config(address, name).await?.is_some(),
            Self::Group(name) => cluster.group_if_any(address, name).await?.is_some(),
        })
    }
}
