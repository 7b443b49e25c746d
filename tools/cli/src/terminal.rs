//! Notices and prompts for the user, separate from the output of a command.

use std::io::{IsTerminal as _, Write as _};

use admin::cluster::Outcome;

use crate::failure::Failure;
use crate::printable::{Printable, one_line};
use crate::{names, progress};

/// Prints a message for the user on standard error.
pub fn notice(text: &str) {
    let text = names::shown(text);
    // Standard error may be closed.
    let _ = progress::suspended(|| {
        let mut err = std::io::stderr().lock();
        let (dim, normal) = if err.is_terminal() { ("\x1b[2m", "\x1b[0m") } else { ("", "") };
        write!(err, "{dim}")?;
        write!(Printable(&mut err), "{text}")?;
        writeln!(err, "{normal}")
    });
}

/// Prints the warnings of a change, and the servers that applied it if others failed. Returns the first error.
pub(crate) fn report(outcome: Outcome) -> Result<(), admin::Error> {
    for warning in &outcome.warnings {
        notice(&format!("warning: {warning}"));
    }
    if !outcome.errors.is_empty() && !outcome.changed.is_empty() {
        notice(&format!(
            "the change was applied only on these servers: {}",
            outcome.changed.join(", ")
        ));
    }
    outcome.into_result()
}

/// Asks the user to confirm an `action`, such as "delete the topic orders". Without a terminal it fails, because a script
/// must pass `--yes`.
pub fn require_confirmation(action: &str) -> Result<(), Failure> {
    if !std::io::stdin().is_terminal() {
        return Err(Failure::Wrong(format!("this command would {action}; add --yes to confirm")));
    }

    let mut answer = String::new();
    progress::prompting(|| {
        write!(std::io::stderr(), "{}? [y/N] ", one_line(&names::shown(action)))?;
        std::io::stdin().read_line(&mut answer)
    })?;
    if matches!(answer.trim(), "y" | "Y" | "yes") { Ok(()) } else { Err(Failure::Declined) }
}
