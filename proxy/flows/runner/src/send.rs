//! Sends messages with ordinary requests, at least once: to another cluster, or to brokers without the conditional group
//! append.

use std::sync::Arc;

use backend::{Backend, Entry, Failed};
use protocol::reply::ReplyCode;
use worker::topics;

use crate::meter::Retry;

/// Stores messages in a topic, in order for each key, and waits as long as that takes. Returns the index of each message
/// that the broker finds invalid, with the reason.
pub(crate) async fn send_all(
    backend: impl Fn() -> worker::Result<Arc<Backend>>,
    topic: &str,
    messages: &[(String, Entry)],
    retry: &mut Retry,
) -> Vec<(usize, String)> {
    let mut pending: Vec<usize> = (0..messages.len()).collect();
    let mut invalid = Vec::new();
    // A broker refuses a whole batch for one message.
    let mut batch_max = messages.len();
    while !pending.is_empty() {
        let sizes = pending.iter().take(batch_max).map(|index| {
            let entry = &messages[*index].1;
            entry.body.len() + entry.properties.len()
        });
        let count = fitting(sizes);
        let rest = pending.split_off(count);
        let batch = pending.iter().map(|index| &messages[*index]);
        let batch = batch.map(|(key, entry)| (Some(key.clone()), entry.clone())).collect();
        let outcomes = match backend() {
            Ok(backend) => store(&backend, topic, batch).await,
            Err(reason) => Err(backend::refused(ReplyCode::NoPermission, reason)),
        };
        let outcomes = outcomes.unwrap_or_else(|failed| vec![Err(failed); pending.len()]);
        let sent = std::mem::take(&mut pending);
        let mut failure = None;
        for (index, outcome) in sent.iter().zip(outcomes) {
            let Err(failed) = outcome else { continue };
            match failed.has_code(ReplyCode::MessageIllegal) {
                true if sent.len() == 1 => {
                    invalid.push((*index, failed.to_string()));
                    continue;
                }
                true => batch_max = sent.len() / 2,
                false => failure = Some(failed),
            }
            pending.push(*index);
        }
        pending.extend(rest);
        match failure {
            Some(failed) => {
                retry.failed(format!("cannot send to the topic `{topic}`: {failed}")).await
            }
            None => retry.succeeded(),
        }
    }
    invalid
}

/// The number of messages with these sizes that need at most one request for each queue. With more, a queue could store a
/// later request after it has refused an earlier one.
fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    let totals = sizes.scan(0, |total: &mut usize, bytes| {
        *total += bytes;
        Some(*total)
    });
    totals.take_while(|total| *total <= topics::BATCH_BYTES_MAX).count().max(1)
}

async fn store(
    backend: &Backend,
    topic: &str,
    messages: Vec<(Option<String>, Entry)>,
) -> Result<Vec<Result<(), Failed>>, Failed> {
    let outcomes = topics::produce(backend, topic, messages).await?;
    Ok(outcomes.into_iter().map(|outcome| outcome?.confirmed().map(drop)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_round_fits_into_one_request_but_is_never_empty() {
        let half = topics::BATCH_BYTES_MAX / 2;
        assert_eq!(fitting([half, half, 1].into_iter()), 2);
        assert_eq!(fitting([3 * half, 1].into_iter()), 1);
    }
}
