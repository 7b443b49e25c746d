//! The backups in one location.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use remoting::clock;
use store::tier::{ObjectInfo, Remote, RemoteError};

use crate::error::Error;
use crate::location::Location;
use crate::manifest::Manifest;

const MANIFESTS: &str = "backups";
/// How often a request to the storage is sent before its failure ends the operation.
const ATTEMPTS: u32 = 3;
const RETRY_PAUSE: Duration = Duration::from_millis(300);

/// A directory or a bucket with the backups of one cluster.
#[derive(Clone, Debug)]
pub struct Repository(Arc<dyn Remote>);

/// All backups of a location, oldest first.
#[derive(Debug, Default)]
pub struct Listing {
    pub backups: Vec<Manifest>,
    /// The id and the defect of each backup whose manifest cannot be decoded.
    pub unreadable: Vec<(String, String)>,
}

impl Repository {
    pub fn open(location: &Location) -> Result<Self, Error> {
        location.open(false).map(Self)
    }

    /// Like [`Self::open`], and creates a missing directory.
    pub fn open_or_create(location: &Location) -> Result<Self, Error> {
        location.open(true).map(Self)
    }

    pub fn location(&self) -> String {
        self.0.location()
    }

    /// Reads all manifests.
    pub fn backups(&self) -> Result<Listing, Error> {
        let mut listing = Listing::default();
        for id in self.ids()? {
            match self.manifest(&id) {
                Ok(manifest) => listing.backups.push(manifest),
                Err(Error::Damaged { defect, .. }) => listing.unreadable.push((id, defect)),
                // The backup was deleted after the listing.
                Err(Error::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(listing)
    }

    /// The ids of all backups, oldest first.
    pub(crate) fn ids(&self) -> Result<Vec<String>, Error> {
        let id = |object: &ObjectInfo| {
            let id = object.name.strip_prefix(MANIFESTS)?.strip_prefix('/')?;
            is_id(id).then(|| id.to_owned())
        };
        let mut ids: Vec<_> = self.list(MANIFESTS)?.iter().filter_map(id).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    /// Reads the manifest of a backup, or of the newest one.
    pub fn find(&self, id: Option<&str>) -> Result<Manifest, Error> {
        match id {
            Some(id) => self.manifest(id),
            None => self.manifest(&self.ids()?.pop().ok_or_else(|| self.empty())?),
        }
    }

    pub(crate) fn empty(&self) -> Error {
        Error::NotFound(format!("{} contains no backup", self.location()))
    }

    pub(crate) fn no_such(&self, id: &str) -> Error {
        Error::NotFound(format!("{} contains no backup with the id `{id}`", self.location()))
    }

    pub(crate) fn manifest(&self, id: &str) -> Result<Manifest, Error> {
        let name = manifest_name(id);
        let bytes = if is_id(id) { self.read(&name)? } else { None };
        let manifest = Manifest::decode(&bytes.ok_or_else(|| self.no_such(id))?);
        let manifest = manifest.map_err(|defect| Error::damaged(&name, defect))?;
        if manifest.id != id {
            return Err(Error::damaged(name, format!("belongs to the backup {}", manifest.id)));
        }
        Ok(manifest)
    }

    /// Gives the backup an id that is made of its time, and stores its manifest.
    pub(crate) fn publish(&self, mut manifest: Manifest) -> Result<Manifest, Error> {
        for time_ms in (manifest.time_ms()..).take(100) {
            manifest.id = id_at(time_ms);
            if self.create(&manifest_name(&manifest.id), &manifest.encode())? {
                return Ok(manifest);
            }
        }
        Err(Error::Interrupted("cannot find an unused id for the backup".to_owned()))
    }

    /// Returns false if the name exists with other contents.
    pub(crate) fn create(&self, name: &str, bytes: &[u8]) -> Result<bool, Error> {
        self.request("write", name, |remote| match remote.create(name, bytes) {
            Ok(()) => Ok(true),
            // The response to an earlier attempt may have been lost.
            Err(RemoteError::Exists) => Ok(remote.read(name, None)? == bytes),
            Err(error) => Err(error),
        })
    }

    /// Stores an object whose name determines its contents, in the configured storage class.
    pub(crate) fn upload(&self, name: &str, bytes: &[u8]) -> Result<(), Error> {
        self.request("write", name, |remote| {
            let mut upload = remote.upload(name)?;
            upload.write(bytes)?;
            match upload.finish() {
                Err(RemoteError::Exists) => Ok(()),
                result => result,
            }
        })
    }

    pub(crate) fn read(&self, name: &str) -> Result<Option<Bytes>, Error> {
        self.request("read", name, |remote| match remote.read(name, None) {
            Err(RemoteError::Missing) => Ok(None),
            result => result.map(Some),
        })
    }

    pub(crate) fn list(&self, folder: &str) -> Result<Vec<ObjectInfo>, Error> {
        self.request("list", folder, |remote| remote.list(folder))
    }

    pub(crate) fn delete(&self, name: &str) -> Result<(), Error> {
        self.request("delete", name, |remote| remote.delete(name))
    }

    fn request<T>(
        &self,
        verb: &str,
        name: &str,
        send: impl Fn(&dyn Remote) -> Result<T, RemoteError>,
    ) -> Result<T, Error> {
        let mut result = send(&*self.0);
        for attempt in 1..ATTEMPTS {
            if result.is_err() {
                std::thread::sleep(RETRY_PAUSE * attempt);
                result = send(&*self.0);
            }
        }
        result.map_err(|error| Error::Storage {
            action: format!("{verb} {name}"),
            location: self.location(),
            reason: error.to_string(),
        })
    }
}

pub(crate) fn manifest_name(id: &str) -> String {
    format!("{MANIFESTS}/{id}")
}

/// An id such as `20260131T081500.250Z`. Ids sort by time.
fn id_at(time_ms: i64) -> String {
    let millis = time_ms.rem_euclid(1000);
    format!("{}.{millis:03}Z", clock::rfc3339(time_ms - millis).replace(['-', ':', 'Z'], ""))
}

fn is_id(text: &str) -> bool {
    let form = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    form.eq(*b"00000000T000000.000Z")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::manifest::Group;

    pub(crate) fn temporary() -> (tempfile::TempDir, Repository) {
        let dir = tempfile::tempdir().unwrap();
        let address = dir.path().display().to_string();
        let repository = Repository::open(&Location { address, ..Location::default() }).unwrap();
        (dir, repository)
    }

    #[test]
    fn two_backups_of_the_same_millisecond_get_different_ids() {
        let (_dir, repository) = temporary();
        for new_bytes in [1, 2] {
            let groups = vec![Group { time_ms: 1_769_847_300_999, ..Group::default() }];
            repository.publish(Manifest { id: String::new(), new_bytes, groups }).unwrap();
        }
        assert_eq!(repository.ids().unwrap(), ["20260131T081500.999Z", "20260131T081501.000Z"]);
        assert_eq!(repository.find(None).unwrap().new_bytes, 2);
        assert!(matches!(repository.find(Some("../backups")), Err(Error::NotFound(_))));
    }
}
