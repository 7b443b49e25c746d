//! The settings of a group for its heartbeats.

use std::collections::BTreeMap;

use protocol::attributes::number;
use protocol::kafka::group_settings::{
    CONSUMER_HEARTBEAT_MS, CONSUMER_SESSION_MS, SHARE_HEARTBEAT_MS, SHARE_SESSION_MS,
};

use crate::messages::Kind;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// A member is removed after this time without a heartbeat.
    pub session_ms: i64,
    pub interval_ms: i32,
}

impl Default for Timing {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl Timing {
    pub const DEFAULT: Self = Self { session_ms: 45_000, interval_ms: 5000 };

    /// The values that the attributes of a group select for members of this kind.
    pub fn of(attributes: &BTreeMap<String, String>, kind: Kind) -> Self {
        let Names { session, interval } = Names::of(kind);
        Self {
            session_ms: number(attributes, session).unwrap_or(Self::DEFAULT.session_ms),
            interval_ms: number(attributes, interval)
                .map_or(Self::DEFAULT.interval_ms, |ms| ms as i32),
        }
    }

    /// Refuses the attributes of a group if a session would end between two heartbeats.
    pub fn check(attributes: &BTreeMap<String, String>) -> Result<(), String> {
        for kind in [Kind::Consumer, Kind::Share] {
            let Self { session_ms, interval_ms } = Self::of(attributes, kind);
            if i64::from(interval_ms) >= session_ms {
                let name = Names::of(kind).interval;
                return Err(format!(
                    "{name} is {interval_ms}, and must be less than the session timeout of \
                     {session_ms} ms"
                ));
            }
        }
        Ok(())
    }
}

/// The attributes that hold the values.
struct Names {
    session: &'static str,
    interval: &'static str,
}

impl Names {
    fn of(kind: Kind) -> Self {
        match kind {
            Kind::Share => Self { session: SHARE_SESSION_MS, interval: SHARE_HEARTBEAT_MS },
            Kind::Classic | Kind::Consumer => {
                Self { session: CONSUMER_SESSION_MS, interval: CONSUMER_HEARTBEAT_MS }
            }
        }
    }
}
