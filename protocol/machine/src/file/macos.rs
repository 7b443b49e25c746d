//! The macOS implementation of the file operations.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::BorrowedFd;
use std::path::Path;

use rustix::fs::StatFs;

/// Does nothing, because macOS can preallocate blocks only at the end of a file.
pub fn allocate(_file: &File, _range: Range<u64>) -> io::Result<()> {
    Ok(())
}

/// Does nothing, because macOS has no `posix_fadvise`. The kernel evicts the pages when it needs the memory.
pub fn evict(_file: &File, _range: Range<u64>) {}

/// Does nothing, because macOS has no `sync_file_range`.
pub fn start_write_back(_file: &File, _range: Range<u64>) {}

/// Does nothing, because macOS has no `posix_fadvise`.
pub fn read_ahead(_file: &File, _range: Range<u64>) {}

/// Always returns false, because macOS has no non-blocking file read. The caller then reads on a thread that may block.
pub fn read_cached(_file: &File, _at: u64, _buffer: &mut [u8]) -> io::Result<bool> {
    Ok(false)
}

/// Always returns 0, so that the caller sends everything with an ordinary write.
pub fn send(_socket: BorrowedFd<'_>, _head: &[u8], _file: &File, _range: Range<u64>) -> usize {
    0
}

/// Makes writes bypass the page cache, or use it again.
pub fn set_direct(file: &File, is_direct: bool) -> io::Result<()> {
    Ok(rustix::fs::fcntl_nocache(file, is_direct)?)
}

/// Makes all files below a folder durable. `opened` is a file in that folder.
pub fn sync_tree(folder: &Path, opened: &File) -> io::Result<()> {
    // macOS has no `syncfs`. `fsync` sends each file to the drive, and one `F_FULLFSYNC` then flushes the drive's cache.
    send_to_drive(folder)?;
    opened.sync_all()
}

fn send_to_drive(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        std::fs::read_dir(path)?.try_for_each(|entry| send_to_drive(&entry?.path()))?;
    }
    Ok(rustix::fs::fsync(File::open(path)?)?)
}

pub(super) fn is_local(file_system: &StatFs) -> bool {
    // A FUSE volume can be mounted with the flag for local ones.
    let name = file_system.f_fstypename.map(i8::cast_unsigned);
    let is_fuse = name.windows(4).any(|part| part == b"fuse");
    file_system.f_flags & libc::MNT_LOCAL.cast_unsigned() != 0 && !is_fuse
}
