//! The faults of processes, links and clocks. Several can be in effect at once.

use std::net::Ipv4Addr;
use std::time::Duration;

use futures_util::future::join_all;
use rand::seq::{IndexedRandom as _, IteratorRandom as _};
use tokio::time::sleep;
use tracing::info;

use crate::cluster::{CLIENT_HOST, Cluster, Machine};
use crate::verdict;

const LENGTH_MAX: Duration = Duration::from_secs(45);
const CLOCK_ERROR_MAX_MS: i64 = 120_000;

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The process is killed, and starts again. For a master with a replica, this is a failover.
    Crash,
    /// The process freezes, and continues as if nothing had happened.
    Pause,
    /// What the machine sends to one other arrives late.
    LateResponses,
    /// What the machine sends to one other never arrives, and their connections break.
    LostResponses,
    /// The machine can reach no other.
    Isolation,
    ClockJump,
}

/// Injects faults for `duration`, and returns their number when the last one has ended.
pub(crate) async fn inject(cluster: &Cluster, duration: Duration) -> usize {
    use Fault::*;

    // Runs with few kinds of faults, or with long calm periods, reach states that the full mix rarely does.
    let all = [Crash, Pause, LateResponses, LostResponses, Isolation, ClockJump];
    let kinds = all.into_iter().sample(&mut rand::rng(), rand::random_range(2..=all.len()));
    let pause_max_ms = rand::random_range(8000..40_000);

    let mut start = Duration::ZERO;
    let starts = std::iter::from_fn(|| {
        start += Duration::from_millis(rand::random_range(0..pause_max_ms));
        (start < duration).then_some(start)
    });
    let faults = starts.map(async |start| {
        sleep(start).await;
        let fault = *kinds.choose(&mut rand::rng()).expect("there are at least two kinds");
        let is_running =
            |machine: &&Machine| !machine.is_stopped.get() && !machine.is_retired.get();
        let victim = cluster.machines.iter().filter(is_running).choose(&mut rand::rng());
        if let Some(victim) = victim {
            fault.inject(cluster, victim).await;
        }
    });

    let (faults, ()) = tokio::join!(join_all(faults), sleep(duration));
    faults.len()
}

impl Fault {
    async fn inject(self, cluster: &Cluster, victim: &Machine) {
        // Most timeouts are a few seconds, so short faults are more frequent.
        let length = LENGTH_MAX.mul_f64(rand::random::<f64>().powi(2));
        let host = victim.server.host;
        let process = victim.process.get();
        let hosts = cluster.machines.iter().map(|machine| machine.server.host).chain([CLIENT_HOST]);
        let others = Vec::from_iter(hosts.filter(|other| *other != host));
        info!("fault: {self:?} of {} for {length:.1?}", victim.server.name);
        let now = simulated_os::now();
        victim.faults.borrow_mut().push(now..now + length);

        match self {
            Self::Crash => {
                simulated_os::kill(process);
                stopped_for(victim, length).await;
                victim.restart().unwrap_or_else(|error| verdict::fail(error));
            }
            Self::Pause => {
                simulated_os::pause(process);
                stopped_for(victim, length).await;
                simulated_os::resume(process);
            }
            Self::LateResponses | Self::LostResponses => {
                let count = rand::random_range(1..=others.len());
                let chosen = others.into_iter().sample(&mut rand::rng(), count);
                info!("it affects {chosen:?}");
                stall(host, &chosen, length).await;
                if matches!(self, Self::LostResponses) {
                    chosen.iter().for_each(|other| simulated_os::disconnect(host, *other));
                }
            }
            Self::Isolation => {
                others.iter().for_each(|other| simulated_os::stall(*other, host, length));
                stall(host, &others, length).await;
            }
            Self::ClockJump => {
                victim.set_clock(rand::random_range(-CLOCK_ERROR_MAX_MS..=CLOCK_ERROR_MAX_MS));
                info!("the clock is {} ms ahead", victim.clock_ahead_ms.get());
                sleep(length).await;
                victim.set_clock(0);
            }
        }
        info!("end of the fault: {self:?} of {}", victim.server.name);
    }
}

async fn stopped_for(machine: &Machine, length: Duration) {
    machine.is_stopped.set(true);
    sleep(length).await;
    machine.is_stopped.set(false);
}

/// Returns just before the held bytes arrive.
async fn stall(from: Ipv4Addr, to: &[Ipv4Addr], length: Duration) {
    const MARGIN: Duration = Duration::from_millis(5);

    to.iter().for_each(|other| simulated_os::stall(from, *other, length + MARGIN));
    sleep(length).await;
}
