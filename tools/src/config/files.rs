//! Checks the files that a configuration names: certificates, keys and ACL files.

use std::path::Path;

use anyhow::{Result, anyhow};
use protocol::java_properties;
use remoting::clock;
use remoting::tls::{self, Acceptor, Connector, TlsError, expiry};

use super::Given;

/// Loads the files as the role does when it starts. Returns notes about files that do not prevent the start.
pub(super) fn check(given: &Given, section: &str) -> Result<Vec<String>> {
    let mut pairs = given.pairs.clone();
    let mut notes = Vec::new();
    if section != "proxy" {
        crate::monitoring::take(&mut pairs, 0)?;
    }
    let settings = match section {
        "nameserver" => {
            let text = java_properties::write(pairs.iter().map(|(k, v)| (k.as_str(), v.as_str())));
            nameserver::config::Config::read(&text, Path::new("."))?.0.tls
        }
        "proxy" => {
            let (config, _) = proxy::config::Config::read("", pairs)?;
            proxy::process::check_event_key(&config)
                .map_err(|it| given.blame(anyhow!("{it:#}")))?;
            proxy::process::encryption(&config)
        }
        _ => {
            let config = broker::config::Config::new(pairs)?;
            notes.extend(config.old_access.as_deref().and_then(missing_acl));
            config.tls
        }
    };
    let known = expiry::in_use();
    Connector::new(&settings).map_err(|error| with_key(given, error))?;
    Acceptor::new(settings.clone(), &[]).map_err(|error| with_key(given, error))?;
    notes.extend(unused_and_unreadable(&settings));
    for it in expiry::in_use() {
        if it.expires_ms < clock::now_ms() && !known.contains(&it) {
            let time = clock::rfc3339(it.expires_ms);
            notes
                .push(format!("the certificate `{}` in {} expired at {time}", it.subject, it.file));
        }
    }
    Ok(notes)
}

/// Adds the key that names the file, and the key's position.
fn with_key(given: &Given, error: TlsError) -> anyhow::Error {
    let TlsError::File { path, .. } = &error else { return given.blame(error) };
    match given.pairs.iter().find(|(_, value)| value.trim() == path) {
        Some((key, _)) => given.blame(anyhow!("`{key}`: {error}")),
        None => error.into(),
    }
}

/// A file that is still unreadable after the others were loaded is not used with the current settings.
fn unused_and_unreadable(settings: &tls::Settings) -> Vec<String> {
    let parties = [&settings.server, &settings.client].into_iter();
    let paths = parties.flat_map(|it| [&it.cert_path, &it.key_path, &it.trust_path]).flatten();
    let note = |path: &Path| {
        let error = std::fs::File::open(path).err()?;
        Some(format!("cannot read {}: {error}; the current settings do not use it", path.display()))
    };
    paths.filter_map(|path| note(path)).collect()
}

fn missing_acl(folder: &Path) -> Option<String> {
    (!folder.join("plain_acl.yml").is_file() && !folder.join("acl").is_dir()).then(|| {
        let folder = folder.display();
        format!("migrateAuthFromV1Enabled=true, but {folder} contains neither plain_acl.yml nor acl/; set rocketmqHome")
    })
}
