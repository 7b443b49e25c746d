//! Sends several requests to a proxy at the same time.

use anyhow::Result;

const REQUESTS_IN_FLIGHT: usize = 8;

/// Calls `one` for each item. The results keep the order of the items.
pub(crate) fn concurrently<T: Sync, R: Send>(
    items: &[T],
    one: &(dyn Fn(&T) -> Result<R> + Sync),
) -> Result<Vec<R>> {
    // The first request chooses the proxy.
    let Some((first, rest)) = items.split_first() else { return Ok(Vec::new()) };
    let mut results = vec![one(first)?];
    std::thread::scope(|scope| {
        let shares = rest.chunks(rest.len().div_ceil(REQUESTS_IN_FLIGHT).max(1));
        let workers: Vec<_> = shares
            .map(|share| scope.spawn(move || share.iter().map(one).collect::<Result<Vec<R>>>()))
            .collect();
        for worker in workers {
            results.extend(worker.join().expect("a request does not panic")?);
        }
        Ok(results)
    })
}
