//! The SDK in front of scripted proxies, and programs written for earlier releases.

mod proxies;
mod released;
