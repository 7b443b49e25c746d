//! Reads and changes webhook sources. Each is one record `webhook/BUS/NAME`.

use api::{Error, Result};
use definitions::keys::key;
use definitions::secret_fields::{self, RecordError};
use definitions::{Diff, migration};
use events::webhook::{Rotation, Source};
use remoting::clock;
use serde_json::{Value, json};

use super::Control;

const KIND: &str = "webhook";

impl Control {
    /// The sources of all buses, with their secrets masked.
    pub(crate) fn all_webhooks(&self) -> Vec<Source> {
        self.masked_webhooks(&key(KIND, &[]))
    }

    /// The sources of a bus, with their secrets masked.
    pub(crate) fn webhooks(&self, bus: &str) -> Result<Vec<Source>> {
        self.definitions.bus(bus)?;
        Ok(self.masked_webhooks(&key(KIND, &[bus, ""])))
    }

    /// A source with its secrets masked.
    pub(crate) fn webhook(&self, bus: &str, name: &str) -> Result<Source> {
        secret_fields::masked_source(self.webhook_record(bus, name)?)
            .map_err(|it| unavailable(name, &it))
    }

    /// A source with its secrets.
    pub(crate) fn webhook_with_secrets(&self, bus: &str, name: &str) -> Result<Source> {
        let record = self.webhook_record(bus, name)?;
        secret_fields::source(record).map_err(|it| unavailable(name, &it))
    }

    /// Checks that a source could be saved now. The bus need not exist yet.
    pub(crate) fn try_webhook(&self, source: &Source) -> Result<Diff<Source>> {
        let before = self.webhook_with_secrets(&source.bus, &source.name).ok();
        let after = completed(source, before.as_ref())?;
        after.check()?;
        self.definitions.check_secrets(&key(KIND, &[&after.bus, &after.name]), &after)?;
        Ok(Diff { before, after })
    }

    /// Returns the source as a rotation would leave it, with its secrets masked.
    pub(crate) fn try_rotation(
        &self,
        bus: &str,
        name: &str,
        rotation: &Rotation,
    ) -> Result<Source> {
        let after = rotated(self.webhook_with_secrets(bus, name), rotation)?;
        after.check()?;
        Ok(after.shown())
    }

    /// Creates or replaces a source. A stored source that cannot be decrypted is replaced completely.
    pub(crate) async fn save_webhook(&self, source: &Source) -> Result<Source> {
        let change = |before: Result<Source>| completed(source, before.ok().as_ref());
        self.change_webhook(&source.bus, &source.name, change).await
    }

    pub(crate) async fn rotate_webhook(
        &self,
        bus: &str,
        name: &str,
        rotation: &Rotation,
    ) -> Result<Source> {
        self.change_webhook(bus, name, |before| rotated(before, rotation)).await
    }

    pub(crate) async fn delete_webhook(&self, bus: &str, name: &str) -> Result<()> {
        self.webhook_record(bus, name)?;
        self.definitions.delete(&key(KIND, &[bus, name])).await
    }

    /// `change` gets the stored source, or the reason why it is not available.
    async fn change_webhook(
        &self,
        bus: &str,
        name: &str,
        change: impl Fn(Result<Source>) -> Result<Source>,
    ) -> Result<Source> {
        self.definitions.bus(bus)?;
        let key = key(KIND, &[bus, name]);
        let update = |before: Option<Value>| {
            let decrypt = |it| secret_fields::source(it).map_err(|it| unavailable(name, &it));
            let after = change(before.ok_or_else(|| missing(bus, name)).and_then(decrypt))?;
            after.check()?;
            Ok(Some(json!(after)))
        };
        self.definitions.update(&key, update).await?;
        self.webhook(bus, name)
    }

    fn webhook_record(&self, bus: &str, name: &str) -> Result<Value> {
        let record = self.definitions.opened(&key(KIND, &[bus, name]));
        record.map(|record| record.value.rounded).ok_or_else(|| missing(bus, name))
    }

    fn masked_webhooks(&self, prefix: &str) -> Vec<Source> {
        let records = self.definitions.sealed_under(prefix).into_iter();
        records
            .filter_map(|(_, record)| secret_fields::masked_source(record.rounded).ok())
            .collect()
    }
}

fn rotated(before: Result<Source>, rotation: &Rotation) -> Result<Source> {
    if rotation.secret.is_none() && rotation.encryption_key.is_none() {
        return Err(Error::invalid("provide a new `secret`, a new `encryptionKey`, or both"));
    }
    let mut source = before?;
    source.verify.rotate(rotation);
    Ok(source)
}

/// Adds the fields that the proxy sets, and the stored secrets that the user left masked.
fn completed(source: &Source, before: Option<&Source>) -> Result<Source> {
    if let Some(before) = before {
        migration::check_webhook_source(before, source)?;
    }

    let mut after = Source {
        path: format!("/v1/hooks/{}/{}", source.bus, source.name),
        created_ms: before.map_or_else(clock::now_ms, |before| before.created_ms),
        ..source.clone()
    };
    after.interpret();
    after.verify.keep_secrets(before.map(|before| &before.verify));
    Ok(after)
}

fn missing(bus: &str, name: &str) -> Error {
    Error::not_found(format!("the bus `{bus}` has no webhook source `{name}`"))
}

/// The status makes a sender retry, and another proxy may have the key.
fn unavailable(name: &str, error: &RecordError) -> Error {
    let message = format!("the webhook source `{name}` is not available: {error}");
    Error::unavailable(message)
}
