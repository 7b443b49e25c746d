//! Opens the directory or the bucket that holds backups.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use cloud::{Kind, S3Options};
use store::tier::{Directory, Remote};

use crate::error::Error;

/// The keys of tiered storage that apply to a bucket of backups.
const KEYS: [&str; 10] = [
    "objectStoreEndpoint",
    "objectStoreRegion",
    "objectStoreAccessKey",
    "objectStoreSecretKey",
    "objectStoreSessionToken",
    "objectStoreKmsKeyId",
    "objectStoreStorageClass",
    "objectStoreAddressingStyle",
    "objectStoreForbidOverwriteHeader",
    "objectStoreChecksum",
];

/// A directory, or a URL such as `s3://bucket/folder` with the settings of its object store.
#[derive(Clone, Default)]
pub struct Location {
    pub address: String,
    /// The values of `objectStore…` keys.
    pub settings: BTreeMap<String, String>,
}

impl std::fmt::Debug for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.address)
    }
}

impl Location {
    /// Whether a key is a setting of a bucket.
    pub fn is_key(key: &str) -> bool {
        KEYS.contains(&key)
    }

    /// With `create`, a missing directory is created, and only its owner may read it.
    pub(crate) fn open(&self, create: bool) -> Result<Arc<dyn Remote>, Error> {
        if let Some(bucket) = self.bucket()? {
            return cloud::open(&bucket).map_err(|error| Error::Invalid(error.to_string()));
        }
        let path = Path::new(&self.address);
        if path.is_dir() {
            return Ok(Arc::new(Directory::new(path)));
        }
        if !create {
            return Err(Error::NotFound(format!("the directory {} does not exist", self.address)));
        }
        let directory = Directory::make(path.to_owned()).map_err(Error::file(path))?;
        // Some network file systems have no permissions.
        let _ = std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o700));
        Ok(Arc::new(directory))
    }

    fn bucket(&self) -> Result<Option<cloud::Location>, Error> {
        let Some((scheme, rest)) = self.address.split_once("://") else { return Ok(None) };
        let kind = match scheme {
            "s3" => Kind::S3,
            "oss" => Kind::Oss,
            "cos" => Kind::Cos,
            "azure" => Kind::Azure,
            "gs" => Kind::Google,
            _ => {
                return Err(Error::Invalid(format!(
                    "`{scheme}://` is not a type of object store; use a directory, or s3://, oss://, cos://, azure:// \
                     or gs://"
                )));
            }
        };
        let (bucket, folder) = rest.split_once('/').unwrap_or((rest, ""));
        if bucket.is_empty() {
            let advice = format!("the location needs a bucket, as in {scheme}://BUCKET/FOLDER");
            return Err(Error::Invalid(advice));
        }
        let text = |key: &str| self.settings.get(key).cloned().unwrap_or_default();
        Ok(Some(cloud::Location {
            kind,
            endpoint: text("objectStoreEndpoint"),
            region: text("objectStoreRegion"),
            bucket: bucket.to_owned(),
            prefix: folder.trim_matches('/').to_owned(),
            access_key: text("objectStoreAccessKey"),
            secret_key: text("objectStoreSecretKey"),
            storage_class: text("objectStoreStorageClass"),
            s3: S3Options {
                session_token: text("objectStoreSessionToken"),
                kms_key_id: text("objectStoreKmsKeyId"),
                addressing_style: text("objectStoreAddressingStyle"),
                forbid_overwrite_header: text("objectStoreForbidOverwriteHeader"),
                checksum: text("objectStoreChecksum"),
            },
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_names_the_bucket_and_the_folder() {
        let parse = |address: &str| {
            let location = Location { address: address.to_owned(), ..Location::default() };
            location
                .bucket()
                .map(|it| it.map(|it| format!("{:?} {} {}", it.kind, it.bucket, it.prefix)))
        };
        assert_eq!(parse("s3://b/one/two/").unwrap().unwrap(), "S3 b one/two");
        assert_eq!(parse("gs://b").unwrap().unwrap(), "Google b ");
        assert_eq!(parse("/mnt/backups").unwrap(), None);
        assert!(parse("ftp://host/folder").is_err() && parse("s3:///folder").is_err());
    }
}
