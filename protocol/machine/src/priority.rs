//! Lowers the priority of background threads, so that they do not delay requests.

/// Lowers the priority of the calling thread and of the threads that it starts. Does nothing if that is not permitted.
#[cfg(target_os = "linux")]
pub fn run_in_background() {
    /// This nice value gets about a tenth of a busy core. Unlike with `SCHED_IDLE`, background work never starves.
    const NICE: i32 = 10;

    if rustix::process::nice(NICE).is_ok() {
        // With a nice value alone, a waking thread would wait for the end of this thread's slice.
        crate::time_slice::lengthen();
    }
}

/// Lowers the quality-of-service class of the calling thread. On macOS, `nice` would slow down the whole process.
#[cfg(target_os = "macos")]
#[expect(unsafe_code, reason = "no library of ours wraps pthread_set_qos_class_self_np")]
pub fn run_in_background() {
    // SAFETY: the call takes no pointer and affects only the scheduling of this thread.
    unsafe { libc::pthread_set_qos_class_self_np(libc::qos_class_t::QOS_CLASS_UTILITY, 0) };
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_the_calling_thread_gives_way() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        let background = std::thread::spawn(move || {
            run_in_background();
            nice()
        });
        assert_eq!((background.join().unwrap(), nice()), ((before + 10).min(19), before));
    }
}
