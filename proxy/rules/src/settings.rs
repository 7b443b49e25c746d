//! The configuration keys of the event bridge.

use remoting::settings::Kind::{Flag, Long, Text};
use remoting::settings::Setting;

/// The event bridge's configuration keys, which the proxy adds to its own table of keys.
#[rustfmt::skip]
pub static KEYS: &[Setting] = &[
    Setting::new("enableEventBridge", Flag, "true")
        .help("Whether this proxy serves the event API and delivers events"),
    Setting::new("eventFileDirectory", Text, "")
        .help("The directory in which file targets write; without it, file targets are unavailable"),
    Setting::new("eventRetryBytesMax", Long, "1073741824")
        .help("The size in bytes of the stored retries of all rules above which new events wait on their bus"),
    Setting::new("eventKeyFile", Text, "")
        .help("The file with the key that seals stored secrets; without it, the key is derived from the cluster credentials. All proxies need the same key"),
    Setting::new("eventTargetNetworks", Text, "")
        .help("Private networks that targets may be in, as a comma-separated list in CIDR notation"),
];
