//! Gives the existing rows of a database to the copies that a change of a flow adds.

use connector::SnapshotRequest;
use flow::Plan;
use flow::api::{FlowRemoval, FlowSnapshotRequest};
use flow_runner::Flow;

use super::Control;
use crate::record::StateLayout;

/// The parameters that say where a target keeps its copy.
const PLACE: [&str; 5] = ["url", "database", "schema", "table", "index"];

impl Control {
    /// Returns the requests for snapshots that `plan` needs when it replaces the plan of `old`.
    pub(super) async fn fill_copies(
        &self,
        old: &Flow,
        plan: &Plan,
        warnings: &mut Vec<String>,
    ) -> Vec<SnapshotRequest> {
        let source = plan.source().outside.as_ref();
        let Some(source) = source.filter(|it| matches!(&*it.kind, "postgres" | "mysql")) else {
            return Vec::new();
        };
        let advice =
            format!("`ferromq flow snapshot {} '*'` gives it the existing rows", plan.name());
        let mut added = None;
        for target in plan.targets().iter().map(|it| &it.target).filter(|it| flow::is_copy(it)) {
            let mut earlier = old.plan.targets().iter().map(|it| &it.target);
            match earlier.find(|it| it.name == target.name && it.kind == target.kind) {
                None => added = Some(&target.name),
                // Another URL can lead to the same tables, as after a failover.
                Some(it)
                    if PLACE.iter().any(|key| it.config.get(*key) != target.config.get(*key)) =>
                {
                    warnings.push(format!(
                        "if the target `{}` now has another copy, {advice}",
                        it.name
                    ));
                }
                Some(_) => {}
            }
        }
        let Some(added) = added else { return Vec::new() };
        let snapshot = source.config.get("snapshot").and_then(|it| it.constant());
        let reason = if snapshot.is_some_and(|it| it == "false") {
            "the source has `snapshot: false`".to_owned()
        } else if StateLayout::of(plan).has_state() {
            "the stateful steps would get the rows again".to_owned()
        } else {
            let request = FlowSnapshotRequest {
                tables: vec!["*".to_owned()],
                keys: Vec::new(),
                removal: FlowRemoval::None,
            };
            match self.runner.plan_snapshots(old, &request).await {
                Ok((planned, mut requests)) => {
                    for new in requests.iter_mut().rev().take(planned.tables.len()) {
                        new.is_automatic = true;
                    }
                    warnings.push(format!(
                        "a snapshot fills the new target `{added}`, and the other targets get its rows too"
                    ));
                    return requests;
                }
                Err(error) => error.to_string(),
            }
        };
        warnings.push(format!("the target `{added}` gets only later changes ({reason}); {advice}"));
        Vec::new()
    }
}
