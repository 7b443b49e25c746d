//! Translates a position that no consumer group holds.

use mirror::translate::{Progress, Scans, Stop, Translator};

use super::catalog::Catalog;
use super::reader::LinkReader;
use super::round::{Mode, Round};
use crate::context::{Context, Link};

/// The reads after which a translation discards the messages that it has cached.
const READS_MAX: usize = 64;

/// Advances the target offset `from` over the messages that a reader at the source offset
/// `committed` has passed, and over the other sites' messages before `own_offset`. Also returns
/// whether such a message stops the translation.
pub(crate) async fn translate(
    context: &Context,
    link: &Link,
    (committed, last_read): (i64, Option<(i64, i64)>),
    mut from: i64,
    own_offset: i64,
) -> worker::Result<(i64, bool)> {
    let topics = context.topics();
    let catalog = Catalog::default();
    let mut scans = Scans::default();
    let round = Round::new(context, Mode::Running, &topics, &catalog);
    let progress = Progress { last_read, ..round.progress(link, committed).await? };

    let mut translator = Translator::new(LinkReader { round: &round, link });
    loop {
        let (to, stop) = translator.advance(from, progress, &mut scans, READS_MAX).await?;
        from = match stop {
            Stop::Limit => to,
            Stop::Foreign if to < own_offset => to + 1,
            _ => return Ok((to, stop == Stop::Foreign)),
        };
        if stop == Stop::Limit || from % 1024 == 0 {
            translator = Translator::new(LinkReader { round: &round, link });
        }
    }
}
