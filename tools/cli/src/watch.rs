//! `--watch`: repeats a read-only command at an interval.

use std::error::Error;
use std::io::{self, IsTerminal as _, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use remoting::clock;

use crate::outage::Outage;

static IS_REPEATING: AtomicBool = AtomicBool::new(false);

/// Whether a command has begun to repeat, so that only Ctrl-C ends it.
pub(crate) fn is_repeating() -> bool {
    IS_REPEATING.load(Ordering::Relaxed)
}

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub struct Watch {
    /// Repeat the command at this interval, such as 10s; without a value, every 2s
    #[arg(long, global = true, value_name = "DURATION", num_args = 0..=1, default_missing_value = "2s",
        value_parser = crate::time::duration, help_heading = "Output")]
    watch: Option<Duration>,
}

/// The repetitions of a command.
#[derive(Debug)]
pub struct Rounds {
    interval: Option<Duration>,
    has_succeeded: bool,
    outage: Outage,
}

impl Rounds {
    const SUBJECT: &str = "--watch";

    /// The time to wait after a successful round, or `None` without `--watch`.
    pub fn pause(&mut self) -> Option<Duration> {
        IS_REPEATING.store(self.interval.is_some(), Ordering::Relaxed);
        self.has_succeeded = true;
        self.outage.end(Self::SUBJECT);
        self.interval
    }

    /// The time to wait after a failed round, or `None` if the error ends the command. An error in the first round does,
    /// because it more likely means a wrong address or name than a restart.
    pub fn pause_after(&mut self, error: &(dyn Error + 'static)) -> Option<Duration> {
        if !self.has_succeeded || !self.outage.tolerates(error, clock::instant()) {
            return None;
        }
        self.outage.report(Self::SUBJECT, error);
        self.interval
    }
}

impl Watch {
    pub fn rounds(self) -> Rounds {
        let interval = self.watch.map(|interval| interval.max(Duration::from_secs(1)));
        Rounds { interval, has_succeeded: false, outage: Outage::default() }
    }

    /// Clears the screen before the next output, if the output is a terminal.
    pub fn clear(self, out: &mut dyn Write) -> io::Result<()> {
        if self.watch.is_some() && io::stdout().is_terminal() {
            // Write the control sequence directly to the terminal, because `out` would escape it.
            out.flush()?;
            write!(io::stdout(), "\x1b[H\x1b[2J")?;
        }
        Ok(())
    }
}
