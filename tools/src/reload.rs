//! Reloads the configuration file of a running broker on SIGHUP.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use broker::config::Config;
use broker_core::broker::Broker;
use remoting::process::Shutdown;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tracing::{error, info, warn};

use crate::config::Given;
use crate::flags::flag_pairs;
use crate::monitoring;

/// How soon a broker is looked for again that changes its role.
const AGAIN: Duration = Duration::from_millis(100);

/// The file as the broker was started with it, and the signals since.
#[derive(Debug)]
pub(crate) struct Reloads {
    hangup: Signal,
    path: PathBuf,
    /// What flags set, which holds over the file.
    flags: Vec<(String, String)>,
    last: Given,
}

impl Reloads {
    /// To be called before anything else is started: SIGHUP ends a process that does not expect it, and a store may take
    /// long to open.
    pub(crate) fn expect(path: Option<&Path>, settings: &[String]) -> Result<Option<Self>> {
        let Some(path) = path else { return Ok(None) };
        let hangup = signal(SignalKind::hangup())?;
        let flags = flag_pairs(settings)?;
        let last = read(path, &flags)?;
        Ok(Some(Self { hangup, path: path.to_owned(), flags, last }))
    }

    /// From now on, SIGHUP puts in force what changed in the file, also one that came before. `broker` gives the one of
    /// the moment; while there is none, the file is read when there is one again.
    pub(crate) fn serve(self, broker: impl Fn() -> Option<Arc<Broker>> + Send + 'static) {
        tokio::spawn(self.run(broker));
    }

    async fn run(self, broker: impl Fn() -> Option<Arc<Broker>> + Send + 'static) {
        let Self { mut hangup, path, flags, mut last } = self;
        while hangup.recv().await.is_some() {
            let broker = loop {
                match broker() {
                    Some(broker) => break broker,
                    None => tokio::time::sleep(AGAIN).await,
                }
            };
            let done = read(&path, &flags).and_then(|now| {
                let changes = changes(&last.pairs, &now.pairs);
                let later = broker::admin::config::reload(&broker, changes)
                    .map_err(|error| now.blame(error))?;
                last = now;
                Ok(later)
            });
            match done {
                Ok(later) if later.is_empty() => info!("the configuration file was reloaded"),
                Ok(later) => warn!(
                    keys = later.join(" "),
                    "the configuration file was reloaded; these keys take effect at the next start"
                ),
                Err(error) => error!(
                    "cannot reload the configuration file; the settings are unchanged: {error:#}"
                ),
            }
        }
    }
}

/// Keeps a SIGHUP from ending a process that has nothing to reload. A broker calls this only if it has no file.
pub(crate) fn decline(path: Option<&Path>) -> Result<()> {
    let reason = match path {
        Some(_) => {
            "only brokers reload their configuration file; restart this process to apply changes"
        }
        None => "ignoring SIGHUP, because this process has no configuration file to reload",
    };
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        while hangup.recv().await.is_some() {
            warn!("{reason}");
        }
    });
    Ok(())
}

/// Makes SIGHUP a shutdown, for a process that must stop its child processes when its terminal is closed.
pub(crate) fn stop_on_hangup(shutdown: Shutdown) -> Result<()> {
    let mut hangup = signal(SignalKind::hangup())?;
    tokio::spawn(async move {
        hangup.recv().await;
        shutdown.cancel();
    });
    Ok(())
}

fn read(path: &Path, flags: &[(String, String)]) -> Result<Given> {
    let mut given = Given::load(Some(path), "broker")?;
    monitoring::take(&mut given.pairs, monitoring::BROKER_PORT)?;
    given.pairs.retain(|(key, _)| !flags.iter().any(|(flag, _)| flag == key));
    Ok(given)
}

/// What is new or different; what is gone has its default again.
fn changes(before: &[(String, String)], now: &[(String, String)]) -> Vec<(String, String)> {
    // Not stock's: some of ours are others.
    let defaults = Config::new([]).map(|config| config.values).unwrap_or_default();
    let default = |(name, _): &(String, String)| Some((name.clone(), defaults.get(name)?.clone()));
    let gone = before.iter().filter(|(key, _)| !now.iter().any(|(known, _)| known == key));
    let new = now.iter().filter(|pair| !before.contains(pair));
    gone.filter_map(default).chain(new.cloned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_gone_has_its_default_again() {
        let pairs = |text| Vec::from_iter(protocol::java_properties::read(text));
        let before = pairs("fileReservedTime=48\ntimerMaxDelaySec=60\nbrokerName=a\n");
        assert_eq!(
            changes(&before, &pairs("brokerName=b\n")),
            [("fileReservedTime", "72"), ("timerMaxDelaySec", "31622400"), ("brokerName", "b")]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
        );
    }
}
