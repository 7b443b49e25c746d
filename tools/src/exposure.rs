//! Refuses to serve other machines until the operator has chosen whether clients must authenticate.

use std::net::IpAddr;

use anyhow::{Result, bail};
use remoting::http::Binding;
use tracing::{info, warn};

use crate::config::Given;

/// What the settings of a role say about access control. Of two choices for one process, the later variant applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Choice {
    Missing,
    /// The settings are RocketMQ's, whose servers are open by default.
    OfRocketMq,
    Disabled,
    Enabled,
}

/// The addresses at which a role serves messages or commands, and its choice.
#[derive(Debug)]
pub(crate) struct Exposure {
    /// The role's section of the configuration file.
    section: &'static str,
    /// The first address beyond loopback.
    outside: Option<IpAddr>,
    pub(crate) choice: Choice,
}

impl Exposure {
    /// All ports of a broker have the same address.
    pub(crate) fn of_broker(config: &broker::config::Config, given: &Given) -> Self {
        let choice = choice(config.authenticates, config.access_is_decided, given);
        Self::new("broker", [config.bind_ip], choice)
    }

    /// A nameserver with the controller in its process, which can have another address.
    pub(crate) fn of_nameserver(config: &nameserver::config::Config, given: &Given) -> Self {
        let of_controller = config.controller.iter().map(|controller| controller.listen.ip());
        let choice = choice(config.access.authenticates, config.access.decided, given);
        Self::new("nameserver", of_controller.chain([config.listen.ip()]), choice)
    }

    pub(crate) fn of_controller(config: &controller::config::Config, given: &Given) -> Self {
        let keys = [auth::ONE_SWITCH, "authenticationEnabled"];
        let is_decided = keys.into_iter().any(|key| given.get(key).is_some());
        let choice = choice(config.credentials.is_some(), is_decided, given);
        Self::new("nameserver", [config.listen.ip()], choice)
    }

    /// `metrics` is the port for probes and metrics. It counts only if it also serves the API.
    pub(crate) fn of_proxy(
        config: &proxy::config::Config,
        metrics: Binding,
        given: &Given,
    ) -> Self {
        let of_api = metrics.address.filter(|_| config.http_api == Some(true));
        let addresses = config.listeners.iter().map(|listener| listener.bind).chain(of_api);
        let choice = choice(config.access.authenticates, config.access.decided, given);
        Self::new("proxy", addresses.map(|address| address.ip()), choice)
    }

    fn new(
        section: &'static str,
        addresses: impl IntoIterator<Item = IpAddr>,
        choice: Choice,
    ) -> Self {
        let outside = addresses.into_iter().find(|ip| !ip.to_canonical().is_loopback());
        Self { section, outside, choice }
    }

    /// The same role in the process of a broker, whose access control applies to it.
    pub(crate) fn beside(self, broker: &Self) -> Self {
        Self { section: broker.section, choice: self.choice.max(broker.choice), ..self }
    }

    /// Whether the role would serve other machines without a choice.
    pub(crate) fn is_refused(&self) -> bool {
        self.outside.is_some() && self.choice == Choice::Missing
    }

    pub(crate) fn check(&self) -> Result<()> {
        let Some(address) = self.outside.filter(|_| self.is_refused()) else { return Ok(()) };
        let section = self.section;
        let variable = format!("FERROMQ_{}__AUTH_ENABLED", section.to_uppercase());
        bail!(
            "refusing to listen on {address}, because auth.enabled is not set; set auth.enabled=true to require \
             credentials, or auth.enabled=false to let every client that reaches this address read and change \
             everything; the key belongs in the section [{section}], or in ${variable}"
        )
    }
}

fn choice(authenticates: bool, is_decided: bool, given: &Given) -> Choice {
    match (authenticates, is_decided) {
        (true, _) => Choice::Enabled,
        (false, true) => Choice::Disabled,
        (false, false) if given.is_of_rocketmq => Choice::OfRocketMq,
        (false, false) => Choice::Missing,
    }
}

/// Checks the roles of a process before they listen, and logs once if the process is open to other machines.
pub(crate) fn admit(roles: &[Exposure]) -> Result<()> {
    roles.iter().try_for_each(Exposure::check)?;

    match roles.iter().filter_map(|role| Some((role.choice, role.outside?))).min() {
        Some((Choice::OfRocketMq, listen)) => warn!(
            %listen,
            "any client that reaches this address can read and change everything; set auth.enabled=true, or set \
             auth.enabled=false if this is intended"
        ),
        Some((Choice::Disabled, listen)) => {
            info!(%listen, "any client that reaches this address can read and change everything, because auth.enabled=false");
        }
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exposure(address: &str, choice: Choice) -> Exposure {
        Exposure::new("proxy", ["127.0.0.1", address].map(|ip| ip.parse().unwrap()), choice)
    }

    #[test]
    fn only_loopback_needs_no_choice() {
        for address in ["127.0.0.2", "::1", "::ffff:127.0.0.1"] {
            exposure(address, Choice::Missing).check().unwrap();
        }
        for address in ["0.0.0.0", "::", "10.0.0.1"] {
            let error = exposure(address, Choice::Missing).check().unwrap_err().to_string();
            assert!(error.contains("[proxy], or in $FERROMQ_PROXY__AUTH_ENABLED"), "{error}");
            for choice in [Choice::OfRocketMq, Choice::Disabled, Choice::Enabled] {
                exposure(address, choice).check().unwrap();
            }
        }
    }

    #[test]
    fn the_choice_of_a_broker_covers_the_roles_in_its_process() {
        let broker = |choice| Exposure::new("broker", [], choice);
        let proxy = || exposure("0.0.0.0", Choice::Missing);

        proxy().beside(&broker(Choice::Disabled)).check().unwrap();
        let error = proxy().beside(&broker(Choice::Missing)).check().unwrap_err().to_string();
        assert!(error.contains("[broker]"), "{error}");
    }
}
