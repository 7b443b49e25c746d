//! Integration tests of protocol detection, TLS and HTTP.

#![allow(clippy::unwrap_used, reason = "a test may panic, in its helpers too")]

mod detect;
mod http;
