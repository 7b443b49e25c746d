//! Describes the stored buses, rules and archives for the plans of administrative changes.

use std::collections::{BTreeMap, BTreeSet};

use admin::Error;
use admin::archives::Archive;
use admin::inspector::{Inspector, TopicUser};
use admin::stored::{Definitions, Stored};
use definitions::keys::ARCHIVE;
use definitions::kind::{endpoint_uses, items};
use events::rule::{Bus, DEFAULT_BUS};
use serde_json::Value;

use crate::migration;

#[derive(Debug)]
pub(crate) struct Inspection;

impl Inspector for Inspection {
    /// The default bus needs no record.
    fn buses(&self, stored: &Definitions) -> Result<BTreeMap<String, String>, Error> {
        let mut topics = BTreeMap::from([(DEFAULT_BUS.to_owned(), DEFAULT_BUS.to_owned())]);
        for Stored::<Bus> { name, record, .. } in stored.of_kind("bus")? {
            topics.insert(name, record.topic().to_owned());
        }
        Ok(topics)
    }

    fn archives(&self, stored: &Definitions) -> Result<Vec<Archive>, Error> {
        let topics = self.buses(stored)?;
        let mut archives = Vec::new();
        for Stored { record, .. } in stored.parsed(ARCHIVE, migration::archive)? {
            archives.push(Archive {
                bus_topic: topics.get(&record.bus).unwrap_or(&record.bus).clone(),
                has_filter: record.has_filter(),
                name: record.name,
                copy_topic: record.copy_topic,
                retention_days: record.retention_days,
                from_ms: record.from_ms,
                created_ms: record.created_ms,
                moved: record.moved,
            });
        }
        Ok(archives)
    }

    fn topic_users(
        &self,
        stored: &Definitions,
        topic: &str,
        buses: &BTreeSet<String>,
    ) -> Result<Vec<TopicUser>, Error> {
        let kind = "rule";
        let mut users = Vec::new();
        for Stored::<Value> { record, .. } in stored.of_kind(kind)? {
            let bus = record["bus"].as_str().unwrap_or(DEFAULT_BUS);
            let targets = items(&record["targets"]);
            if buses.contains(bus)
                || targets.iter().any(|target| endpoint_uses(target, topic, buses))
            {
                let name = format!("{bus}/{}", record["name"].as_str().unwrap_or_default());
                let title = format!("the {kind} `{name}`");
                users.push(TopicUser { title, resource: Some((api::Kind::Rule, name)) });
            }
        }
        Ok(users)
    }
}
