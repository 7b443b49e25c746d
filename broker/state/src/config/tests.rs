//! Tests of valid and invalid configurations.

use super::*;

fn config(pairs: &[(&str, &str)]) -> Result<Config, ConfigError> {
    Config::new(pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())))
}

#[test]
fn stock_keys_are_taken_and_typed() {
    let config = config(&[
        ("brokerName", "b-1"),
        ("flushDiskType", "SYNC_FLUSH"),
        ("namesrvAddr", "127.0.0.1:9876;127.0.0.2:9876"),
        ("sendMessageThreadPoolNums", "32"),
        ("enableLmqStats", "true"),
    ])
    .unwrap();
    assert_eq!(config.flush, FlushMode::Sync);
    assert_eq!(config.nameservers, ["127.0.0.1:9876", "127.0.0.2:9876"]);
    assert_eq!(config.delay_levels_ms[..3], [1000, 5000, 10_000]);
    assert_eq!(
        config.without_effect(),
        (vec!["sendMessageThreadPoolNums"], vec!["enableLmqStats"])
    );
}

#[test]
fn only_a_time_that_the_operator_has_set_deletes_unread_messages() {
    const HOUR_MS: i64 = 3_600_000;
    let local = ("fileReservedTime", "72");
    let days = |config: &Config, hours: i64| {
        config.reader_idle_timeout(hours * HOUR_MS).map(|timeout| timeout.as_secs() / 86_400)
    };
    for (pairs, readable_hours, expected) in [
        (&[][..], 72, Some(14)),
        (&[local], 72, None),
        (&[local, ("readerIdleTimeoutMs", "604800000")], 72, Some(7)),
        (&[("readerIdleTimeoutMs", "0")], 72, None),
        (&[("fileReservedTime", "1")], 72, Some(14)),
        (&[("tieredStoreFileReservedTime", "720")], 720, None),
    ] {
        assert_eq!(days(&config(pairs).unwrap(), readable_hours), expected, "{pairs:?}");
    }

    let change = |hours: &str| [("fileReservedTime".to_owned(), hours.to_owned())];
    let default = config(&[]).unwrap();
    assert_eq!(default.retention().force_ratio, None);
    assert_eq!(days(&default.updated(change("72")).unwrap(), 72), None);
    let (written, _) = default.reloaded(change("48")).unwrap();
    assert_eq!(days(&written, 48), None);
    assert_eq!(days(&written.reloaded(change("72")).unwrap().0, 72), Some(14));
}

#[test]
fn an_unknown_key_is_refused_with_the_nearest_one() {
    let error = config(&[("flushDiscType", "x")]).unwrap_err();
    assert_eq!(error.to_string(), "unknown key `flushDiscType`, did you mean `flushDiskType`?");
    assert_eq!(config(&[("zzzz", "x")]).unwrap_err().to_string(), "unknown key `zzzz`");
}

#[test]
fn a_bad_value_is_named() {
    for (key, value) in
        [("listenPort", "x"), ("autoCreateTopicEnable", "yes"), ("messageDelayLevel", "1x")]
    {
        let error = config(&[(key, value)]).unwrap_err().to_string();
        assert!(error.contains(key) && error.contains(value), "{error}");
    }
}

#[test]
fn what_promises_safety_that_is_not_there_is_refused() {
    for (key, value, _) in PROMISES {
        let error = config(&[(key, value)]).unwrap_err().to_string();
        assert!(error.contains(key) && error.contains("not supported"), "{error}");
        let default = keys().find(|known| known.name == key).unwrap().default;
        assert!(config(&[(key, default)]).is_ok());
    }
    for (key, value) in [
        ("storePathCommitLog", "/d1/commitlog,/d2/commitlog"),
        ("readOnlyCommitLogStorePaths", "/d1/commitlog"),
    ] {
        let error = config(&[(key, value)]).unwrap_err().to_string();
        assert!(error.contains(key) && error.contains("one directory"), "{error}");
        assert!(config(&[(key, "")]).is_ok());
    }
}

#[test]
fn a_slave_has_a_number_and_replicas_a_port_beside_the_brokers() {
    let error = config(&[("brokerRole", "SLAVE")]).unwrap_err().to_string();
    assert!(error.contains("brokerId"), "{error}");
    let slave = config(&[("brokerRole", "SLAVE"), ("brokerId", "2")]).unwrap();
    assert_eq!((slave.id, slave.replicas.role), (2, BrokerRole::Slave));
    assert_eq!(config(&[("brokerId", "2")]).unwrap().id, 0, "a master is 0");
    for (pairs, port) in [
        (&[][..], 10912),
        (&[("listenPort", "20100")], 20101),
        (&[("listenPort", "20100"), ("haListenPort", "7")], 7),
        (&[("listenPort", "0")], 0),
    ] {
        assert_eq!(config(pairs).unwrap().ha_port, port, "{pairs:?}");
    }
}

