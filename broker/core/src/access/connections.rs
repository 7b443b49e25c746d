//! Counts the connections of each user, and limits them to the user's quota.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::reply::{Refusal, ReplyCode};

/// Connections by user.
#[derive(Debug, Default)]
pub struct Connections(Mutex<HashMap<Box<str>, u64>>);

/// A connection that a user has, until this is dropped.
#[derive(Debug)]
pub struct ConnectionPermit {
    all: Arc<Connections>,
    user: Box<str>,
}

impl ConnectionPermit {
    /// Another connection of this user, if they may have one more.
    pub fn take(all: &Arc<Connections>, user: &str, max: Option<u64>) -> Result<Self, Refusal> {
        let mut open = all.0.lock();
        let count = open.entry(user.into()).or_default();
        if let Some(max) = max.filter(|max| *count >= *max) {
            let remark = format!(
                "user {user} has reached the quota of {max} connections to this broker; close some connections"
            );
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }
        *count += 1;
        drop(open);
        Ok(Self { all: all.clone(), user: user.into() })
    }

    pub fn is_of(&self, user: &str) -> bool {
        *self.user == *user
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut open = self.all.0.lock();
        if let Some(count) = open.get_mut(&self.user) {
            *count -= 1;
            if *count == 0 {
                open.remove(&self.user);
            }
        }
    }
}
