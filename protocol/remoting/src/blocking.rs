//! Runs blocking work: disk I/O and long computations.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::{JoinError, JoinHandle};

type Output = Box<dyn Any + Send>;

/// Starts `work` in the blocking pool, like Tokio's function of this name.
///
/// Tokio compiles its whole task machinery for each closure. Here, all callers share one copy.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking { task: start(Box::new(move || Box::new(work()))), output: PhantomData }
}

#[inline(never)]
fn start(work: Box<dyn FnOnce() -> Output + Send>) -> JoinHandle<Output> {
    tokio::task::spawn_blocking(work)
}

/// The result of [`spawn_blocking`]. The work continues if this is dropped.
#[derive(Debug)]
pub struct Blocking<T> {
    task: JoinHandle<Output>,
    output: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let unbox = |output: Output| *output.downcast().expect("the work returns this type");
        Pin::new(&mut self.task).poll(context).map_ok(unbox)
    }
}

/// Runs `work` in the current task of the main runtime, after moving the other tasks of this thread to another thread.
/// Unlike work in the blocking pool, it can borrow, and it never continues after its task was cancelled.
///
/// A [worker](crate::workers) cannot move its tasks, so requests that a worker serves must use the blocking pool.
pub fn in_place<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}
