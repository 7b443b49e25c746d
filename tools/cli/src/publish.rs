//! `ferromq pub`: publishes a message given as an argument or a file, or one message for each line of the input.

mod input;
pub(crate) mod lines;
mod producer;
mod record;

use std::fs::File;
use std::io::{BufRead, BufReader, Read as _, Write};
use std::path::PathBuf;

use admin::send::batching::MESSAGES_MAX;
use admin::send::{Draft, ids};
use admin::text::counted;
use anyhow::{Context as _, Result, bail, ensure};
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCompleter;
use protocol::header::send::SendMessageReply;
use protocol::properties::{self, name};
use remoting::blocking::spawn_blocking;
use remoting::clock;
use serde_json::json;
use tokio::sync::mpsc;

use crate::failure::Failure;
use crate::output::{Format, Table};
use crate::progress::Progress;
use crate::target::Target;
use crate::terminal::notice;
use crate::{complete, names};
pub use input::Input;
use input::{BODY_BYTES_MAX, Template};
use producer::{BATCH_BYTES_MAX, Encoded, Producer};

/// The size of one read of the input.
const READ_BYTES: usize = 256 << 10;
/// The size of the messages that are read ahead of the sends.
const READ_AHEAD_BYTES: usize = 4 * BATCH_BYTES_MAX;

/// Publish messages: one from the command line or a file, or one for each line of the input.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The topic; it is created if the brokers allow automatic topic creation
    #[arg(add = ArgValueCompleter::new(complete::topics))]
    pub topic: String,
    /// The message body; if it is omitted or `-`, each line of standard input is sent as a message
    pub body: Option<String>,
    /// Send this file as one message, or as several with --input, --key-separator or --key-field
    #[arg(short, long, value_name = "FILE", conflicts_with = "body")]
    pub file: Option<PathBuf>,
    /// How the input is divided into messages [default: lines for standard input, raw for --file]
    #[arg(long, value_enum, value_name = "FORMAT")]
    pub input: Option<Input>,
    /// The message tag, which consumers can filter by
    #[arg(long)]
    pub tag: Option<String>,
    /// A key for looking up the message later
    #[arg(short, long, group = "key_source")]
    pub key: Option<String>,
    /// Each line is KEY, this text, and BODY; \t means a tab
    #[arg(long, value_name = "TEXT", group = "key_source", value_parser = NonEmptyStringValueParser::new())]
    pub key_separator: Option<String>,
    /// Take the key of each message from this field of its JSON body, such as customer.id
    #[arg(long, value_name = "PATH", group = "key_source")]
    pub key_field: Option<String>,
    /// Add a user property to the message
    #[arg(long = "property", value_name = "NAME=VALUE")]
    pub properties: Vec<String>,
    /// Delay the delivery by this duration, such as 10s, 5m or 2h
    #[arg(long, value_name = "DURATION", value_parser = crate::time::duration_ms)]
    pub delay: Option<i64>,
    /// Ordering key; messages with the same value go to one queue and stay in order
    #[arg(long, value_name = "VALUE")]
    pub order_by: Option<String>,
    /// Use the key of each message as its ordering key
    #[arg(long, conflicts_with = "order_by")]
    pub order_by_key: bool,
    /// With `--input json`, keep the id of each message instead of assigning a new one
    #[arg(long, requires = "input")]
    pub keep_ids: bool,
    /// Print nothing on success
    #[arg(long)]
    pub quiet: bool,
    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Format,
    #[command(flatten)]
    pub target: Target,
    #[command(flatten)]
    pub record: record::Flags,
}

impl Args {
    fn body(&self) -> Option<&str> {
        self.body.as_deref().filter(|body| *body != "-")
    }

    fn input(&self) -> Result<Input, Failure> {
        let has_line_keys = self.key_separator.is_some() || self.key_field.is_some();
        let is_whole =
            self.body().is_some() || self.record.tombstone || self.file.is_some() && !has_line_keys;
        let input = match self.input {
            Some(input) => input,
            None if is_whole => Input::Raw,
            None if self.key_field.is_some() && self.has_extension(["csv", "tsv"]) => Input::Csv,
            None => Input::Lines,
        };
        let problem = if self.body().is_some() && input != Input::Raw {
            "--input applies to standard input or --file, not to a body on the command line"
        } else if self.key_separator.is_some() && input != Input::Lines {
            "--key-separator applies only to lines from standard input or --file"
        } else if self.keep_ids && input != Input::Json {
            "--keep-ids needs `--input json`"
        } else {
            return Ok(input);
        };
        Err(Failure::Wrong(problem.to_owned()))
    }

