//! What proxies of the previous release need from this one during a rolling upgrade.

/// The end of every member id. Release 0.5.0 watches the heartbeats only of members that have it,
/// and would count another member as live after it has died.
pub(crate) const MEMBER_ID_SUFFIX: &str = "@pulse";
