//! A disk that fills and recovers: a topic and another program fill that of the standalone server, under the usual load.

use anyhow::{Context, Result, ensure};
use auth::Credentials;
use integration_tests::cluster::until_ok;
use integration_tests::retention::{self, WEEK};
use integration_tests::wire::Wire;
use protocol::header::topic::DeleteTopic;
use protocol::request::RequestCode;
use remoting::clock;

use crate::soak::disk::{self, Contents};
use crate::soak::site::{ADMIN, Role};
use crate::soak::watch::{RECOVERY_MAX, Watch};

const TOPIC: &str = "flood";
/// Together, these messages take more than the free space that a broker needs to accept sends.
const MESSAGES: usize = 400;
const MESSAGE_BYTES: usize = 250_000;

/// Fills the disk to its last block, and then purges or deletes the topic. The cluster must be healthy.
pub(crate) fn fill_and_recover(watch: &mut Watch<'_, '_>, deletes: bool) -> Result<()> {
    let node = watch.site.nodes.iter().find(|node| node.role == Role::Standalone);
    let node = node.context("the soak has no standalone server")?;
    let address = node.address;
    let path = node.disk.path().to_owned();
    let log_bytes = node.log_bytes;
    let connect = || -> Result<Wire> {
        Ok(Wire::connect(address)?.signing_as(Some(Credentials::new(ADMIN.0, ADMIN.1))))
    };
    let configure = |settings: &str| {
        connect()?.ask_plain(RequestCode::UpdateBrokerConfig, settings.as_bytes().to_vec())
    };

    configure("cleanFileForciblyEnable=false")?;
    let mut wire = connect()?;
    retention::set(&mut wire, TOPIC, 1, WEEK)?;
    let body = " ".repeat(MESSAGE_BYTES);
    for _ in 0..MESSAGES {
        until_ok("a send of the flood", || retention::send(&mut wire, TOPIC, &body))?;
    }

    // No sample is taken meanwhile, because it would shrink the ballast.
    disk::fill(&path)?;
    until_ok("a refusal", || {
        let refusal = retention::send(&mut wire, TOPIC, &body).err().context("a send succeeds")?;
        ensure!(format!("{refusal:#}").contains("the disk is full"), "{refusal:#}");
        Ok(())
    })?;

    if deletes {
        wire.ask(&DeleteTopic { topic: TOPIC.to_owned() })?;
    } else {
        retention::purge(&mut wire, TOPIC)?;
    }
    let freed = clock::instant();
    until_ok("a send after the disk was full", || retention::send(&mut wire, "ticks", "tick"))?;
    println!("  sends succeed after {:.1} s", freed.elapsed().as_secs_f64());

    disk::adjust_ballast(&path, log_bytes)?;
    watch.until("the removal of the flood", RECOVERY_MAX, |_| {
        let log = Contents::of(&path)?.log;
        ensure!(log <= 2 * log_bytes, "the log and the kept files have {log} bytes");
        Ok(())
    })?;
    configure("cleanFileForciblyEnable=true").map(drop)
}