    fn has_extension(&self, extensions: [&str; 2]) -> bool {
        let own = self.file.as_ref().and_then(|path| path.extension());
        own.is_some_and(|own| extensions.iter().any(|it| own.eq_ignore_ascii_case(it)))
    }

    fn open(&self) -> Result<Box<dyn BufRead + Send>> {
        let Some(path) = self.file.as_ref().filter(|path| path.as_os_str() != "-") else {
            return Ok(Box::new(BufReader::with_capacity(READ_BYTES, std::io::stdin())));
        };
        let file = File::open(path).with_context(|| format!("cannot open {}", path.display()))?;
        Ok(Box::new(BufReader::with_capacity(READ_BYTES, file)))
    }

    fn template(&self) -> Result<Template> {
        let mut given = Vec::new();
        for pair in &self.properties {
            let Some((key, value)) = pair.split_once('=') else {
                bail!("`{pair}` must have the form NAME=VALUE")
            };
            ensure!(
                !properties::is_reserved(key),
                "the property name `{key}` is reserved for the system"
            );
            given.push((key, value));
        }
        let flags = [
            (name::TAGS, &self.tag),
            (name::KEYS, &self.key),
            (name::SHARDING_KEY, &self.order_by),
        ];
        given.extend(flags.into_iter().filter_map(|(key, value)| Some((key, value.as_deref()?))));
        // Only a record can have an empty key, which the template checks for each message.
        let mut checked = given.iter().filter(|pair| **pair != (name::KEYS, ""));
        checked.try_for_each(|(key, value)| input::check_property(key, value))?;
        Ok(Template {
            properties: given.into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            delay_ms: self.delay,
            key_separator: self.key_separator.as_ref().map(|it| it.replace("\\t", "\t")),
            key_field: self.key_field.clone(),
            order_by_key: self.order_by_key,
            keep_ids: self.keep_ids,
            sends_empty_lines: false,
            writer: record::Writer::new(&self.record, &self.target, &self.topic)?,
        })
    }
}

/// Publishes the messages, and prints the result to `out`.
pub async fn run(mut args: Args, out: &mut dyn Write) -> Result<()> {
    protocol::naming::Name::topic(&args.topic)?;
    let input = args.input()?;
    let mut template = args.template()?;
    let cluster = args.target.cluster()?;
    names::resolve(&cluster, &mut args.topic).await?;
    let mut producer = Producer::new(cluster, &args.target, &args.topic).await?;
    if input == Input::Raw {
        let body = whole_body(&args).await?;
        let draft = template.complete(Draft { body, ..Draft::default() }, None, false)?;
        let mut message = [producer.place(Encoded::new(draft, &mut ids(clock::now_ms())))];
        Box::pin(producer.follow_value(&mut message[0])).await?;
        let sent = producer.send(&message).await?;
        if !args.quiet {
            let own = &message[0].id;
            print_sent(&args, &sent.reply, (sent.id(0, own), sent.id(0, own) != own), out)?;
        }
        return producer.finish();
    }
    producer.is_stream = true;
    template.sends_empty_lines =
        args.key.is_some() && !template.writer.is_used() && producer.is_compacted().await;
    let is_file = args.file.as_ref().is_some_and(|path| path.is_file());
    // Standard input may be silent for a long time, which is no reason to report progress.
    let progress = is_file.then(|| Progress::start("checking the file"));
    if let Some(progress) = &progress {
        let mut total = 0;
        let count = |_| {
            total += 1;
            true
        };
        template.read(args.open()?, input, count).context("nothing was sent")?;
        progress.label("sending messages");
        progress.set(0, Some(total));
    }
    let sent = send_lines(&mut producer, template, args.open()?, input, progress).await;
    let skipped = sent.with_context(|| format!("after {}", counted(producer.sent, "message")))?;
    if skipped > 0 && !args.quiet {
        notice(&format!("empty lines are not sent; {skipped} skipped"));
    }
    if !args.quiet {
        print_count(&args, producer.sent, out)?;
    }
    producer.finish()
}

