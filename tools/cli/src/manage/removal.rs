//! The command `ferromq cluster broker remove`.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use admin::hazard::{Hazard, listed};
use admin::scaling::owner::Owners;
use admin::scaling::{Removal, RemoveOptions, RemovePlan};
use admin::{Admin, Error, ErrorKind};
use remoting::clock;

use super::common::{Common, Output, effects};
use crate::failure::Failure;
use crate::terminal::notice;
use crate::time;

/// The default of `--timeout`.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// The pause between two rounds of `--wait`. It is short, because a group that shrinks from three
/// replicas to one refuses writes until a stopped replica is removed.
const ROUND_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Addresses (host:port) of the brokers, as `ferromq cluster broker replicas` shows them
    #[arg(value_name = "ADDRESS", required = true)]
    addresses: Vec<String>,
    /// Remove all brokers except those at these addresses, in which `*` stands for any characters
    #[arg(long)]
    except: bool,
    /// Refuse to remove a running broker of a group that stays
    #[arg(long, requires = "prepare")]
    whole_groups: bool,
    /// Only check that the brokers may be stopped, and move the master to a replica that stays
    #[arg(long, conflicts_with = "wait")]
    prepare: bool,
    /// Wait for running brokers, and remove each as soon as it has stopped
    #[arg(long)]
    wait: bool,
    /// Stop waiting after this time [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = time::duration, requires = "wait")]
    timeout: Option<Duration>,
}

pub(super) async fn run(
    common: &Common,
    args: &RemoveArgs,
    owners: Owners,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let admin = Admin::from(common.target.cluster()?);
    let addresses = if args.except {
        Box::pin(admin.brokers_except(&args.addresses)).await?
    } else {
        Some(args.addresses.clone())
    };

    let output = match addresses {
        None => Output::Unchanged("no nameserver answers, so no broker is known".to_owned()),
        Some(addresses) if addresses.is_empty() => summary(&[]),
        Some(addresses) => {
            let args = &RemoveArgs { addresses, ..*args };
            if args.wait && !common.dry_run {
                Box::pin(remove_when_stopped(&admin, common, args, owners)).await?
            } else {
                Box::pin(remove_once(&admin, common, args, owners)).await?
            }
        }
    };
    Ok(common.print(&output, out)?)
}

async fn remove_once(
    admin: &Admin,
    common: &Common,
    args: &RemoveArgs,
    owners: Owners,
) -> Result<Output, Failure> {
    let options = RemoveOptions { prepare: args.prepare, owners };
    let plan = Box::pin(admin.plan_remove_brokers(&args.addresses, options)).await?;
    note_unknown(&plan);
    let is_applied = common.guard(None, &plan.hazards)?;

    if args.whole_groups {
        refuse_shrinking(&plan)?;
    }

    let running = plan.running();
    if !args.prepare && !args.wait && !running.is_empty() {
        let message = format!("{}; stop them first, or add --wait", still_running(&running));
        if is_applied {
            return Err(Failure::Wrong(message));
        }
        notice(&message);
    }

    let mut steps = Vec::from_iter(plan.groups.iter().filter_map(Step::election));
    if !args.prepare {
        steps.extend(plan.groups.iter().flat_map(Step::removals));
    }
    if !is_applied && !steps.is_empty() {
        let planned = Vec::from_iter(steps.iter().map(Step::planned));
        return Ok(Output::dry_run(&planned.join(", "), &plan.hazards));
    }
    if is_applied {
        Box::pin(plan.apply()).await?;
    }

    if args.prepare && steps.is_empty() {
        return Ok(Output::Unchanged("the brokers can be stopped and removed".to_owned()));
    }
    Ok(summary(&steps))
}

fn refuse_shrinking(plan: &RemovePlan) -> Result<(), Failure> {
    let partial = plan.groups.iter().filter(|removal| !removal.is_whole_group);
    let Some(replica) = partial.flat_map(|removal| &removal.replicas).find(|replica| replica.alive)
    else {
        return Ok(());
    };
    Err(Failure::Wrong(format!(
        "the group {} would lose its running replica {}; lower the number of replicas in a change of its own, during \
         which the other replicas do not restart",
        replica.broker_name, replica.broker_address
    )))
}

