//! The interface through which plans learn what the stored definitions of a feature use.
//!
//! Only the crate of a feature parses its records. Like an owner, it does so in the caller's process, without a proxy.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::future::ready;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use protocol::body::ClusterInfo;

use crate::archives::Archive;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::stored::Definitions;

/// Answers questions about the definitions of one feature. Each method fails if it needs a record that it cannot read.
pub trait Inspector: Debug + Sync {
    /// The topic of each bus.
    fn buses(&self, _stored: &Definitions) -> Result<BTreeMap<String, String>, Error> {
        Ok(BTreeMap::new())
    }

    fn archives(&self, _stored: &Definitions) -> Result<Vec<Archive>, Error> {
        Ok(Vec::new())
    }

    /// A definition for each of these topics in which one keeps its state.
    fn state_users(
        &self,
        _stored: &Definitions,
        _topics: &[&str],
    ) -> Result<Vec<StateUser>, Error> {
        Ok(Vec::new())
    }

    /// The definitions that read a topic, each as a noun phrase. `buses` are those that have this topic.
    fn readers(
        &self,
        _stored: &Definitions,
        _topic: &str,
        _buses: &BTreeSet<String>,
    ) -> Result<Vec<String>, Error> {
        Ok(Vec::new())
    }

    /// The definitions that read or write a topic of this cluster. `buses` are those that have this topic.
    fn topic_users(
        &self,
        _stored: &Definitions,
        _topic: &str,
        _buses: &BTreeSet<String>,
    ) -> Result<Vec<TopicUser>, Error> {
        Ok(Vec::new())
    }

    /// Describes the copies in these topics that the feature would not make again.
    fn copies<'a>(
        &self,
        _cluster: &'a Cluster,
        _info: &'a ClusterInfo,
        _stored: &'a Definitions,
        _topics: &'a [&'a str],
    ) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        Box::pin(ready(Ok(Vec::new())))
    }
}

/// A definition that keeps its state in a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateUser {
    pub topic: String,
    pub kind: &'static str,
    pub name: String,
}

/// A rule, flow or mirror that reads or writes a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicUser {
    /// A noun phrase that names it.
    pub title: String,
    /// The resource whose permissions decide who may see the title. Everyone may see a title without one.
    pub resource: Option<(auth::Kind, String)>,
}

/// The inspectors of all features.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inspectors(pub(crate) Arc<[&'static dyn Inspector]>);

impl Inspectors {
    /// Fails if there are definitions and no inspectors, because a plan would then miss their hazards.
    pub(crate) fn of(&self, stored: &Definitions) -> Result<&[&'static dyn Inspector], Error> {
        if self.0.is_empty() && !stored.counts().is_empty() {
            let reason =
                "this client cannot read the stored definitions; call `Admin::with_owners`";
            return Err(Error::Invalid(reason.to_owned()));
        }
        Ok(&self.0)
    }

    pub(crate) fn buses(&self, stored: &Definitions) -> Result<BTreeMap<String, String>, Error> {
        let mut buses = BTreeMap::new();
        for inspector in self.of(stored)? {
            buses.append(&mut inspector.buses(stored)?);
        }
        Ok(buses)
    }

    /// The names of the buses that have this topic.
    pub(crate) fn buses_of(
        &self,
        stored: &Definitions,
        topic: &str,
    ) -> Result<BTreeSet<String>, Error> {
        let mut buses = self.buses(stored)?;
        buses.retain(|_, of_bus| of_bus == topic);
        Ok(buses.into_keys().collect())
    }

    pub(crate) fn archives(&self, stored: &Definitions) -> Result<Vec<Archive>, Error> {
        let mut archives = Vec::new();
        for inspector in self.of(stored)? {
            archives.append(&mut inspector.archives(stored)?);
        }
        Ok(archives)
    }
}
