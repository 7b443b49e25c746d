//! Refuses values of keys without effect that concern membership, durability, the place of data or security.
//! `docs/reference/ignored-keys.md` has the review of all such keys.

use std::path::Path;

use remoting::settings::names_socks_proxy;

use super::error::ConfigError;
use super::reader::Reader;
use super::replicas::Replicas;
use super::table::keys;

/// Keys that name a Java class: the key that enables it, and RocketMQ's own classes, whose behaviour is built in.
const CLASSES: [(&str, &str, &[&str]); 6] = [
    ("authenticationProvider", AUTHENTICATION, &["DefaultAuthenticationProvider"]),
    (
        "authenticationMetadataProvider",
        AUTHENTICATION,
        &["LocalAuthenticationMetadataProvider", "ProxyAuthenticationMetadataProvider"],
    ),
    (
        "authenticationStrategy",
        AUTHENTICATION,
        &["StatelessAuthenticationStrategy", "StatefulAuthenticationStrategy"],
    ),
    ("authorizationProvider", AUTHORIZATION, &["DefaultAuthorizationProvider"]),
    (
        "authorizationMetadataProvider",
        AUTHORIZATION,
        &["LocalAuthorizationMetadataProvider", "ProxyAuthorizationMetadataProvider"],
    ),
    (
        "authorizationStrategy",
        AUTHORIZATION,
        &["StatelessAuthorizationStrategy", "StatefulAuthorizationStrategy"],
    ),
];
const AUTHENTICATION: &str = "authenticationEnabled";
const AUTHORIZATION: &str = "authorizationEnabled";

/// Whether the key has no effect and some of its values are refused.
pub(super) fn is_checked(key: &str) -> bool {
    keys().any(|known| known.name == key && known.is_checked)
}

pub(super) fn check(read: &Reader<'_>, replicas: &Replicas) -> Result<(), ConfigError> {
    let value = |key: &str| Some(&*read.values[key]).filter(|it| !matches!(*it, "" | "null"));
    let is = |key, wanted| value(key).is_some_and(|it| it.eq_ignore_ascii_case(wanted));
    let is_foreign = |key, classes: &[&str]| {
        value(key).is_some_and(|class| {
            let name =
                class.strip_prefix("org.apache.rocketmq.").and_then(|it| it.rsplit('.').next());
            name.is_none_or(|name| !classes.contains(&name))
        })
    };
    let is_elsewhere = |key, file| {
        let own = Path::new(&read.values["storePathRootDir"]).join(file);
        let is_own = |path| std::path::absolute(path).ok() == std::path::absolute(&own).ok();
        replicas.by_controller && value(key).is_some_and(|path| !is_own(path))
    };
    let rules = [
        (
            "fetchNamesrvAddrByAddressServer",
            is("fetchNamesrvAddrByAddressServer", "true") && value("namesrvAddr").is_none(),
            "an address server is not supported; set namesrvAddr",
        ),
        (
            "asyncLearner",
            is("asyncLearner", "true") && replicas.by_controller,
            "learners are not supported: this replica would join the in-sync set and could be elected; if that is acceptable, remove the key",
        ),
        (
            "duplicationEnable",
            is("duplicationEnable", "true"),
            "replication by an external system is not supported; remove the key, and use brokerRole or enableControllerMode",
        ),
        (
            "lockInStrictMode",
            is("lockInStrictMode", "true") && !replicas.by_controller,
            "queue locks are not granted by a majority of replicas; remove the key, or use enableControllerMode, which keeps locks across a failover",
        ),
        (
            "storePathBrokerIdentity",
            is_elsewhere("storePathBrokerIdentity", "brokerIdentity"),
            "the broker id is always stored in the file brokerIdentity in storePathRootDir; if that file does not \
             exist, move your identity file there. Then remove the key",
        ),
        (
            "storePathEpochFile",
            is_elsewhere("storePathEpochFile", "epochFileCheckpoint"),
            "epochs are always stored in the file epochFileCheckpoint in storePathRootDir; if that file does not \
             exist, move your epoch file there. Then remove the key",
        ),
        (
            "tieredMetadataServiceProvider",
            is_foreign("tieredMetadataServiceProvider", &["DefaultMetadataStore"]),
            "Java classes cannot be loaded, and the metadata is kept in the object store; if that is acceptable, remove the key",
        ),
        (
            "forceVerifyPropCRC",
            is("forceVerifyPropCRC", "true"),
            "the checksum of a message covers only its body; if that is acceptable, remove the key",
        ),
        (
            "enableCompaction",
            is("enableCompaction", "false"),
            "a topic with cleanup.policy=COMPACTION is always compacted; if that is acceptable, remove the key",
        ),
        (
            "rejectPullConsumerEnable",
            is("rejectPullConsumerEnable", "true"),
            "pull consumers cannot be disabled; remove the key, and restrict consumers with permissions",
        ),
        (
            "enableCreateSysGroup",
            is("enableCreateSysGroup", "false") && is("autoCreateSubscriptionGroup", "false"),
            "system groups are always created on first use; remove the key, and restrict groups with permissions",
        ),
        (
            "socksProxyConfig",
            value("socksProxyConfig").is_some_and(names_socks_proxy),
            "SOCKS is not supported, and connections would bypass the proxy; if that is acceptable, remove the key",
        ),
    ];
    let of_classes = CLASSES.map(|(key, switch, classes)| {
        let advice = "Java classes cannot be loaded; remove the key to use the built-in users and permissions";
        (key, is(switch, "true") && is_foreign(key, classes), advice)
    });
    match rules.into_iter().chain(of_classes).find(|(_, is_refused, _)| *is_refused) {
        // Its value may hold a password.
        Some((key @ "socksProxyConfig", _, expected)) => {
            Err(ConfigError::BadSecret { key: key.to_owned(), expected })
        }
        Some((key, _, advice)) => Err(read.bad(key, advice)),
        None => Ok(()),
    }
}
