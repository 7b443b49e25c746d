//! The retry policy, as set by the server: the number of attempts and the backoff between them.

use std::time::Duration;

use protocol::grpc::{self, retry_policy::Strategy};

/// The limit on any delay between attempts.
const DELAY_MAX: Duration = Duration::from_secs(12 * 3600);

/// The number of attempts and the delays between them.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Policy {
    pub(crate) attempts_max: u32,
    pub(crate) backoff: Backoff,
}

/// The delays between attempts.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Backoff {
    Exponential {
        initial: Duration,
        max: Duration,
        multiplier: f32,
    },
    /// The delay after each attempt. The last one repeats. The list is not empty.
    Listed(Vec<Duration>),
}

impl Backoff {
    /// The delay after the attempt with this number. The first attempt has the number 1.
    pub(crate) fn after(&self, attempt: u32) -> Duration {
        let failed = attempt.max(1) - 1;
        let delay = match self {
            Self::Exponential { initial, max, multiplier } => {
                let factor = f64::from(*multiplier).powi(i32::try_from(failed).unwrap_or(i32::MAX));
                let seconds = initial.as_secs_f64() * factor;
                Duration::try_from_secs_f64(seconds).unwrap_or(*max).min(*max)
            }
            Self::Listed(delays) => {
                let at = (failed as usize).min(delays.len().saturating_sub(1));
                delays.get(at).copied().unwrap_or_default()
            }
        };
        delay.min(DELAY_MAX)
    }
}

impl Policy {
    /// Applies the server's policy. A part that the server omits keeps its value.
    pub(crate) fn merged(&self, policy: Option<&grpc::RetryPolicy>) -> Self {
        let Some(policy) = policy else { return self.clone() };
        let given = u32::try_from(policy.max_attempts).ok().filter(|attempts| *attempts > 0);
        let backoff = match &policy.strategy {
            Some(Strategy::ExponentialBackoff(exponential)) => Backoff::Exponential {
                initial: duration(exponential.initial.as_ref()),
                max: duration(exponential.max.as_ref()),
                multiplier: if exponential.multiplier >= 1.0 {
                    exponential.multiplier
                } else {
                    1.0
                },
            },
            Some(Strategy::CustomizedBackoff(listed)) if !listed.next.is_empty() => {
                Backoff::Listed(listed.next.iter().map(|next| duration(Some(next))).collect())
            }
            _ => self.backoff.clone(),
        };
        Self { attempts_max: given.unwrap_or(self.attempts_max), backoff }
    }

    pub(crate) fn to_wire(&self) -> grpc::RetryPolicy {
        let strategy = match &self.backoff {
            Backoff::Exponential { initial, max, multiplier } => {
                Strategy::ExponentialBackoff(grpc::ExponentialBackoff {
                    initial: Some(to_wire(*initial)),
                    max: Some(to_wire(*max)),
                    multiplier: *multiplier,
                })
            }
            Backoff::Listed(delays) => Strategy::CustomizedBackoff(grpc::CustomizedBackoff {
                next: delays.iter().copied().map(to_wire).collect(),
            }),
        };
        let max_attempts = i32::try_from(self.attempts_max).unwrap_or(i32::MAX);
        grpc::RetryPolicy { max_attempts, strategy: Some(strategy) }
    }
}

/// Converts a duration of the protocol. A missing or negative one becomes zero.
pub(crate) fn duration(duration: Option<&prost_types::Duration>) -> Duration {
    duration.and_then(|duration| Duration::try_from(*duration).ok()).unwrap_or_default()
}

pub(crate) fn to_wire(duration: Duration) -> prost_types::Duration {
    prost_types::Duration::try_from(duration).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn pauses_grow_to_their_maximum_and_stay() {
        let backoff = Backoff::Exponential { initial: MS(10), max: MS(1000), multiplier: 2.0 };
        let delays = [(0, 10), (1, 10), (2, 20), (3, 40), (7, 640), (8, 1000), (u32::MAX, 1000)];
        for (attempt, delay) in delays {
            assert_eq!(backoff.after(attempt), MS(delay), "{attempt}");
        }
        let listed = Backoff::Listed(vec![MS(1), MS(5)]);
        assert_eq!([listed.after(1), listed.after(2), listed.after(9)], [MS(1), MS(5), MS(5)]);
    }

    #[test]
    fn a_policy_of_the_server_that_makes_no_sense_leaves_the_old_one() {
        let old = Policy { attempts_max: 3, backoff: Backoff::Listed(vec![MS(1)]) };
        assert_eq!(old.merged(None), old);
        let empty = grpc::RetryPolicy {
            max_attempts: 0,
            strategy: Some(Strategy::CustomizedBackoff(grpc::CustomizedBackoff { next: vec![] })),
        };
        assert_eq!(old.merged(Some(&empty)), old);
        let negative = prost_types::Duration { seconds: -5, nanos: 0 };
        let next = vec![negative];
        let strategy = Some(Strategy::CustomizedBackoff(grpc::CustomizedBackoff { next }));
        let merged = old.merged(Some(&grpc::RetryPolicy { max_attempts: 17, strategy }));
        assert_eq!((merged.attempts_max, merged.backoff.after(1)), (17, Duration::ZERO));
    }

    #[test]
    fn a_policy_comes_back_as_it_was_told() {
        let backoff = Backoff::Exponential { initial: MS(10), max: MS(1000), multiplier: 2.0 };
        let policy = Policy { attempts_max: 3, backoff };
        let other = Policy { attempts_max: 1, backoff: Backoff::Listed(vec![MS(3)]) };
        assert_eq!(other.merged(Some(&policy.to_wire())), policy);
        assert_eq!(policy.merged(Some(&other.to_wire())), other);
    }
}
