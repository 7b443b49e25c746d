//! Runs several requests to an object store in parallel.

use std::io;

/// Limit (Tiered storage): Parallel requests of one operation. A search by key examines this many
/// uploaded log files at a time.
pub(crate) const PARALLEL_REQUESTS: usize = 16;

/// Runs `ask` for each item on its own thread, and returns the results in order.
pub(crate) fn run_parallel<T: Send, A: Send>(
    items: impl IntoIterator<Item = T>,
    ask: impl Fn(T) -> io::Result<A> + Sync,
) -> io::Result<Vec<A>> {
    std::thread::scope(|scope| {
        let ask = &ask;
        let spawn = |item| std::thread::Builder::new().spawn_scoped(scope, move || ask(item));
        let threads: Vec<_> = items.into_iter().map(spawn).collect();
        let failed =
            |_| Err(io::Error::other("internal error: a request to the object store panicked"));
        let answers: Vec<_> =
            threads.into_iter().map(|thread| thread?.join().unwrap_or_else(failed)).collect();
        answers.into_iter().collect()
    })
}
