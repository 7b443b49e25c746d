//! Connections that speak another protocol than remoting.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod detect;
mod http;
