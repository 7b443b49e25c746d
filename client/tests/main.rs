//! The SDK in front of scripted proxies.

mod proxies;
