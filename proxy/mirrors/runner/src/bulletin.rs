//! Shares the problems of each proxy's tasks through the home broker, so that any proxy can report them.

use std::collections::BTreeMap;

use mirror::report::{Problem, ProblemKind};
use serde::{Deserialize, Serialize};

use crate::context::Context;

const PREFIX: &str = "problems/";
/// Limit (Mirror reports): Problems in a status. The most serious come first.
///
/// One bulletin has the same limit.
const PROBLEMS_MAX: usize = 100;

/// The value of the key of one proxy.
#[derive(Debug, Serialize, Deserialize)]
struct Bulletin {
    revision: i64,
    problems: Vec<Problem>,
}

/// Writes the bulletin of this proxy when its problems change.
#[derive(Debug, Default)]
pub(crate) struct Publisher {
    published: Vec<Problem>,
}

impl Publisher {
    pub(crate) async fn publish(&mut self, context: &Context, member: &str) -> worker::Result<()> {
        // Gaps are read from the checkpoints, which also show at once that a gap was skipped.
        let own = context.problems.all().into_values().filter(|it| it.kind != ProblemKind::Gap);
        let problems = condense(own.collect());
        if problems != self.published {
            let bulletin = Bulletin { revision: context.mirror.revision, problems };
            let value = serde_json::to_vec(&bulletin).expect("a bulletin has no maps");
            context.home.put(&format!("{PREFIX}{member}"), &value).await?;
            self.published = bulletin.problems;
        }
        Ok(())
    }
}

/// Returns the problems that these proxies have with the current revision.
pub(crate) async fn read(context: &Context, members: &[String]) -> worker::Result<Vec<Problem>> {
    let rows = context.home.scan(PREFIX).await?;
    let bulletins = rows
        .iter()
        .filter(|(key, _)| is_of(key, members))
        .filter_map(|(_, row)| serde_json::from_slice::<Bulletin>(&row.value).ok())
        .filter(|bulletin| bulletin.revision == context.mirror.revision);
    Ok(bulletins.flat_map(|bulletin| bulletin.problems).collect())
}

/// Deletes the bulletins of proxies that have restarted or left.
pub(crate) async fn delete_others(context: &Context, members: &[String]) -> worker::Result<()> {
    for (key, row) in context.home.scan(PREFIX).await? {
        if !is_of(&key, members) {
            context.home.write(&key, Some(row.offset), &[]).await?;
        }
    }
    Ok(())
}

/// Merges problems with the same message, and keeps the most serious ones.
pub(crate) fn condense(problems: Vec<Problem>) -> Vec<Problem> {
    let mut merged = BTreeMap::<(ProblemKind, String), Problem>::new();
    for problem in problems {
        let key = (problem.kind, problem.message.clone());
        let known = merged.entry(key).or_insert_with(|| problem.clone());
        known.since_ms = known.since_ms.min(problem.since_ms);
        known.topic.take_if(|topic| Some(&*topic) != problem.topic.as_ref());
    }
    merged.into_values().take(PROBLEMS_MAX).collect()
}

fn is_of(key: &str, members: &[String]) -> bool {
    members.iter().any(|member| key.strip_prefix(PREFIX) == Some(member))
}
