//! `mqadmin` commands for consumer groups and their configuration.

use admin::cluster::address_of;
use admin::query::cluster_of;
use admin::update::{delete_route, put_group};
use protocol::body::{
    GroupRetryPolicy, MessageRequestMode, SetMessageRequestModeRequestBody,
    SubscriptionGroupConfig, SubscriptionGroupList,
};
use protocol::header::group::DeleteSubscriptionGroup;
use protocol::header::topic::DeleteTopic;
use protocol::json::{self, Dialect};
use protocol::name;
use protocol::request::RequestCode;

use super::call::Call;
use super::java;
use super::topics::attributes;
use crate::failure::Failure;
use crate::terminal::report;

pub(super) async fn update(call: &mut Call<'_>) -> Result<(), Failure> {
    let config = config(call)?;
    let Some(addresses) = call.aimed().await? else { return call.usage() };
    for address in addresses {
        put_group(&call.cluster, &address, &config).await?;
        writeln!(call.out, "create subscription group to {address} success.")?;
    }
    writeln!(call.out, "{}", text(&config))?;
    Ok(())
}

/// The group configuration from the options. Missing options get the defaults of `mqadmin`, which differ from a broker's.
fn config(call: &Call<'_>) -> Result<SubscriptionGroupConfig, Failure> {
    let mut config = SubscriptionGroupConfig {
        group_name: call.need("g"),
        consume_broadcast_enable: call.truth("d").unwrap_or(false),
        consume_from_min_enable: call.truth("m").unwrap_or(false),
        consume_enable: call.truth("s").unwrap_or(true),
        consume_message_orderly: call.truth("o").unwrap_or(false),
        notify_consumer_ids_changed_enable: call.truth("a").unwrap_or(true),
        retry_queue_nums: call.number("q")?.unwrap_or(1),
        retry_max_times: call.number("r")?.unwrap_or(16),
        broker_id: call.number("i")?.unwrap_or(0),
        which_broker_when_consume_slowly: call.number("w")?.unwrap_or(1),
        attributes: attributes(&call.get("attributes").unwrap_or_default())?,
        ..SubscriptionGroupConfig::default()
    };
    if let Some(policy) = call.get("p") {
        let policy: GroupRetryPolicy = json::read(policy.as_bytes())
            .map_err(|error| Failure::Wrong(format!("groupRetryPolicy: {error}")))?;
        config.group_retry_policy = policy;
    }
    Ok(config)
}

fn policy(policy: &GroupRetryPolicy) -> String {
    let kind = if policy.r#type == protocol::body::GroupRetryPolicyType::Customized {
        "CUSTOMIZED"
    } else {
        "EXPONENTIAL"
    };
    let exponential = policy.exponential_retry_policy.as_ref().map(|it| {
        format!(
            "ExponentialRetryPolicy{{initial={}, max={}, multiplier={}}}",
            it.initial, it.max, it.multiplier
        )
    });
    let customized = policy.customized_retry_policy.as_ref();
    let customized =
        customized.map(|it| format!("CustomizedRetryPolicy{{next={}}}", java::list(&it.next)));
    format!(
        "GroupRetryPolicy{{type={kind}, exponentialRetryPolicy={}, customizedRetryPolicy={}}}",
        java::or_null(exponential),
        java::or_null(customized)
    )
}

