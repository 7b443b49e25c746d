//! Users.

use serde::{Deserialize, Serialize};

use crate::role::Role;
use crate::secret::Secret;

/// Bytes of a name.
pub const NAME_BYTES_MAX: usize = 255;
/// Bytes of a password.
pub const SECRET_BYTES: std::ops::RangeInclusive<usize> = 3..=1024;

/// A user and their secret key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub secret: Secret,
    pub kind: UserType,
    pub status: UserStatus,
}

/// A user as tools and other processes send and show them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UserInfo {
    pub username: String,
    /// Comes in clear and leaves sealed, if at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    pub user_type: Option<String>,
    pub user_status: Option<String>,
    /// The roles of the user, without their other members. Brokers ignore this field in requests.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<Role>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum UserType {
    /// Everything is allowed to them.
    Super,
    #[default]
    Normal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum UserStatus {
    #[default]
    Enable,
    Disable,
}

impl UserType {
    pub fn named(name: &str) -> Option<Self> {
        [Self::Super, Self::Normal].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Super => "Super",
            Self::Normal => "Normal",
        }
    }
}

impl UserStatus {
    pub fn named(name: &str) -> Option<Self> {
        [Self::Enable, Self::Disable].into_iter().find(|it| it.name().eq_ignore_ascii_case(name))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Enable => "enable",
            Self::Disable => "disable",
        }
    }
}
