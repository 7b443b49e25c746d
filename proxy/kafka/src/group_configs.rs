//! Kafka's settings of a group, as tools read and change them. They are the group's attributes,
//! except for the delivery limit, which is its number of retries plus one.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use admin::update::{additions, put_group};
use auth::{Action, Operation};
use coordinator::Timing;
use kafka_core::error::Refusal;
use protocol::attributes::{self, KAFKA_NAME};
use protocol::body::SubscriptionGroupConfig;
use protocol::kafka::group_settings::{
    CONSUMER_HEARTBEAT_MS, CONSUMER_SESSION_MS, SHARE_HEARTBEAT_MS, SHARE_ISOLATION,
    SHARE_LIMIT_GIVEN, SHARE_LOCK_MS, SHARE_RENEWAL, SHARE_SESSION_MS, SHARE_START,
};

use crate::context::Context;
use crate::groups::client::permit;
use crate::server::Server;
use crate::settings::invalid;
use crate::share::settings::{Copies, MasterCopy, new_group};
use crate::share_settings::{DELIVERIES, LOCK_MS, Settings};
use crate::topics::loader::require_masters;

const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
/// Limit (Kafka): The value of a group's `share.delivery.count.limit`.
const DELIVERIES_MAX: i32 = 10_000;

const DESCRIBE: &[Action] =
    &[Action::Sub, Action::Get, Action::View, Action::Kafka(Operation::DescribeConfigs)];

/// The types of values in DescribeConfigs.
const BOOLEAN: i8 = 1;
const STRING: i8 = 2;
const INT: i8 = 3;

/// All settings of a group, with their types and defaults.
const KEYS: &[(&str, i8, &dyn Display)] = &[
    (CONSUMER_HEARTBEAT_MS, INT, &Timing::DEFAULT.interval_ms),
    (CONSUMER_SESSION_MS, INT, &Timing::DEFAULT.session_ms),
    (SHARE_START, STRING, &"latest"),
    (DELIVERY_LIMIT, INT, &DELIVERIES),
    (SHARE_HEARTBEAT_MS, INT, &Timing::DEFAULT.interval_ms),
    // The records of a transaction enter their partitions only when it commits.
    (SHARE_ISOLATION, STRING, &"read_committed"),
    (SHARE_LOCK_MS, INT, &LOCK_MS),
    (SHARE_RENEWAL, BOOLEAN, &"true"),
    (SHARE_SESSION_MS, INT, &Timing::DEFAULT.session_ms),
];

/// The new values by key. `None` selects the default.
pub(crate) type Wanted<'a> = BTreeMap<&'a str, Option<&'a str>>;

pub(crate) struct Setting {
    pub(crate) key: &'static str,
    pub(crate) type_code: i8,
    pub(crate) value: String,
    /// The group sets the value itself.
    pub(crate) is_given: bool,
}

/// The change that resets every setting.
pub(crate) fn all_defaults<'a>() -> Wanted<'a> {
    KEYS.iter().map(|(key, ..)| (*key, None)).collect()
}

/// A group that does not exist has the defaults, as in Kafka.
pub(crate) async fn describe(context: &Context, name: &str) -> Result<Vec<Setting>, Refusal> {
    let stored = permit(context, name, DESCRIBE).await?;
    let copies = Copies::read(&context.server, &stored).await?;
    Ok(settings(copies.config()))
}

/// The Kafka names of the groups that have settings, as far as the caller may read them.
pub(crate) async fn list(context: &Context) -> Result<BTreeSet<String>, Refusal> {
    let server = &context.server;
    let cluster = server.admin.cluster();
    let mut names = BTreeSet::new();
    for master in cluster.masters().await? {
        let table = server.outages.ask(&master.name, cluster.group_configs(&master.address)).await;
        // Every master has the settings, so one that is down can be left out.
        if table.is_err() && server.outages.check(&master.name).is_err() {
            continue;
        }
        for (stored, config) in table?.subscription_group_table {
            if settings(Some(&config)).iter().any(|setting| setting.is_given) {
                names.insert(config.attributes.get(KAFKA_NAME).cloned().unwrap_or(stored));
            }
        }
    }

    let mut permitted = BTreeSet::new();
    for name in names {
        if permit(context, &name, DESCRIBE).await.is_ok() {
            permitted.insert(name);
        }
    }
    Ok(permitted)
}

fn settings(config: Option<&SubscriptionGroupConfig>) -> Vec<Setting> {
    let attribute = |key: &str| config.and_then(|config| config.attributes.get(key));
    let setting = |&(key, type_code, default): &(&'static str, i8, &dyn Display)| {
        if key == DELIVERY_LIMIT {
            let value = Settings::new(config).deliveries_max.to_string();
            let is_given = attribute(SHARE_LIMIT_GIVEN).is_some();
            return Setting { key, type_code, value, is_given };
        }

        let given = attribute(key);
        let value = given.cloned().unwrap_or_else(|| default.to_string());
        Setting { key, type_code, value, is_given: given.is_some() }
    };
    KEYS.iter().map(setting).collect()
}