/// The fields of a group's configuration, in the order of RocketMQ's Java class.
fn fields(config: &SubscriptionGroupConfig) -> [(&'static str, String); 15] {
    let subscriptions = config.subscription_data_set.as_ref();
    let subscriptions = subscriptions
        .map(|set| java::list(set.iter().map(|it| format!("{}:{}", it.topic, it.expression))));
    [
        ("groupName", config.group_name.clone()),
        ("consumeEnable", config.consume_enable.to_string()),
        ("consumeFromMinEnable", config.consume_from_min_enable.to_string()),
        ("consumeBroadcastEnable", config.consume_broadcast_enable.to_string()),
        ("consumeMessageOrderly", config.consume_message_orderly.to_string()),
        ("retryQueueNums", config.retry_queue_nums.to_string()),
        ("retryMaxTimes", config.retry_max_times.to_string()),
        ("groupRetryPolicy", policy(&config.group_retry_policy)),
        ("brokerId", config.broker_id.to_string()),
        ("whichBrokerWhenConsumeSlowly", config.which_broker_when_consume_slowly.to_string()),
        ("notifyConsumerIdsChangedEnable", config.notify_consumer_ids_changed_enable.to_string()),
        ("groupSysFlag", config.group_sys_flag.to_string()),
        ("consumeTimeoutMinute", config.consume_timeout_minute.to_string()),
        ("subscriptionDataSet", java::or_null(subscriptions)),
        ("attributes", java::text_map(&config.attributes)),
    ]
}

fn text(config: &SubscriptionGroupConfig) -> String {
    let fields: Vec<_> =
        fields(config).iter().map(|(name, value)| format!("{name}={value}")).collect();
    format!("SubscriptionGroupConfig{{{}}}", fields.join(", "))
}

pub(super) async fn update_list(call: &mut Call<'_>) -> Result<(), Failure> {
    let list = call.entries_of_file()?;
    if list.is_empty() {
        return Ok(());
    }
    let body = json::write(&SubscriptionGroupList { group_config_list: list }, Dialect::Fastjson);
    let what = if call.has("b") { "group" } else { "subscription group" };
    let Some(addresses) = call.aimed().await? else { return call.usage() };
    for address in addresses {
        call.cluster
            .plain(&address, RequestCode::UpdateSubscriptionGroupList, body.clone())
            .await?;
        writeln!(
            call.out,
            "submit batch of {what} config to {address} success, please check the result later."
        )?;
    }
    Ok(())
}

pub(super) async fn delete(call: &mut Call<'_>) -> Result<(), Failure> {
    let group = call.need("g");
    let request = DeleteSubscriptionGroup {
        group_name: group.clone(),
        clean_offset: call.truth("r").unwrap_or(false),
    };
    let Some(addresses) = call.aimed().await? else { return call.usage() };
    let cluster = call.get("c").filter(|_| !call.has("b"));
    let whole = cluster.as_ref().map(|name| format!(" in cluster [{name}]")).unwrap_or_default();
    for address in addresses {
        call.cluster.ask(&address, &request).await?;
        writeln!(
            call.out,
            "delete subscription group [{group}] from broker [{address}]{whole} success."
        )?;
    }
    if let Some(cluster) = cluster {
        for topic in [name::retry_topic(&group), name::dead_letter_topic(&group)] {
            for address in call.members(&cluster).await? {
                call.cluster.ask(&address, &DeleteTopic { topic: topic.clone() }).await?;
            }
            report(delete_route(&call.cluster, &topic, None).await)?;
        }
    }
    Ok(())
}

pub(super) async fn set_mode(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let group = call.need("g");
    let name = call.need("m");
    let mode = match name.as_str() {
        "PULL" => MessageRequestMode::Pull,
        "POP" => MessageRequestMode::Pop,
        _ => return Err(Failure::Wrong(format!("the mode must be PULL or POP, not `{name}`"))),
    };
    let share: i32 = call.number("q")?.unwrap_or(0);
    let body = SetMessageRequestModeRequestBody {
        consumer_group: group.clone(),
        mode,
        pop_share_queue_num: share,
        topic: topic.clone(),
    };
    let body = json::write(&body, Dialect::Fastjson);
    if !call.has("b") && !call.has("c") {
        return call.usage();
    }
    let said = |address: &str| format!("set consume mode to {address} success.");
    call.send_to_masters(RequestCode::SetMessageRequestMode, &body, said).await?;
    write!(
        call.out,
        "topic[{topic}] group[{group}] consume mode[{name}] popShareQueueNum[{share}]"
    )?;
    Ok(())
}

pub(super) async fn show(call: &mut Call<'_>) -> Result<(), Failure> {
    let group = call.need("g");
    let info = call.cluster.info().await?;
    let mut found = Vec::new();
    for (broker, data) in &info.broker_addr_table {
        let Some(address) = address_of(data) else { continue };
        found.push((broker, call.cluster.group_config(address, &group).await?));
    }
    for (broker, config) in found {
        let cluster = java::or_null(cluster_of(&info, broker));
        let rule = "=".repeat(29);
        writeln!(call.out, "{rule}{cluster}:{broker}{rule}")?;
        for (name, value) in fields(&config) {
            // Here `mqadmin` prints an empty value instead of `null`.
            let value = if value == "null" { "" } else { &value };
            writeln!(call.out, "{name:<40}=  {value}")?;
        }
    }
    Ok(())
}
