//! An upgrade, a rollback, a second upgrade and the raise of the cluster level, under the load of the soak. The steps are
//! those of `docs/operate/rolling-upgrade.md`.
//!
//! The previous release sets up the clusters, and deletes log files before the first step. Between the first two machines
//! with a replica, the master also moves to the other release and back, as two failovers would move it.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use auth::Credentials;
use integration_tests::cluster::{self, Process, a_moment, until_ok};
use integration_tests::demo::{GROUP, master_address};
use integration_tests::shell::{Shell, printed};
use integration_tests::wire::Wire;
use integration_tests::{retention, scrape};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt, SeedableRng as _};
use remoting::clock;

use crate::kafka::client::record;
use crate::kafka::{Producer, Proxies, is_temporary};
use crate::soak::disk;
use crate::soak::librdkafka::{self, Clients};
use crate::soak::site::{
    ADMIN, MAIN, MIRROR, Node, PROXIES, Role, Site, address, command, current_program,
};
use crate::soak::watch::{RECOVERY_MAX, TICK, Watch};

/// The longest delays of messages end after this time, when most processes are upgraded.
pub(crate) const DURATION_MIN: Duration = Duration::from_secs(90);
/// The disks are sampled and adjusted for this long.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(1200);
/// The wait of step 2.
const ROUTE_REFRESH: Duration = Duration::from_secs(30);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A topic with unlimited retention, whose messages have left the log before the upgrade.
const HISTORY: &str = "history";
const HISTORY_MESSAGES: u64 = 100;
/// The topic of two transactions that stay open during the whole upgrade. It has two partitions.
const PENDING: &str = "shop.pending";
const OUTCOMES: [(&str, bool); 2] = [("aborted", false), ("committed", true)];

pub(crate) fn check_requirements(earlier: &Path) -> Result<()> {
    ensure!(earlier.is_file(), "{} is not a file; check --upgrade-from", earlier.display());
    ensure!(
        librdkafka::python().exists(),
        "librdkafka is missing; run `integration-tests/connectors/install kafka_python`"
    );
    Ok(())
}

#[derive(Debug)]
pub(crate) struct Upgrade {
    clients: Clients,
    proxies: Proxies,
    /// One producer for each of [`OUTCOMES`].
    pending: Vec<Producer>,
    logs: PathBuf,
}

impl Upgrade {
    /// Stores the data of the previous release, and starts librdkafka.
    pub(crate) fn prepare(site: &Site<'_>, logs: &Path) -> Result<Self> {
        for (shell, role) in [(&MAIN, Role::Replica), (&MIRROR, Role::Standalone)] {
            let node = site.nodes.iter().find(|node| node.role == role).context("no broker")?;
            let line =
                format!("topic create {HISTORY} --queues 1 --attribute retention.unlimited=true");
            command(&site.first_program(), shell, &line, "")?;
            write_history(shell, node.log_bytes)?;
        }

        let mut proxies = Proxies::new(PROXIES.map(address).to_vec(), Some(ADMIN), REQUEST_TIMEOUT);
        for topic in librdkafka::TOPICS.into_iter().chain([PENDING]) {
            retry(|| Ok(proxies.connect()?.create(topic, 2, &[])?))?;
        }

        let mut pending = Vec::new();
        for (name, _) in OUTCOMES {
            let mut producer = Producer::new(PENDING, Some(name));
            for partition in 0..2 {
                retry(|| producer.send(&mut proxies, partition, &[record(name)]))?;
            }
            pending.push(producer);
        }
        Ok(Self { clients: Clients::start(logs)?, proxies, pending, logs: logs.to_owned() })
    }

    pub(crate) fn run(&mut self, watch: &mut Watch<'_, '_>, seed: u64) -> Result<()> {
        watch.until("the deletion of log files", RECOVERY_MAX, |site| {
            let is_filled = |node: &&Node| matches!(node.role, Role::Replica | Role::Standalone);
            for node in site.nodes.iter().filter(is_filled) {
                ensure!(
                    disk::log_start(node.disk.path()) > Some(0),
                    "{} has its first file",
                    node.name
                );
            }
            Ok(())
        })?;
        self.recover(watch)?;

        let random = &mut StdRng::seed_from_u64(seed);
        for program in [current_program(), watch.site.first_program(), current_program()] {
            self.roll(watch, &program, random)?;
        }
        self.raise_level(watch)?;
        self.finish(watch)
    }

