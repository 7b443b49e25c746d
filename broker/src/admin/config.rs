//! The broker's settings, read and changed while it runs.

use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::Duration;

use broker_core::access::permit::{sight, takes_super};
use broker_core::answer::{Context, Outcome, committed, done, later, until_kept};
use broker_core::broker::Broker;
use broker_core::forward;
use broker_state::config::{Config, ConfigError};
use broker_state::error::{defect, failed, invalid};
use broker_state::events::Event;
use broker_state::settings::Changes;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::header::stats::{
    AS_KAFKA_NODE, CONFIRMING_REPLICAS, GetBrokerConfigReply, IN_GROUP_LOG, IN_SYNC_REPLICAS,
    IN_SYNC_SLAVES, KAFKA_ADDRESS, KAFKA_RACK, MASTER_EPOCH, MAY_BE_UNCLEAN, REPLICAS,
    WITH_REPLICAS,
};
use protocol::java_properties;
use protocol::json::{self, Dialect};
use protocol::level::Feature;
use protocol::reply::{Refusal, ReplyCode};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use remoting::outbox::Outbox;
use remoting::pool::successful;
use tracing::{info, warn};

use crate::migration::settings;
use crate::restore;

/// Tools wait five seconds for a reply.
const MASTER_TIMEOUT: Duration = Duration::from_secs(4);

/// Code 26. Settings in the body are validated as code 25 would, but not changed. RocketMQ ignores the body.
pub fn get(context: &Context<'_>) -> Outcome {
    let config = context.broker.config.load();
    if context.request.fields.get(AS_KAFKA_NODE).is_some() {
        let mut reply = Command::reply(&Empty {});
        if let Some(address) = config.kafka_address() {
            reply.fields = reply.fields.with(KAFKA_ADDRESS, address);
        }
        if let Some(rack) = &config.kafka.rack {
            reply.fields = reply.fields.with(KAFKA_RACK, rack);
        }
        return Ok(with_epoch(context, with_replicas(context, reply)));
    }
    if !context.request.body.is_empty() {
        let mut changes = java_properties::read(&String::from_utf8_lossy(&context.request.body));
        restore::take_setting(&mut changes)?;
        settings::check(context.broker.store.level(), &changes)?;
        config.updated(changes).map_err(refusal)?;
    }
    let version = json::write(&config.version, Dialect::Standard);
    let version = String::from_utf8(version).expect("JSON is text");
    // The store may have chosen another size, which a RocketMQ slave of this broker needs to know.
    let file_bytes = context.broker.store.file_bytes().to_string();
    let pairs = config.pairs().map(|(key, value)| match key {
        "mappedFileSizeCommitLog" => (key, file_bytes.as_str()),
        _ => (key, value),
    });
    let sight = sight(context);
    let text = java_properties::write(pairs.filter(|(key, _)| sight.setting(key)));
    let reply = Command::reply(&GetBrokerConfigReply { version }).with_body(text);
    Ok(remoting::tls::expiry::report(with_replicas(context, reply)))
}

/// Adds the replicas of a master, if the request asks for them.
fn with_replicas(context: &Context<'_>, mut reply: Command<'static>) -> Command<'static> {
    if context.request.fields.get(WITH_REPLICAS).is_some()
        && let Some(leader) = context.broker.leader.get()
    {
        let gap_max = context.broker.config.load().replicas.gap_max;
        let slaves = leader.ask(|set| Vec::from_iter(set.in_sync_followers(gap_max)));
        let slaves = Vec::from_iter(slaves.iter().map(i64::to_string));
        reply.fields = (reply.fields)
            .with(REPLICAS, leader.replicas().to_string())
            .with(CONFIRMING_REPLICAS, leader.confirming_replicas().to_string())
            .with(IN_SYNC_REPLICAS, (1 + slaves.len()).to_string())
            .with(IN_SYNC_SLAVES, slaves.join(","));
    }
    reply
}

/// Adds what the leader epochs of Kafka's topics follow.
fn with_epoch(context: &Context<'_>, mut reply: Command<'static>) -> Command<'static> {
    if context.broker.store.level().allows(Feature::LeaderEpochs)
        && let Some(leader) = context.broker.leader.get()
        && let Some(epoch) = leader.last_epoch()
    {
        reply.fields = reply.fields.with(MASTER_EPOCH, epoch.to_string());
        if leader.may_be_unclean.load(Ordering::Relaxed) {
            reply.fields = reply.fields.with(MAY_BE_UNCLEAN, "true");
        }
    }
    reply
}

/// Code 25: all changes, or none. They override the configuration file, also after a restart.
///
/// The changes that are for the whole group go into its log, whichever replica is asked.
pub fn update(context: &Context<'_>, out: &mut Outbox) {
    let changes = read_changes(context);
    let broker = context.broker.clone();
    let request = context.request.clone().into_owned();
    later(context, out, async move {
        let changes = changes?;
        let for_thread = broker.clone();
        let changed = spawn_blocking(move || change(&for_thread, changes)).await;
        let of_group = changed.map_err(|_| defect())??;
        if of_group.is_empty() {
            return Ok(done());
        }

        if broker.follows {
            pass_to_master(&broker, request).await?;
        } else if let Some(committed) = committed(&broker, broker.store.appended_position(), true) {
            // With fixed roles, a setting can be the remedy for a slave that does not confirm.
            let is_elected = broker.config.load().replicas.by_controller;
            until_kept(committed, is_elected).await?;
        }
        let mut reply = done();
        reply.fields = reply.fields.with(IN_GROUP_LOG, "true");
        Ok(reply)
    });
}

