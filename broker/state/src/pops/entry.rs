//! Writes the journal entries that declare or delete a ledger. [`super::replay`] reads them.

use super::event::{Event, put, put_signed};
use super::ledger::Ledger;
use super::queue::{Kind, PopQueue};
use super::subscription::PopSubscription;

/// Takes the place of the ledger's id in these entries.
pub(super) const CONTROL: u64 = 0;
const DECLARED: u8 = 1;
pub(super) const FORGOTTEN: u8 = 2;
pub(super) const DECLARED_FOR_INSTANCE: u8 = 3;

/// Appends the names that the id of a ledger stands for, and then its whole state.
pub(super) fn put_declaration(
    out: &mut Vec<u8>,
    subscription: &PopSubscription,
    pop_queue: &PopQueue,
    ledger: &Ledger,
    base_ms: i64,
) {
    put(out, CONTROL);
    out.push(if subscription.instance.is_some() { DECLARED_FOR_INSTANCE } else { DECLARED });
    put(out, pop_queue.id.into());
    out.push(u8::from(pop_queue.kind == Kind::Retry));
    put(out, u64::from(pop_queue.queue_id.unsigned_abs()));
    put(out, u64::from(subscription.nonce.unsigned_abs()));

    let instance = subscription.instance.as_deref();
    let names = [&subscription.group, &subscription.topic];
    for name in names.into_iter().chain(instance.map(|instance| &instance.name)) {
        put(out, name.len() as u64);
        out.extend_from_slice(name.as_bytes());
    }
    if let Some(instance) = instance {
        put_signed(out, instance.since_ms);
    }

    put(out, pop_queue.id.into());
    Event::State(Box::new(ledger.clone())).write(out, ledger, base_ms);
}

pub(super) fn put_deletion(out: &mut Vec<u8>, id: u64) {
    put(out, CONTROL);
    out.push(FORGOTTEN);
    put(out, id);
}