    /// Replaces every process by one of `program`.
    fn roll(
        &mut self,
        watch: &mut Watch<'_, '_>,
        program: &Path,
        random: &mut StdRng,
    ) -> Result<()> {
        println!("{} changing to {}", clock::rfc3339(clock::now_ms()), program.display());
        let machines = machines(watch.site, random)?;
        let replicas = machines.iter().flatten().map(|at| &watch.site.nodes[*at]);
        let replicas = replicas.filter(|node| node.role == Role::Replica).map(|node| node.address);
        let [first, second, last] = Vec::from_iter(replicas)[..] else {
            unreachable!("the group has three replicas");
        };

        for machine in &machines {
            let addresses = Vec::from_iter(machine.iter().map(|at| watch.site.nodes[*at].address));
            if addresses.contains(&second) {
                self.elect(watch, first)?;
                self.elect(watch, second)?;
            }

            for at in machine {
                self.check_configuration(program, &watch.site.nodes[*at])?;
            }
            if addresses.contains(&master()?) {
                let successor = if addresses.contains(&first) { second } else { first };
                let elected = self.elect(watch, successor)?;
                watch.pause(ROUTE_REFRESH.saturating_sub(elected))?;
            }
            for at in machine {
                let name = watch.site.nodes[*at].name.clone();
                check_raise_is_refused(watch.site)?;
                replace(watch, *at, program).with_context(|| format!("the change of {name}"))?;
            }
            operate(&MAIN, "cluster broker replicas")?;
            self.recover(watch)?;
        }

        // This replica has followed a master of another release for the longest time.
        self.elect(watch, last).map(drop)
    }

    /// Raises both clusters. The previous release must then refuse each store, and leave it usable.
    fn raise_level(&mut self, watch: &mut Watch<'_, '_>) -> Result<()> {
        for shell in [&MAIN, &MIRROR] {
            operate(shell, "cluster level raise --yes")?;
        }
        self.recover(watch)?;

        let previous = watch.site.first_program();
        for at in 0..watch.site.nodes.len() {
            let node = &mut watch.site.nodes[at];
            let has_store = matches!(node.role, Role::Replica | Role::Broker | Role::Standalone);
            if !has_store || node.address == master()? {
                continue;
            }
            node.process.terminate()?;
            node.await_exit()?;

            let mut start = cluster::program(&previous);
            start.args(&node.arguments);
            let mut process = Process::start(start)?;
            process.line(|line| line.contains("ferromq/cut").then_some(()))?;
            ensure!(!process.ended()?.success(), "the previous release has opened {}", node.name);
            println!("  the previous release refuses the store of {}", node.name);

            start_and_wait(watch, at)?;
            self.recover(watch)?;
        }
        Ok(())
    }

    /// Step 1, with a file that has the settings of the command line.
    fn check_configuration(&self, program: &Path, node: &Node) -> Result<()> {
        let role = match node.role {
            Role::Nameserver | Role::Controller => "nameserver",
            Role::Replica | Role::Broker | Role::Standalone => "broker",
            Role::Proxy => "proxy",
        };
        let settings = node.arguments.iter().filter_map(|argument| argument.strip_prefix("--set="));
        let file = self.logs.join(format!("{}.conf", node.name));
        fs::write(&file, Vec::from_iter(settings).join("\n"))?;
        let line = format!("server config check --role {role} -f {}", file.display());
        command(program, &MAIN, &line, "")
    }

    /// Step 2. Returns the time that the clients have taken to recover.
    fn elect(&mut self, watch: &mut Watch<'_, '_>, replica: SocketAddr) -> Result<Duration> {
        println!("{} electing {replica}", clock::rfc3339(clock::now_ms()));
        operate(&MAIN, "cluster broker replicas")?;
        // The environment has the credentials of the cluster, which the controllers require.
        let shell = Shell { user: None, ..MAIN };
        operate(&shell, &format!("cluster broker elect {GROUP} {replica} --yes"))?;

        let elected = clock::instant();
        watch.until("the election", RECOVERY_MAX, |_| {
            ensure!(master()? == replica, "{replica} is not the master");
            Ok(())
        })?;
        self.recover(watch)?;
        Ok(elected.elapsed())
    }

    /// Waits until the cluster is healthy, and every client has completed work that began after this call.
    fn recover(&mut self, watch: &mut Watch<'_, '_>) -> Result<()> {
        let began = clock::instant();
        let goal = self.clients.progress()? + 2;
        watch.recover()?;
        while self.clients.progress()? < goal {
            ensure!(began.elapsed() < RECOVERY_MAX, "librdkafka makes no progress");
            watch.pause(TICK)?;
        }
        println!("  all clients have continued after {:.1} s", began.elapsed().as_secs_f64());
        Ok(())
    }

    fn finish(&mut self, watch: &mut Watch<'_, '_>) -> Result<()> {
        self.clients.stop()?;
        for shell in [&MAIN, &MIRROR] {
            until_ok("the history", || check_history(shell))?;
        }

        self.check_pending(&[])?;
        for (producer, (_, commits)) in self.pending.iter_mut().zip(OUTCOMES) {
            retry(|| producer.end_transaction(&mut self.proxies, commits))?;
        }
        self.check_pending(&["committed"])?;

        let began = clock::instant();
        loop {
            if let Some(count) = self.clients.records()? {
                println!("librdkafka has written and read {count} records");
                return Ok(());
            }
            ensure!(began.elapsed() < RECOVERY_MAX, "librdkafka does not get its last records");
            watch.pause(TICK)?;
        }
    }

