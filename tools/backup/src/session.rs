//! The requests of a backup to one master.

use std::time::Duration;

use admin::cluster::{Cluster, Master};
use protocol::body::backup::{
    BackupBegin, BackupEnd, BackupPart, BackupRead, BackupSession, READ_BYTES_MAX,
};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::clock;
use serde::Serialize;
use tokio::runtime::Handle;

use crate::error::Error;

/// Allows a read of 4 MiB over a slow connection, or from the broker's object store.
const TIMEOUT: Duration = Duration::from_secs(45);
const END_TIMEOUT: Duration = Duration::from_secs(2);

/// An open backup session. Dropping it lets the broker delete old log files again.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) log: BackupSession,
    /// The broker may delete the log before this position.
    pub(crate) keep_from: u64,
    /// When the first request was sent, and when it was answered.
    pub(crate) request_ms: (i64, i64),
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
        users_key: bool,
    ) -> Result<Self, Error> {
        let link = Link { cluster: cluster.clone(), master, runtime: runtime.clone() };
        let sent_ms = clock::now_ms();
        let reply = link.call(RequestCode::BeginBackup, &BackupBegin { users_key }, TIMEOUT)?;
        let Master { name, address } = &link.master;
        let log: BackupSession = serde_json::from_slice(&reply).map_err(|error| {
            admin::Error::Unreadable { address: address.clone(), reason: error.to_string() }
        })?;
        let refusal = (log.broker != *name).then(|| {
            format!("the address {address} of the group {name} belongs to the group {}", log.broker)
        });
        let session = Self { log, keep_from: 0, request_ms: (sent_ms, clock::now_ms()), link };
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
            let request = BackupRead {
                session: self.log.session,
                part: part.clone(),
                position: position + all.len() as u64,
                bytes: READ_BYTES_MAX.min(bytes - all.len() as u64),
                keep_from: self.keep_from,
            };
            let reply = self.link.call(RequestCode::ReadBackup, &request, TIMEOUT)?;
            let is_end = (reply.len() as u64) < request.bytes;
            if all.is_empty() {
                all = reply;
            } else {
                all.extend(reply);
            }
            if is_end {
                break;
            }
        }
        Ok(all)
    }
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
        let (cluster, Master { name, address }) =
            (self.cluster.with_timeout(timeout), &self.master);
        let body = serde_json::to_vec(body).expect("a request is plain data");
        match self.runtime.block_on(cluster.plain(address, code, body)) {
            Ok(reply) => Ok(reply.body.into_owned()),
            Err(error) if error.is(ReplyCode::RequestCodeNotSupported) => {
                Err(Error::Invalid(format!(
                    "the master of {name} at {address} does not support backups; it is a RocketMQ broker or an earlier \
                 release of FerroMQ. Upgrade it, or add --without {name}"
                )))
            }
            Err(source) => Err(Error::Broker { broker: name.clone(), source }),
        }
    }
}
