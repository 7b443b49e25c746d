//! Decides whether a long-running command waits after an error, and tells the user when it waits and when it continues.

use std::error::Error;
use std::time::{Duration, Instant};

use admin::ErrorKind;
use protocol::reply::ReplyCode;

use crate::failure::Failure;
use crate::printable::one_line;
use crate::terminal::notice;

/// How long a command waits for something that is missing or forbidden. A server that has just started may not know
/// every topic and user yet, and a broker closes a queue before the route shows that.
const DOUBT_MAX: Duration = Duration::from_secs(10);

/// The consecutive failures of one kind of request.
#[derive(Debug, Clone, Default)]
pub(crate) struct Outage {
    is_reported: bool,
    /// The time of the first doubtful error after a success or a temporary error.
    doubted_since: Option<Instant>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Prospect {
    Temporary,
    /// The error is permanent if it lasts for [`DOUBT_MAX`].
    Doubtful,
    Permanent,
}

impl Outage {
    /// Whether the command should try again after this error.
    pub(crate) fn tolerates(&mut self, error: &(dyn Error + 'static), now: Instant) -> bool {
        match anyhow::Chain::new(error).find_map(prospect).unwrap_or(Prospect::Permanent) {
            Prospect::Temporary => {
                self.doubted_since = None;
                true
            }
            Prospect::Doubtful => now - *self.doubted_since.get_or_insert(now) < DOUBT_MAX,
            Prospect::Permanent => false,
        }
    }

    /// Prints the first error of an outage.
    pub(crate) fn report(&mut self, subject: &str, error: &(dyn Error + 'static)) {
        if std::mem::replace(&mut self.is_reported, true) {
            return;
        }
        let causes = Vec::from_iter(anyhow::Chain::new(error).map(ToString::to_string));
        notice(&one_line(&format!("{subject}: {}; trying again", causes.join(": "))));
    }

    pub(crate) fn is_reported(&self) -> bool {
        self.is_reported
    }

    /// Records a success, and prints it if it ends an outage.
    pub(crate) fn end(&mut self, subject: &str) {
        if std::mem::take(self).is_reported {
            notice(&format!("{subject}: working again"));
        }
    }
}

fn prospect(error: &(dyn Error + 'static)) -> Option<Prospect> {
    let error = match error.downcast_ref::<Failure>() {
        Some(Failure::Admin(error)) => error,
        Some(Failure::NoProxy { .. } | Failure::Http { status: 429 | 502..=504, .. }) => {
            return Some(Prospect::Temporary);
        }
        Some(Failure::NotFound(_) | Failure::Http { status: 401 | 403 | 404 | 500, .. }) => {
            return Some(Prospect::Doubtful);
        }
        _ => error.downcast_ref::<admin::Error>()?,
    };
    Some(match error.kind() {
        _ if error.is_temporary() => Prospect::Temporary,
        _ if error.is(ReplyCode::SystemError) => Prospect::Doubtful,
        ErrorKind::NotFound | ErrorKind::PermissionDenied => Prospect::Doubtful,
        _ => Prospect::Permanent,
    })
}

#[cfg(test)]
mod tests {
    use remoting::clock;

    use super::*;

    fn refusal(code: ReplyCode) -> anyhow::Error {
        admin::Error::refusal(code, "no").into()
    }

    #[test]
    fn only_temporary_errors_are_tolerated_for_long() {
        let http = |status| anyhow::Error::new(Failure::Http { status, said: String::new() });
        let closed = std::io::Error::from(std::io::ErrorKind::BrokenPipe);
        for (error, expected) in [
            (refusal(ReplyCode::GoAway), [true, true]),
            (refusal(ReplyCode::ServiceNotAvailable).context("cannot read"), [true, true]),
            (http(503), [true, true]),
            (refusal(ReplyCode::TopicNotExist), [true, false]),
            (refusal(ReplyCode::NoPermission), [true, false]),
            (http(404), [true, false]),
            (refusal(ReplyCode::SubscriptionParseFailed), [false, false]),
            (closed.into(), [false, false]),
        ] {
            let mut outage = Outage::default();
            let start = clock::instant();
            let found = [start, start + DOUBT_MAX].map(|now| outage.tolerates(error.as_ref(), now));
            assert_eq!(found, expected, "{error:#}");
        }
    }

    #[test]
    fn the_time_of_a_restart_does_not_count_against_a_missing_topic() {
        let mut outage = Outage::default();
        let mut now = clock::instant();
        for code in [ReplyCode::TopicNotExist, ReplyCode::GoAway, ReplyCode::TopicNotExist] {
            assert!(outage.tolerates(refusal(code).as_ref(), now), "{code:?}");
            now += DOUBT_MAX;
        }
    }
}
