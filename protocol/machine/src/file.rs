//! File operations whose system calls differ between Linux and macOS.
//!
//! Syncing a single file is not among them: `File::sync_all` and `File::sync_data` use `F_FULLFSYNC` on macOS. Do not
//! call `fsync` or `fdatasync` directly for durability, because on macOS they leave the data in the drive's cache.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{FallocateFlags, fallocate, statfs};
use rustix::io::{Errno, retry_on_intr};

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(target_os = "macos")]
use macos as system;
pub use system::{
    allocate, evict, read_ahead, read_cached, send, set_direct, start_write_back, sync_tree,
};

/// Extends the file to `bytes`, and preallocates its blocks if the file system supports that.
pub fn reserve(file: &File, bytes: u64) -> io::Result<()> {
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), 0, bytes)).map_err(Into::into) {
        Err(error) if is_unsupported(&error) => file.set_len(bytes),
        reserved => reserved,
    }
}

/// Zeroes a file of `bytes` bytes from `from` on. It keeps the blocks before `allocated` if possible, because a full disk
/// might not grant them again. The rest of the file becomes a hole.
pub fn wipe(file: &File, from: u64, allocated: u64, bytes: u64) -> io::Result<()> {
    let allocated = allocated.max(from);

    #[cfg(target_os = "linux")]
    {
        let zero = |mode, start: u64, end: u64| {
            start == end || retry_on_intr(|| fallocate(file, mode, start, end - start)).is_ok()
        };
        let hole = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        if zero(hole, allocated, bytes) && zero(FallocateFlags::ZERO_RANGE, from, allocated) {
            return Ok(());
        }
    }

    file.set_len(from)?;
    // If preallocation fails, use a sparse file: reads must work on a full disk, and only later writes fail.
    let _ = reserve(file, allocated);
    file.set_len(bytes)
}

/// Whether files in this folder may be memory-mapped. On network and FUSE file systems, pages can become unreadable at
/// any time, and some do not support mapping.
pub fn may_map(folder: &Path) -> bool {
    // The folder may not exist yet, so use its nearest existing ancestor.
    let found = folder.ancestors().find_map(|folder| statfs(folder).ok());
    found.is_none_or(|found| system::is_local(&found))
}

/// Whether the error means that the kernel or the file system lacks the operation.
pub fn is_unsupported(error: &io::Error) -> bool {
    // `ENOTSUP` and `EOPNOTSUPP` are the same number on Linux, but not on macOS.
    let unsupported = [Errno::NOTSUP, Errno::OPNOTSUPP, Errno::NOSYS];
    Errno::from_io_error(error).is_some_and(|errno| unsupported.contains(&errno))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt as _;

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_send_stops_at_a_full_or_closed_socket_and_at_the_end_of_the_file() {
        use std::io::Read as _;
        use std::os::fd::AsFd as _;

        let path = std::env::temp_dir().join(format!("ferromq-send-{}", std::process::id()));
        let bytes: Vec<u8> = (0..1_000_000).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &bytes).unwrap();
        let file = File::open(&path).unwrap();
        std::fs::remove_file(&path).unwrap();
        let (ours, mut theirs) = std::os::unix::net::UnixStream::pair().unwrap();
        ours.set_nonblocking(true).unwrap();
        socket2::SockRef::from(&ours).set_send_buffer_size(64 << 10).unwrap();
        for (range, expected) in
            [(7..17, 12..13), (999_995..1_000_005, 7..8), (1..900_000, 3..900_000)]
        {
            let mut received = vec![0; send(ours.as_fd(), b"ab", &file, range.clone())];
            assert!(expected.contains(&received.len()), "{range:?}: {}", received.len());
            theirs.read_exact(&mut received).unwrap();
            assert!([b"ab", &bytes[range.start as usize..]].concat().starts_with(&received));
        }
        drop(theirs);
        assert_eq!(send(ours.as_fd(), b"ab", &file, 0..10), 0);
    }

    #[test]
    fn a_wiped_file_keeps_its_length_and_its_first_bytes() {
        // tmpfs cannot zero a range, so it takes the same path as macOS.
        for folder in [std::env::temp_dir(), "/dev/shm".into()].iter().filter(|it| it.is_dir()) {
            let path = folder.join(format!("ferromq-wipe-{}", std::process::id()));
            let file = File::create(&path).unwrap();
            reserve(&file, 100_000).unwrap();
            let wiped = [100_000, 30_000, 0].map(|allocated| {
                file.write_all_at(&[7; 70_000], 0).unwrap();
                wipe(&file, 5, allocated, 100_000).unwrap();
                std::fs::read(&path).unwrap()
            });
            std::fs::remove_file(&path).unwrap();

            let expected = [vec![7; 5], vec![0; 99_995]].concat();
            assert!(wiped.iter().all(|bytes| *bytes == expected), "in {folder:?}");
        }
    }
}
