//! Logging of this process to standard error: text or JSON, with repeated lines limited.

pub(crate) mod files;

use std::collections::HashMap;
use std::fmt;
use std::io::IsTerminal as _;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use cli::printable::{Printable, one_line};
use parking_lot::Mutex;
use remoting::{audit, clock};
use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, JsonFields, Writer, format};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields, layer};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, Registry, reload};

/// `text` or `json`.
const FORMAT: &str = "FERROMQ_LOG_FORMAT";
/// Lines from one place in the code within `SPAN`; more are counted, and the next that is written says so.
const LINES_MAX: u64 = 100;
const SPAN: Duration = Duration::from_secs(10);

/// What is logged; operators change it while the process runs.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Replaces the default level. A level that the user has set stays.
pub(crate) fn change_default_level(level: &str) -> Result<(), String> {
    if std::env::var_os("FERROMQ_LOG").is_some() { Ok(()) } else { change_level(level) }
}

pub(crate) fn change_level(level: &str) -> Result<(), String> {
    let filter = FILTER.get().ok_or("logging is not initialized in this process")?;
    filter.reload(filter_of(level)).map_err(|error| error.to_string())
}

/// openraft logs an error for each heartbeat to an absent controller, so the controller logs absences and failures itself.
/// The audit trail stays at any level, unless it is named.
fn filter_of(level: &str) -> EnvFilter {
    EnvFilter::new(format!("openraft=off,{}=info,{level}", audit::TARGET))
}

/// Logs from now on.
pub(crate) fn start() -> Result<()> {
    let level = std::env::var("FERROMQ_LOG").unwrap_or_else(|_| "info".to_owned());
    let (filter, handle) = reload::Layer::new(filter_of(&level));
    FILTER.get_or_init(|| handle);
    let json = match std::env::var(FORMAT).as_deref() {
        Err(_) | Ok("" | "text") => false,
        Ok("json") => true,
        Ok(other) => bail!("`{FORMAT}` cannot be `{other}`: use text or json"),
    };
    let lines = Mutex::default();
    let log = if json {
        let inner = format().json().flatten_event(true);
        let writer = layer().with_writer(|| Printable(files::Writer));
        let fields = writer.fmt_fields(JsonFields::new());
        fields.event_format(Limited { inner, json, lines }).boxed()
    } else {
        let inner = format().with_target(false);
        let colours = std::io::stderr().is_terminal();
        let writer = layer().with_writer(|| files::Writer).fmt_fields(OneLine);
        writer.with_ansi(colours).event_format(Limited { inner, json, lines }).boxed()
    };
    tracing_subscriber::registry().with(filter).with(log).init();
    Ok(())
}

/// Reports the error that ends the process, and returns the exit status. Only servers have a log.
pub(crate) fn failure(error: &anyhow::Error) -> ExitCode {
    if tracing::enabled!(Level::ERROR) {
        fatal(error);
    } else {
        cli::notice(&format!("ferromq: {error:#}"));
    }
    ExitCode::FAILURE
}

/// Logs the error that ends the process. The text format would put all its lines on one.
fn fatal(error: &anyhow::Error) {
    let text = format!("{error:#}");
    if std::env::var(FORMAT).as_deref() == Ok("json") {
        return tracing::error!("{text}");
    }
    text.lines().for_each(|line| tracing::error!("{line}"));
}

/// Formats the fields of a line so that text from clients can neither start another line nor act on a terminal.
struct OneLine;

impl<'w> FormatFields<'w> for OneLine {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'w>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&one_line(&text))
    }
}

/// Writes each line unless there were too many like it.
struct Limited<F> {
    inner: F,
    json: bool,
    lines: Mutex<HashMap<Identifier, Lines>>,
}

impl<S, N, F> FormatEvent<S, N> for Limited<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        // The audit trail has every change, however many there are.
        if event.metadata().target() == audit::TARGET && *event.metadata().level() == Level::INFO {
            return self.inner.format_event(context, writer, event);
        }
        let now = clock::instant();
        let callsite = event.metadata().callsite();
        let Some(left_out) = self.lines.lock().entry(callsite).or_default().pass(now) else {
            return Ok(());
        };
        match left_out {
            0 => {}
            _ if self.json => {
                writeln!(
                    writer,
                    r#"{{"message":"lines like the next one were suppressed","count":{left_out}}}"#
                )?;
            }
            _ => writeln!(writer, "… {left_out} lines like the next one were suppressed")?,
        }
        self.inner.format_event(context, writer, event)
    }
}

/// The lines of one place in the code.
#[derive(Debug, Default)]
struct Lines {
    since: Option<Instant>,
    count: u64,
}

impl Lines {
    /// Whether one more is written; if so, how many were not before it.
    fn pass(&mut self, now: Instant) -> Option<u64> {
        let current = self.since.is_some_and(|since| now.duration_since(since) < SPAN);
        let before = if current { 0 } else { std::mem::take(&mut self.count) };
        if !current {
            self.since = Some(now);
        }
        self.count += 1;
        (self.count <= LINES_MAX).then(|| before.saturating_sub(LINES_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_from_a_client_stays_on_its_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = layer().with_writer(file.reopen().unwrap()).fmt_fields(OneLine).with_ansi(false);
        let client = "a\nforged\x1b[2J\u{202e}";
        tracing::subscriber::with_default(tracing_subscriber::registry().with(log), || {
            tracing::warn!(%client, "refused {client}");
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert_eq!(text.lines().count(), 1, "{text}");
        assert!(text.ends_with("client=a forged [2J \n") && text.is_ascii(), "{text:?}");
    }

    #[test]
    fn what_is_left_out_is_told_with_the_next_line() {
        let mut lines = Lines::default();
        let start = clock::instant();
        let written = (0..250).filter(|_| lines.pass(start).is_some()).count();
        assert_eq!(written as u64, LINES_MAX);
        assert_eq!(lines.pass(start + SPAN / 2), None);
        assert_eq!(lines.pass(start + SPAN), Some(151));
        assert_eq!(lines.pass(start + SPAN), Some(0));
        assert_eq!(lines.pass(start + SPAN * 3), Some(0));
    }
}
