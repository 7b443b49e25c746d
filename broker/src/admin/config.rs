//! The broker's settings, read and changed while it runs.

use std::collections::BTreeMap;

use broker_core::access::permit::{sight, takes_super};
use broker_core::answer::{Context, Outcome, done};
use broker_core::broker::Broker;
use broker_state::config::{Config, ConfigError};
use broker_state::error::{failed, invalid};
use protocol::frame::Command;
use protocol::header::stats::{CONFIRMING_REPLICAS, GetBrokerConfigReply, REPLICAS, WITH_REPLICAS};
use protocol::java_properties;
use protocol::json::{self, Dialect};
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use tracing::info;

use crate::migration::settings;
use crate::restore;

/// Code 26. Settings in the body are validated as code 25 would, but not changed. RocketMQ ignores the body.
pub fn get(context: &Context<'_>) -> Outcome {
    let config = context.broker.config.load();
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
    let mut reply = Command::reply(&GetBrokerConfigReply { version }).with_body(text);
    if context.request.fields.get(WITH_REPLICAS).is_some()
        && let Some(leader) = context.broker.leader.get()
    {
        reply.fields = (reply.fields)
            .with(REPLICAS, leader.replicas().to_string())
            .with(CONFIRMING_REPLICAS, leader.confirming_replicas().to_string());
    }
    Ok(remoting::tls::expiry::report(reply))
}

/// Code 25: all changes, or none. They hold over the configuration file also after a restart.
pub fn update(context: &Context<'_>) -> Outcome {
    let text = std::str::from_utf8(&context.request.body)
        .map_err(|error| invalid(format_args!("the settings are not valid UTF-8: {error}")))?;
    let mut changes = java_properties::read(text);
    let resumes_expiry = restore::take_setting(&mut changes)?;
    if !changes.is_empty() {
        change(context, changes)?;
    }
    if resumes_expiry {
        restore::resume_expiry(context.broker)?;
    }
    Ok(done())
}

fn change(context: &Context<'_>, changes: BTreeMap<String, String>) -> Result<(), Refusal> {
    if changes.keys().any(|key| key == auth::MODE) {
        // Who may change settings may not open the broker to everybody with it.
        takes_super(context, "auth.mode can only be changed by a super user")?;
    }
    let broker = context.broker;
    settings::check(broker.store.level(), &changes)?;
    let _configuring = broker.configuring.lock();
    let before = broker.config.load_full();
    let config = before.updated(changes).map_err(refusal)?;
    config
        .keep_changes()
        .map_err(|error| failed(format!("cannot save the settings for the next start: {error}")))?;
    info!(changed = ?config.changed, "settings changed");
    put_in_force(broker, &before, config);
    Ok(())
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
    let (config, later) = before.reloaded(changes)?;
    put_in_force(broker, &before, config);
    Ok(later)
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