#[test]
fn one_switch_asks_who_sends_and_whether_they_may() {
    let asked = |pairs| config(pairs).map(|it| (it.authenticates, it.authorizes));
    assert_eq!(asked(&[]), Ok((false, false)));
    assert_eq!(asked(&[("auth.enabled", "true")]), Ok((true, true)));
    assert_eq!(asked(&[("authenticationEnabled", "true")]), Ok((true, false)));
    let error = asked(&[("authorizationEnabled", "true")]).unwrap_err().to_string();
    assert!(error.contains("authenticationEnabled"), "{error}");
    let error = asked(&[("auth.mode", "permissive")]).unwrap_err().to_string();
    assert!(error.contains("auth.enabled"), "{error}");
    let first = config(&[("auth.enabled", "true"), ("auth.mode", "permissive")]).unwrap();
    let then = first.updated([("auth.mode".to_owned(), "enforcing".to_owned())]).unwrap();
    assert_eq!((first.mode, then.mode), (Mode::Permissive, Mode::Enforcing));
}

#[test]
fn who_advertises_an_address_listens_to_others() {
    let bind = |pairs| config(pairs).unwrap().bind_ip.to_string();
    assert_eq!(bind(&[]), "127.0.0.1");
    assert_eq!(bind(&[("brokerIP1", "10.0.0.7")]), "0.0.0.0");
    assert_eq!(bind(&[("brokerIP1", "10.0.0.7"), ("bindAddress", "10.0.0.7")]), "10.0.0.7");
    assert_eq!(bind(&[("brokerIP1", "localhost")]), "127.0.0.1");
    assert_eq!(bind(&[("brokerIP1", "::1")]), "::1");
    // No address, but leads to one, as the name of the machine itself often does.
    assert_eq!(bind(&[("brokerIP1", "127.1")]), "0.0.0.0");
}

#[test]
fn what_stock_files_say_is_taken() {
    let config = config(&[
        ("brokerName", "broker.a"),
        ("brokerClusterName", "eu-1.cluster"),
        ("brokerIP1", "localhost"),
        ("autoCreateTopicEnable", "FALSE"),
        ("traceTopicEnable", "True"),
        ("scanAvailableNameSrv", "false"),
        ("storePathIndex", "/elsewhere"),
        ("mapedFileSizeCommitLog", "1"),
    ])
    .unwrap();
    assert_eq!((&*config.name, &*config.cluster), ("broker.a", "eu-1.cluster"));
    assert_eq!(config.address(), "localhost:10911");
    assert_eq!(config.advertised_ip, Ipv4Addr::LOCALHOST);
    assert!(!config.auto_create_topic && config.trace_topic.is_some());
    assert_eq!(config.values["isScanAvailableNameSrv"], "false");
    assert_eq!(config.without_effect().1, ["isScanAvailableNameSrv"]);
    assert_eq!(config.passed_over, ["storePathIndex", "mapedFileSizeCommitLog"]);
}

#[test]
fn names_that_are_no_folders_and_hosts_that_are_nowhere_are_refused() {
    for (key, value) in
        [("brokerName", ".."), ("brokerClusterName", "a/b"), ("brokerIP1", "no such host")]
    {
        let error = config(&[(key, value)]).unwrap_err().to_string();
        assert!(error.contains(key) && error.contains(value), "{error}");
    }
}

#[test]
fn a_broker_without_a_name_has_that_of_its_host() {
    assert_eq!(config(&[]).unwrap().name, name_of_host(&remoting::process::host_name()));
    for (host, name) in
        [("mq-1.example.org", "mq-1.example.org"), ("a b/ü", "a-b--"), ("", "broker")]
    {
        assert_eq!(name_of_host(host), name);
        assert_eq!(config(&[("brokerName", name)]).unwrap().name, name);
    }
}

#[test]
fn replicas_are_told_an_address_of_their_own_or_that_of_clients() {
    let told = |pairs| config(pairs).unwrap().replica_address();
    assert_eq!(told(&[("brokerIP1", "10.0.0.7")]), "10.0.0.7:10912");
    assert_eq!(told(&[("brokerIP1", "10.0.0.7"), ("brokerIP2", "fd00::7")]), "[fd00::7]:10912");
}

