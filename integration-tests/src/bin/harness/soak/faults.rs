//! The random faults: their choice, and how each begins and ends.

use std::time::Duration;

use anyhow::{Context, Result};
use integration_tests::cluster::{until, until_ok};
use integration_tests::demo::{leading_controller, master_address, switch_master};
use integration_tests::image::freeze;
use integration_tests::link::Link;
use rand::RngExt;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::soak::site::{CONTROLLERS, NAMESERVERS, Node, Role, Site, address};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Kill,
    Terminate,
    Freeze,
    PowerCut,
    /// No process fails, but the network between clients and proxies does.
    Cut(CutEnd),
}

/// The state of the connections after a network cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CutEnd {
    Resume,
    Reset,
    StaySilent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Master,
    Slave,
    LeadingController,
    Any(Role),
    /// A replica, a controller, a nameserver and a proxy at the same moment.
    Machine,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Fault {
    kind: Kind,
    target: Target,
    /// Chooses among the processes that fit the target.
    choice: usize,
    /// How long the processes stay down or frozen.
    pub(crate) duration: Duration,
}

/// Every kind of fault for every target, in random order. The plan depends only on `random`.
pub(crate) fn round(random: &mut impl RngExt) -> Vec<Fault> {
    let roles = [Role::Controller, Role::Nameserver, Role::Proxy, Role::Proxy, Role::Standalone];
    let others =
        [Target::Master, Target::Master, Target::Slave, Target::LeadingController, Target::Machine];
    let kinds = [Kind::Kill, Kind::Terminate, Kind::Freeze, Kind::PowerCut];
    let targets = roles.map(Target::Any).into_iter().chain(others);
    let pairs = targets.flat_map(|target| kinds.map(|kind| (kind, target)));
    let pairs = pairs.chain([(Kind::Freeze, Target::Any(Role::Broker))]);
    let cuts = [CutEnd::Resume, CutEnd::Reset, CutEnd::StaySilent].repeat(2);
    let pairs = pairs.chain(cuts.into_iter().map(|end| (Kind::Cut(end), Target::Any(Role::Proxy))));
    let faults = pairs.map(|(kind, target)| {
        // These lie on both sides of the timeouts of heartbeats, sends and the in-sync set.
        let longest_ms = [500, 3000, 8000, 20_000].choose(random).expect("the list is not empty");
        let duration = Duration::from_millis(random.random_range(longest_ms / 2..*longest_ms));
        Fault { kind, target, choice: random.random::<u16>().into(), duration }
    });
    let mut faults: Vec<Fault> = faults.collect();
    faults.shuffle(random);
    faults
}

impl Fault {
    /// The indexes of the affected processes. The cluster must be healthy.
    pub(crate) fn victims(&self, site: &Site<'_>) -> Result<Vec<usize>> {
        if matches!(self.kind, Kind::Cut(_)) {
            return Ok(Vec::new());
        }
        let controllers = CONTROLLERS.map(address);
        let master = || until_ok("a master", || master_address(address(NAMESERVERS[0])));
        let is_spared = |node: &Node| node.is_permanent && self.kind != Kind::Freeze;
        let mut current = master()?;
        if self.target == Target::Master
            && site.nodes.iter().any(|it| it.address == current && is_spared(it))
        {
            // A planned switch moves the role to a replica that may be restarted.
            until_ok("a switch of the master", || switch_master(&controllers))?;
            current = until("another master", || master().ok().filter(|new| *new != current))?;
            until_ok("a healthy cluster after the switch", || site.health())?;
        }
        let choose = |role: Role, is_preferred: &dyn Fn(&Node) -> bool| -> Result<usize> {
            let allowed = |at: &usize| site.nodes[*at].role == role && !is_spared(&site.nodes[*at]);
            let (preferred, others): (Vec<_>, Vec<_>) = (0..site.nodes.len())
                .filter(allowed)
                .partition(|at| is_preferred(&site.nodes[*at]));
            let candidates = if preferred.is_empty() { others } else { preferred };
            let index =
                self.choice.checked_rem(candidates.len()).context("a fault has no target")?;
            Ok(candidates[index])
        };
        let victim = match self.target {
            Target::Master => choose(Role::Replica, &|node| node.address == current),
            Target::Slave => choose(Role::Replica, &|node| node.address != current),
            Target::LeadingController => {
                let leader = until_ok("a leader", || leading_controller(&controllers))?;
                let leader = leader.stream.peer_addr()?;
                choose(Role::Controller, &|node| node.address == leader)
            }
            Target::Any(role) => choose(role, &|_| true),
            Target::Machine => {
                let roles = [Role::Replica, Role::Controller, Role::Nameserver, Role::Proxy];
                return roles.into_iter().map(|role| choose(role, &|_| true)).collect();
            }
        };
        Ok(vec![victim?])
    }

    pub(crate) fn describe(&self, site: &Site<'_>, victims: &[usize]) -> String {
        let master = master_address(address(NAMESERVERS[0])).ok();
        let names = victims.iter().map(|at| &site.nodes[*at]).map(|node| {
            format!("{}{}", node.name, if Some(node.address) == master { " (master)" } else { "" })
        });
        let names = match self.kind {
            Kind::Cut(_) => "the links to the proxies".to_owned(),
            _ => names.collect::<Vec<_>>().join(", "),
        };
        format!("{:?} of {names} for {:.1} s", self.kind, self.duration.as_secs_f64())
    }

    pub(crate) fn begin(&self, site: &mut Site<'_>, victims: &[usize]) -> Result<()> {
        let nodes = site.nodes.iter_mut().enumerate().filter(|(at, _)| victims.contains(at));
        let mut nodes: Vec<&mut Node> = nodes.map(|(_, node)| node).collect();
        if matches!(self.kind, Kind::Freeze | Kind::PowerCut) {
            freeze(&nodes.iter().map(|node| &node.process).collect::<Vec<_>>())?;
        }
        match self.kind {
            Kind::Freeze => return Ok(()),
            Kind::Cut(_) => site.links.iter().for_each(Link::cut),
            Kind::Kill => {}
            Kind::PowerCut => nodes.iter().try_for_each(|node| node.disk.cut_power())?,
            Kind::Terminate => {
                nodes.iter().try_for_each(|node| node.process.terminate())?;
                nodes.iter_mut().try_for_each(|node| node.await_exit())?;
            }
        }
        for node in nodes {
            node.process.kill();
            node.is_up = false;
        }
        Ok(())
    }

    pub(crate) fn end(&self, site: &mut Site<'_>, victims: &[usize]) -> Result<()> {
        for link in &site.links {
            match self.kind {
                Kind::Cut(CutEnd::StaySilent) => link.heal_for_new_connections(),
                Kind::Cut(CutEnd::Reset) => {
                    link.reset();
                    link.heal();
                }
                _ => link.heal(),
            }
        }
        victims.iter().try_for_each(|at| {
            let node = &mut site.nodes[*at];
            match self.kind {
                Kind::Cut(_) => Ok(()),
                Kind::Freeze => node.process.resume(),
                Kind::Kill | Kind::Terminate => node.restart(),
                Kind::PowerCut => node.disk.remount().and_then(|()| node.restart()),
            }
        })
    }
}
