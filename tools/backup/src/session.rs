//! The requests of a backup to one master.

use std::cell::Cell;
use std::time::Duration;

use admin::cluster::{Cluster, Master};
use protocol::body::backup::{
    BackupBegin, BackupEnd, BackupPart, BackupRead, BackupSession, READ_BYTES_MAX,
};
use protocol::level::Level;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use serde::Serialize;
use tokio::runtime::Handle;

use crate::error::Error;

/// Allows a read of 4 MiB over a slow connection, or from the broker's object store.
const TIMEOUT: Duration = Duration::from_secs(45);
const END_TIMEOUT: Duration = Duration::from_secs(2);
const LOG_READ_BYTES_MIN: u64 = 128 << 10;
/// The size of a read for each microsecond of the round trip. The round trips then cost at most two seconds per gigabyte.
const LOG_READ_BYTES_PER_US: u64 = 512;

/// An open backup session. Dropping it lets the broker delete old log files again.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) log: BackupSession,
    /// The broker may delete the log before this position.
    pub(crate) keep_from: u64,
    /// When the first request was sent, and when it was answered.
    pub(crate) request_ms: (i64, i64),
    /// The duration of the fastest read.
    round_trip: Cell<Duration>,
    link: Link,
}

#[derive(Debug)]
struct Link {
    cluster: Cluster,
    master: Master,
    runtime: Handle,
}

impl Session {
    pub(crate) fn begin(
        cluster: &Cluster,
        runtime: &Handle,
        master: Master,
    ) -> Result<Self, Error> {
        let link = Link { cluster: cluster.clone(), master, runtime: runtime.clone() };
        let sent_ms = clock::now_ms();
        // A broker that does not report the id of its key sends the key, of which only the id is stored.
        let begin = BackupBegin { users_key: true, kept: true, level: Level::NEWEST };
        let reply = link.call(RequestCode::BeginBackup, &begin, TIMEOUT)?;
        let Master { name, address } = &link.master;
        let log: BackupSession = serde_json::from_slice(&reply).map_err(|error| {
            admin::Error::Unreadable { address: address.clone(), reason: error.to_string() }
        })?;
        let refusal = (log.broker != *name).then(|| {
            format!("the address {address} of the group {name} belongs to the group {}", log.broker)
        });
        let request_ms = (sent_ms, clock::now_ms());
        let round_trip = Cell::new(TIMEOUT);
        let session = Self { log, keep_from: 0, request_ms, round_trip, link };
        refusal.map_or(Ok(session), |refusal| Err(Error::Interrupted(refusal)))
    }

    /// Reads `bytes` bytes of a part, or fewer if the part ends.
    pub(crate) fn read(
        &self,
        part: &BackupPart,
        position: u64,
        bytes: u64,
    ) -> Result<Vec<u8>, Error> {
        let mut all = Vec::new();
        while (all.len() as u64) < bytes {
            let left = bytes - all.len() as u64;
            let request = BackupRead {
                session: self.log.session,
                part: part.clone(),
                position: position + all.len() as u64,
                bytes: read_bytes(part, self.round_trip.get()).min(left),
                keep_from: self.keep_from,
            };
            let sent = clock::instant();
            let reply = self.link.call(RequestCode::ReadBackup, &request, TIMEOUT)?;
            self.round_trip.update(|fastest| fastest.min(sent.elapsed()));
            let is_end = (reply.len() as u64) < request.bytes;
            if all.is_empty() && (is_end || request.bytes == left) {
                return Ok(reply);
            }
            all.reserve(left.min(READ_BYTES_MAX) as usize);
            for step in reply.chunks(machine::STEP_BYTES) {
                machine::give_way();
                all.extend_from_slice(step);
            }
            if is_end {
                break;
            }
        }
        Ok(all)
    }
}

/// A large response keeps a core busy for a millisecond at both ends, and delays the broker's clients. The disk of a near broker
/// is therefore read in small steps. Each read of an archived object costs a request to the object store.
fn read_bytes(part: &BackupPart, round_trip: Duration) -> u64 {
    let (BackupPart::Log | BackupPart::KeptFile(_)) = part else { return READ_BYTES_MAX };
    let bytes = (round_trip.as_micros() as u64).saturating_mul(LOG_READ_BYTES_PER_US);
    bytes.clamp(LOG_READ_BYTES_MIN, READ_BYTES_MAX)
}

impl Drop for Session {
    fn drop(&mut self) {
        // If this request fails, the session expires.
        let request = BackupEnd { session: self.log.session };
        let _ = self.link.call(RequestCode::EndBackup, &request, END_TIMEOUT);
    }
}

impl Link {
    fn call(
        &self,
        code: RequestCode,
        body: &impl Serialize,
        timeout: Duration,
    ) -> Result<Vec<u8>, Error> {
        let cluster = self.cluster.with_timeout(timeout);
        let Master { name, address } = &self.master;
        let body = serde_json::to_vec(body).expect("a request is plain data");
        match self.runtime.block_on(cluster.plain(address, code, body)) {
            Ok(reply) => Ok(reply.body.into_owned()),
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => {
                Err(Error::Invalid(format!(
                    "the master of {name} at {address} does not support backups; it is a RocketMQ broker. \
                     Replace it with FerroMQ, or add --without-broker {name}"
                )))
            }
            Err(source) => Err(Error::Broker { broker: name.clone(), source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_log_of_a_near_broker_is_read_in_small_steps() {
        let object = BackupPart::ArchivedObject("name".to_owned());
        for (part, micros, bytes) in [
            (&BackupPart::Log, 100, LOG_READ_BYTES_MIN),
            (&BackupPart::Log, 2048, 1 << 20),
            (&BackupPart::Log, 30_000, READ_BYTES_MAX),
            (&object, 100, READ_BYTES_MAX),
        ] {
            assert_eq!(read_bytes(part, Duration::from_micros(micros)), bytes, "{part:?}");
        }
    }
}
