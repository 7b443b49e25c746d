//! Encrypts the credentials of stored connections and webhook sources. Each proxy reads the key
//! from a file; brokers never see it.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use auth::{Seal, Secret};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use events::rule::Connection;
use events::webhook::Source;
use machine::atomic_file::write_secret;
use serde_json::Value;

/// Maximum number of keys in the key file.
const KEYS_MAX: usize = 16;
/// The field of a stored connection that replaces `auth` and holds the encrypted credentials.
const ENCRYPTED: &str = "sealed";
/// The fields of a connection that are stored inside `auth`, so that they are encrypted.
const INSIDE_AUTH: [&str; 2] = ["invocation", "tls"];

/// The encryption keys. The first key encrypts and every key can decrypt, which allows key
/// rotation. Without keys, credentials are stored in plain text.
#[derive(Debug, Default)]
pub struct Vault(Vec<Seal>);

impl Vault {
    /// Loads the file that the setting `eventKeyFile` names, if it is set.
    pub fn open(file: Option<&Path>) -> Result<Self> {
        let Some(path) = file else { return Ok(Self::default()) };
        let shown = path.display();
        let bytes = std::fs::read(path).with_context(|| {
            format!(
                "`eventKeyFile`: cannot read {shown}; create it once with `openssl rand -base64 32 \
                 > {shown}` and copy it to every proxy"
            )
        })?;
        let setting = || format!("`eventKeyFile`: {shown}");
        Self::read(&protocol::text::decode(&bytes).with_context(setting)?).with_context(setting)
    }

    /// Parses a key file, which has one Base64 key on each line.
    fn read(text: &str) -> Result<Self> {
        let lines = text.lines().map(str::trim).enumerate().filter(|(_, line)| !line.is_empty());
        let key = |(at, line): (usize, &str)| {
            let key: Option<[u8; Seal::KEY_BYTES]> =
                BASE64.decode(line).ok().and_then(|key| key.try_into().ok());
            let wrong =
                || format!("line {} must be a key of {} bytes in Base64", at + 1, Seal::KEY_BYTES);
            key.map(|key| Seal::new(&key)).with_context(wrong)
        };

        let seals = lines.map(key).collect::<Result<Vec<_>>>()?;
        ensure!(
            (1..=KEYS_MAX).contains(&seals.len()),
            "the file must contain 1 to {KEYS_MAX} keys"
        );
        Ok(Self(seals))
    }

    /// Serializes a connection for storage, with its credentials encrypted if there is a key.
    pub(crate) fn encrypt(&self, connection: &Connection) -> Result<Value> {
        let mut value = serde_json::to_value(connection)?;
        for field in INSIDE_AUTH {
            if let Some(moved) = remove(&mut value, field) {
                value["auth"][field] = moved;
            }
        }

        let Some(seal) = self.0.first() else { return Ok(value) };
        let fields = value.as_object_mut().context("a connection must be a JSON object")?;
        let auth = fields.remove("auth").unwrap_or_default();
        let sealed =
            seal.close(&associated_data(&connection.name), &Secret::new(auth.to_string()))?;
        fields.insert(ENCRYPTED.to_owned(), sealed.into());
        Ok(value)
    }

    /// Deserializes a stored connection. Connections that were saved without a key are accepted
    /// too.
    pub(crate) fn decrypt(&self, name: &str, mut value: Value) -> Result<Connection> {
        let fields = value.as_object_mut().context("a connection must be a JSON object")?;

        if let Some(sealed) = fields.remove(ENCRYPTED) {
            let sealed = sealed.as_str().unwrap_or_default();
            let opened =
                self.0.iter().find_map(|seal| seal.open(&associated_data(name), sealed).ok());
            let opened = opened.context(
                "the credentials are encrypted with a key that this proxy does not have: give \
                 every proxy the same `eventKeyFile`, or save the connection again with its \
                 credentials",
            )?;
            fields.insert("auth".to_owned(), serde_json::from_str(opened.reveal())?);
        }

        for field in INSIDE_AUTH {
            if let Some(moved) = fields.get_mut("auth").and_then(|auth| remove(auth, field)) {
                fields.insert(field.to_owned(), moved);
            }
        }
        Ok(serde_json::from_value(value)?)
    }

    /// Serializes a webhook source for the record `key`. If there is an encryption key, the secrets
    /// are masked and an encrypted copy of `verify` is added, so that a proxy without the key can
    /// still list the source.
    pub(crate) fn encrypt_source(&self, key: &str, source: &Source) -> Result<Value> {
        let shown = source.shown();
        let Some(seal) = self.0.first().filter(|_| shown != *source) else {
            return Ok(serde_json::to_value(source)?);
        };

        let mut value = serde_json::to_value(shown)?;
        let verify = Secret::new(serde_json::to_string(&source.verify)?);
        value[ENCRYPTED] = seal.close(key, &verify)?.into();
        Ok(value)
    }

