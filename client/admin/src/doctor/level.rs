//! Reminds the operator to raise the cluster level, and finds the proxies that do not support it.

use std::collections::BTreeSet;

use protocol::body::history::BrokerHealth;
use protocol::level::{Level, RAISE_COMMAND};
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};

pub(super) fn findings(health: &[(String, BrokerHealth)]) -> Vec<Finding> {
    let Some(level) = health.iter().map(|(_, health)| health.level).min() else {
        return Vec::new();
    };

    let mut findings = Vec::new();
    if level < Level::NEWEST {
        let newest = Level::NEWEST;
        let message = format!(
            "the cluster has level {level}, and so does not use the features of level {newest}"
        );
        let advice = format!(
            "when all servers are upgraded and you no longer need a rollback, run `{RAISE_COMMAND}`"
        );
        let values = json!({"level": level, "newest": newest, "command": RAISE_COMMAND});
        findings.push(
            Finding::warning("cluster level", message, &advice).coded(Code::LevelNotRaised, values),
        );
    }

    let proxies = health.iter().flat_map(|(_, health)| &health.proxies);
    let lacking = proxies.filter(|proxy| level.admit(proxy.level).is_err());
    for name in BTreeSet::from_iter(lacking.map(|proxy| proxy.name.as_str())) {
        let message = format!(
            "the proxy does not support cluster level {level}, so it can misread what other servers store"
        );
        let finding =
            Finding::problem(format!("proxy {name}"), message, "upgrade or stop the proxy");
        findings
            .push(finding.coded(Code::LevelNotSupported, json!({"proxy": name, "level": level})));
    }
    findings
}

#[cfg(test)]
mod tests {
    use protocol::body::history::ProxyReport;

    use super::*;

    #[test]
    fn the_level_is_reported_until_it_is_raised_and_a_proxy_below_it_afterwards() {
        let codes = |groups: &[Level], proxy: Level| {
            let proxies = vec![ProxyReport { level: proxy, ..ProxyReport::default() }];
            let of_group = |level: &Level| {
                let proxies = proxies.clone();
                (String::new(), BrokerHealth { level: *level, proxies, ..BrokerHealth::default() })
            };
            let found = findings(&Vec::from_iter(groups.iter().map(of_group)));
            Vec::from_iter(found.iter().map(|finding| finding.code))
        };
        let (first, newest) = (Level::FIRST, Level::NEWEST);
        assert_eq!(codes(&[first, newest], first), [Code::LevelNotRaised]);
        assert_eq!(codes(&[newest, newest], first), [Code::LevelNotSupported]);
        assert_eq!(codes(&[newest], newest), []);
        assert_eq!(codes(&[], first), []);
    }
}
