//! `mqbrokercontainer`: runs each broker of a container's file in a child process.

use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use protocol::java_properties;
use remoting::settings::file;
use rustix::process::{Pid, Signal, kill_process};
use tracing::warn;

use super::arguments::IN_CONTAINER;
use super::brokers;
use super::launch::{Launch, announce};
use super::program::Program;
use crate::config::CONTAINER_FILES;
use crate::reload;

/// Limit (Command line): Brokers of one `mqbrokercontainer`.
const BROKERS_MAX: usize = 64;
const POLL_PERIOD: Duration = Duration::from_millis(100);

pub(super) async fn run(launch: &Launch) -> Result<()> {
    launch.begin(&["broker.log"], "runbroker.sh")?;
    reload::decline(launch.file("c").as_deref())?;
    let mut settings = read_settings(launch)?;
    let mut take = |flag, key| {
        let of_file = settings.remove(key).filter(|value: &String| !value.trim().is_empty());
        launch.arguments.value(flag).map(str::to_owned).or(of_file)
    };
    let files = take("b", CONTAINER_FILES);
    let nameservers = take("n", "namesrvAddr");
    let files = files.unwrap_or_default();
    let files: Vec<PathBuf> =
        files.split(':').map(str::trim).filter(|it| !it.is_empty()).map(PathBuf::from).collect();
    ensure!(
        !files.is_empty(),
        "the container has no brokers, and FerroMQ cannot add one with `mqadmin addBroker`; list their files in \
         {CONTAINER_FILES} or with -b"
    );
    ensure!(files.len() <= BROKERS_MAX, "{CONTAINER_FILES} can list at most {BROKERS_MAX} files");
    check_unused(&settings)?;
    check_brokers(launch, &files)?;
    if launch.arguments.prints_settings() {
        return Ok(());
    }
    let mut children = Vec::new();
    let started = files.iter().try_for_each(|file| {
        children.push((file.as_path(), start(file, nameservers.as_deref())?));
        Ok(())
    });
    let ended = match started {
        Ok(()) => {
            announce("The broker container boot success. serializeType=JSON");
            watch(launch, &mut children).await
        }
        failed => failed,
    };
    let stopped = stop(&mut children).await;
    ended.and(stopped)
}

fn read_settings(launch: &Launch) -> Result<BTreeMap<String, String>> {
    let read = |path: PathBuf| {
        file::text_of(&path).with_context(|| format!("cannot read {}", path.display()))
    };
    let mut settings =
        java_properties::read(&launch.file("c").map(read).transpose()?.unwrap_or_default());
    settings.extend(launch.arguments.settings.iter().cloned());
    Ok(settings)
}

/// Reports the remaining keys of the container's file.
fn check_unused(settings: &BTreeMap<String, String>) -> Result<()> {
    let is_security = |(key, value): &(&String, &String)| {
        file::protects(key, value.trim()) && (*key != "bindAddress" || value.trim() != "0.0.0.0")
    };
    if let Some((key, _)) = settings.iter().find(is_security) {
        bail!("`{key}` has no effect in the container's file; move it to the file of each broker");
    }
    if !settings.is_empty() {
        warn!(
            keys = settings.keys().map(String::as_str).collect::<Vec<_>>().join(" "),
            "these keys of the container have no effect; it has no port of its own, so addBroker and removeBroker do not work"
        );
    }
    Ok(())
}

/// Validates all files before any broker starts.
fn check_brokers(launch: &Launch, files: &[PathBuf]) -> Result<()> {
    let mut owners = BTreeMap::new();
    for file in files {
        let config = brokers::config(&brokers::settings(launch, Some(file), &[])?)?;
        let port = (config.port != 0).then(|| format!("listenPort={}", config.port));
        let store = format!("storePathRootDir={}", config.store_root.display());
        for setting in port.into_iter().chain([store]) {
            if let Some(other) = owners.insert(setting.clone(), file) {
                let other = other.display();
                let file = file.display();
                bail!("{other} and {file} both have {setting}; give each broker its own value");
            }
        }
        if launch.arguments.prints_settings() {
            brokers::print_settings(launch, &config);
        }
    }
    Ok(())
}

fn start(file: &Path, nameservers: Option<&str>) -> Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg0("ferromq").args([Program::Broker.name(), &format!("--{IN_CONTAINER}"), "-c"]);
    command.arg(file).args(nameservers.into_iter().flat_map(|addresses| ["-n", addresses]));
    command.spawn().with_context(|| format!("cannot start the broker of {}", file.display()))
}

/// Returns at a signal, or fails when a broker exits, so that the supervisor restarts the container.
async fn watch(launch: &Launch, children: &mut [(&Path, Child)]) -> Result<()> {
    while launch.shutdown.run_until_cancelled(tokio::time::sleep(POLL_PERIOD)).await.is_some() {
        for (file, child) in children.iter_mut() {
            if let Some(status) = child.try_wait()? {
                bail!("the broker of {} has ended ({status}); stopping the others", file.display());
            }
        }
    }
    Ok(())
}

/// Stops the brokers gracefully and waits for all of them.
async fn stop(children: &mut [(&Path, Child)]) -> Result<()> {
    for (_, child) in children.iter_mut() {
        // The id of a child that has been waited for may belong to another process by now.
        if child.try_wait()?.is_none() {
            kill_process(Pid::from_child(child), Signal::TERM)?;
        }
    }
    let mut outcome = Ok(());
    for (file, child) in children {
        let status = loop {
            match child.try_wait()? {
                Some(status) => break status,
                None => tokio::time::sleep(POLL_PERIOD).await,
            }
        };
        if !status.success() {
            outcome = Err(anyhow!("the broker of {} has failed ({status})", file.display()));
        }
    }
    outcome
}
