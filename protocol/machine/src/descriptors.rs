//! The limit on open files and connections of this process.

use std::sync::LazyLock;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tracing::warn;

/// The default soft limit is often only 1024, to protect programs that use `select`.
static DESCRIPTORS_MAX: LazyLock<usize> = LazyLock::new(|| {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let wanted = maximum.into_iter().chain(kernel_limit()).min();
    let allowed = match setrlimit(Resource::Nofile, Rlimit { current: wanted, maximum }) {
        Ok(()) => wanted,
        Err(error) => {
            warn!(%error, ?current, ?maximum, "cannot raise the limit of open files");
            current
        }
    };
    allowed.and_then(|allowed| usize::try_from(allowed).ok()).unwrap_or(usize::MAX)
});

/// The limit on open descriptors. The first call raises the soft limit to the hard limit.
pub fn descriptors_max() -> usize {
    *DESCRIPTORS_MAX
}

/// On macOS the hard limit is usually unlimited, but a process cannot exceed `kern.maxfilesperproc`.
#[cfg(target_os = "macos")]
#[expect(unsafe_code, reason = "no library of ours wraps sysctlbyname")]
fn kernel_limit() -> Option<u64> {
    const OPEN_MAX: u64 = 10_240;
    let mut limit: libc::c_int = 0;
    let mut length = size_of::<libc::c_int>();
    let name = c"kern.maxfilesperproc".as_ptr();
    let value = (&raw mut limit).cast();
    // SAFETY: the name ends with a zero, and the kernel writes at most `length` bytes, which is the size of `limit`.
    let failed =
        unsafe { libc::sysctlbyname(name, value, &raw mut length, std::ptr::null_mut(), 0) };
    Some(u64::try_from(limit).ok().filter(|_| failed == 0).unwrap_or(OPEN_MAX))
}

/// Linux has no limit for a process besides the hard limit.
#[cfg(not(target_os = "macos"))]
fn kernel_limit() -> Option<u64> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_is_raised_to_the_hard_one() {
        let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(256), maximum }).unwrap();
        assert!(descriptors_max() >= 256);
        assert_eq!(getrlimit(Resource::Nofile), Rlimit { current: maximum, maximum });
    }
}
