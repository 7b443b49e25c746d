//! Hosts made of network namespaces, with this process as the router between them. Nothing of it is seen from outside.

use std::net::Ipv4Addr;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use integration_tests::cluster::{self, Process};

/// Makes a program the first process of its own namespaces: all that it starts ends with it.
const UNSHARE: [&str; 3] = ["-rnmpf", "--mount-proc", "--kill-child"];
/// Set for the program that runs there.
const INSIDE: &str = "FERROMQ_FAULTS_INSIDE";

/// Starts this program again in namespaces of its own. Returns `true` there, and `false` where there are none.
pub(crate) fn isolate() -> Result<bool> {
    if is_isolated() {
        run("ip link set lo up")?;
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1")?;
        return Ok(true);
    }
    if run(&format!("unshare {} ip link add type veth", UNSHARE.join(" "))).is_err() {
        return Ok(false);
    }
    let mut command = Command::new("unshare");
    command.args(UNSHARE).arg(std::env::current_exe()?).args(std::env::args().skip(1));
    command.env(INSIDE, "1").env("CARGO_BIN_EXE_ferromq", cluster::ferromq().get_program());
    Err(command.exec().into())
}

/// Whether this is the program that [`isolate`] has started.
pub(crate) fn is_isolated() -> bool {
    std::env::var_os(INSIDE).is_some() && std::process::id() == 1
}

#[derive(Debug)]
pub(crate) struct Host {
    pub(crate) ip: Ipv4Addr,
    holder: Process,
}

impl Host {
    pub(crate) fn new(number: u8) -> Result<Self> {
        let mut command = Command::new("unshare");
        command.args(["-n", "sh", "-c", "echo here && exec sleep infinity"]);
        let holder = Process::start(command)?;
        holder.line(|line| (line == "here").then_some(()))?;
        let [router, ip] = [1, 2].map(|it| Ipv4Addr::new(10, 0, number, it));
        let pid = holder.id();
        run(&format!("ip link add host{number} type veth peer name eth0 netns {pid}"))?;
        run(&format!("ip address add {router}/24 dev host{number}"))?;
        run(&format!("ip link set host{number} up"))?;
        let address = format!("address add {ip}/24 dev eth0");
        let route = format!("route add default via {router}");
        for step in ["link set lo up", "link set eth0 up", &address, &route] {
            run(&format!("nsenter -n -t {pid} ip {step}"))?;
        }
        Ok(Self { ip, holder })
    }

    /// From now on this host sends nothing, and packets for it are dropped without an error.
    pub(crate) fn vanish(&self) -> Result<()> {
        // Without a fixed entry the router would miss the host and report it as unreachable.
        let ip = self.ip;
        let number = self.ip.octets()[2];
        run(&format!("ip neighbour replace {ip} lladdr 02:00:00:00:00:01 dev host{number}"))?;
        run(&format!("nsenter -n -t {} ip address flush dev eth0", self.holder.id()))
    }

    /// The id of a process on this host.
    pub(crate) fn process(&self) -> u32 {
        self.holder.id()
    }

    /// Starts `ferromq` here.
    pub(crate) fn start(&self, arguments: &[String]) -> Result<Process> {
        Process::start(self.command(arguments))
    }

    pub(crate) fn command(&self, arguments: &[String]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["-n", "-t", &self.holder.id().to_string()]);
        command.arg(cluster::ferromq().get_program()).args(arguments).env("NO_COLOR", "1");
        command
    }
}

/// The addresses to which the network namespace of a process has established connections.
pub(crate) fn peers_of(process: u32) -> Result<Vec<Ipv4Addr>> {
    const ESTABLISHED: &str = "01";
    let mut table = std::fs::read_to_string(format!("/proc/{process}/net/tcp"))?;
    table += &std::fs::read_to_string(format!("/proc/{process}/net/tcp6")).unwrap_or_default();
    let peer = |line: &str| {
        let mut columns = line.split_whitespace().skip(2);
        let (address, _) = columns.next()?.split_once(':')?;
        // An IPv6 socket shows an IPv4 peer in the last word of the address.
        let word = u32::from_str_radix(address.get(address.len().checked_sub(8)?..)?, 16).ok()?;
        (columns.next()? == ESTABLISHED).then(|| word.to_ne_bytes().into())
    };
    Ok(table.lines().filter_map(peer).collect())
}

/// Drops all packets from the first of each pair to the second, silently, while `meanwhile` runs.
pub(crate) fn cut(
    pairs: &[(Ipv4Addr, Ipv4Addr)],
    meanwhile: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let rules = |verb| {
        pairs.iter().try_for_each(|(from, to)| {
            run(&format!("ip rule {verb} from {from} to {to} blackhole"))
        })
    };
    rules("add")?;
    let outcome = meanwhile();
    rules("del").and(outcome)
}

/// Runs a command whose words have no spaces.
pub(crate) fn run(line: &str) -> Result<()> {
    let (program, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let output = Command::new(program).args(arguments.split_whitespace()).output();
    let output = output.with_context(|| format!("cannot start {program}"))?;
    ensure!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}