    fn check_pending(&mut self, expected: &[&str]) -> Result<()> {
        for partition in 0..2 {
            let (records, _) = retry(|| self.proxies.read(PENDING, partition, 0))?;
            let values = Vec::from_iter(records.into_iter().filter_map(|record| record.value));
            ensure!(values == expected, "partition {partition} of {PENDING} has {values:?}");
        }
        Ok(())
    }
}

/// The indexes of each machine's processes, in the order of the upgrade. Three machines have a replica and a controller,
/// and two of them also a nameserver and a proxy. The master is on the last of these, which saves one wait for routes.
fn machines(site: &Site<'_>, random: &mut impl RngExt) -> Result<Vec<Vec<usize>>> {
    let of_role =
        |role| Vec::from_iter((0..site.nodes.len()).filter(|at| site.nodes[*at].role == role));
    let master = master()?;
    let mut replicas = of_role(Role::Replica);
    replicas.sort_by_key(|at| site.nodes[*at].address == master);

    let mut machines = Vec::from_iter(replicas.into_iter().map(|replica| vec![replica]));
    for role in [Role::Controller, Role::Nameserver, Role::Proxy] {
        machines.iter_mut().zip(of_role(role)).for_each(|(machine, at)| machine.push(at));
    }
    machines.iter_mut().for_each(|machine| machine.shuffle(random));
    for role in [Role::Broker, Role::Standalone] {
        machines.insert(random.random_range(0..=machines.len()), of_role(role));
    }
    Ok(machines)
}

/// Steps 3 and 4 for one process.
fn replace(watch: &mut Watch<'_, '_>, at: usize, program: &Path) -> Result<()> {
    let node = &mut watch.site.nodes[at];
    println!("{} replacing {}", clock::rfc3339(clock::now_ms()), node.name);
    node.process.terminate()?;
    node.await_exit()?;
    node.program = program.to_owned();
    start_and_wait(watch, at)
}

fn start_and_wait(watch: &mut Watch<'_, '_>, at: usize) -> Result<()> {
    let node = &mut watch.site.nodes[at];
    node.restart()?;

    let http = node.http_address();
    watch.until("/readyz", RECOVERY_MAX, |_| {
        let response = scrape::get(http, "/readyz")?;
        ensure!(response.starts_with("HTTP/1.1 200"), "{response}");
        Ok(())
    })
}

/// While a server of the main cluster runs the previous release, the refusal names each such server.
fn check_raise_is_refused(site: &Site<'_>) -> Result<()> {
    let is_previous =
        |node: &&Node| node.role != Role::Standalone && node.program != current_program();
    let previous = Vec::from_iter(site.nodes.iter().filter(is_previous));
    if previous.is_empty() {
        return Ok(());
    }

    until_ok("the refusal to raise the level", || {
        let output = MAIN.run("cluster level raise --dry-run", "");
        let text = printed(&output);
        ensure!(!output.status.success(), "{text}");
        // A controller of that release answers only to the credentials of the cluster.
        let is_named = |node: &&Node| {
            node.role == Role::Controller || text.contains(&node.address.to_string())
        };
        ensure!(previous.iter().all(is_named), "{text}");
        Ok(())
    })
}

fn operate(shell: &Shell, line: &str) -> Result<()> {
    command(&current_program(), shell, line, "")
}

fn master() -> Result<SocketAddr> {
    until_ok("a master", || master_address(MAIN.nameserver))
}

/// Repeats a request of Kafka while its error is temporary.
fn retry<T>(mut request: impl FnMut() -> Result<T>) -> Result<T> {
    let began = clock::instant();
    loop {
        match request() {
            Err(error) if is_temporary(&error) && began.elapsed() < RECOVERY_MAX => a_moment(),
            outcome => return outcome,
        }
    }
}

fn connect(shell: &Shell) -> Result<Wire> {
    let wire = Wire::connect(master_address(shell.nameserver)?)?;
    Ok(wire.signing_as(Some(Credentials::new(ADMIN.0, ADMIN.1))))
}

/// The ticks between the messages are more than the log can hold.
fn write_history(shell: &Shell, log_bytes: u64) -> Result<()> {
    let tick = " ".repeat((log_bytes / HISTORY_MESSAGES) as usize);
    let mut wire = connect(shell)?;
    for number in 0..HISTORY_MESSAGES {
        retention::send(&mut wire, HISTORY, &number.to_string())?;
        retention::send(&mut wire, "ticks", &tick)?;
    }
    Ok(())
}

fn check_history(shell: &Shell) -> Result<()> {
    let messages = retention::read(&mut connect(shell)?, HISTORY)?;
    let bodies = Vec::from_iter(messages.into_iter().map(|message| message.body));
    let expected = Vec::from_iter((0..HISTORY_MESSAGES).map(|number| number.to_string()));
    ensure!(bodies == expected, "{HISTORY} at {} has {bodies:?}", shell.nameserver);
    Ok(())
}
