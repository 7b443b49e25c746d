//! Decides how a task opens a session, from the stored checkpoint of its queue. It does no I/O.

use mirror::checkpoint::Checkpoint;

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Opening {
    /// The queue has no checkpoint, and needs its first one.
    Begin,
    /// A switch stopped the queue before it had begun, and the mirror was restarted since.
    BeginAfterRestart,
    /// The mirror was restarted after a switch. This checkpoint replaces the stopped one.
    Reopen(Checkpoint),
    /// A switch has stopped the queue, and this proxy knows of no later restart.
    Stopped,
    /// Copying continues from this checkpoint, if the source queue still matches it.
    Continue(Checkpoint),
}

impl Opening {
    /// `restarts` is the number of the mirror's restarts that this proxy knows of.
    pub(super) fn of(stored: Option<Checkpoint>, restarts: u32) -> Self {
        let Some(checkpoint) = stored else { return Self::Begin };
        if !checkpoint.stopped {
            return Self::Continue(checkpoint);
        }
        if checkpoint.restarts >= restarts {
            return Self::Stopped;
        }

        // A switch also stops a queue that has not begun. That checkpoint has no time and no
        // position.
        if checkpoint.written_ms == 0 {
            return Self::BeginAfterRestart;
        }

        // The old time stays, because it says when the end of the source was known.
        Self::Reopen(Checkpoint { stopped: false, restarts, ..checkpoint })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_restart_continues_a_queue_that_a_switch_has_stopped() {
        let running =
            |restarts| Checkpoint { next: 7, written_ms: 100, restarts, ..Checkpoint::default() };
        let stopped = |restarts| Checkpoint { stopped: true, ..running(restarts) };
        let never_begun = || Checkpoint { stopped: true, ..Checkpoint::default() };

        for (case, stored, restarts, expected) in [
            ("a new queue", None, 0, Opening::Begin),
            ("a running queue", Some(running(0)), 0, Opening::Continue(running(0))),
            ("reopened by another proxy", Some(running(1)), 0, Opening::Continue(running(1))),
            ("after a switch", Some(stopped(0)), 0, Opening::Stopped),
            ("after a restart", Some(stopped(0)), 1, Opening::Reopen(running(1))),
            ("after a second switch", Some(stopped(1)), 1, Opening::Stopped),
            ("the proxy has missed a switch", Some(stopped(2)), 1, Opening::Stopped),
            ("stopped before it began", Some(never_begun()), 0, Opening::Stopped),
            ("restarted before it began", Some(never_begun()), 1, Opening::BeginAfterRestart),
        ] {
            assert_eq!(Opening::of(stored, restarts), expected, "{case}");
        }
    }
}
