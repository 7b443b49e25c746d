//! A group of RocketMQ brokers with a controller.

use std::net::{SocketAddr, TcpListener};

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{self, PATIENCE, Process, a_moment};
use integration_tests::demo::{GROUP, leading_controller, master_address, replicas};
use integration_tests::stock;
use remoting::clock;
use rustix::process::Pid;

/// Whose nameserver and controller stock brokers have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Under {
    Stock,
    Ours,
}

/// A nameserver with a controller, and stock brokers.
pub(crate) struct Stock {
    pub(crate) under: Under,
    pub(crate) nameserver: (Process, SocketAddr),
    pub(crate) controller: SocketAddr,
    brokers: Vec<(Process, SocketAddr)>,
    home: tempfile::TempDir,
}

impl Stock {
    pub(crate) fn start(brokers: usize, under: Under) -> Result<Self> {
        let home = tempfile::tempdir()?;
        let folder = home.path().join("ns");
        let (nameserver, controller) = if under == Under::Stock {
            stock::nameserver_with_controller(&folder)?
        } else {
            let controller = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
            let peers = format!("n0-{controller}");
            let settings =
                [("enableControllerInNamesrv", "true"), ("controllerDLegerPeers", &peers)];
            (cluster::nameserver_with(&folder, &settings)?, controller)
        };
        let mut stock = Self { under, home, nameserver, controller, brokers: Vec::new() };
        for at in 0..brokers {
            let broker = stock.broker(at)?;
            stock.brokers.push(broker);
        }
        Ok(stock)
    }

    fn broker(&self, at: usize) -> Result<(Process, SocketAddr)> {
        let controller = self.controller.to_string();
        let settings = [
            ("brokerId", "-1"),
            ("brokerRole", "SLAVE"),
            ("enableControllerMode", "true"),
            ("controllerAddr", controller.as_str()),
            ("allAckInSyncStateSet", "true"),
            ("mappedFileSizeCommitLog", "67108864"),
            ("timerWheelEnable", "false"),
            ("brokerIP2", "127.0.0.1"),
        ];
        let home = self.home.path().join(format!("broker-{at}"));
        stock::broker_with(&home, self.nameserver.1, GROUP, &settings)
    }

    pub(crate) fn master(&self) -> Result<Pid> {
        let started = clock::instant();
        loop {
            let group = leading_controller(&[self.controller]).and_then(|mut it| replicas(&mut it));
            let address = master_address(self.nameserver.1);
            if let (Ok(group), Ok(address)) = (group, address)
                && group.in_sync_replicas.len() == self.brokers.len()
                && let Some((process, _)) = self.brokers.iter().find(|(_, it)| *it == address)
            {
                return Pid::from_raw(process.id().cast_signed()).context("no process");
            }
            ensure!(started.elapsed() < 4 * PATIENCE, "the stock group has no master in sync");
            a_moment();
        }
    }

    pub(crate) fn start_again(&mut self, killed: Pid) -> Result<()> {
        let is_killed = |(process, _): &(Process, SocketAddr)| {
            Pid::from_raw(process.id().cast_signed()) == Some(killed)
        };
        let at = self.brokers.iter().position(is_killed).context("whose process was it?")?;
        self.brokers[at].0.ended()?;
        self.brokers[at] = self.broker(at)?;
        Ok(())
    }
}
