//! The settings of groups.

use integration_tests::cluster::wait_until;
use integration_tests::shell;
use kafka_protocol::error::ResponseError as E;
use kafka_protocol::messages::*;
use serde_json::json;

use super::{CONSUMER_GROUP, GROUP, SHARE_GROUP, acquire, fill, join, leave, shown};
use crate::client::{Client, retry, text};
use crate::decoding::call;
use crate::readers::Protocol;
use crate::setup::Site;
use crate::share_member::MEMBER;

const LIMIT: &str = "share.delivery.count.limit";

fn groups_with_settings(client: &mut Client) -> Vec<String> {
    let request = ListConfigResourcesRequest::default().with_resource_types(vec![GROUP]);
    let resources = client.call(1, &request).config_resources;
    resources.iter().map(|resource| resource.resource_name.to_string()).collect()
}

#[test]
fn a_tool_reads_back_what_it_has_written_through_any_proxy_and_from_any_broker_group() {
    let mut site = Site::cluster(2, 2);
    let mut writer = site.client();
    let mut reader = Client::connect(site.proxies[1].1);
    assert_eq!(retry(|| reader.setting(GROUP, SHARE_GROUP, LIMIT)), "5");
    assert!(!site.shell.ok("group list", "").contains("workers"));

    // Several of these values are the defaults.
    let all = [
        ("consumer.heartbeat.interval.ms", "5000"),
        ("consumer.session.timeout.ms", "50000"),
        ("share.auto.offset.reset", "by_duration:PT1H"),
        (LIMIT, "5"),
        ("share.heartbeat.interval.ms", "6000"),
        ("share.isolation.level", "read_uncommitted"),
        ("share.record.lock.duration.ms", "15000"),
        ("share.renew.acknowledge.enable", "false"),
        ("share.session.timeout.ms", "45000"),
    ];
    let written = all.map(|(key, value)| format!("{key}={value}"));
    retry(|| writer.edit_group(SHARE_GROUP, &all.map(|(key, value)| (key, Some(value)))));
    assert_eq!(retry(|| reader.given_settings(SHARE_GROUP)), written);
    assert_eq!(groups_with_settings(&mut reader), [SHARE_GROUP]);

    let group = &site.shell.json(&format!("group show {SHARE_GROUP}"))[0];
    assert_eq!(group["retries"], 4);
    assert_eq!(group["kafkaSettings"], json!(std::collections::BTreeMap::from(all)));

    site.brokers[0].kill();
    assert_eq!(retry(|| reader.given_settings(SHARE_GROUP)), written);
    let refusal = writer.edit_group(SHARE_GROUP, &[(LIMIT, Some("2"))]).unwrap_err();
    assert!(refusal.is_retriable(), "{refusal:?}");
    site.brokers[0] = site.start_broker(0);

    retry(|| writer.edit_group(SHARE_GROUP, &[(all[0].0, None), ("no.such.setting", None)]));
    assert_eq!(retry(|| reader.given_settings(SHARE_GROUP)), written[1..]);

    // AlterConfigs resets the settings that it does not name.
    let limit = alter_configs_request::AlterableConfig::default().with_name(text(LIMIT));
    let resource = alter_configs_request::AlterConfigsResource::default()
        .with_resource_type(GROUP)
        .with_resource_name(text(SHARE_GROUP))
        .with_configs(vec![limit.with_value(Some(text("3")))]);
    let request = AlterConfigsRequest::default().with_resources(vec![resource]);
    for (dry_run, expected) in [(true, &written[1..]), (false, &[format!("{LIMIT}=3")][..])] {
        let response = writer.call(2, &request.clone().with_validate_only(dry_run));
        assert_eq!(response.responses[0].error_code, 0);
        assert_eq!(retry(|| reader.given_settings(SHARE_GROUP)), expected);
    }

    site.shell.ok(&format!("group update {SHARE_GROUP} --retries 7"), "");
    assert_eq!(retry(|| reader.setting(GROUP, SHARE_GROUP, LIMIT)), "8");
    retry(|| writer.edit_group(SHARE_GROUP, &[(LIMIT, None)]));
    assert_eq!(retry(|| reader.setting(GROUP, SHARE_GROUP, LIMIT)), "5");
    assert!(groups_with_settings(&mut reader).is_empty());
}

