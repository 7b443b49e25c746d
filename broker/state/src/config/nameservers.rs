//! Rules for changing `namesrvAddr` at run time.
//!
//! Deployment tools change the list in two ways: with `updateBrokerConfig`, or by restarting the broker with a new list.
//! The more recent change must win, so a saved change records the configured list that it replaces.

use super::error::ConfigError;
use super::reader::addresses;

pub(super) const KEY: &str = "namesrvAddr";

/// The record is a comment, because a broker refuses a file of saved changes that has an unknown key.
const REPLACES: &str = "# namesrvAddr replaces:";

/// Refuses a list with which the broker could not register anywhere.
pub(super) fn check(value: &str) -> Result<(), ConfigError> {
    let is_address = |address: &String| {
        address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
        })
    };
    let list = addresses(value);
    if !list.is_empty() && list.iter().all(is_address) {
        return Ok(());
    }
    let expected = "expected one or more addresses of the form host:port, separated by semicolons";
    Err(ConfigError::BadValue { key: KEY.to_owned(), value: value.to_owned(), expected })
}

/// The line that records the configured list in the file of saved changes.
pub(super) fn record(configured: &[String]) -> String {
    format!("{REPLACES} {}\n", configured.join(";").replace(['\r', '\n'], " "))
}

/// Whether the configured list differs from the one that the saved changes in `text` replace.
pub(super) fn is_reconfigured(text: &str, configured: &[String]) -> bool {
    let replaced = text.lines().find_map(|line| line.strip_prefix(REPLACES));
    replaced.is_some_and(|replaced| addresses(replaced) != configured)
}
