//! Reads the backups of earlier releases.

use protocol::body::TopicConfig;
use protocol::light;
use protocol::retention::Retention;
use remoting::clock::rfc3339;

use crate::error::Error;
use crate::image::Image;
use crate::manifest::Piece;

/// Releases before 0.5.0 preserved messages as copies, and ignored them once the topic had lost its retention.
pub(crate) fn uses_copies(config: &TopicConfig) -> bool {
    Retention::of(&config.attributes).is_named()
}

/// Earlier releases did not record when tiered storage dropped the messages of a deleted topic.
pub(crate) fn check_later_deletions(image: &Image<'_>) -> Result<(), Error> {
    let Image { base, time_ms, .. } = image;
    let is_known = base.request_ms.is_some() || base.start == 0 || !image.archive.is_in_use();
    if is_known || base.time_ms <= *time_ms {
        return Ok(());
    }
    let is_early = |piece: &&Piece| piece.oldest_ms.is_some_and(|it| it <= *time_ms);
    let from = image.pieces().filter(is_early).last().map_or(0, |piece| piece.position);
    let is_wanted = |piece: &Piece| (from..base.end).contains(&piece.position);
    image.each_record(is_wanted, &mut |record| match store::deleted_topic(record) {
        Some(topic) if record.store_timestamp > *time_ms && !light::is_light(topic) => {
            Err(Error::Invalid(format!(
                "{} cannot be restored to {}: the topic `{topic}` was deleted afterwards, and an earlier release \
                 took the next backup, which may lack the messages that the topic had in tiered storage",
                base.broker,
                rfc3339(*time_ms)
            )))
        }
        _ => Ok(()),
    })
}
