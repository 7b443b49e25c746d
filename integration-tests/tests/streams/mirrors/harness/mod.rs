//! Clusters for the tests of mirrors.
//!
//! ```ignore
//! let a = Site::ours("a");
//! let b = Site::ours("b");
//! a.create_topic("orders", 2);
//! a.send("orders", 1, "hello");
//! b.mirror("m", a.remote(), b.local(), json!({"topics": ["orders"]}));
//! assert_eq!(b.wait_for("orders", 1)[1][0].text(), "hello");
//! ```
//!
//! `site.rs` starts and kills processes, `commands.rs` runs `ferromq`, `messages.rs` talks to brokers, and
//! `integration_tests::link` puts a slow or broken network in front of a site.

mod certificates;
mod commands;
mod messages;
mod site;

use std::time::Duration;

#[allow(unused_imports, reason = "each test uses a part of the harness")]
pub(crate) use self::{
    certificates::Authority,
    commands::printed,
    messages::{Outgoing, Stored, texts},
    site::{Site, user},
};

/// Sleeps between two polls. A long wait polls less often, which leaves the CPU to the servers.
fn pause(waited: Duration) {
    std::thread::sleep((waited / 10).clamp(Duration::from_millis(50), Duration::from_millis(500)));
}
