//! The phases of a mirror, and the actions that change them.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

/// The stage of a mirror's life. It is stored with the definition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "MirrorPhase")]
pub enum Phase {
    #[default]
    Running,
    Paused,
    Promoting,
    FailingOver,
    Promoted,
    FailedOver,
}

/// A user's request to change the phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Pause,
    Resume,
    Promote,
    Failover,
    Restart,
}

/// Reads a phase in a response, where one of a later release is no error. A stored phase must be known.
pub(crate) fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(serde_json::Value::deserialize(deserializer)?).unwrap_or_default())
}

impl Phase {
    /// Returns the phase after an action, or the reason why the action is refused. Repeating an action changes nothing.
    pub fn after(self, action: Action) -> Result<Self, &'static str> {
        match (self, action) {
            (Self::Running | Self::Paused, Action::Pause) => Ok(Self::Paused),
            (Self::Running | Self::Paused | Self::Promoting, Action::Resume) => Ok(Self::Running),
            (Self::Running | Self::Paused | Self::Promoting, Action::Promote) => {
                Ok(Self::Promoting)
            }
            (Self::Promoted, Action::Promote) | (Self::FailedOver, Action::Failover) => Ok(self),
            (Self::Promoted | Self::FailedOver | Self::Running, Action::Restart) => {
                Ok(Self::Running)
            }
            (Self::Paused, Action::Restart) => Err("the mirror is only paused; resume it"),
            (Self::Promoted | Self::FailedOver, _) => {
                Err("the mirror has ended with a switch; to copy again, restart it")
            }
            (_, Action::Failover) => Ok(Self::FailingOver),
            (Self::Promoting, _) => {
                Err("the mirror is being promoted; resume it first, which cancels the promotion")
            }
            (Self::FailingOver, _) => Err("the mirror is failing over, which cannot be undone"),
        }
    }

    /// Whether a switch is in progress.
    pub fn is_switching(self) -> bool {
        matches!(self, Self::Promoting | Self::FailingOver)
    }

    /// Whether a switch has ended the mirror.
    pub fn has_ended(self) -> bool {
        matches!(self, Self::Promoted | Self::FailedOver)
    }

    /// The name of the phase in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Promoting => "promoting",
            Self::FailingOver => "failingOver",
            Self::Promoted => "promoted",
            Self::FailedOver => "failedOver",
        }
    }
}