fn read_changes(context: &Context<'_>) -> Result<Changes, Refusal> {
    let text = std::str::from_utf8(&context.request.body)
        .map_err(|error| invalid(format_args!("the settings are not valid UTF-8: {error}")))?;
    let mut changes = java_properties::read(text);
    if changes.contains_key(auth::MODE) {
        // The permission to change settings must not suffice to turn off authentication.
        takes_super(context, "auth.mode can only be changed by a super user")?;
    }

    if forward::is_forwarded(context.request) {
        if context.broker.follows {
            return Err(forward::for_master(forward::BOTH_SLAVES));
        }
        let config = context.broker.config.load();
        changes.retain(|key, _| config.is_of_group(key));
    }
    Ok(changes)
}

/// Changes the settings of this process. Returns the changes for the group's log, which a master has recorded.
fn change(broker: &Broker, mut changes: Changes) -> Result<Changes, Refusal> {
    let resumes_expiry = restore::take_setting(&mut changes)?;
    let _configuring = broker.configuring.lock();
    let before = broker.config.load_full();
    if !changes.is_empty() {
        settings::check(broker.store.level(), &changes)?;
        let config = before.updated(changes.clone()).map_err(refusal)?;
        config.keep_changes().map_err(|error| {
            failed(format!("cannot save the settings for the next start: {error}"))
        })?;
        info!(changed = ?config.changed, "settings changed");
        put_in_force(broker, &before, config);
    }
    if resumes_expiry {
        restore::resume_expiry(broker)?;
    }

    let has_log = broker.store.level().allows(Feature::GroupSettings);
    changes.retain(|key, _| has_log && before.is_of_group(key));
    if !broker.follows && !broker.state.settings.contains(&changes) {
        broker.record(&[Event::Settings(changes.clone())]).map_err(only_here)?;
        broker.state.settings.mark_adopted(&changes);
    }
    Ok(changes)
}

async fn pass_to_master(broker: &Broker, request: Command<'static>) -> Result<(), Refusal> {
    // A tool that has asked the master first says so.
    if request.fields.get(IN_GROUP_LOG).is_some() {
        return Ok(());
    }
    let master = broker.master.borrow().as_ref().and_then(|master| master.clients.clone());
    let master = master.ok_or_else(|| only_here("its master is unknown"))?;

    let asking = forward::ask(&broker.pool, &master, request, false);
    let reply = tokio::time::timeout(MASTER_TIMEOUT, asking).await;
    let reply = reply.map_err(|_| only_here("its master is not responding"))?.map_err(only_here)?;
    reply.map(successful).transpose().map(drop).map_err(only_here)
}

fn only_here(reason: impl Display) -> Refusal {
    let remark =
        format!("only this broker has the change; repeat it for the whole group: {reason}");
    Refusal::new(ReplyCode::ServiceNotAvailable, remark)
}

/// Takes over the changes that have come with the group's log. It blocks.
pub(crate) fn adopt(broker: &Broker) {
    let _configuring = broker.configuring.lock();
    let pending = broker.state.settings.pending();
    if pending.is_empty() {
        return;
    }

    let before = broker.config.load_full();
    let mut config = Config::clone(&before);
    for (key, value) in &pending {
        match config.updated([(key.clone(), value.clone())]) {
            Ok(updated) => config = updated,
            Err(error) => warn!(%error, "cannot adopt a setting of this broker group"),
        }
    }
    if config.changed != before.changed {
        if let Err(error) = config.keep_changes() {
            warn!(%error, "cannot save the settings; the next start reads them from the log again");
        }
        info!(changed = ?config.changed, "settings changed by the group's log");
        put_in_force(broker, &before, config);
    }
    broker.state.settings.mark_adopted(&pending);
}

fn refusal(error: ConfigError) -> Refusal {
    match &error {
        ConfigError::Blacklisted(_) => {
            let remark = format!("Can not update config in black list. {error}");
            Refusal::new(ReplyCode::NoPermission, remark)
        }
        _ => invalid(error),
    }
}

/// Takes over what changed in the configuration file. Gives the keys whose change counts at the next start only.
pub fn reload(
    broker: &Broker,
    changes: impl IntoIterator<Item = (String, String)>,
) -> Result<Vec<String>, ConfigError> {
    let _configuring = broker.configuring.lock();
    let before = broker.config.load_full();
    let (config, at_next_start) = before.reloaded(changes)?;
    put_in_force(broker, &before, config);
    Ok(at_next_start)
}

fn put_in_force(broker: &Broker, before: &Config, mut config: Config) {
    let _deciding = broker.deciding.lock();
    let now_ms = clock::now_ms();
    config.version.next_version(0, now_ms);
    broker.store.set_retention(config.retention());
    if let Some(leader) = broker.leader.get() {
        leader.admits(config.follower_entry());
    }
    let permission_changed = config.permission != before.permission;
    broker.config.store(config.into());
    if permission_changed {
        broker.state.topics.permission_changed(now_ms);
        broker.state.topic_changes.send_replace(());
    }
}
