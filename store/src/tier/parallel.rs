//! Runs several requests to an object store in parallel.

use std::io;

/// How many requests one caller has on their way.
pub(crate) const AT_ONCE: usize = 16;

/// Asks for each item on a thread of its own; the answers in the same order.
pub(crate) fn ask_all<T: Send, A: Send>(
    items: impl IntoIterator<Item = T>,
    ask: impl Fn(T) -> io::Result<A> + Sync,
) -> io::Result<Vec<A>> {
    std::thread::scope(|scope| {
        let ask = &ask;
        let spawn = |item| std::thread::Builder::new().spawn_scoped(scope, move || ask(item));
        let threads: Vec<_> = items.into_iter().map(spawn).collect();
        let failed = |_| Err(io::Error::other("a request to the object store met a defect"));
        let answers: Vec<_> =
            threads.into_iter().map(|thread| thread?.join().unwrap_or_else(failed)).collect();
        answers.into_iter().collect()
    })
}
