//! The configuration keys of flows.

use remoting::settings::Kind::{Flag, Int, Long};
use remoting::settings::Setting;

/// The configuration keys of flows, which the proxy adds to its own table of keys.
#[rustfmt::skip]
pub static KEYS: &[Setting] = &[
    Setting::new("enableFlows", Flag, "true")
        .help("Whether this proxy runs tasks of flows; it serves their API in either case"),
    Setting::new("enableFlowFunctions", Flag, "true")
        .help("Whether flows may contain JavaScript or SQL; use the same value on all proxies"),
    Setting::new("flowStateBytesMax", Long, "268435456")
        .help("The maximum size in bytes of one flow's state in this proxy"),
    Setting::new("flowThreads", Int, "0")
        .help("The maximum number of threads that run the steps of flows; 0 means one for each core"),
];

/// The values of [`KEYS`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    pub runs_tasks: bool,
    pub allows_functions: bool,
    pub state_bytes_max: u64,
    /// 0 means one thread for each core.
    pub threads: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self { runs_tasks: true, allows_functions: true, state_bytes_max: 256 << 20, threads: 0 }
    }
}
