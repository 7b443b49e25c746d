//! The Linux implementation of the file operations.

use std::fs::File;
use std::io;
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::{AsRawFd as _, BorrowedFd};
use std::path::Path;

use rustix::fs::{Advice, FallocateFlags, OFlags, StatFs, fallocate};
use rustix::io::{Errno, ReadWriteFlags, retry_on_intr};

/// Allocates the blocks of a range within the file, if the file system supports that. Written data is unchanged.
pub fn allocate(file: &File, range: Range<u64>) -> io::Result<()> {
    let length = range.end - range.start;
    match retry_on_intr(|| fallocate(file, FallocateFlags::empty(), range.start, length)) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        allocated => Ok(allocated?),
    }
}

/// Evicts a range of the file from the page cache, and starts the write-back of its dirty pages.
pub fn evict(file: &File, range: Range<u64>) {
    if let Some(length) = NonZeroU64::new(range.end.saturating_sub(range.start)) {
        // Ignore errors: this is only a hint, and cached pages do no harm.
        let _ = rustix::fs::fadvise(file, range.start, Some(length), Advice::DontNeed);
    }
}

/// Starts writing the dirty pages of a range to the disk. They stay in the page cache, and only a sync makes them durable.
#[expect(unsafe_code, reason = "no library of ours wraps sync_file_range")]
pub fn start_write_back(file: &File, range: Range<u64>) {
    if let Some(length) = NonZeroU64::new(range.end.saturating_sub(range.start)) {
        let start = range.start.cast_signed();
        let length = length.get().cast_signed();
        // Ignore errors. Without a flag that waits, the call leaves failed writes for the sync to report.
        // SAFETY: the call takes no pointer, and the descriptor stays open until it returns.
        unsafe {
            libc::sync_file_range(file.as_raw_fd(), start, length, libc::SYNC_FILE_RANGE_WRITE)
        };
    }
}

/// Starts reading a range of the file into the page cache, without waiting for the disk.
pub fn read_ahead(file: &File, range: Range<u64>) {
    if let Some(length) = NonZeroU64::new(range.end.saturating_sub(range.start)) {
        // Ignore errors: the read that follows reports them.
        let _ = rustix::fs::fadvise(file, range.start, Some(length), Advice::WillNeed);
    }
}

/// Fills `buffer` from the page cache. Returns false instead of waiting for the disk.
pub fn read_cached(file: &File, at: u64, buffer: &mut [u8]) -> io::Result<bool> {
    let mut done = 0;
    while done < buffer.len() {
        let mut rest = [io::IoSliceMut::new(&mut buffer[done..])];
        match rustix::io::preadv2(file, &mut rest, at + done as u64, ReadWriteFlags::NOWAIT) {
            // 0 means the end of the file, but Linux 5.9 and 5.10 also return it for uncached data.
            Ok(0) => return Ok(false),
            Ok(count) => done += count,
            Err(Errno::INTR) => {}
            // If the file system does not support non-blocking reads, treat the data as uncached.
            Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::NOSYS) => return Ok(false),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(true)
}

/// Writes `head` and a range of the file to a non-blocking socket, without copying the range. Returns the number of bytes
/// that the socket took. The caller sends the rest with an ordinary write, which also reports a broken connection.
///
/// The peer may receive later changes of the range. SIGPIPE must be ignored, as it is by default in Rust.
pub fn send(socket: BorrowedFd<'_>, head: &[u8], file: &File, mut range: Range<u64>) -> usize {
    let sent = socket2::SockRef::from(&socket).send_with_flags(head, libc::MSG_MORE).unwrap_or(0);
    if sent < head.len() {
        return sent;
    }
    let length = (range.end - range.start) as usize;
    sent + rustix::fs::sendfile(socket, file, Some(&mut range.start), length).unwrap_or(0)
}

/// Makes writes bypass the page cache, or use it again. Direct writes must be aligned to the blocks of the disk.
pub fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    Ok(rustix::fs::fcntl_setfl(file, if is_direct { OFlags::DIRECT } else { OFlags::empty() })?)
}

/// Makes all files below a folder durable. `opened` is a file in that folder. Open it before writing the others, so that
/// their write errors are reported.
pub fn sync_tree(_folder: &Path, opened: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(opened)?)
}

pub(super) fn is_local(file_system: &StatFs) -> bool {
    const NFS: u32 = 0x6969;
    const SMB: [u32; 3] = [0x517B, 0xFF53_4D42, 0xFE53_4D42];
    const FUSE: u32 = 0x6573_5546;
    const PLAN9: u32 = 0x0102_1997;
    let kind = file_system.f_type as u32;
    !(matches!(kind, NFS | FUSE | PLAN9) || SMB.contains(&kind))
}
