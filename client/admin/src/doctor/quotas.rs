//! Finds the teams that have nearly used up their storage, and the quotas that limit nothing.

use protocol::body::ClusterInfo;
use serde_json::json;

use super::finding::{Finding, FindingCode as Code};
use crate::cluster::{Cluster, Master};
use crate::masters::ask_each;
use crate::quotas::{QuotaSummary, summaries};

/// The share of its storage at which a team is reported.
const WARNING_PERCENT: u64 = 80;

/// A master that does not answer has its own finding.
pub(super) async fn check(cluster: &Cluster, info: &ClusterInfo) -> Vec<Finding> {
    let ask = |master: Master| async move { cluster.quotas(&master.address).await };
    let reports = ask_each(info, ask).await.found.into_iter().map(|(_, quotas)| quotas);
    summaries(reports).iter().filter_map(finding).collect()
}

fn finding(quota: &QuotaSummary) -> Option<Finding> {
    let name = &quota.name;
    let subject = format!("quota {name}");
    if name.starts_with("Team:") && quota.names.is_empty() {
        let message = "the quota limits nothing, because its role is missing or has no `names`";
        let advice = "give the role its names, or delete the quota";
        let finding = Finding::warning(subject, message, advice);
        return Some(finding.coded(Code::QuotaWithoutTeam, json!({"quota": name})));
    }

    let limit = quota.limits.storage?;
    let percent = quota.usage.storage.saturating_mul(100) / limit.0.max(1);
    let message = format!("the team stores {percent}% of its {limit}");
    let advice = format!(
        "purge or delete its topics, shorten their retention, or run `ferromq cluster quota update '{name}' --storage SIZE`"
    );
    let finding = match percent {
        ..WARNING_PERCENT => return None,
        100.. => Finding::problem(subject, format!("{message}, so its sends are refused"), &advice),
        _ => Finding::warning(subject, message, &advice),
    };
    Some(finding.coded(Code::QuotaFilling, json!({"quota": name, "percent": percent})))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Severity;
    use crate::quotas::{QuotaLimits, QuotaUsage};
    use crate::retention::ByteSize;

    #[test]
    fn a_team_is_reported_before_its_storage_is_used_up_and_when_it_has_no_names() {
        for (names, storage, expected) in [
            (1, 799, None),
            (1, 800, Some((Code::QuotaFilling, Severity::Warning))),
            (1, 1000, Some((Code::QuotaFilling, Severity::Problem))),
            (0, 0, Some((Code::QuotaWithoutTeam, Severity::Warning))),
        ] {
            let quota = QuotaSummary {
                name: "Team:ads".to_owned(),
                is_setting: false,
                names: vec!["ads-*".to_owned(); names],
                limits: QuotaLimits { storage: Some(ByteSize(1000)), ..QuotaLimits::default() },
                usage: QuotaUsage { storage, ..QuotaUsage::default() },
            };
            assert_eq!(finding(&quota).map(|it| (it.code, it.severity)), expected, "{storage}");
        }
    }
}
