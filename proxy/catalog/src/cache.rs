//! Decides when a cached view is served, assembled again, or replaced.

use std::time::Duration;

/// Observations of this age are used without asking the brokers.
const FRESH: Duration = Duration::from_secs(1);
/// A view that took longer to assemble is renewed in the background, while requests use the old one.
const SLOW_ASSEMBLY: Duration = Duration::from_millis(100);
/// The greatest age of the observations in an answer.
const AGE_MAX: Duration = Duration::from_secs(20);

/// What a request does with the cached view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Serve,
    ServeAndRenew,
    /// Assemble a view from the cached observations.
    Assemble,
    AskBrokers,
}

impl Step {
    /// `age` is that of the observations. `is_current` means that the configuration has not changed.
    pub fn of(age: Duration, assembly: Duration, is_current: bool) -> Self {
        let age_max = if assembly > SLOW_ASSEMBLY { AGE_MAX } else { FRESH };
        if age >= age_max {
            Self::AskBrokers
        } else if !is_current {
            Self::Assemble
        } else if age > FRESH.max(assembly * 4) {
            Self::ServeAndRenew
        } else {
            Self::Serve
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_of_the_configuration_keeps_the_observations_until_they_expire() {
        for (age_ms, assembly_ms, is_current, expected) in [
            (900, 1, true, Step::Serve),
            (900, 1, false, Step::Assemble),
            (1000, 1, true, Step::AskBrokers),
            (1000, 1, false, Step::AskBrokers),
            (1900, 500, true, Step::Serve),
            (2100, 500, true, Step::ServeAndRenew),
            (19_000, 500, false, Step::Assemble),
            (20_000, 500, false, Step::AskBrokers),
        ] {
            let [age, assembly] = [age_ms, assembly_ms].map(Duration::from_millis);
            assert_eq!(Step::of(age, assembly, is_current), expected, "{age:?} {assembly:?}");
        }
    }
}
