//! Reports on standard error the progress of work that takes more than two seconds.
//!
//! A terminal shows one line that is updated in place and erased at the end; it has a bar if the total is known. A pipe
//! or a file gets a line every ten seconds. A thread does the reporting, so it continues while the command computes or
//! blocks.

use std::io::{self, IsTerminal as _, Write};
use std::sync::{Mutex, MutexGuard, Once, PoisonError};
use std::time::{Duration, Instant};

use remoting::clock;

use crate::printable::one_line;

/// Work that ends sooner than this prints no progress.
const SILENCE: Duration = Duration::from_secs(2);
/// A bar tells how long the work will take, so it appears sooner.
const BAR_SILENCE: Duration = Duration::from_millis(500);
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
/// The interval between lines if standard error is not a terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(10);
/// A line fits a terminal of the usual width.
const LINE_CHARS_MAX: usize = 79;
const BAR_CELLS: usize = 20;

/// A step of a command. It is reported until it is dropped. Of several steps, the first one with a total is
/// reported, or else the newest.
#[derive(Debug)]
#[must_use = "the step ends when this value is dropped"]
pub struct Progress(u64);

impl Progress {
    /// Starts a step. The label says what the command does, as in "copying messages".
    pub fn start(label: impl Into<String>) -> Self {
        static THREAD: Once = Once::new();
        THREAD.call_once(|| {
            let is_wanted = std::env::var_os("FERROMQ_PROGRESS").is_none_or(|it| it != "false");
            if is_wanted && !is_merged_with_output() {
                // The command also works without the thread.
                let _ = std::thread::Builder::new().name("progress".to_owned()).spawn(report);
            }
        });
        Self(board().start(label.into(), clock::instant()))
    }

    /// Replaces the label, and resets the count.
    pub fn label(&self, label: impl Into<String>) {
        self.change(|step| *step = Step { label: label.into(), id: step.id, ..Step::default() });
    }

    /// Sets the number of finished items, and the total if it is known.
    pub fn set(&self, done: u64, total: Option<u64>) {
        self.change(|step| (step.done, step.total) = (Some(done), total));
    }

    /// Adds to the number of finished items.
    pub fn add(&self, count: u64) {
        self.change(|step| step.done = Some(step.done.unwrap_or(0).saturating_add(count)));
    }

    fn change(&self, change: impl FnOnce(&mut Step)) {
        if let Some(step) = board().steps.iter_mut().find(|step| step.id == self.0) {
            change(step);
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        let mut board = board();
        board.steps.retain(|step| step.id != self.0);
        if board.steps.is_empty() {
            board.erase();
        }
    }
}

/// Reports a step with this label while `work` runs.
pub async fn during<T>(label: &str, work: impl Future<Output = T>) -> T {
    let _step = Progress::start(label);
    work.await
}

/// Erases the progress line and suspends reports while `print` writes to the terminal or waits for an answer.
pub fn suspended<T>(print: impl FnOnce() -> T) -> T {
    {
        let mut board = board();
        board.erase();
        board.suspensions += 1;
    }
    let result = print();
    board().suspensions -= 1;
    result
}

/// Like [`suspended`], for a prompt. The time that the user takes does not count as work.
pub fn prompting<T>(ask: impl FnOnce() -> T) -> T {
    suspended(|| {
        let answer = ask();
        board().since = Some(clock::instant());
        answer
    })
}

/// The step of a command that reports none itself. It ends with the first output.
static GENERAL: Mutex<Option<Progress>> = Mutex::new(None);

/// Reports that the command is still working, until it writes to [`Stdout`].
pub fn until_output() {
    *GENERAL.lock().unwrap_or_else(PoisonError::into_inner) =
        Some(Progress::start("still working"));
}

/// Ends the report of [`until_output`].
pub fn end_general() {
    GENERAL.lock().unwrap_or_else(PoisonError::into_inner).take();
}

/// Standard output for a command. It keeps the progress line away from the output.
#[derive(Debug, Clone, Copy)]
pub struct Stdout;

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        end_general();
        suspended(|| io::stdout().write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

/// Whether standard error goes to the same pipe or file as standard output, where a program may parse it.
fn is_merged_with_output() -> bool {
    use std::os::fd::{AsFd as _, BorrowedFd};
    use std::os::unix::fs::MetadataExt as _;

    let identity = |fd: BorrowedFd<'_>| {
        let metadata = std::fs::File::from(fd.try_clone_to_owned().ok()?).metadata().ok()?;
        Some((metadata.dev(), metadata.ino()))
    };
    !io::stderr().is_terminal() && identity(io::stderr().as_fd()) == identity(io::stdout().as_fd())
}

fn board() -> MutexGuard<'static, Board> {
    static BOARD: Mutex<Board> = Mutex::new(Board::new());
    BOARD.lock().unwrap_or_else(PoisonError::into_inner)
}

fn report() {
    let is_terminal = io::stderr().is_terminal();
    loop {
        std::thread::sleep(REDRAW_INTERVAL);
        let mut board = board();
        let Some(line) = board.due(clock::instant(), is_terminal) else { continue };
        board.is_drawn = is_terminal;
        let text = if is_terminal {
            // Wrapping is switched off, because a line that wraps in a narrow window could not be erased.
            format!("\r\x1b[?7l\x1b[2m{line}\x1b[0m\x1b[K\x1b[?7h")
        } else {
            format!("{line}\n")
        };
        // Standard error may be closed.
        let _ = io::stderr().write_all(text.as_bytes());
    }
}

