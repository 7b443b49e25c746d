//! The times at which the certificates of this process expire.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use protocol::body::history::CertificateExpiry;
use protocol::frame::Command;
use rustls_pki_types::CertificateDer;
use tracing::warn;

use super::certificate;
use crate::clock;

/// The header field with which a server adds [`in_use`] to the reply that contains its settings.
const FIELD: &str = "ferromqCertificates";

/// The key is a file, and whether it was loaded as a list of authorities.
static IN_USE: Mutex<BTreeMap<(PathBuf, bool), CertificateExpiry>> = Mutex::new(BTreeMap::new());

/// For each file that this process has loaded, the certificate whose expiry makes the file unusable.
pub fn in_use() -> Vec<CertificateExpiry> {
    IN_USE.lock().values().cloned().collect()
}

/// Adds [`in_use`] to a reply. RocketMQ's tools ignore the field.
pub fn report(mut reply: Command<'static>) -> Command<'static> {
    let certificates = in_use();
    if !certificates.is_empty() {
        let json = serde_json::to_string(&certificates).unwrap_or_default();
        reply.fields = reply.fields.with(FIELD, json);
    }
    reply
}

/// Reads the field that [`report`] adds.
pub fn reported(reply: &Command<'_>) -> Option<Vec<CertificateExpiry>> {
    serde_json::from_str(reply.fields.get(FIELD)?).ok()
}

/// The certificate that expires first, which ends the validity of the chain.
pub(super) fn of_chain(chain: &[CertificateDer<'_>]) -> Option<CertificateExpiry> {
    chain.iter().filter_map(read).min_by_key(|it| it.expires_ms)
}

/// The certificate that expires last. A list of authorities often keeps expired ones, and is usable until then.
pub(super) fn of_authorities(all: &[CertificateDer<'_>]) -> Option<CertificateExpiry> {
    let last = all.iter().filter_map(read).max_by_key(|it| it.expires_ms)?;
    Some(CertificateExpiry { is_authority: true, ..last })
}

fn read(der: &CertificateDer<'_>) -> Option<CertificateExpiry> {
    let parsed = certificate::parse(der)?;
    Some(CertificateExpiry {
        subject: parsed.subject().to_string(),
        expires_ms: parsed.validity().not_after.timestamp().saturating_mul(1000),
        ..CertificateExpiry::default()
    })
}

/// Records that `path` is now in use.
pub(super) fn record(path: &Path, expiry: Option<CertificateExpiry>) {
    let Some(expiry) = expiry else { return };
    let expiry = CertificateExpiry { file: path.display().to_string(), ..expiry };
    let before = IN_USE.lock().insert((path.to_owned(), expiry.is_authority), expiry.clone());
    if expiry.expires_ms < clock::now_ms() && before.as_ref() != Some(&expiry) {
        let file = &expiry.file;
        let expired = clock::rfc3339(expiry.expires_ms);
        warn!(file, expired, "a certificate has expired; peers that verify it cannot connect");
    }
}
