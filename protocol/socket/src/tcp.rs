//! The kernel's view of a TCP connection.

use std::os::fd::BorrowedFd;
use std::time::Duration;

/// The delivery state of the data that was written to a socket.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Delivery {
    /// Some data has not been sent or has not been acknowledged.
    pub is_pending: bool,
    /// The time since the last data or acknowledgement from the peer.
    pub since_received: Duration,
    /// The time since data was last sent or retransmitted.
    pub since_sent: Duration,
    /// Consecutive retransmission timeouts.
    pub retransmissions: u8,
    /// Consecutive zero-window probes that the peer has not answered.
    pub unanswered_probes: u8,
}

/// Reads `TCP_INFO`. Returns `None` where the system does not provide it.
#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "no library of ours wraps TCP_INFO")]
pub(crate) fn delivery(socket: BorrowedFd<'_>) -> Option<Delivery> {
    use std::os::fd::AsRawFd as _;

    // Offsets in `struct tcp_info` of <linux/tcp.h>, to which new fields are only appended.
    const RETRANSMITS: usize = 2;
    const PROBES: usize = 3;
    const UNACKED: usize = 24;
    const LAST_DATA_SENT: usize = 44;
    const LAST_DATA_RECV: usize = 52;
    const LAST_ACK_RECV: usize = 56;
    const NOTSENT_BYTES: usize = 144;

    let mut info = [0_u8; NOTSENT_BYTES + 4];
    let mut length = info.len() as libc::socklen_t;
    let fd = socket.as_raw_fd();
    let buffer = info.as_mut_ptr().cast();
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes, which is the size of `info`.
    let failed =
        unsafe { libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, buffer, &raw mut length) };
    let word = |at: usize| u32::from_ne_bytes(std::array::from_fn(|byte| info[at + byte]));
    let millis = |at| Duration::from_millis(word(at).into());
    (failed == 0).then(|| Delivery {
        is_pending: word(UNACKED) > 0 || word(NOTSENT_BYTES) > 0,
        since_received: millis(LAST_DATA_RECV).min(millis(LAST_ACK_RECV)),
        since_sent: millis(LAST_DATA_SENT),
        retransmissions: info[RETRANSMITS],
        unanswered_probes: info[PROBES],
    })
}

/// Returns `None`, because only Linux provides `TCP_INFO` in this form.
#[cfg(not(target_os = "linux"))]
pub(crate) fn delivery(_socket: BorrowedFd<'_>) -> Option<Delivery> {
    None
}
