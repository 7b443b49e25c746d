//! `ferromq message find --text`: reads a topic from its newest message, as the console's search does.

use std::sync::Arc;
use std::time::Duration;

use admin::Admin;
use admin::locate::PATIENCE;
use admin::message::Message;
use admin::scan::{Direction, Scan, Scope, Select, Stop};
use admin::text_search::{Body, Phrase};
use protocol::record::Record;

use crate::failure::Failure;
use crate::progress::Progress;
use crate::terminal::notice;
use crate::viewer::Viewer;

/// The matches are held in memory.
const MATCHES_MAX: usize = 10_000;
/// The user ends a search that takes too long.
const TIME_MAX: Duration = Duration::from_secs(365 * 86_400);

/// The newest matches, and the reasons why there may be more.
#[derive(Debug)]
pub(super) struct Matches {
    pub(super) messages: Vec<Message>,
    pub(super) warnings: Vec<String>,
}

/// It is an error if no message matches.
pub(super) async fn search(
    admin: &Admin,
    viewer: Arc<Viewer>,
    scope: Scope,
    phrase: Phrase,
    limit: i32,
) -> Result<Matches, Failure> {
    let limit = usize::try_from(limit).ok().filter(|limit| (1..=MATCHES_MAX).contains(limit));
    let limit = limit
        .ok_or_else(|| Failure::Wrong(format!("--limit must be between 1 and {MATCHES_MAX}")))?;
    let scan = Scan {
        scope,
        direction: Direction::Backward,
        offset: None,
        key: None,
        is_id: false,
        after: None,
        since: None,
        limit,
        time_max: TIME_MAX,
        bytes_max: usize::MAX,
        patience: PATIENCE,
    };

    let progress = Arc::new(Progress::start("searching messages"));
    let counter = Arc::downgrade(&progress);
    let select: Arc<Select<Message>> = Arc::new(move |_: &str, record: &Record<'_>| {
        if let Some(progress) = counter.upgrade() {
            progress.add(1);
        }

        let body = viewer.readable_body(record);
        phrase.is_in(record.properties, &Body::new(&body)).then(|| Message::of_scanned(record))
    });

    // A scan that may read nothing only counts the messages.
    let total = admin.scan(&Scan { bytes_max: 0, ..scan.clone() }, select.clone()).await?.total;
    progress.set(0, Some(total.unsigned_abs()));
    let found = admin.scan(&scan, select).await?;

    if found.items.is_empty() {
        let Some((broker, error)) = found.missing.into_iter().next() else {
            let topic = &scan.scope.topic;
            return Err(Failure::NotFound(format!("no message of `{topic}` has this text")));
        };
        notice(&format!("no match was found, but the messages on {broker} were not searched"));
        return Err(error.into());
    }

    let unread =
        found.missing.iter().map(|(broker, error)| format!("cannot read {broker}: {error}"));
    let stopped = (found.stop != Stop::End).then(|| {
        format!(
            "the search stopped at --limit {limit}; to see earlier matches, raise it or give an earlier --until"
        )
    });
    Ok(Matches { warnings: unread.chain(stopped).collect(), messages: found.items })
}
