//! Decides which waiting messages belong to a mirror.

use mirror::mark::Mark;
use mirror::pattern::Kind;
use mirror::rewrite::{Hop, original_topic};
use protocol::flows::hash;
use protocol::internal::EVENT_RETRY_TOPIC;
use protocol::name::retry_group;
use protocol::record::Record;

use crate::context::Context;

/// Whether waiting messages for a topic can belong to the mirror. `topic` is the full name at the source.
///
/// Retries are held even with `delayed: false`, because the offset of their group has passed them.
pub(super) fn has_topic(context: &Context, topic: &str) -> bool {
    let definition = context.definition();
    context.source.short_name(topic).is_some_and(|name| match retry_group(&name) {
        Some(group) => definition.has_group(group),
        None if name == EVENT_RETRY_TOPIC => has_rules(context),
        None => definition.delayed && definition.has_topic(&name),
    })
}

/// Whether the mirror will copy a waiting message once it is delivered.
pub(super) fn has_message(context: &Context, record: &Record<'_>) -> bool {
    let definition = context.definition();
    let from_site = definition.from.site.as_str();
    let to_site = definition.to.site.as_str();
    let is_mirrored =
        |topic| context.source.short_name(topic).is_some_and(|it| definition.has_topic(&it));
    has_topic(context, record.topic)
        && (!mirror::map::is_of_group(record.topic)
            || original_topic(record).is_none_or(is_mirrored))
        && Hop { from_site, to_site, hops: definition.hops }.admits(Mark::of(record).as_ref())
}

/// Returns a hash of the settings on which the selection depends.
pub(super) fn fingerprint(context: &Context) -> u64 {
    let it = context.definition();
    let lists = [
        (Kind::Topic, &it.topics),
        (Kind::Topic, &it.exclude_topics),
        (Kind::Group, &it.groups),
        (Kind::Group, &it.exclude_groups),
    ];
    let lists = lists.map(|(kind, list)| kind.all_stored(list).join(" "));
    let flags = u8::from(it.delayed) | u8::from(has_rules(context)) << 1;
    hash(&[lists.join("\n").as_bytes(), &it.hops.to_be_bytes(), &[flags]])
}

/// Whether the mirror copies the retries of the source's rules. This can become true while it runs.
pub(super) fn has_rules(context: &Context) -> bool {
    context.topics.borrow().contains_key(EVENT_RETRY_TOPIC)
}
