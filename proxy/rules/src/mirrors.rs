//! The parts of the event bridge that mirrors use: the configuration store and the connections.

use std::sync::Weak;

use remoting::http::Refused;
use serde_json::Value;
use tokio::sync::watch;
use worker::Versioned;

use crate::bridge::{Bridge, MirrorApi, SavedMirror};
use crate::plan::configuration::MirrorRecords;
use crate::plan::keys::{MIRROR, key};
use crate::problem::Problem;

impl Bridge {
    /// The records of all mirrors. The value changes only after the configuration has been read to its end.
    pub fn mirror_records(&self) -> watch::Receiver<MirrorRecords> {
        self.configuration.mirrors.subscribe()
    }

    /// The record of one mirror, with the revision that [`Bridge::replace_mirror_record`] expects.
    pub fn mirror_record(&self, name: &str) -> Option<Versioned> {
        self.configuration.records.get(&key(MIRROR, &[name]))
    }

    /// Writes the record of a mirror (`None` deletes it) if its revision is still `revision`. Returns false on a conflict.
    pub async fn replace_mirror_record(
        &self,
        name: &str,
        record: Option<Value>,
        revision: Option<i64>,
    ) -> Result<bool, Refused> {
        Ok(self.configuration.replace(&key(MIRROR, &[name]), record, revision).await?)
    }

    pub fn has_connection(&self, name: &str) -> bool {
        self.configuration.connection(name).is_ok()
    }

    /// Adds mirrors to manifests. Only the first call has an effect.
    pub fn set_mirror_api(&self, api: Weak<dyn MirrorApi>) {
        self.mirror_api.get_or_init(|| api);
    }

    pub(crate) async fn apply_mirrors(
        &self,
        definitions: &[Value],
        new_connections: &[&str],
        dry_run: bool,
    ) -> Result<Vec<SavedMirror>, Problem> {
        if definitions.is_empty() {
            return Ok(Vec::new());
        }
        let api = self.mirror_api.get().and_then(Weak::upgrade);
        let api = api.ok_or_else(|| Problem::bad("this proxy does not support mirrors"))?;
        Ok(api.apply(definitions, new_connections, dry_run).await?)
    }
}
