//! `ferromq sql`: runs a query on a proxy, and prints or exports its result.

mod destination;
mod parquet;
mod result;
mod text;

use std::io::{BufReader, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use admin::text::counted;
use anyhow::{Result, bail};
use clap::{Args, ValueEnum};
use reqwest::blocking::Response;
use serde_json::{Value, json};

use self::destination::Destination;
pub(super) use self::result::Summary;
use self::result::{Column, Stream};
use super::server::{JSON, Server};
use crate::failure::Failure;
use crate::target::Target;
use crate::terminal::notice;
use crate::time;

/// A table is kept in memory to align its columns.
const TABLE_ROWS_MAX: u64 = 10_000;
const EXPORT_TIMEOUT_MS: i64 = 3_600_000;

#[derive(Debug, Clone, Args)]
pub struct SqlArgs {
    /// A SELECT statement, such as "SELECT tag, count(*) FROM topic('orders') GROUP BY tag"; `-` reads standard input
    query: String,
    /// Output format [default: from the extension of --out, or table]
    #[arg(short, long, value_enum, help_heading = "Output")]
    output: Option<Format>,
    /// Write the result to this file, which is created only if the query succeeds; CSV gets a byte-order mark
    #[arg(long = "out", value_name = "FILE", help_heading = "Output")]
    file: Option<PathBuf>,
    /// Time limit, at most 1h [default: 1m for a table, otherwise 1h]
    #[arg(long, value_name = "DURATION", value_parser = time::duration_ms)]
    timeout: Option<i64>,
    /// Leave out this broker group, for example because it has been removed; can be repeated
    #[arg(long, value_name = "NAME")]
    without_broker: Vec<String>,
    /// Read all messages instead of using indexes and filters
    #[arg(long)]
    no_pushdown: bool,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Aligned columns, with long values shortened
    Table,
    /// Aligned columns, with whole values
    Wide,
    /// One JSON array, with an object for each row
    Json,
    /// One line with a JSON object for each row
    Jsonl,
    Yaml,
    Csv,
    Parquet,
}

impl SqlArgs {
    fn format(&self) -> Result<Format, Failure> {
        let format = match (self.output, &self.file) {
            (Some(format), _) => format,
            (None, None) => Format::Table,
            (None, Some(file)) => {
                let extension = file.extension().and_then(|it| it.to_str()).unwrap_or_default();
                Format::from_str(extension, true).map_err(|_| {
                    let advice = "end it with .json, .jsonl, .yaml, .csv or .parquet, or add -o";
                    Failure::Wrong(format!(
                        "the name of the file does not tell the format; {advice}"
                    ))
                })?
            }
        };
        if format == Format::Parquet && self.file.is_none() && std::io::stdout().is_terminal() {
            return Err(Failure::Wrong("Parquet is binary; add --out FILE".to_owned()));
        }
        Ok(format)
    }
}

pub(super) fn run(args: &SqlArgs) -> Result<()> {
    let format = args.format()?;
    let sql = match args.query.as_str() {
        "-" => super::flags::read_text(Path::new("-"))?,
        query => query.to_owned(),
    };
    // SQLite ends a comment only at a line feed.
    let sql = if sql.contains("--") && !sql.contains('\n') { sql.replace('\r', "\n") } else { sql };
    let is_table = matches!(format, Format::Table | Format::Wide);
    let request = json!({
        "sql": sql,
        "limit": is_table.then_some(TABLE_ROWS_MAX),
        "timeoutMs": args.timeout.or_else(|| (!is_table).then_some(EXPORT_TIMEOUT_MS)),
        "withoutBrokers": args.without_broker,
        "pushdown": !args.no_pushdown,
    });
    let mut destination = Destination::open(args.file.as_deref())?;
    let server = Server::with_target(args.target.clone());
    let summary = send(&server, &request, |response| write(response, format, &mut destination))?;
    if summary.truncated {
        destination.flush()?;
        bail!(
            "the result has more than {TABLE_ROWS_MAX} rows, and only these are shown; add a LIMIT, or use -o jsonl, \
             csv or parquet"
        );
    }
    destination.finish()?;
    report(&summary, args.file.is_some() || std::io::stderr().is_terminal());
    Ok(())
}

/// Writes the result of a query to a Parquet file.
pub(super) fn write_parquet(server: &Server, sql: &str, file: &Path) -> Result<Summary> {
    let request = json!({"sql": sql, "timeoutMs": EXPORT_TIMEOUT_MS});
    let mut out = Destination::open(Some(file))?;
    let summary = send(server, &request, |response| write(response, Format::Parquet, &mut out))?;
    out.finish().map(|()| summary)
}

/// The first row of a query whose columns are integers; empty if there is no row.
pub(super) fn first_row(server: &Server, sql: &str) -> Result<Vec<i64>> {
    let request = json!({"sql": sql, "limit": 1, "timeoutMs": EXPORT_TIMEOUT_MS});
    let mut first = Vec::new();
    send(server, &request, |response| {
        Stream::open(response.status().as_u16(), BufReader::new(response))?.0.rows(|row| {
            first = row.iter().map(|value| value.get().parse()).collect::<Result<_, _>>()?;
            Ok(())
        })
    })?;
    Ok(first)
}

fn send(
    server: &Server,
    request: &Value,
    read: impl FnOnce(Response) -> Result<Summary> + Send,
) -> Result<Summary> {
    server.with_endpoint(|endpoint| {
        endpoint.stream("POST", "/v1/sql", JSON, &request.to_string(), read)
    })
}

fn write(response: Response, format: Format, out: &mut Destination) -> Result<Summary> {
    let (stream, columns) = Stream::open(response.status().as_u16(), BufReader::new(response))?;
    if matches!(format, Format::Json | Format::Jsonl | Format::Yaml | Format::Parquet) {
        check_names(&columns)?;
    }
    // Without the mark, Excel reads the file in the local code page.
    if format == Format::Csv && out.is_file() {
        out.write_all("\u{feff}".as_bytes())?;
    }
    match format {
        Format::Table | Format::Wide => text::table(stream, &columns, format == Format::Wide, out),
        Format::Json => text::objects(stream, &columns, &text::JSON, out),
        Format::Jsonl => text::objects(stream, &columns, &text::JSON_LINES, out),
        Format::Yaml => text::objects(stream, &columns, &text::YAML, out),
        Format::Csv => text::csv(stream, &columns, out),
        Format::Parquet => parquet::write(stream, &columns, out),
    }
}

fn check_names(columns: &[Column]) -> Result<(), Failure> {
    for (index, Column { name, .. }) in columns.iter().enumerate() {
        if columns[..index].iter().any(|other| other.name.eq_ignore_ascii_case(name)) {
            let message = format!("the result has two columns named `{name}`; rename one with AS");
            return Err(Failure::Wrong(message));
        }
    }
    Ok(())
}

fn report(summary: &Summary, with_totals: bool) {
    let Summary { rows, messages, not_json, unreadable, .. } = summary;
    if *not_json > 0 {
        notice(&format!(
            "warning: `body` or `data` is NULL where it is not JSON ({not_json} of the messages); use `text` or `bytes`"
        ));
    }
    if summary.damaged > 0 {
        notice(&format!(
            "warning: `body` or `data` is NULL where it does not fit its format ({} of the messages); the first is {}",
            summary.damaged, summary.first_damage
        ));
    }
    if *unreadable > 0 {
        notice(&format!(
            "warning: {unreadable} of the messages cannot be decoded; read them with topic()"
        ));
    }
    if with_totals {
        let mebibytes = summary.bytes as f64 / 1_048_576.0;
        let seconds = summary.elapsed_ms as f64 / 1000.0;
        let rows = counted(rows, "row");
        let messages = counted(messages, "message");
        notice(&format!("{rows}; read {messages} ({mebibytes:.1} MiB) in {seconds:.2} s"));
    }
}
