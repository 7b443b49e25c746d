//! Corrects the findings about groups that consume at the source of a mirror. Consumers must not start here.

use admin::doctor::{Finding, FindingCode as Code};
use mirror::api::{Mirror, MirrorList, Outline};
use mirror::report::{GroupState, Phase};

use crate::events::mirrors::mirror_path;
use crate::events::server::{Server, read};

/// Replaces the advice to start or fix the consumers of a group whose offsets a mirror sets in this cluster.
pub(super) fn explain(proxy: &Server, findings: &mut [Finding]) {
    let is_of_consumers = |it: &Finding| {
        matches!(it.code, Code::GroupWithoutMembers | Code::GroupStuck | Code::GroupFallingBehind)
    };
    if !findings.iter().any(is_of_consumers) {
        return;
    }
    // The check of the mirrors reports a proxy that does not answer.
    let Ok(MirrorList { mirrors }) =
        proxy.get("/v1/mirrors?status=false&visible=true").and_then(|it| read(&it))
    else {
        return;
    };
    for mirror in mirrors {
        let Outline { from, to, .. } = mirror.outline();
        let name = mirror.name;
        let phase = mirror.phase;
        let is_copying = matches!(phase, Some(Phase::Running | Phase::Paused | Phase::Promoting));
        if !is_copying || to.nameserver.is_some() || to.proxy.is_some() {
            continue;
        }
        let Ok(Mirror { status, .. }) = proxy.get(&mirror_path(&name)).and_then(|it| read(&it))
        else {
            continue;
        };
        let site = from.site;
        let prefix = to.namespace.map(|it| it + "%").unwrap_or_default();
        let groups = status.unwrap_or_default().groups;
        for group in groups.iter().filter(|it| it.state != GroupState::ActiveAtTarget) {
            let subject = format!("group {prefix}{}", group.group);
            // A paused mirror does not notice consumers that have started here.
            let is_expected =
                |it: &Finding| phase != Some(Phase::Paused) || it.code == Code::GroupWithoutMembers;
            for finding in findings.iter_mut() {
                if finding.subject == subject && is_of_consumers(finding) && is_expected(finding) {
                    let message = format!(
                        "the group has unread messages and no consumer here; the mirror `{name}` sets its offsets from the site `{site}`"
                    );
                    *finding = Finding::ok(subject.clone(), message);
                }
            }
        }
    }
}
