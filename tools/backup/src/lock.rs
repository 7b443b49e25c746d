//! Keeps a deletion from removing objects that a running backup uses but no manifest lists yet.
//!
//! Each side first creates its lock object and then lists the other side's, so at least one of them sees the other. A
//! backup then waits, and a deletion leaves the objects in place. A lock that is not renewed expires. Its age is measured
//! with the clock of the storage.

use std::hash::{BuildHasher as _, RandomState};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use parking_lot::Mutex;
use remoting::clock;

use crate::error::Error;
use crate::repository::Repository;

const LOCKS: &str = "locks";
const RENEW_PERIOD: Duration = Duration::from_secs(20);
const EXPIRY_MS: i64 = 120_000;

/// The operation that holds a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Holder {
    Create,
    Delete,
}

impl Holder {
    fn prefix(self) -> String {
        format!("{LOCKS}/{}.", if self == Self::Create { "create" } else { "delete" })
    }
}

#[derive(Debug)]
pub(crate) struct Lock<'a> {
    repository: &'a Repository,
    prefix: String,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The number of the newest lock object. Objects are never overwritten, so each renewal creates one.
    number: u64,
    renewed_ms: i64,
    has_lapsed: bool,
}

/// Runs `work` with a lock that a thread renews.
pub(crate) fn with_lock<T>(
    repository: &Repository,
    holder: Holder,
    work: impl FnOnce(&Lock<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let prefix = format!("{}{:016x}.", holder.prefix(), RandomState::new().hash_one(0));
    let state = Mutex::new(State { renewed_ms: clock::now_ms(), ..State::default() });
    let lock = &Lock { repository, prefix, state };
    lock.renew()?;
    let result = std::thread::scope(|threads| {
        let (_running, ended) = channel::<()>();
        threads.spawn(move || {
            while ended.recv_timeout(RENEW_PERIOD) == Err(RecvTimeoutError::Timeout) {
                // The holder finds out from `has_lapsed` if renewals keep failing.
                let _ = lock.renew();
            }
        });
        work(lock)
    });
    let number = lock.state.lock().number;
    for number in [number - 1, number] {
        // A lock that cannot be deleted expires.
        let _ = repository.delete(&lock.name(number));
    }
    result
}

impl Lock<'_> {
    pub(crate) fn renew(&self) -> Result<(), Error> {
        let mut state = self.state.lock();
        let now_ms = clock::now_ms();
        self.repository.create(&self.name(state.number + 1), b"lock\n")?;
        state.has_lapsed |= state.is_late();
        (state.number, state.renewed_ms) = (state.number + 1, now_ms);
        // The previous object stays, because a concurrent listing may miss the new one.
        state.number.checked_sub(2).map_or(Ok(()), |old| self.repository.delete(&self.name(old)))
    }

    /// Whether another process may have considered this lock expired at any time.
    pub(crate) fn has_lapsed(&self) -> bool {
        let state = self.state.lock();
        state.has_lapsed || state.is_late()
    }

    /// Whether an operation of the `other` kind is running. Deletes the expired locks of all operations.
    pub(crate) fn is_running(&self, other: Holder) -> Result<bool, Error> {
        let locks = self.repository.list(LOCKS)?;
        let own = locks.iter().filter(|it| it.name.starts_with(&self.prefix));
        let now_ms = own.map(|it| it.modified_ms).max().unwrap_or(i64::MIN);
        let mut is_running = false;
        for lock in &locks {
            if now_ms.saturating_sub(lock.modified_ms) <= EXPIRY_MS {
                is_running |= lock.name.starts_with(&other.prefix());
            } else if [Holder::Create, Holder::Delete]
                .iter()
                .any(|it| lock.name.starts_with(&it.prefix()))
            {
                self.repository.delete(&lock.name)?;
            }
        }
        Ok(is_running)
    }

    fn name(&self, number: u64) -> String {
        format!("{}{number}", self.prefix)
    }
}

impl State {
    fn is_late(&self) -> bool {
        clock::now_ms() - self.renewed_ms > EXPIRY_MS / 2
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;
    use crate::repository::tests::temporary;

    #[test]
    fn a_deletion_sees_a_running_backup_but_not_one_that_was_killed_long_ago() {
        let (dir, repository) = temporary();
        let sees_backup = || {
            with_lock(&repository, Holder::Delete, |lock| lock.is_running(Holder::Create)).unwrap()
        };
        let during_backup = with_lock(&repository, Holder::Create, |lock| {
            (0..3).try_for_each(|_| lock.renew())?;
            Ok(sees_backup())
        });
        assert!(during_backup.unwrap() && !sees_backup());
        let killed = std::fs::File::create(dir.path().join("locks/create.0.1")).unwrap();
        assert!(sees_backup());
        killed.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        assert!(!sees_backup());
        assert_eq!(repository.list(LOCKS).unwrap(), []);
    }
}
