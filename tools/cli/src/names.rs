//! The names of topics and groups in commands: stored names go to the cluster, and Kafka names to the user.
//!
//! A command records the Kafka names that the user has typed, and those that it has looked up. Notices, questions and
//! errors then show these names, also where a broker has written the sentence.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use admin::cluster::Cluster;
use admin::import::{ImportOptions, ImportPlan};
use admin::names::{KafkaNames, candidates};
use admin::setup::{Kind, Setup};
use admin::{Admin, Error, ErrorKind};
use protocol::naming::{InvalidName, Name};

use crate::terminal::notice;

fn known() -> MutexGuard<'static, KafkaNames> {
    static KNOWN: Mutex<KafkaNames> =
        Mutex::new(KafkaNames { topics: BTreeMap::new(), groups: BTreeMap::new() });
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The value parser for a group. It returns the stored name.
pub fn group(written: &str) -> Result<String, InvalidName> {
    let name = Name::group(written)?;
    if name.is_translated() {
        known().groups.insert(name.stored().to_owned(), name.to_string());
    }
    Ok(name.into_stored())
}

/// The value parser for a topic in a command that cannot ask a nameserver. It returns the stored name.
pub fn topic(written: &str) -> Result<String, InvalidName> {
    let name = Name::topic(written)?;
    record_topic(name.stored(), &name);
    Ok(name.into_stored())
}

/// Replaces a topic's name by the stored name of the topic that a Kafka client would find.
pub async fn resolve(cluster: &Cluster, topic: &mut String) -> Result<(), Error> {
    // Brokers use these characters in the names of lite topics and of some retry topics.
    if topic.starts_with('%') && topic.contains(['$', '+']) {
        return Ok(());
    }

    let name = Name::topic(topic)?;
    *topic = cluster.resolve_topic(&name).await?;
    record_topic(topic, &name);
    Ok(())
}

fn record_topic(stored: &str, name: &Name) {
    if name.is_translated() {
        known().topics.insert(stored.to_owned(), name.to_string());
    }
}

/// [`Admin::plan_import`], with the Kafka names of the file and of the changes for the messages about the plan.
pub(crate) async fn plan_import(
    admin: &Admin,
    setup: Setup,
    options: ImportOptions,
    keeps: &(dyn Fn(Kind, &str) -> bool + Sync),
) -> Result<ImportPlan, Error> {
    // The plan reports the invalid names.
    for written in setup.topics.keys() {
        let _ = topic(written);
    }
    for written in setup.groups.keys() {
        let _ = group(written);
    }

    let plan = Box::pin(admin.plan_import(setup, options, keeps)).await?;
    look_up(admin.cluster(), plan.changes.iter().map(|change| &change.name)).await;
    Ok(plan)
}

/// The name of a topic as the user has typed it.
pub(crate) fn typed_topic(stored: &str) -> String {
    known().topic(stored).unwrap_or_else(|| stored.to_owned())
}

/// The name of a group as the user has typed it.
pub(crate) fn typed_group(stored: &str) -> String {
    known().group(stored).unwrap_or_else(|| stored.to_owned())
}

/// Stores the typed name of a topic that a broker has created automatically. A user who may only send cannot do that,
/// and the topic then gets its Kafka name from its first Kafka client.
pub(crate) async fn name_new_topic(cluster: &Cluster, address: &str, stored: &str) {
    if let Ok(name) = Name::topic(&typed_topic(stored)) {
        report_unnamed(&name, Box::pin(cluster.name_new_topic(address, &name)).await);
    }
}

/// The typed name of a group, if it is a Kafka name and the group does not exist yet.
pub(crate) async fn of_missing_group(admin: &Admin, stored: &str) -> Option<Name> {
    let name = Name::group(&typed_group(stored)).ok().filter(Name::is_translated)?;
    let error = Box::pin(admin.group(stored)).await.err()?;
    (error.kind() == ErrorKind::NotFound).then_some(name)
}

/// Like [`name_new_topic`], for a group on all masters that have it.
pub(crate) async fn name_new_group(cluster: &Cluster, name: &Name) {
    let naming = async {
        for master in cluster.masters().await? {
            cluster.name_new_group(&master.address, name).await?;
        }
        Ok(())
    };
    report_unnamed(name, Box::pin(naming).await);
}

/// A failure does not stop the command, whose messages are already stored or can be read under either name.
fn report_unnamed(name: &Name, result: Result<(), Error>) {
    if let Err(error) = result
        && error.kind() != ErrorKind::PermissionDenied
    {
        notice(&format!("cannot store the name {name}, so lists show its stored form: {error}"));
    }
}

/// The words of these texts that may stand for a Kafka name that is not known yet.
pub(crate) fn unknown(texts: impl IntoIterator<Item = impl AsRef<str>>) -> BTreeSet<String> {
    let mut words = BTreeSet::new();
    for text in texts {
        words.extend(candidates(text.as_ref()).map(str::to_owned));
    }

    let known = known();
    words.retain(|word| known.topic(word).or_else(|| known.group(word)).is_none());
    words
}

/// Looks up the Kafka names of the topics and groups that these texts mention. Ordinary names need no request.
pub async fn look_up(cluster: &Cluster, texts: impl IntoIterator<Item = impl AsRef<str>>) {
    let found = Box::pin(cluster.kafka_names_of(&unknown(texts))).await;
    record(found);
}

/// Replaces the stored names in texts for people by Kafka names.
pub async fn show(cluster: &Cluster, texts: Vec<&mut String>) {
    look_up(cluster, &texts).await;
    for text in texts {
        *text = shown(text);
    }
}

/// Looks up all Kafka names, for a command whose messages can mention any topic or group.
pub(crate) async fn look_up_all(cluster: &Cluster) {
    let found = Box::pin(cluster.kafka_names()).await;
    record(found);
}

pub(crate) fn record(found: KafkaNames) {
    known().extend(found);
}

/// A text for people, with the Kafka names that are known.
pub fn shown(text: &str) -> String {
    known().in_text(text)
}
