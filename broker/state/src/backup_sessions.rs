//! The backups that are in progress. A session that is not used expires, so a killed backup cannot block retention.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use protocol::reply::{Refusal, ReplyCode};
use store::{Hold, KeptFiles};

/// Limit (Backups): Backups that one master serves at once.
const SESSIONS_MAX: usize = 16;
/// Limit (Backups): Time in which a backup sends no request. The backup then expires.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// At the limit, a session that has been idle for this long is ended to admit a new one.
const IDLE_AT_LIMIT: Duration = Duration::from_secs(10);

/// The data of one backup; see `protocol::body::backup::BackupPart`.
pub struct Session {
    pub hold: Hold,
    pub end: u64,
    pub offsets: Vec<u8>,
    pub archive: Vec<u8>,
    /// The size of each archived object, by name.
    pub objects: HashMap<String, u64>,
    pub kept: KeptFiles,
    pub users_key: Vec<u8>,
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").field("end", &self.end).finish_non_exhaustive()
    }
}

/// The sessions by id, each with the time of its last use.
#[derive(Debug, Default)]
pub struct Sessions(Mutex<HashMap<u64, (Arc<Session>, Instant)>>);

impl Sessions {
    /// Returns the id of the session, which is the first free one from `id` on.
    pub fn add(&self, session: Session, mut id: u64, now: Instant) -> Result<u64, Refusal> {
        let mut all = self.0.lock();
        if all.len() >= SESSIONS_MAX {
            all.retain(|_, (_, used)| now.duration_since(*used) < IDLE_AT_LIMIT);
        }
        if all.len() >= SESSIONS_MAX {
            let remark = format!("this broker already serves {SESSIONS_MAX} backups; try later");
            return Err(Refusal::new(ReplyCode::SystemBusy, remark));
        }
        while all.contains_key(&id) {
            id = id.wrapping_add(1);
        }
        all.insert(id, (Arc::new(session), now));
        Ok(id)
    }

    pub fn get(&self, id: u64, now: Instant) -> Result<Arc<Session>, Refusal> {
        let mut all = self.0.lock();
        let Some((session, used)) = all.get_mut(&id) else {
            let remark = "the backup session has expired, or the broker has restarted";
            return Err(Refusal::new(ReplyCode::ServiceNotAvailable, remark));
        };
        *used = now;
        Ok(session.clone())
    }

    pub fn remove(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    pub fn expire(&self, now: Instant) {
        self.0.lock().retain(|_, (_, used)| now.duration_since(*used) < IDLE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use store::{Clock, Config, Store};

    use super::*;

    #[test]
    fn an_abandoned_session_releases_the_log_and_its_place() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            Config { maintenance: false, ..Config::new(dir.path(), Clock::new(|| 0, || 0)) };
        let store = Store::open(config).unwrap();
        let sessions = Sessions::default();
        let session = || Session {
            hold: store.hold(0),
            end: 0,
            offsets: Vec::new(),
            archive: Vec::new(),
            objects: HashMap::new(),
            kept: KeptFiles::default(),
            users_key: Vec::new(),
        };
        let start = remoting::clock::instant();
        for id in 0..SESSIONS_MAX as u64 {
            assert_eq!(sessions.add(session(), 0, start).unwrap(), id);
        }
        assert!(sessions.add(session(), 100, start).is_err());
        let later = start + IDLE_AT_LIMIT;
        sessions.get(3, later).unwrap();
        sessions.add(session(), 100, later).unwrap();
        assert_eq!([2, 3].map(|id| sessions.get(id, later).is_ok()), [false, true]);
        sessions.expire(start + IDLE_MAX);
        assert_eq!(store.held_from(), 0);
        sessions.expire(later + IDLE_MAX);
        assert_eq!(store.held_from(), u64::MAX);
    }
}
