//! Users.

use serde::{Deserialize, Serialize};

use crate::role::Role;
use crate::secret::Secret;

/// The name of the first user, unless the configuration has another one.
pub const FIRST_USER: &str = "admin";
/// The user whose ACLs of Kafka apply to all users, as `User:*` does in Kafka. Nobody can sign in as this user.
pub const ALL_USERS: &str = "*";
/// Bytes of a name.
pub const NAME_BYTES_MAX: usize = 255;
/// Bytes of a password.
pub const SECRET_BYTES: std::ops::RangeInclusive<usize> = 3..=1024;

/// A user and their secret key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub secret: Secret,
    /// The secret before a rotation. It stays valid until the rotation is ended.
    pub old_secret: Option<Secret>,
    pub kind: UserType,
    pub status: UserStatus,
}

impl User {
    /// An enabled user with one secret.
    pub fn new(name: impl Into<String>, secret: Secret, kind: UserType) -> Self {
        Self { name: name.into(), secret, old_secret: None, kind, status: UserStatus::Enable }
    }

    /// The valid secrets, the newest first.
    pub fn secrets(&self) -> impl Iterator<Item = &Secret> {
        std::iter::once(&self.secret).chain(&self.old_secret)
    }
}

/// The reason why a change of this user is refused.
pub fn last_administrator(user: &str) -> String {
    format!(
        "`{user}` is the last administrator, and cannot be disabled, demoted or deleted; make another user an administrator first"
    )
}

/// A user as tools and other processes send and show them.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct UserInfo {
    pub username: String,
    /// Comes in clear and leaves sealed, if at all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// The second valid password during a rotation. It leaves like `password`, and is ignored in requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub old_password: Option<String>,
    /// In a request, `true` keeps the replaced password valid, and `false` ends the old password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_old_password: Option<bool>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_old_password: bool,
    /// Whether this is the user that the broker's configuration names.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_first: bool,
    /// Whether the broker would refuse to disable, demote or delete this user.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_last_administrator: bool,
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
