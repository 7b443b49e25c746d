//! A proxy with many connections: first remoting consumers, then gRPC consumers that wait for messages.

use anyhow::{Result, ensure};
use integration_tests::cluster::{self, ferromq};
use integration_tests::wire::{Wire, success};
use integration_tests::{ask, scrape};
use protocol::request::RequestCode;

use crate::scale::{report_idle, timed};

const TOPIC: &str = "bench";
/// The number of remoting consumers in each group.
const GROUP_SIZE: usize = 10;

/// A remoting client takes two descriptors in the proxy, and a gRPC client one, so their numbers can differ.
pub(crate) fn measure(count: usize, grpc_count: usize) -> Result<()> {
    let data = tempfile::tempdir()?;
    let (_nameserver, names) = cluster::nameserver(&data.path().join("nameserver"))?;
    // All gRPC consumers are in one group, which by default may have only 1,024 waiting requests.
    let settings = [("httpPort", "off"), ("popPollingSize", "100000")];
    let (broker, broker_address) =
        cluster::broker(&data.path().join("broker"), &names.to_string(), &settings)?;
    Wire::connect(broker_address)?.ask(&ask::topic(TOPIC, 8))?;

    println!("{count} remoting consumers in groups of {GROUP_SIZE}");
    let (proxy, address) = cluster::proxy(names, &[("httpPort", "0")])?;
    let register = |number: usize| {
        let client = format!("client-{number}");
        let group = format!("g-{}", number / GROUP_SIZE);
        let mut wire = Wire::connect(address)?;
        let reply = wire.call(ask::heartbeat(&client, &group, TOPIC))?;
        success(RequestCode::Heartbeat.to_wire(), reply)?;
        Ok(wire)
    };
    let wires: Vec<Wire> = timed("connect and register", || (0..count).map(register).collect())?;
    report_idle(&[("proxy", &proxy), ("broker", &broker)])?;
    timed("metrics", || scrape::get(scrape::port(&proxy)?, "/metrics"))?;
    timed("list of clients in the console", || {
        let page = scrape::get(address, "/v1/clients?limit=1")?;
        ensure!(page.contains(&format!("\"total\":{count}")), "{page}");
        Ok(())
    })?;
    drop((wires, proxy));

    let (proxy, address) = cluster::proxy(names, &[("httpPort", "off")])?;
    let line = format!(
        "tools bench grpc-idle --proxy {address} --broker {broker_address} --consumers {grpc_count} \
         --duration 30 --server-pids {}",
        proxy.id()
    );
    let output = ferromq().args(line.split_whitespace()).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    print!("gRPC, the proxy with {}", String::from_utf8_lossy(&output.stdout));
    Ok(())
}
