//! Lets other flows on the thread run while one input keeps a stage busy.

use std::future::poll_fn;
use std::task::Poll;

use crate::steps::{Action, Step};

/// The work after which a stage yields. A step without code counts as 1.
const WORK_MAX: u32 = 128;
/// A call of a function can use its whole time limit, so a stage yields after a few of them.
const FUNCTION_WORK: u32 = 32;

/// The work that a stage has done since it last yielded or received an input.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    work: u32,
}

impl Turn {
    /// Counts a step, or the routing after the last step. Returns whether the stage should yield first.
    pub(crate) fn is_over(&mut self, step: Option<&Step>) -> bool {
        let is_function = step.is_some_and(|step| matches!(step.action, Action::Js(_)));
        self.work += if is_function { FUNCTION_WORK } else { 1 };
        self.work > WORK_MAX
    }

    /// Yields once, with any executor.
    pub(crate) async fn end(&mut self) {
        poll_fn(|context| {
            if std::mem::take(&mut self.work) == 0 {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }
}
