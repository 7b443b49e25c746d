//! One run: start the servers, inject faults under traffic, stop the faults, and wait until everything has arrived.

use std::fmt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use remoting::process::Shutdown;
use tracing::info;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;

use crate::cluster::{CLIENT_HOST, Cluster};
use crate::ledger::Ledger;
use crate::scenarios::Scenario;
use crate::world::World;
use crate::{faults, verdict};

/// How long the cluster may take to deliver everything after the last fault.
const RECOVERY_MAX: Duration = Duration::from_secs(600);
/// How long the checks continue after that, because a repeated message would come late.
const AFTERMATH: Duration = Duration::from_secs(30);

/// Ends the process with the verdict.
pub(crate) fn simulate(
    seed: u64,
    scenario: Scenario,
    minutes: u32,
    folder: PathBuf,
) -> Result<ExitCode> {
    simulated_os::start(seed, "client", CLIENT_HOST).context("cannot start the simulation")?;
    verdict::fail_at_panics();

    // A new thread takes the keys of its hash maps from the seed.
    let client =
        std::thread::Builder::new().stack_size(16 << 20).spawn(move || -> Result<ExitCode> {
            start_log();
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_all().build_local(Default::default())?;
            match runtime.block_on(run(scenario, Duration::from_mins(minutes.into()), folder)) {
                Ok(summary) => verdict::pass(summary),
                Err(error) => verdict::fail(format!("{error:#}")),
            }
        })?;
    client.join().map_err(|_| anyhow!("the client has panicked"))?
}

async fn run(scenario: Scenario, duration: Duration, folder: PathBuf) -> Result<String> {
    let cluster = Cluster::start(scenario.sites(), folder).await?;
    let world = Rc::new(World { cluster, ledger: Ledger::default(), ending: Shutdown::new() });
    let operating = scenario.start(world.clone()).await.context("cannot set up the scenario")?;
    let operating = tokio::task::spawn_local(operating);

    let faults = faults::inject(&world.cluster, duration).await;
    info!("the faults have ended");
    world.ending.cancel();

    let recovery = async {
        operating.await??;
        while world.ledger.missing().is_some() {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(RECOVERY_MAX, recovery).await.map_err(|_| {
        let reason =
            world.ledger.missing().unwrap_or_else(|| "an operation has not ended".to_owned());
        anyhow!("no progress {RECOVERY_MAX:?} after the last fault: {reason}")
    })??;

    tokio::time::sleep(AFTERMATH).await;
    Ok(format!("{faults} faults, {} messages", world.ledger.acknowledged()))
}

/// All processes log to standard error, with the simulated time and their name.
fn start_log() {
    fn prefix(writer: &mut Writer<'_>) -> fmt::Result {
        write!(
            writer,
            "{:9.3} {:12}",
            simulated_os::now().as_secs_f64(),
            simulated_os::process_name()
        )
    }

    let filter =
        EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info,openraft=warn"));
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false);
    log.with_timer(prefix as fn(&mut Writer<'_>) -> fmt::Result)
        .with_writer(std::io::stderr)
        .init();
}
