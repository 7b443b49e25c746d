//! A cluster whose processes know each other only by name, as on Kubernetes, and talk over TLS.
//!
//! It has two nameservers, three controllers with the keys of RocketMQ's Helm chart, a broker group under these controllers, a
//! group with fixed roles, and a proxy. The first group and the proxy use headless services; the second lists each nameserver.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, Result};
use integration_tests::cluster::{Process, until};
use integration_tests::demo::{GROUP, leading_controller, replicas};
use integration_tests::wire::Wire;
use protocol::body::ClusterInfo;
use protocol::json;
use protocol::request::RequestCode;
use tempfile::TempDir;

use crate::faults::dns::Dns;
use crate::faults::hosts::Host;

pub(crate) const NAMESERVERS: [&str; 2] = ["nameserver-0", "nameserver-1"];
pub(crate) const CONTROLLERS: [&str; 3] = ["controller-0", "controller-1", "controller-2"];
/// The replicas of the group under the controllers.
pub(crate) const REPLICAS: [&str; 3] = ["replica-0", "replica-1", "replica-2"];
/// The name of the group with fixed roles.
const FIXED: &str = "fixed";
pub(crate) const MASTER: &str = "master";
pub(crate) const PROXY: &str = "proxy";
/// Lower numbers are those of the hosts of other faults.
const FIRST_HOST: u8 = 50;

#[derive(Debug)]
pub(crate) struct Pod {
    pub(crate) process: Process,
    pub(crate) host: Host,
    arguments: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Named {
    pub(crate) pods: BTreeMap<&'static str, Pod>,
    /// They are kept, because the router would refuse packets for a network that is gone.
    vanished: Vec<Host>,
    next_host: u8,
    dns: Dns,
    data: TempDir,
}

impl Named {
    pub(crate) fn start() -> Result<Self> {
        let data = tempfile::tempdir()?;
        let dns = Dns::mount(data.path())?;
        let pods = BTreeMap::new();
        let mut cluster = Self { pods, vanished: Vec::new(), next_host: FIRST_HOST, dns, data };
        for name in NAMESERVERS {
            cluster.add(name, "nameserver", "bindAddress=0.0.0.0")?;
        }
        let [ids, addresses] =
            [9888, 9878].map(|port| CONTROLLERS.map(|it| format!("{it}:{port}")).join(","));
        for name in CONTROLLERS {
            let settings = format!(
                "controllerType=jRaft jRaftGroupId=controllers jRaftServerId={name}:9888 jRaftInitConf={ids} \
                 jRaftControllerRPCAddr={addresses}"
            );
            cluster.add(name, "controller", &settings)?;
        }
        let controlled = format!(
            "brokerName={GROUP} namesrvAddr=nameservers:9876 enableControllerMode=true controllerAddr=controllers:9878"
        );
        let fixed = format!("brokerName={FIXED} namesrvAddr=nameserver-0:9876;nameserver-1:9876");
        let of_fixed = [
            (MASTER, format!("{fixed} brokerRole=SYNC_MASTER inSyncReplicas=2")),
            ("slave", format!("{fixed} brokerRole=SLAVE brokerId=1")),
        ];
        for (name, role) in
            REPLICAS.map(|name| (name, controlled.clone())).into_iter().chain(of_fixed)
        {
            let store = cluster.data.path().join(name);
            let own = format!("brokerIP1={name} storePathRootDir={}", store.display());
            cluster.add(
                name,
                "broker",
                &format!("{role} {own} mappedFileSizeCommitLog=1048576"),
            )?;
        }
        cluster.add(PROXY, "proxy", "bindAddress=0.0.0.0 namesrvAddr=nameservers:9876")?;
        Ok(cluster)
    }

    /// `settings` are separated by spaces.
    fn add(&mut self, name: &'static str, role: &str, settings: &str) -> Result<()> {
        let mut arguments = vec!["server".to_owned(), role.to_owned()];
        if matches!(role, "nameserver" | "controller") {
            arguments.push(format!("--data={}", self.data.path().join(name).display()));
        }
        let settings = settings.split_whitespace().chain([
            "auth.enabled=false",
            "httpPort=off",
            "tls.enable=true",
            "tls.client.authServer=false",
        ]);
        arguments.extend(settings.map(|it| format!("--set={it}")));
        self.schedule(name, arguments)
    }

    /// Starts a process on a new host, and lets its name resolve to that host.
    fn schedule(&mut self, name: &'static str, arguments: Vec<String>) -> Result<()> {
        let host = Host::new(self.next_host)?;
        self.next_host =
            self.next_host.checked_add(1).context("too many rounds: no address is left")?;
        self.dns.publish(name, &format!("{}s", arguments[1]), host.ip)?;
        self.pods.insert(name, Pod { process: host.start(&arguments)?, host, arguments });
        Ok(())
    }

    /// The machines of these processes vanish without a last packet, and the processes start elsewhere with their names and
    /// data. Returns the old addresses.
    pub(crate) fn relocate(&mut self, names: &[&'static str]) -> Result<Vec<Ipv4Addr>> {
        names.iter().try_for_each(|name| self.pods[name].host.vanish())?;
        let mut old = Vec::new();
        for name in names {
            let Pod { process, host, arguments } = self.pods.remove(name).context("no such pod")?;
            drop(process);
            old.push(host.ip);
            self.vanished.push(host);
            self.schedule(name, arguments)?;
        }
        Ok(old)
    }

    /// Kills a process if it runs, and starts it again on the same host.
    pub(crate) fn restart(&mut self, name: &str) -> Result<()> {
        let pod = self.pods.get_mut(name).context("no such pod")?;
        pod.process.kill();
        pod.process = pod.host.start(&pod.arguments)?;
        Ok(())
    }

    pub(crate) fn address(&self, name: &str, port: u16) -> SocketAddr {
        (self.pods[name].host.ip, port).into()
    }

    /// The controller that leads.
    pub(crate) fn leader(&self) -> Result<&'static str> {
        let leads = |name: &&str| leading_controller(&[self.address(name, 9878)]).is_ok();
        until("a leading controller", || CONTROLLERS.into_iter().find(leads))
    }

    /// Waits until all replicas are in sync and every nameserver knows every broker. Returns the elected master.
    pub(crate) fn complete(&self) -> Result<&'static str> {
        let controllers = CONTROLLERS.map(|name| self.address(name, 9878));
        let master = until("a master with all in sync", || {
            let group = replicas(&mut leading_controller(&controllers).ok()?).ok()?;
            let alive = group.in_sync_replicas.iter().filter(|it| it.alive).count();
            let master = group.master_address.filter(|_| alive == REPLICAS.len())?;
            REPLICAS.into_iter().find(|name| master.starts_with(name))
        })?;
        for name in NAMESERVERS {
            until(&format!("all brokers at {name}"), || {
                let mut wire = Wire::connect(self.address(name, 9876)).ok()?;
                let info = wire.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new()).ok()?;
                let groups = json::read::<ClusterInfo>(&info).ok()?.broker_addr_table;
                let brokers: usize = groups.values().map(|group| group.broker_addrs.len()).sum();
                (brokers == REPLICAS.len() + 2).then_some(())
            })?;
        }
        Ok(master)
    }

    /// The last lines of every process.
    pub(crate) fn condition(&mut self) -> String {
        let all =
            self.pods.iter_mut().map(|(name, it)| format!("{name}: {}", it.process.condition()));
        all.collect::<Vec<_>>().join("\n\n")
    }
}
