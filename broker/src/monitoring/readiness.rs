//! The answer to `/readyz`: registered, and in sync with its group.

use replication::Replica;

use crate::process::current::CurrentBroker;
use crate::process::registration;

/// Why not, if not. `replica` is there where the role may change. Looks only at what is known.
pub fn check(current: &CurrentBroker, replica: Option<&Replica>) -> Result<(), String> {
    replica.map_or(Ok(()), Replica::ready)?;
    let broker = current.broker().ok_or("the broker changes its role")?;
    if !registration::is_known(&broker) {
        return Err("no nameserver has registered it".to_owned());
    }
    let Some(leader) = broker.leader.get() else { return Ok(()) };
    if !leader.is_ready() {
        return Err("replicas do not have yet what this master has".to_owned());
    }
    leader.lacks().map_or(Ok(()), Err)
}