#[test]
fn live_keys_change_and_others_do_not() {
    let config = config(&[]).unwrap();
    let change = |key: &str, value: &str| config.updated([(key.to_owned(), value.to_owned())]);
    assert!(!change("autoCreateTopicEnable", "false").unwrap().auto_create_topic);
    assert!(matches!(change("brokerConfigPath", "x"), Err(ConfigError::Blacklisted(_))));
    assert!(matches!(change("listenPort", "1"), Err(ConfigError::StartOnly(_))));
    assert!(change("listenPort", "10911").unwrap().changed.is_empty());
    assert!(matches!(change("clusterTopicEnable", "false"), Err(ConfigError::StartOnly(_))));
}

#[test]
fn a_changed_file_counts_at_once_where_a_key_allows_it() {
    let changed = |key: &str, value: &str| [(key.to_owned(), value.to_owned())];
    let config = config(&[("fileReservedTime", "48")]).unwrap();
    let config = config.updated(changed("traceOn", "false")).unwrap();
    let (config, later) = config.reloaded(changed("fileReservedTime", "24")).unwrap();
    assert_eq!((config.values["fileReservedTime"].as_str(), later.len()), ("24", 0));
    let (config, later) = config.reloaded(changed("listenPort", "1")).unwrap();
    assert_eq!((config.values["listenPort"].as_str(), later.len()), ("10911", 1));
    let (config, later) = config.reloaded(changed(ONE_SWITCH, "true")).unwrap();
    assert_eq!((config.authenticates, later), (false, vec![ONE_SWITCH.to_owned()]));
    // An operator changed it while the broker ran, and the file does not know.
    let (config, _) = config.reloaded(changed("traceOn", "true")).unwrap();
    assert_eq!(config.values["traceOn"], "false");
    assert!(config.reloaded(changed("fileReservedTim", "1")).is_err());
}

#[test]
fn protected_keys_stay_whatever_the_list_says() {
    let config = config(&[("configBlackList", "traceOn;queryThreadPoolQueueCapacity")]).unwrap();
    let change = |key: &str| config.updated([(key.to_owned(), "false".to_owned())]);
    for key in ["configBlackList", "brokerConfigPath", "rocketmqHome", "traceOn"] {
        assert!(matches!(change(key), Err(ConfigError::Blacklisted(_))), "{key}");
    }
    assert!(change("longPollingEnable").is_ok());
}

#[test]
fn kept_changes_hold_though_their_keys_are_listed_by_now_and_a_damaged_file_is_told() {
    let root = tempfile::tempdir().unwrap();
    let store = root.path().display().to_string();
    let config = config(&[("storePathRootDir", &store), ("configBlackList", "traceOn")]).unwrap();
    assert!(config.clone().with_kept_changes().unwrap().changed.is_empty());
    let path = config.changes_path();
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    for (bytes, kept) in [
        (&b"traceOn=false\n"[..], Some(false)),
        // Of a time when it could be changed while running.
        (b"traceOn=false\nclusterTopicEnable=false\n", Some(false)),
        (b"configBlackList=\n", None),
        (b"traceOn=\xff\n", None),
    ] {
        std::fs::write(&path, bytes).unwrap();
        let trace_on = config.clone().with_kept_changes().map(|config| config.trace_on);
        assert_eq!(trace_on.ok(), kept);
    }
}

#[test]
fn there_is_at_least_one_delay_level() {
    assert!(config(&[("messageDelayLevel", " ")]).is_err());
    assert_eq!(config(&[("messageDelayLevel", "2d")]).unwrap().delay_levels_ms, [172_800_000]);
}

#[test]
fn a_change_overrides_later_edits_of_the_file_until_it_is_withdrawn() {
    let hours = |value: &str| [("fileReservedTime".to_owned(), value.to_owned())];
    let changed = Config::new(hours("10")).unwrap().updated(hours("20")).unwrap();
    let (edited, _) = changed.reloaded(hours("30")).unwrap();
    let withdrawn = edited.updated(hours("(configured)")).unwrap();
    assert_eq!([changed, edited, withdrawn.clone()].map(|it| it.reserved_hours), [20, 20, 30]);
    assert!(withdrawn.changed.is_empty());

    let keys = ["fileReservedTime", "namesrvAddr", "listenPort", "unknown"];
    assert_eq!(keys.map(|key| withdrawn.is_of_group(key)), [true, false, false, false]);
}
