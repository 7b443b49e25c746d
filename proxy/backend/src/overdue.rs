//! Detects a master that hangs. Such a master returns no error, and clients time out before the
//! proxy's call does.

use std::pin::Pin;
use std::time::{Duration, Instant};

use remoting::clock;

/// A master that has not responded within this time may have been replaced.
const OVERDUE: Duration = Duration::from_millis(500);

/// Waits for `answer`, and calls `overdue` each time that another 500 ms passes without it.
pub async fn watch<F: Future>(answer: Pin<&mut F>, overdue: impl Fn()) -> F::Output {
    watch_until(answer, None, overdue).await.expect("only a deadline leaves no result")
}

/// Like [`watch`], but returns `None` at the deadline. One timer serves both purposes.
pub(crate) async fn watch_until<F: Future>(
    mut answer: Pin<&mut F>,
    deadline: Option<Instant>,
    overdue: impl Fn(),
) -> Option<F::Output> {
    loop {
        let next = clock::instant() + OVERDUE;
        let last = deadline.filter(|deadline| *deadline < next);
        match tokio::time::timeout_at(last.unwrap_or(next).into(), answer.as_mut()).await {
            Ok(answer) => return Some(answer),
            Err(_) if last.is_some() => return None,
            Err(_) => overdue(),
        }
    }
}
