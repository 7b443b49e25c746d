//! Writes a batch to a receiver that takes one event at a time.

use std::time::Duration;

use connector::{Delivery, Receipt, SinkError};
use remoting::clock;

/// Calls `write` for each event in order. After an error that is no refusal, the remaining events are not tried. Nor are
/// they after half of `timeout`, because an attempt that times out is repeated from its first event.
pub(crate) async fn write_each<'a, F>(
    batch: &'a [Delivery<'a>],
    timeout: Duration,
    write: impl Fn(&'a Delivery<'a>) -> F,
) -> Result<Receipt, SinkError>
where
    F: Future<Output = Result<(), SinkError>>,
{
    let mut receipt = Receipt::default();
    let started = clock::instant();
    for (index, delivery) in batch.iter().enumerate() {
        let result = match index > 0 && started.elapsed() >= timeout / 2 {
            true => Err(SinkError::retryable("the batch does not fit into `timeoutMs`")),
            false => write(delivery).await,
        };
        let Err(error) = result else { continue };
        if batch.len() == 1 || (index == 0 && error.is_retryable) {
            return Err(error);
        }
        if error.is_retryable {
            receipt.failures.extend((index..batch.len()).map(|index| (index, error.clone())));
            break;
        }
        receipt.failures.push((index, error));
    }
    Ok(receipt)
}

#[cfg(test)]
mod tests {
    use events::event::Event;
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_slow_batch_reports_its_progress_before_the_timeout() {
        let event = Event::new("1", "/s", "t");
        let batch = [Delivery::new(&event, "a"); 3];
        for (timeout, expected) in [(Duration::MAX, &[][..]), (Duration::ZERO, &[1, 2])] {
            let writing = write_each(&batch, timeout, |_| async { Ok(()) });
            let failures = writing.now_or_never().unwrap().unwrap().failures;
            let retried = failures.iter().filter(|(_, error)| error.is_retryable);
            assert_eq!(Vec::from_iter(retried.map(|(index, _)| *index)), expected);
        }
    }
}