/// Changes the group on every master. The first setting creates the group.
pub(crate) async fn change(
    context: &Context,
    name: &str,
    wanted: &Wanted<'_>,
    dry_run: bool,
) -> Result<(), Refusal> {
    let server = &context.server;
    let stored = permit(context, name, &[Action::Update]).await?;
    let copies = Copies::read(server, &stored).await?;

    let Some(mut config) = copies.config().cloned().or_else(|| created_by(wanted, name)) else {
        return Ok(());
    };
    for (key, value) in wanted {
        edit(&mut config, key, *value)?;
    }
    Timing::check(&config.attributes).map_err(invalid)?;

    // A master that missed the change would apply other settings to its partitions.
    let groups = server.topics.loader.groups().await?;
    require_masters(&groups)?;
    if copies.0.len() < groups.len() {
        return Err(Refusal::unavailable("a master does not respond; try again"));
    }
    if dry_run {
        return Ok(());
    }

    let stored_everywhere = store(server, &copies, &config).await;
    server.group_settings.0.doubt(&stored);
    stored_everywhere
}

/// The group that these settings create, if they set any value.
fn created_by(wanted: &Wanted<'_>, name: &str) -> Option<SubscriptionGroupConfig> {
    let given = || wanted.iter().filter(|(_, value)| value.is_some());
    let mut config = new_group(name);
    if given().any(|(key, _)| key.starts_with("share.")) {
        config.retry_max_times = DELIVERIES - 1;
    }
    given().next().map(|_| config)
}

fn edit(
    config: &mut SubscriptionGroupConfig,
    key: &str,
    value: Option<&str>,
) -> Result<(), Refusal> {
    let is_known = KEYS.iter().any(|(known, ..)| *known == key);
    match value {
        None if key == DELIVERY_LIMIT => {
            // Retries that were set with RocketMQ's tools stay.
            let was_given = config.attributes.remove(SHARE_LIMIT_GIVEN).is_some();
            if was_given {
                config.retry_max_times = DELIVERIES - 1;
            }
        }
        None if is_known => drop(config.attributes.remove(key)),
        None => {}
        Some(value) if key == DELIVERY_LIMIT => {
            let limit = value.parse().ok().filter(|limit| (1..=DELIVERIES_MAX).contains(limit));
            let wrong = || invalid(format!("`{key}` must be from 1 to {DELIVERIES_MAX}"));
            let limit: i32 = limit.ok_or_else(wrong)?;
            config.retry_max_times = limit - 1;
            config.attributes.insert(SHARE_LIMIT_GIVEN.to_owned(), "true".to_owned());
        }
        Some(value) if is_known => {
            let change = BTreeMap::from([(format!("+{key}"), value.to_owned())]);
            let altered = attributes::alter(&attributes::GROUP, Some(&config.attributes), &change);
            config.attributes = altered.map_err(invalid)?;
        }
        Some(_) => return Err(unsupported(key)),
    }
    Ok(())
}

fn unsupported(key: &str) -> Refusal {
    let reason = if key.starts_with("errors.deadletterqueue.") {
        "every share group has dead letters, which `ferromq dead` shows and redrives".to_owned()
    } else {
        let keys = Vec::from_iter(KEYS.iter().map(|(key, ..)| *key));
        format!("a group has the settings {}", keys.join(", "))
    };
    invalid(format!("`{key:.100}` is not supported: {reason}"))
}

async fn store(
    server: &Server,
    copies: &Copies,
    new: &SubscriptionGroupConfig,
) -> Result<(), Refusal> {
    for MasterCopy { master, config: old } in &copies.0 {
        let old_keys = old.iter().flat_map(|old| old.attributes.keys());
        let removed = old_keys.filter(|key| !new.attributes.contains_key(*key));
        let mut attributes = additions(&new.attributes);
        attributes.extend(removed.map(|key| (format!("-{key}"), String::new())));

        let request = SubscriptionGroupConfig { attributes, ..new.clone() };
        let storing = put_group(server.admin.cluster(), &master.address, &request);
        let stored = server.outages.ask(&master.name, storing).await;
        if stored.as_ref().is_err_and(|refusal| refusal.message.contains("unsupported key")) {
            let broker = &master.name;
            return Err(invalid(format!(
                "{broker} runs RocketMQ, which cannot store this setting"
            )));
        }
        stored?;
    }
    Ok(())
}