#[derive(Debug, Default)]
struct Step {
    id: u64,
    label: String,
    done: Option<u64>,
    total: Option<u64>,
}

impl Step {
    fn line(&self, elapsed: Duration, is_terminal: bool) -> String {
        let count = match (self.done, self.total) {
            (Some(done), Some(total)) if is_terminal && total > 0 => {
                // More items than expected can arrive while the work runs.
                let percent = (u128::from(done.min(total)) * 100 / u128::from(total)) as usize;
                let filled = "#".repeat(percent * BAR_CELLS / 100);
                format!(" [{filled:-<BAR_CELLS$}] {percent:>3}% {done} of {total}")
            }
            (Some(done), Some(total)) => format!(": {done} of {total}"),
            (Some(done), None) => format!(": {done}"),
            (None, _) => String::new(),
        };
        let elapsed = crate::time::duration_text(Duration::from_secs(elapsed.as_secs()));
        let figures = format!("{count} ({elapsed})");

        let room =
            if is_terminal { LINE_CHARS_MAX.saturating_sub(figures.len()) } else { usize::MAX };
        let label: String = one_line(&self.label).chars().take(room).collect();
        label + &figures
    }
}

/// The running steps, and the state of their report.
#[derive(Debug)]
struct Board {
    steps: Vec<Step>,
    next_id: u64,
    /// When the oldest running step started.
    since: Option<Instant>,
    last_report: Option<Instant>,
    suspensions: usize,
    is_drawn: bool,
}

impl Board {
    const fn new() -> Self {
        Self {
            steps: Vec::new(),
            next_id: 0,
            since: None,
            last_report: None,
            suspensions: 0,
            is_drawn: false,
        }
    }

    fn start(&mut self, label: String, now: Instant) -> u64 {
        if self.steps.is_empty() {
            self.since = Some(now);
        }
        self.next_id += 1;
        self.steps.push(Step { id: self.next_id, label, ..Step::default() });
        self.next_id
    }

    /// The line to print at this time, if one is due.
    fn due(&mut self, now: Instant, is_terminal: bool) -> Option<String> {
        let measured = self.steps.iter().find(|step| step.total.is_some_and(|total| total > 0));
        let step = measured.or_else(|| self.steps.last())?;
        let silence = if is_terminal && measured.is_some() { BAR_SILENCE } else { SILENCE };
        let elapsed = now.duration_since(self.since?);
        let is_recent = self.last_report.is_some_and(|at| now.duration_since(at) < LOG_INTERVAL);
        if elapsed < silence || self.suspensions > 0 || (is_recent && !is_terminal) {
            return None;
        }
        self.last_report = Some(now);
        Some(step.line(elapsed, is_terminal))
    }

    fn erase(&mut self) {
        if std::mem::take(&mut self.is_drawn) {
            let _ = io::stderr().write_all(b"\r\x1b[K");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pipe_gets_a_line_after_two_seconds_and_then_every_ten() {
        let mut board = Board::new();
        let start = clock::instant();
        board.start("still working".to_owned(), start);
        let mut at = |seconds| board.due(start + Duration::from_secs(seconds), false);
        assert_eq!(at(1), None);
        assert_eq!(at(2).as_deref(), Some("still working (2s)"));
        assert_eq!(at(11), None);
        assert_eq!(at(72).as_deref(), Some("still working (1m12s)"));
    }

    #[test]
    fn a_terminal_shows_the_newest_step_except_during_a_prompt() {
        let mut board = Board::new();
        let start = clock::instant();
        let later = start + SILENCE;
        board.start("still working".to_owned(), start);
        board.start("copying\nmessages".to_owned(), later);
        (board.steps[1].done, board.steps[1].total) = (Some(3), Some(8));
        for _ in 0..2 {
            assert_eq!(
                board.due(later, true).as_deref(),
                Some("copying messages [#######-------------]  37% 3 of 8 (2s)")
            );
        }
        board.suspensions = 1;
        assert_eq!(board.due(later, true), None);
    }

    #[test]
    fn only_a_terminal_gets_a_bar_and_it_shows_the_whole_work() {
        let mut board = Board::new();
        let start = clock::instant();
        board.start("x".repeat(100), start);
        board.start("reading one part".to_owned(), start);
        (board.steps[0].done, board.steps[0].total) = (Some(9), Some(8));
        (board.steps[1].done, board.steps[1].total) = (Some(1), Some(2));

        assert_eq!(board.due(start + BAR_SILENCE, false), None);
        let logged = format!("{}: 9 of 8 (2s)", "x".repeat(100));
        assert_eq!(board.due(start + SILENCE, false), Some(logged));

        let line = board.due(start + Duration::from_secs(1), true).unwrap();
        assert!(line.ends_with("x [####################] 100% 9 of 8 (1s)"), "{line}");
        assert_eq!(line.len(), LINE_CHARS_MAX);
    }
}
