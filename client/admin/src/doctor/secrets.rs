//! Finds the stored secrets that are not sealed with the proxies' key.

use std::collections::BTreeSet;

use protocol::body::history::{BrokerHealth, SecretsReport};
use protocol::level::{Feature, RAISE_COMMAND};
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};

const SUBJECT: &str = "stored secrets";
const SAME_KEY: &str = "give every proxy the same `eventKeyFile`, or the same cluster credentials";
/// The number of definitions that a finding names.
const NAMES_MAX: usize = 20;

pub(super) fn findings(health: &[(String, BrokerHealth)]) -> Vec<Finding> {
    let proxies = health.iter().flat_map(|(_, health)| &health.proxies);
    let reports = Vec::from_iter(proxies.map(|proxy| &proxy.secrets));
    let keys = BTreeSet::from_iter(reports.iter().filter_map(|it| it.key.as_deref()));
    let is_allowed = health.iter().all(|(_, it)| it.level.allows(Feature::SealedDefinitions));
    let remedy = if keys.len() > 1 || keys.contains("") {
        SAME_KEY.to_owned()
    } else if is_allowed {
        "wait a few seconds; the proxies seal them by themselves".to_owned()
    } else {
        format!("complete the upgrade with `{RAISE_COMMAND}`")
    };

    let mut findings = Vec::new();
    if let Some(names) = names(&reports, |it| &it.unsealed) {
        let message = format!("these definitions have a secret in plain text: {names}");
        let finding = Finding::warning(SUBJECT, message, &remedy);
        findings.push(finding.coded(Code::SecretsUnsealed, json!({"definitions": names})));
    }
    if let Some(names) = names(&reports, |it| &it.of_old_key) {
        let message =
            format!("these definitions are sealed with a key that is being replaced: {names}");
        let finding = Finding::warning(SUBJECT, message, &format!("keep that key, and {remedy}"));
        findings.push(finding.coded(Code::SecretsOfOldKey, json!({"definitions": names})));
    }
    if let Some(names) = names(&reports, |it| &it.unreadable) {
        let message =
            format!("a proxy lacks the key for the secrets of these definitions: {names}");
        let advice = format!(
            "{SAME_KEY}; if the key is lost, save the definitions again with their secrets"
        );
        let finding = Finding::problem(SUBJECT, message, &advice);
        findings.push(finding.coded(Code::SecretsUnreadable, json!({"definitions": names})));
    }
    findings
}

/// The definitions that any proxy has in a list; `None` if there are none.
fn names(reports: &[&SecretsReport], list: fn(&SecretsReport) -> &Vec<String>) -> Option<String> {
    let all = BTreeSet::from_iter(reports.iter().flat_map(|it| list(it)).map(String::as_str));
    let first = Vec::from_iter(all.iter().copied().take(NAMES_MAX)).join(", ");
    let rest = if all.len() > NAMES_MAX { ", …" } else { "" };
    (!all.is_empty()).then(|| first + rest)
}

#[cfg(test)]
mod tests {
    use protocol::body::history::ProxyReport;
    use protocol::level::Level;

    use super::*;

    #[test]
    fn each_condition_of_stored_secrets_has_its_finding() {
        let name = || vec!["connection/db".to_owned()];
        let sound = || SecretsReport { key: Some("file-1".to_owned()), ..SecretsReport::default() };
        for (secrets, code) in [
            (sound(), None),
            (SecretsReport { unsealed: name(), ..sound() }, Some(Code::SecretsUnsealed)),
            (SecretsReport { of_old_key: name(), ..sound() }, Some(Code::SecretsOfOldKey)),
            (SecretsReport { unreadable: name(), ..sound() }, Some(Code::SecretsUnreadable)),
        ] {
            let proxies = vec![ProxyReport { secrets, ..ProxyReport::default() }];
            let health = BrokerHealth { level: Level::FIRST, proxies, ..BrokerHealth::default() };
            let found = findings(&[(String::new(), health)]);

            assert_eq!(found.first().map(|it| it.code), code);
            assert!(found.iter().all(|it| it.name("definitions") == Some("connection/db")));
        }
    }
}