    /// Deserializes a stored webhook source with its secrets.
    pub(crate) fn decrypt_source(&self, key: &str, mut value: Value) -> Result<Source> {
        if let Some(sealed) = remove(&mut value, ENCRYPTED) {
            let sealed = sealed.as_str().unwrap_or_default();
            let opened = self.0.iter().find_map(|seal| seal.open(key, sealed).ok()).context(
                "the secrets are encrypted with a key that this proxy does not have: give every \
                 proxy the same `eventKeyFile`, or save the source again with its secrets",
            )?;
            value["verify"] = serde_json::from_str(opened.reveal())?;
        }
        Ok(crate::migration::webhook_source(value)?)
    }

    /// Deserializes a stored webhook source with its secrets masked, which needs no key.
    pub(crate) fn masked_source(mut value: Value) -> Result<Source> {
        remove(&mut value, ENCRYPTED);
        Ok(crate::migration::webhook_source(value)?.shown())
    }

    /// Whether there is no key, so that credentials are stored in plain text.
    pub(crate) fn is_disabled(&self) -> bool {
        self.0.is_empty()
    }
}

fn remove(object: &mut Value, name: &str) -> Option<Value> {
    object.as_object_mut()?.remove(name)
}

/// Binds the ciphertext to the connection's name, so that it cannot be copied to another
/// connection.
fn associated_data(name: &str) -> String {
    format!("connection/{name}")
}

/// Creates a key file with a random key, unless the file already exists.
pub fn make_key(path: &Path) -> Result<()> {
    if path.exists() {
        return Ok(());
    }
    let key = Seal::random_key().context("cannot generate a random key")?;
    write_secret(path, format!("{}\n", BASE64.encode(key)).as_bytes())
        .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn connection() -> Connection {
        let auth = json!({"type": "basic", "username": "ann", "password": "s3cret"});
        serde_json::from_value(json!({"name": "crm", "auth": auth})).unwrap()
    }

    #[test]
    fn records_hold_no_credentials_and_old_ones_still_count() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("new/events.key");
        assert!(format!("{:#}", Vault::open(Some(&path)).unwrap_err()).contains("openssl rand"));
        make_key(&path).unwrap();
        let vault = Vault::open(Some(&path)).unwrap();
        let kept = vault.encrypt(&connection()).unwrap();
        let text = kept.to_string();
        assert!(
            !text.contains("s3cret") && !text.contains("ann") && text.contains("crm"),
            "{text}"
        );
        make_key(&path).unwrap();
        let same = Vault::open(Some(&path)).unwrap();
        assert_eq!(same.decrypt("crm", kept.clone()).unwrap(), connection());
        assert!(same.decrypt("other", kept.clone()).is_err(), "it was copied to another name");

        let plain = Vault::default().encrypt(&connection()).unwrap();
        assert_eq!(vault.decrypt("crm", plain).unwrap(), connection());
        let without = Vault::default().decrypt("crm", kept).unwrap_err().to_string();
        assert!(without.contains("eventKeyFile"), "{without}");
    }

    #[test]
    fn a_key_is_replaced_by_a_line_above_it() {
        let old = BASE64.encode([1; 32]);
        let new = BASE64.encode([2; 32]);
        let before = Vault::read(&old).unwrap();
        let after = Vault::read(&format!("{new}\n\n{old}\n")).unwrap();
        let kept = before.encrypt(&connection()).unwrap();
        assert_eq!(after.decrypt("crm", kept).unwrap(), connection());
        let kept = after.encrypt(&connection()).unwrap();
        assert!(before.decrypt("crm", kept).is_err());
        for bad in ["", "AAAA", &format!("{old}\nkey")] {
            assert!(Vault::read(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parameters_and_tls_settings_are_stored_with_the_credentials() {
        let invocation = json!({"query": [{"name": "k", "value": "open-sesame", "secret": true}]});
        let invocation = serde_json::from_value(invocation).unwrap();
        let tls = serde_json::from_value(json!({"privateKey": "key-text"})).unwrap();
        let connection = Connection { invocation, tls, ..connection() };
        for vault in [Vault::default(), Vault::read(&BASE64.encode([1; 32])).unwrap()] {
            let kept = vault.encrypt(&connection).unwrap();
            let is_hidden = INSIDE_AUTH.iter().all(|field| kept.get(field).is_none());
            assert!(is_hidden, "{kept}");
            assert_eq!(kept.to_string().contains("key-text"), vault.is_disabled());
            assert_eq!(kept.to_string().contains("open-sesame"), vault.is_disabled());
            assert_eq!(vault.decrypt("crm", kept).unwrap(), connection);
        }
    }
}
