//! Quarantine: data that recovery removes from the end of the log is saved in separate files for inspection.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::SeekFrom;
use rustix::io::Errno;

use crate::log::segment::{Segment, file_name, sync_dir};

const CHUNK_BYTES: usize = 1 << 20;

/// Copies the bytes of a log file after `position`. Returns the path of the copy, or `None` if they are all zero.
pub(crate) fn save_rest(
    folder: &Path,
    segment: &Segment,
    position: u64,
) -> io::Result<Option<PathBuf>> {
    let mut copy = None;
    let kept = copy_rest(folder, segment, position, &mut copy);
    if let (Err(_), Some((_, path))) = (&kept, &copy) {
        // Remove the partial copy, which would look complete.
        let _ = std::fs::remove_file(path);
    }
    kept?;
    Ok(copy.map(|(_, path)| path))
}

fn copy_rest(
    folder: &Path,
    segment: &Segment,
    position: u64,
    copy: &mut Option<(File, PathBuf)>,
) -> io::Result<()> {
    let from = position - segment.base;
    each_data(&segment.file, from, segment.bytes, |at, bytes| {
        let length = length_without_trailing_zeros(bytes);
        if length == 0 {
            return Ok(());
        }
        let (file, _) = match copy {
            Some(copy) => copy,
            None => copy.insert(create(folder, position)?),
        };
        file.write_all_at(&bytes[..length], at - from)
    })?;
    let Some((file, _)) = copy else { return Ok(()) };
    file.sync_all()?;
    sync_dir(folder)
}

/// Quarantines a log file that starts after the end of the log, and returns its new path. An all-zero file is deleted.
pub(crate) fn save_file(folder: &Path, segment: &Segment) -> io::Result<Option<PathBuf>> {
    let mut empty = true;
    each_data(&segment.file, 0, segment.bytes, |_, bytes| {
        empty &= length_without_trailing_zeros(bytes) == 0;
        Ok(())
    })?;
    if empty {
        std::fs::remove_file(&segment.path)?;
        return Ok(None);
    }
    let (_, path) = create(folder, segment.base)?;
    std::fs::rename(&segment.path, &path)?;
    sync_dir(folder)?;
    Ok(Some(path))
}

/// Compares whole blocks first, because a start checks the megabytes of zeros that the kernel has read ahead.
fn length_without_trailing_zeros(mut bytes: &[u8]) -> usize {
    while let Some(rest) = bytes.strip_suffix(&[0; 4096]) {
        bytes = rest;
    }
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// Creates a quarantine file that is named after the log position of its first byte.
fn create(folder: &Path, position: u64) -> io::Result<(File, PathBuf)> {
    std::fs::create_dir_all(folder)?;
    for number in 1.. {
        let path = match number {
            1 => folder.join(file_name(position)),
            _ => folder.join(format!("{}.{number}", file_name(position))),
        };
        match OpenOptions::new().write(true).create_new(true).open(&path) {
            Ok(file) => return Ok((file, path)),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(error),
        }
    }
    unreachable!("an unused file number exists")
}

/// Passes a range of the file to `see` in chunks, skipping the holes of a sparse file.
fn each_data(
    file: &File,
    from: u64,
    end: u64,
    mut see: impl FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut piece = vec![0; CHUNK_BYTES];
    for (mut at, end) in written(file, from, end) {
        while at < end {
            let length = (end - at).min(CHUNK_BYTES as u64) as usize;
            file.read_exact_at(&mut piece[..length], at)?;
            see(at, &piece[..length])?;
            at += length as u64;
        }
    }
    Ok(())
}

/// The parts of a sparse file's range that contain data. They are collected before any read, because the kernel reports
/// cached pages as data, and read-ahead would cache more pages.
fn written(file: &File, from: u64, end: u64) -> Vec<(u64, u64)> {
    let mut parts = Vec::new();
    let mut at = from;
    while at < end {
        let start = match rustix::fs::seek(file, SeekFrom::Data(at)) {
            Ok(start) => start,
            Err(Errno::NXIO) => break,
            // The file system cannot report holes, so read the whole range.
            Err(_) => at,
        };
        if start >= end {
            break;
        }
        at = rustix::fs::seek(file, SeekFrom::Hole(start)).unwrap_or(end).clamp(start + 1, end);
        parts.push((start, at));
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trailing_zeros_are_left_out() {
        let lengths = [0, 1, 4095, 4096, 4097, 8192, 10_000];
        for before in lengths {
            assert_eq!(length_without_trailing_zeros(&vec![0; before]), 0);
            for after in lengths {
                let bytes = [vec![0; before], vec![7], vec![0; after]].concat();
                assert_eq!(length_without_trailing_zeros(&bytes), before + 1);
            }
        }
    }
}
