//! Ends a run, and tells the parent process how it went.

#![expect(clippy::print_stdout, reason = "the parent process reads the verdict there")]

use std::fmt::Display;

/// Ends the run at once, so that the end of the log shows what led to the failure.
pub(crate) fn fail(reason: impl Display) -> ! {
    tracing::error!("{reason}");
    println!("FAILED at {:.3} s: {reason}", simulated_os::now().as_secs_f64());
    std::process::exit(1)
}

pub(crate) fn pass(summary: impl Display) -> ! {
    println!(
        "passed; {summary}; {:.0} s in {:.1} s of CPU time; fingerprint {:016x}",
        simulated_os::now().as_secs_f64(),
        simulated_os::cpu_time().as_secs_f64(),
        simulated_os::fingerprint()
    );
    std::process::exit(0)
}

/// Servers survive the panic of a task, so a broken invariant could otherwise go unnoticed.
pub(crate) fn fail_at_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        println!("FAILED: {panic}");
        std::process::exit(1)
    }));
}
