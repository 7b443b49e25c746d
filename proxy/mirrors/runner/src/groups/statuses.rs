//! The states of the groups, stored on the home broker so that every proxy can show them.

use std::collections::BTreeMap;

use mirror::report::{GroupState, GroupStatus};

use super::round::{Mode, Round};
use crate::context::Context;

const KEY_PREFIX: &str = "group/";
/// How often a state is stored if only the time of the last update has changed.
const REFRESH_MS: i64 = 30_000;

/// The beginning of the note that [`unread_warning`] looks for.
pub(super) const UNREAD_NOTE: &str = "The group has unread messages from before `start`";

/// Warns about the groups that have not read messages which the mirror's `start` leaves out.
pub(crate) fn unread_warning(groups: &[GroupStatus]) -> Option<String> {
    let has_note =
        |it: &&GroupStatus| it.note.as_ref().is_some_and(|it| it.starts_with(UNREAD_NOTE));
    let mut unread = groups.iter().filter(has_note);
    let first = &unread.next()?.group;
    let others = match unread.count() {
        0 => String::new(),
        count => format!(" and {count} more"),
    };
    Some(format!(
        "Messages from before the mirror's `start` are not copied, and the group `{first}`{others} will miss some of \
         them at the target. Consume them at the source."
    ))
}

/// Returns the stored states. It does not ask the source.
pub(crate) async fn status(context: &Context) -> worker::Result<Vec<GroupStatus>> {
    let mut all = load(context).await?;
    all.retain(|status| context.definition().has_group(&status.group));
    Ok(all)
}

async fn load(context: &Context) -> worker::Result<Vec<GroupStatus>> {
    let rows = context.home.scan(KEY_PREFIX).await?;
    Ok(rows.iter().filter_map(|(_, row)| serde_json::from_slice(&row.value).ok()).collect())
}

/// Stores the states that change. Idle groups cause no writes.
#[derive(Debug, Default)]
pub(super) struct Statuses {
    /// The stored states, each with the time at which this task wrote it.
    stored: BTreeMap<String, (GroupStatus, i64)>,
    is_loaded: bool,
}

impl Statuses {
    /// With `is_complete`, the states of all other groups are deleted.
    pub(super) async fn store(
        &mut self,
        round: &Round<'_>,
        current: Vec<GroupStatus>,
        is_complete: bool,
    ) -> worker::Result<()> {
        let home = &round.context.home;
        let now_ms = round.now_ms;
        if !self.is_loaded {
            let all = load(round.context).await?;
            self.stored = all.into_iter().map(|it| (it.group.clone(), (it, 0))).collect();
            self.is_loaded = true;
        }
        if is_complete && round.mode != Mode::Failover {
            let is_gone =
                |name: &&String| current.binary_search_by(|it| it.group.cmp(name)).is_err();
            let gone: Vec<String> = self.stored.keys().filter(is_gone).cloned().collect();
            for name in gone {
                home.put(&format!("{KEY_PREFIX}{name}"), &[]).await?;
                self.stored.remove(&name);
            }
        }
        for mut status in current {
            if let Some((stored, at_ms)) = self.stored.get(&status.group) {
                // Without the source, the last state remains the best description of the offsets.
                let is_settled =
                    matches!(status.state, GroupState::Synchronized | GroupState::Behind);
                if round.mode == Mode::Failover && is_settled {
                    continue;
                }
                status.updated_ms = status.updated_ms.or(stored.updated_ms);
                let is_recent = round.mode == Mode::Running && now_ms - at_ms < REFRESH_MS;
                let is_similar = (status.state, &status.note, &status.topics)
                    == (stored.state, &stored.note, &stored.topics);
                if is_similar && (is_recent || status.updated_ms == stored.updated_ms) {
                    continue;
                }
            }
            let value = serde_json::to_vec(&status).map_err(|error| error.to_string())?;
            home.put(&format!("{KEY_PREFIX}{}", status.group), &value).await?;
            self.stored.insert(status.group.clone(), (status, now_ms));
        }
        Ok(())
    }
}
