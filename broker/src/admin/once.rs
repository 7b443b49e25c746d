//! Applies an admin change only once, although tools send it to each member of a group in turn.

use broker_core::answer::{Context, Outcome, done};
use broker_core::forward::is_forwarded;
use broker_state::repeats::Asked;
use protocol::request::RequestCode;

/// Makes a change unless it is made: what was done since, by somebody else, is to stay. The caller holds `deciding`.
pub fn once(context: &Context<'_>, name: &str, change: impl FnOnce() -> Outcome) -> Outcome {
    unless_made(context, Asked::new(context.request.code, name, &context.request.body), change)
}

/// Like [`once`] for a deletion, which is the same change whether it is requested alone with `code` or in a list.
pub fn delete_once(
    context: &Context<'_>,
    code: RequestCode,
    name: &str,
    change: impl FnOnce() -> Outcome,
) -> Outcome {
    unless_made(context, Asked::new(code.to_wire(), name, &[]), change)
}

fn unless_made(context: &Context<'_>, asked: Asked, change: impl FnOnce() -> Outcome) -> Outcome {
    let broker = context.broker;
    let forwarded = is_forwarded(context.request);
    if broker.repeats.lock().is_one(&asked, forwarded, broker.running()) {
        return Ok(done());
    }
    let outcome = change()?;
    broker.repeats.lock().add(asked, forwarded, broker.running());
    Ok(outcome)
}