/// Plans and applies in rounds, because a failover can move the master while the brokers stop.
async fn remove_when_stopped(
    admin: &Admin,
    common: &Common,
    args: &RemoveArgs,
    owners: Owners,
) -> Result<Output, Failure> {
    let started = clock::instant();
    let timeout = args.timeout.unwrap_or(WAIT_TIMEOUT);
    let mut steps = BTreeSet::new();
    let mut shown = String::new();

    loop {
        let planned =
            admin.plan_remove_brokers(&args.addresses, RemoveOptions { prepare: false, owners });
        let reason = match Box::pin(planned).await {
            Ok(plan) => {
                if shown.is_empty() {
                    note_unknown(&plan);
                }
                match Box::pin(advance(&plan, common, &mut steps)).await? {
                    Some(reason) => reason,
                    None => return Ok(summary(&Vec::from_iter(steps))),
                }
            }
            Err(error) if error.kind() == ErrorKind::Invalid => return Err(error.into()),
            Err(error) => delay(error)?,
        };

        if started.elapsed() >= timeout {
            return Err(Failure::Unfinished(format!("the removal is not finished: {reason}")));
        }
        if reason != shown {
            notice(&format!("waiting: {reason}"));
            shown = reason;
        }
        tokio::time::sleep(ROUND_PAUSE).await;
    }
}

/// Applies one round, and adds its changes to `steps`. Returns the reason for another round.
async fn advance(
    plan: &RemovePlan,
    common: &Common,
    steps: &mut BTreeSet<Step>,
) -> Result<Option<String>, Failure> {
    // The replica that stays may be restarting. The plan leaves its group alone meanwhile.
    let is_transient = |hazard: &Hazard| matches!(hazard, Hazard::RemovedInSyncReplicas { .. });
    let (transient, lasting): (Vec<_>, Vec<_>) =
        plan.hazards.iter().cloned().partition(is_transient);
    common.guard(None, &lasting)?;

    // The steps are reported only at the end, when all of them are done.
    steps.extend(plan.groups.iter().flat_map(Step::removals));
    if let Err(error) = Box::pin(plan.apply()).await {
        return delay(error).map(Some);
    }
    steps.extend(plan.groups.iter().filter_map(Step::election));

    let running = plan.running();
    let refusal = effects(None, &transient).map(|effect| format!("a removal would {effect}"));
    Ok(refusal.or_else(|| (!running.is_empty()).then(|| still_running(&running))))
}

/// A failover or a restart only delays the removal. Returns the reason, or the error that lasts.
fn delay(error: Error) -> Result<String, Failure> {
    if error.kind() == ErrorKind::PermissionDenied {
        return Err(error.into());
    }
    Ok(error.to_string())
}

fn note_unknown(plan: &RemovePlan) {
    for address in &plan.unknown {
        notice(&format!("{address} is already removed: the controllers do not know it"));
    }
}

fn still_running(addresses: &[String]) -> String {
    format!("these brokers are still running: {}", listed(addresses, ", "))
}

fn summary(steps: &[Step]) -> Output {
    if steps.is_empty() {
        return Output::Unchanged("no broker is left to remove".to_owned());
    }
    Output::Change(Vec::from_iter(steps.iter().map(Step::done)).join(", "))
}

/// One change in the controllers, for the output.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Elect { broker: String, address: String },
    Remove { broker: String, address: String },
}

impl Step {
    fn election(removal: &Removal) -> Option<Self> {
        Some(Self::Elect { broker: removal.broker.clone(), address: removal.new_master.clone()? })
    }

    fn removals(removal: &Removal) -> impl Iterator<Item = Self> {
        removal.replicas.iter().map(|replica| Self::Remove {
            broker: removal.broker.clone(),
            address: replica.broker_address.clone(),
        })
    }

    fn planned(&self) -> String {
        match self {
            Self::Elect { broker, address } => format!("make {address} the master of {broker}"),
            Self::Remove { broker, address } => format!("remove {address} from {broker}"),
        }
    }

    fn done(&self) -> String {
        match self {
            Self::Elect { broker, address } => {
                format!("elected {address} as the master of {broker}")
            }
            Self::Remove { broker, address } => format!("removed {address} from {broker}"),
        }
    }
}