async fn whole_body(args: &Args) -> Result<Vec<u8>> {
    if args.record.tombstone {
        return Ok(Vec::new());
    }
    if let Some(body) = args.body() {
        return Ok(body.as_bytes().to_vec());
    }
    if args.input.is_none() && args.has_extension(["csv", "tsv"]) {
        notice("the file is sent as one message; `--input csv` sends one for each record");
    }
    if args.input.is_none() && args.has_extension(["jsonl", "ndjson"]) {
        notice(
            "the file is sent as one message; `--input lines` or `--input json` sends one for each line",
        );
    }
    let mut input = args.open()?.take(BODY_BYTES_MAX as u64 + 1);
    let mut body = Vec::new();
    let read = spawn_blocking(move || input.read_to_end(&mut body).map(|_| body));
    let body = read.await?.context("cannot read the input")?;
    ensure!(
        body.len() <= BODY_BYTES_MAX,
        "the input has more than {BODY_BYTES_MAX} bytes, which no broker accepts as one message; \
         `--input lines` sends one message for each line"
    );
    Ok(body)
}

/// Sends a message for each line. Returns the number of skipped empty lines.
async fn send_lines(
    producer: &mut Producer<'_>,
    template: Template,
    input: Box<dyn BufRead + Send>,
    format: Input,
    progress: Option<Progress>,
) -> Result<u64> {
    let (sender, mut encoded) = mpsc::channel(2 * MESSAGES_MAX);
    // Reading may block, so it has its own thread. That thread also encodes each draft, because another core would pay
    // a cache miss for each of its small allocations.
    let reader = spawn_blocking(move || {
        let mut new_ids = ids(clock::now_ms());
        let mut bytes = 0;
        template.read(input, format, |draft| {
            bytes += draft.body.len();
            let is_open = sender.blocking_send(Encoded::new(draft, &mut new_ids)).is_ok();
            if bytes > READ_AHEAD_BYTES {
                // All places in the channel are free when the messages so far have been taken.
                let all = sender.reserve_many(sender.max_capacity());
                drop(tokio::runtime::Handle::current().block_on(all));
                bytes = 0;
            }
            is_open
        })
    });
    // Batch only the lines that have already arrived: a single line is sent at once, and a file in large batches.
    let mut arrived = Vec::new();
    while encoded.recv_many(&mut arrived, MESSAGES_MAX).await > 0 {
        producer.follow_route().await;
        let messages: Vec<_> = arrived.drain(..).map(|message| producer.place(message)).collect();
        producer.send_all(&messages).await?;
        progress.iter().for_each(|progress| progress.add(messages.len() as u64));
    }
    reader.await?
}

fn print_sent(
    args: &Args,
    sent: &SendMessageReply,
    (id, is_repeated): (&str, bool),
    out: &mut dyn Write,
) -> std::io::Result<()> {
    let SendMessageReply { msg_id, queue_id, queue_offset, .. } = sent;
    // A delayed message gets its offset when it is due. The reply has its offset in the topic of timers.
    let delay_ms = args.delay.filter(|delay_ms| *delay_ms > 0);
    if args.output.is_for_people() {
        let topic = names::typed_topic(&args.topic);
        let place = match delay_ms {
            _ if is_repeated => "stored earlier".to_owned(),
            Some(delay_ms) => format!("due in {}", protocol::duration::text(delay_ms)),
            None => format!("offset {queue_offset}"),
        };
        return writeln!(out, "{topic}: queue {queue_id}, {place}, id {id}");
    }
    let offset = delay_ms.is_none().then_some(queue_offset);
    let mut row = json!({ "topic": args.topic, "queue": queue_id, "offset": offset });
    (row["id"], row["offsetId"]) = (json!(id), json!(msg_id));
    // Programs read CSV by position, so it keeps its four columns.
    let columns = match args.output {
        Format::Csv => "topic queue offset id",
        _ => "topic queue offset id offsetId",
    };
    let table = Table::of(columns, &[row]);
    table.print(args.output, out)
}

fn print_count(args: &Args, count: u64, out: &mut dyn Write) -> std::io::Result<()> {
    if args.output.is_for_people() {
        let messages = counted(count, "message");
        return writeln!(out, "{}: {messages}", names::typed_topic(&args.topic));
    }
    let mut table = Table::new("topic messages");
    table.row([json!(args.topic), json!(count)]);
    table.print(args.output, out)
}
