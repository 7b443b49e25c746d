//! Limits replies to the names in a user's [`Sight`].

use std::sync::Arc;

use auth::{Kind, Sight};
use broker_state::names::{Names, Start};
use protocol::body::history::{FailingTarget, GrpcClient, SeriesKey, SeriesKind};
use protocol::body::mirrors::Registration;
use protocol::reply::{Refusal, ReplyCode};

/// The names that are copied from a table at a time, which blocks changes of the table.
const STEP_NAMES: usize = 4096;

/// At most `count` of the visible names of a table, beginning at `from`.
pub(crate) fn names(
    table: &Names,
    from: &str,
    count: usize,
    is_visible: &dyn Fn(&str) -> bool,
) -> Vec<Arc<str>> {
    let mut found = Vec::new();
    let mut next = Some(Arc::<str>::from(from));
    while let Some(start) = next.filter(|_| found.len() < count) {
        let mut step = table.page(Start::Name(&start), STEP_NAMES + 1);
        next = if step.len() > STEP_NAMES { step.pop() } else { None };
        found.extend(step.into_iter().filter(|name| is_visible(name)));
    }
    found.truncate(count);
    found
}

/// Refuses a request about the cluster that asks for a name which its user does not see.
pub(crate) fn require(is_visible: bool, name: &str) -> Result<(), Refusal> {
    if is_visible {
        return Ok(());
    }
    let remark =
        format!("the user has no permission for `{name:.255}`; the request needs Get on it");
    Err(Refusal::new(ReplyCode::NoPermission, remark))
}

/// The empty name stands for a total, which only a user with a permission for all names sees.
pub(crate) fn series(sight: &Sight, SeriesKey { kind, name, part, .. }: &SeriesKey) -> bool {
    match kind {
        _ if name.is_empty() => !sight.is_team(),
        SeriesKind::Topic => sight.topic(name),
        SeriesKind::Subscription => sight.group(name) && (part.is_empty() || sight.topic(part)),
        SeriesKind::Target => sight.sees(Kind::Rule, &format!("{name}/{part}")),
        SeriesKind::Flow => sight.sees(Kind::Flow, name),
    }
}

/// A Kafka consumer reads on connections that name no group, so their topics do not tell whose client it is.
pub(crate) fn client(sight: &Sight, client: GrpcClient) -> Option<GrpcClient> {
    let lacks_group = client.kind == "KAFKA" && client.group.is_none();
    if lacks_group && !sight.user(client.user.as_deref().unwrap_or_default()) {
        return None;
    }
    sight.proxy_client(client)
}

pub(crate) fn target(sight: &Sight, FailingTarget { bus, rule, .. }: &FailingTarget) -> bool {
    sight.sees(Kind::Rule, &format!("{bus}/{rule}"))
}

/// `reader` is the name of a group, or `mirror NAME`.
pub(crate) fn reader(sight: &Sight, reader: &str, topic: &str) -> bool {
    let mirror = reader.strip_prefix("mirror ");
    sight.topic(topic)
        && mirror.map_or_else(|| sight.group(reader), |name| sight.sees(Kind::Mirror, name))
}

/// A team must learn that a mirror needs its topic before it deletes the topic. Another team's mirror is named by its id.
pub(crate) fn mirror(
    sight: &Sight,
    topic: Option<&str>,
    mut mirror: Registration,
) -> Option<Registration> {
    if !sight.is_team() {
        return Some(mirror);
    }

    mirror.positions.retain(|topic, _| sight.topic(topic));
    let reader = mirror.reader.as_mut()?;
    let covered = topic.filter(|topic| reader.covers(topic));
    for patterns in [&mut reader.topics, &mut reader.exclude_topics] {
        patterns.retain(|pattern| pattern == "*" || sight.topic(pattern));
    }
    for patterns in [&mut reader.groups, &mut reader.exclude_groups] {
        patterns.retain(|pattern| pattern == "*" || sight.group(pattern));
    }
    if let Some(topic) = covered.filter(|topic| !reader.covers(topic)) {
        reader.topics.push(topic.to_owned());
    }
    if !sight.sees(Kind::Mirror, &reader.name) {
        reader.name.clone_from(&mirror.id);
    }

    let concerns_team = !reader.topics.is_empty() || !mirror.positions.is_empty();
    concerns_team.then_some(mirror)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_visible_names_continues_after_any_number_of_hidden_names() {
        let table = Names::default();
        (0..3 * STEP_NAMES).for_each(|number| table.insert(format!("b{number}").into()));
        ["a", "c", "d"].into_iter().for_each(|name| table.insert(name.into()));

        let page =
            |from, count| names(&table, from, count, &|name| !name.starts_with('b')).join(" ");
        assert_eq!([page("", 2), page("b", 9), page("e", 1)], ["a c", "c d", ""]);
    }
}
