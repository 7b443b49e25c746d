//! The flags that name the location of backups, and the settings of its object store.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use backup::{Location, Repository};
use cli::failure::Failure;
use protocol::{java_properties, text};

use super::terminal::with_status;

const ACCESS_KEY: &str = "objectStoreAccessKey";
/// The variables of the AWS tools, which apply to `s3://` if the keys are not set.
const VARIABLES: [(&str, &str); 5] = [
    ("objectStoreEndpoint", "AWS_ENDPOINT_URL"),
    ("objectStoreRegion", "AWS_REGION"),
    (ACCESS_KEY, "AWS_ACCESS_KEY_ID"),
    ("objectStoreSecretKey", "AWS_SECRET_ACCESS_KEY"),
    ("objectStoreSessionToken", "AWS_SESSION_TOKEN"),
];

#[derive(Debug, clap::Args)]
pub(super) struct LocationFlags {
    /// A directory, or a bucket such as s3://BUCKET/FOLDER (also oss://, cos://, azure:// and gs://)
    location: String,
    /// A file with the bucket's objectStore* keys, such as objectStoreEndpoint and objectStoreAccessKey [default for s3: the AWS_* variables]
    #[arg(long, value_name = "FILE")]
    bucket_config: Option<PathBuf>,
}

impl LocationFlags {
    pub(super) fn open(&self) -> Result<Repository> {
        Repository::open(&self.location()?).map_err(with_status)
    }

    pub(super) fn location(&self) -> Result<Location> {
        let mut settings = BTreeMap::new();
        if let Some(path) = &self.bucket_config {
            let file =
                std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
            let file = text::decode_properties(&file)
                .with_context(|| format!("cannot read {}", path.display()))?;
            for line in java_properties::lines(&file) {
                if !Location::is_key(&line.key) {
                    // The line is not quoted, because it may be a secret.
                    return Err(Failure::Wrong(format!(
                        "line {} of {} does not set a key of a bucket, such as objectStoreEndpoint, objectStoreRegion, \
                         objectStoreAccessKey or objectStoreSecretKey; the location names the bucket itself",
                        line.number,
                        path.display()
                    ))
                    .into());
                }
                settings.insert(line.key, line.value.trim().to_owned());
            }
        }
        if self.location.starts_with("s3://") {
            // Credentials come either from the file or from the environment, and are never mixed.
            let count = if settings.contains_key(ACCESS_KEY) { 2 } else { VARIABLES.len() };
            for (key, variable) in &VARIABLES[..count] {
                if let Ok(value) = std::env::var(variable) {
                    settings.entry((*key).to_owned()).or_insert(value);
                }
            }
        }
        Ok(Location { address: self.location.clone(), settings })
    }
}