#[test]
fn a_setting_that_would_not_be_honoured_is_refused_with_the_others_of_its_request() {
    let site = Site::standalone(&[]);
    let mut client = fill(&site);
    for (key, value) in [
        ("share.auto.offset.reset", "none"),
        ("share.auto.offset.reset", "by_duration:-PT1H"),
        ("share.record.lock.duration.ms", "999"),
        (LIMIT, "0"),
        (LIMIT, "many"),
        ("share.isolation.level", "serializable"),
        ("share.heartbeat.interval.ms", "45000"),
        ("share.partition.max.record.locks", "2000"),
        ("errors.deadletterqueue.topic.name", "dead"),
        ("streams.num.standby.replicas", "1"),
        ("priority.factor", "1"),
    ] {
        let edits = [("consumer.session.timeout.ms", Some("50000")), (key, Some(value))];
        assert_eq!(client.edit_group(SHARE_GROUP, &edits), Err(E::InvalidConfig), "{key}={value}");
    }

    let update = format!("group update {SHARE_GROUP} --attribute share.auto.offset.reset=first");
    site.shell.fails(&update, "", &["earliest"]);
    let update =
        format!("group update {SHARE_GROUP} --attribute share.heartbeat.interval.ms=50000");
    site.shell.fails(&update, "", &["less than the session timeout of 45000 ms"]);
    assert_eq!(client.given_settings(SHARE_GROUP).unwrap(), ["share.auto.offset.reset=earliest"]);
}

#[test]
fn a_share_group_is_deleted_only_after_its_members_have_left() {
    let site = Site::standalone(&[]);
    let mut client = fill(&site);
    let worker = join(&site, Protocol::Share);
    site.wait_for_text(&format!("group members {SHARE_GROUP}"), MEMBER);

    let delete = format!("group delete {SHARE_GROUP} --yes");
    site.shell.fails(&delete, "", &["has members; stop them first"]);
    assert_eq!(groups_with_settings(&mut client), [SHARE_GROUP]);

    // The brokers learn a moment later that the member has left.
    leave(worker);
    let request = DeleteGroupsRequest::default().with_groups_names(vec![text(SHARE_GROUP)]);
    assert_eq!(client.call(2, &request).results[0].error_code, 0);
    assert_eq!(groups_with_settings(&mut client), [""; 0]);
}

#[test]
fn the_lock_duration_and_the_delivery_limit_of_a_group_apply() {
    let site = Site::standalone(&[]);
    let edits = [("share.record.lock.duration.ms", Some("1000")), (LIMIT, Some("2"))];
    fill(&site).edit_group(SHARE_GROUP, &edits).unwrap();

    let mut reader = join(&site, Protocol::Share);
    assert_eq!(shown(&acquire(&mut reader, 5)), "0#1 1#1 2#1 3#1 4#1");
    assert_eq!(shown(&acquire(&mut reader, 5)), "0#2 1#2 2#2 3#2 4#2");
    wait_until("the dead letters", || {
        assert_eq!(shown(&reader.acquire().unwrap()), "");
        call(&site, &format!("groups/{SHARE_GROUP}"), None)["deadLetters"] == 5
    });
}

#[test]
fn members_get_the_heartbeat_interval_and_the_session_timeout_of_their_group() {
    let site = Site::standalone(&[]);
    let mut client = fill(&site);
    let kinds =
        [(Protocol::Share, SHARE_GROUP, "share"), (Protocol::Consumer, CONSUMER_GROUP, "consumer")];

    let started = remoting::clock::instant();
    let mut readers = kinds.map(|(protocol, group, prefix)| {
        let [interval, session] =
            ["heartbeat.interval.ms", "session.timeout.ms"].map(|key| format!("{prefix}.{key}"));
        let edits = [(&*interval, Some("700")), (&*session, Some("6000"))];
        client.edit_group(group, &edits).unwrap();
        join(&site, protocol)
    });
    assert_eq!(readers.each_ref().map(|reader| reader.interval_ms), [700, 700]);

    // The brokers learn of a member a moment after it has joined.
    let commands = kinds.map(|(_, group, _)| format!("group members {group}"));
    for command in &commands {
        wait_until("the member", || {
            !shell::printed(&site.shell.run(command, "")).contains("no member")
        });
    }
    for command in &commands {
        site.wait_for_text(command, "no member");
    }
    // The default timeout is 45 seconds.
    assert!((6..45).contains(&started.elapsed().as_secs()));
    for reader in &mut readers {
        assert_eq!(super::coded(reader.heartbeat()), Err(E::UnknownMemberId));
    }
}
