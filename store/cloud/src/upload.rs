//! Multipart upload of a large object, with several parts in flight at once.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use object_store::path::Path;
use object_store::{MultipartUpload, PutMultipartOptions, PutOptions};
use store::tier::{RemoteError, Upload};

use crate::{Answer, Inner, WRITE_LIMIT, wait};

/// The maximum number of parts in flight. Each takes 8 MiB of memory.
const PARTS_AT_ONCE: usize = 3;

#[derive(Debug)]
pub(crate) struct Parts {
    cloud: Arc<Inner>,
    path: Path,
    /// The first part is held back, because an object with only one part is sent with a single PUT.
    first: Option<Bytes>,
    upload: Option<Box<dyn MultipartUpload>>,
    in_flight: VecDeque<(Answer<()>, Bytes)>,
}

impl Parts {
    pub(crate) fn new(cloud: Arc<Inner>, name: &str) -> Parts {
        let path = cloud.path(name);
        Parts { cloud, path, first: None, upload: None, in_flight: VecDeque::new() }
    }

    fn send(&mut self, part: Bytes) {
        if let Some(upload) = &mut self.upload {
            let answer = self.cloud.begin(upload.put_part(part.clone().into()));
            self.in_flight.push_back((answer, part));
        }
    }

    /// Waits for the oldest part and returns its buffer for reuse, because the allocator releases freed memory late.
    fn finish_oldest(&mut self) -> Result<BytesMut, RemoteError> {
        let Some((answer, part)) = self.in_flight.pop_front() else { return Ok(BytesMut::new()) };
        wait(&answer, WRITE_LIMIT)?;
        let mut free = part.try_into_mut().unwrap_or_default();
        free.clear();
        Ok(free)
    }
}

impl Upload for Parts {
    fn write(&mut self, bytes: &[u8]) -> Result<(), RemoteError> {
        let mut part = if self.in_flight.len() < PARTS_AT_ONCE {
            BytesMut::new()
        } else {
            self.finish_oldest()?
        };
        part.extend_from_slice(bytes);
        let part = part.freeze();
        if self.upload.is_none() {
            let Some(first) = self.first.take() else {
                self.first = Some(part);
                return Ok(());
            };
            let store = self.cloud.writes.clone();
            let path = self.path.clone();
            let attributes = self.cloud.attributes.clone();
            let options = PutMultipartOptions { attributes, ..PutMultipartOptions::default() };
            let begun =
                self.cloud.begin(async move { store.put_multipart_opts(&path, options).await });
            self.upload = Some(wait(&begun, WRITE_LIMIT)?);
            self.send(first);
        }
        self.send(part);
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> Result<(), RemoteError> {
        while !self.in_flight.is_empty() {
            self.finish_oldest()?;
        }
        if let Some(mut upload) = self.upload.take() {
            let done = self.cloud.begin(async move {
                let done = upload.complete().await;
                if done.is_err() {
                    // Abort the upload, because its parts would otherwise be billed.
                    let _ = upload.abort().await;
                }
                done
            });
            return stored(&done);
        }
        let store = self.cloud.writes.clone();
        let path = self.path.clone();
        let bytes = self.first.take().unwrap_or_default();
        let mode = self.cloud.put_mode();
        let attributes = self.cloud.attributes.clone();
        let options = PutOptions { mode, attributes, ..PutOptions::default() };
        stored(&self.cloud.begin(async move { store.put_opts(&path, bytes.into(), options).await }))
    }
}

/// Waits for the request that makes an object visible.
fn stored<T>(answer: &Answer<T>) -> Result<(), RemoteError> {
    match wait(answer, WRITE_LIMIT) {
        // Names are never reused, so `Exists` means that a response was lost. The caller verifies the object.
        Ok(_) | Err(RemoteError::Exists) => Ok(()),
        Err(error) => Err(error),
    }
}

impl Drop for Parts {
    fn drop(&mut self) {
        if let Some(mut upload) = self.upload.take() {
            self.in_flight.clear();
            drop(self.cloud.begin(async move { upload.abort().await }));
        }
    }
}
