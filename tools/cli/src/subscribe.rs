//! `ferromq sub`: reads a topic and follows new messages. Without `--group`, it leaves no state on the broker.

mod exec;
mod format;
mod group;
mod pipe;
mod stored;

use std::collections::{HashMap, HashSet};
use std::future::Future;
use std::io::{IsTerminal as _, Write};
use std::pin::Pin;
use std::time::Duration;

use admin::cluster::{BrokerQueue, Cluster, queues};
use admin::message::Message;
use admin::pull::{Pull, PullResult, Status};
use admin::scan::{Direction, ReadOptions, Reader};
use admin::{Admin, Error};
use anyhow::{Context as _, Result, bail, ensure};
use clap_complete::engine::ArgValueCompleter;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use protocol::attributes::MESSAGE_TYPE;
use protocol::body::MessageQueue;
use protocol::header::offset::{GetMinOffset, SearchOffset};
use protocol::perm;
use protocol::reply::ReplyCode;
use remoting::clock;

use crate::failure::Failure;
use crate::outage::Outage;
use crate::target::Target;
use crate::terminal::notice;
use crate::time::{self, Moment};
use crate::viewer::{self, Viewer};
use crate::{complete, names, progress};
use format::CSV_HEADER;
pub use format::Shape;
use stored::{Merge, Reading};

/// How long a broker holds a pull request while there are no new messages.
const SUSPEND: Duration = Duration::from_secs(15);
/// The delay before retrying an unresponsive broker, or looking again for a topic that does not exist.
const RETRY: Duration = Duration::from_secs(1);
/// How often the topic's route is refreshed to find new queues.
const ROUTE_PERIOD: Duration = Duration::from_secs(20);
/// The existing messages that are printed before the new ones.
const LAST_DEFAULT: usize = 10;
/// The allowed invisible time of a group's messages.
const INVISIBLE: std::ops::RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(12 * 3600);

/// Print the last messages of a topic, and then new messages until you press Ctrl-C.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// The topic; if it does not exist yet, the command waits for it
    #[arg(add = ArgValueCompleter::new(complete::topics))]
    pub topic: String,
    /// Number of existing messages to print first [default: 10, and all with --no-follow]
    #[arg(long, value_name = "N", conflicts_with = "since")]
    pub last: Option<usize>,
    /// Print the messages from here on in the order of time: `start`, `end`, a time such as 2026-07-30T12:00:00, or an age such as 10m
    #[arg(long, value_name = "TIME", value_parser = From::parse)]
    pub since: Option<From>,
    /// Read only the queue with this number
    #[arg(long, value_name = "QUEUE", value_parser = clap::value_parser!(i32).range(0..))]
    pub queue: Option<i32>,
    /// Read only the queues of this broker group
    #[arg(long, value_name = "NAME")]
    pub broker: Option<String>,
    /// Start at this offset of the queue
    #[arg(long, requires = "queue", conflicts_with_all = ["since", "last"])]
    #[arg(value_parser = clap::value_parser!(i64).range(0..))]
    pub offset: Option<i64>,
    /// Stop at the current end of the topic instead of waiting for new messages
    #[arg(long)]
    pub no_follow: bool,
    /// Stop after this number of messages
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Print only messages with these tags, such as 'a || b'; a group skips the others permanently
    #[arg(long, default_value = "*")]
    pub tags: String,
    /// Consume as a member of this group, and acknowledge each message; a new group starts at the first message
    #[arg(short, long, help_heading = "Consumer group", value_parser = names::group, add = ArgValueCompleter::new(complete::groups))]
    #[arg(conflicts_with_all = ["last", "since", "queue", "broker", "offset"])]
    pub group: Option<String>,
    /// Run this shell command for each message, with the body on standard input and FERROMQ_MESSAGE_* variables;
    /// exit status 0 acknowledges the message, and any other status retries it
    #[arg(long, value_name = "COMMAND", help_heading = "Consumer group")]
    #[arg(requires = "group", conflicts_with_all = ["output", "decode", "key_format"])]
    pub exec: Option<String>,
    /// Time after which a message returns to the group if this process is killed; it is extended while the process lives
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = invisible)]
    #[arg(requires = "group", help_heading = "Consumer group")]
    pub invisible: Duration,
    /// Output format: `body` prints only the body, `table` and `wide` add metadata, and the others print all fields
    #[arg(short, long, value_enum, default_value_t)]
    pub output: Shape,
    #[command(flatten)]
    pub target: Target,
    #[command(flatten)]
    pub decoding: viewer::Flags,
}

fn invisible(text: &str) -> Result<Duration, String> {
    let within = Some(time::duration(text)?).filter(|it| INVISIBLE.contains(it));
    within.ok_or_else(|| "the invisible time must be between 1s and 12h".to_owned())
}

/// The position in the topic at which reading begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum From {
    Start,
    End,
    At(Moment),
}

impl From {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        match text {
            "start" => Ok(Self::Start),
            "end" | "now" => Ok(Self::End),
            time => Moment::parse(time).map(Self::At),
        }
    }
}

/// Prints the messages of a topic until a limit is reached or the user interrupts the command.
pub async fn run(mut args: Args, out: &mut dyn Write) -> Result<()> {
    let cluster = args.target.cluster()?;
    if args.no_follow {
        let warnings = crate::manage::common::missing_groups(&cluster, &[]).await;
        warnings.iter().for_each(|warning| notice(warning));
    }
    let (broker_queues, after_wait) = broker_queues(&cluster, &mut args).await?;
    if args.output == Shape::Csv {
        writeln!(out, "{CSV_HEADER}")?;
    }
    let decodes = args.output.decodes(std::io::stdout().is_terminal());
    let viewer = Viewer::new(&cluster, &args.target, &args.topic, &args.decoding, decodes).await;
    if let Some(group) = &args.group {
        return consume(cluster, &args, group, broker_queues.first(), &viewer, out).await;
    }
    let mut printer =
        Printer { out, shape: args.output, viewer: &viewer, left: args.limit.unwrap_or(u64::MAX) };
    let reads_all = args.no_follow && args.last.is_none() && args.since.is_none();
    let since = match args.offset.is_some() || reads_all {
        true => Some(From::Start),
        false => after_wait.or(args.since),
    };
    // An age must mean the same time in all queues.
    let since = since.map(|since| match since {
        From::At(moment) => From::At(Moment::At(moment.at(clock::now_ms()))),
        other => other,
    });
    let mut readings = Vec::new();
    for broker_queue in selected(broker_queues, &args)? {
        let from = since.unwrap_or(From::Start);
        let mut reading = start_of(&cluster, broker_queue, from, args.no_follow).await?;
        if let Some(offset) = args.offset {
            reading.skip_to(offset)?;
        }
        readings.push(reading);
    }
    // Damage is reported last, so that it hides no readable message.
    let mut damage = Vec::new();
    if since.is_none() {
        let last = last_messages(&cluster, &readings, &args, &mut damage);
        for (message, reading) in progress::during("finding the last messages", last).await? {
            printer.print(&message, reading)?;
        }
        readings.iter_mut().for_each(|reading| reading.next = reading.end);
    }
    print_stored(&cluster, &mut readings, &args, &mut printer, &mut damage).await?;

    let failure = damage.pop_if(|_| args.no_follow);
    for error in damage {
        notice(&format!("a queue cannot be read completely: {error}"));
    }
    if args.no_follow {
        return failure.map_or(Ok(()), |error| Err(error.into()));
    }
    follow(&cluster, readings, &args, &mut printer).await
}

async fn consume(
    cluster: Cluster,
    args: &Args,
    group: &str,
    first_queue: Option<&BrokerQueue>,
    viewer: &Viewer,
    out: &mut dyn Write,
) -> Result<()> {
    let exec = args.exec.as_deref();
    if exec.is_some_and(|script| script.trim().is_empty()) {
        bail!(Failure::Wrong("--exec is empty, and would acknowledge every message".to_owned()));
    }
    let admin = Admin::from(cluster);
    let new_name = names::of_missing_group(&admin, group).await;
    let consumer = admin.consumer(group, &args.topic, &args.tags, args.invisible).await?;
    if let Some(name) = new_name {
        names::name_new_group(admin.cluster(), &name).await;
    }
    if !consumer.is_ordered()
        && let Some(queue) = first_queue
        && let Ok(Some(topic)) = admin.cluster().topic_config(&queue.address, &args.topic).await
        && topic.attributes.get(MESSAGE_TYPE).is_some_and(|kind| kind == "FIFO")
    {
        notice(&format!(
            "warning: `{}` is a FIFO topic, but the group does not consume in order; \
             change that with `ferromq group update {group} --ordered true`",
            args.topic
        ));
    }
    let options = group::Options {
        group,
        exec,
        shape: args.output,
        viewer,
        limit: args.limit.unwrap_or(u64::MAX),
        follows: !args.no_follow,
        invisible: args.invisible,
    };
    group::run(&consumer, &options, out).await
}

fn is_selected(it: &BrokerQueue, args: &Args) -> bool {
    args.queue.is_none_or(|queue| queue == it.queue.queue_id)
        && args.broker.as_ref().is_none_or(|broker| *broker == it.queue.broker_name)
}

/// Applies `--queue` and `--broker`.
fn selected(mut all: Vec<BrokerQueue>, args: &Args) -> Result<Vec<BrokerQueue>> {
    let topic = &args.topic;
    all.retain(|it| is_selected(it, args));
    ensure!(
        !all.is_empty() || args.queue.is_none() && args.broker.is_none(),
        Failure::NotFound(format!(
            "the topic `{topic}` has no such queue; `ferromq topic show {topic}` lists its queues"
        ))
    );
    let brokers: Vec<_> = all.iter().map(|it| it.queue.broker_name.as_str()).collect();
    ensure!(
        args.offset.is_none() || brokers.len() == 1,
        Failure::Wrong(format!(
            "several broker groups have this queue; add --broker with one of {}",
            brokers.join(", ")
        ))
    );
    Ok(all)
}

/// Returns the queues of the topic, and where to start if the command had to wait for them. The topic in `args` gets its
/// stored name.
async fn broker_queues(
    cluster: &Cluster,
    args: &mut Args,
) -> Result<(Vec<BrokerQueue>, Option<From>)> {
    let written = args.topic.clone();
    let started = From::At(Moment::At(clock::now_ms()));
    let mut is_new = false;
    let mut outage = Outage::default();
    loop {
        // A Kafka name can stand for two topics, and either may be created while the command waits.
        args.topic.clone_from(&written);
        let route = match names::resolve(cluster, &mut args.topic).await {
            Ok(()) => cluster.route_if_any(&args.topic).await,
            Err(error) => Err(error),
        };
        let route = match route {
            Ok(None) if !is_new => cluster.confirm_absence(&args.topic).await.map(|()| None),
            route => route,
        };

        let has_waited = is_new || outage.is_reported();
        match route {
            Ok(Some(route)) => {
                // A topic that returns with its broker has old messages, and may have new ones by now.
                let follows = has_waited && matches!(args.since, None | Some(From::End));
                let since = if is_new { Some(From::Start) } else { follows.then_some(started) };
                return Ok((queues(&args.topic, &route, perm::READ), since));
            }
            Ok(None) if args.no_follow => {
                bail!(Failure::NotFound(format!("the topic `{}` does not exist", args.topic)));
            }
            Ok(None) => {
                outage.end("nameserver");
                if !std::mem::replace(&mut is_new, true) {
                    notice(&format!(
                        "the topic `{}` does not exist yet, waiting for its first message",
                        args.topic
                    ));
                }
            }
            Err(error @ admin::Error::NoRoute { .. }) if !args.no_follow => {
                outage.report("nameserver", &error);
            }
            Err(error) if has_waited && error.is_temporary() => outage.report("nameserver", &error),
            Err(error) => return Err(error.into()),
        }
        tokio::time::sleep(RETRY).await;
    }
}

async fn start_of(
    cluster: &Cluster,
    broker_queue: BrokerQueue,
    from: From,
    is_snapshot: bool,
) -> Result<Reading> {
    let topic = broker_queue.queue.topic.clone();
    let queue_id = broker_queue.queue.queue_id;
    // The start is read first. That of a compacted queue advances when its oldest key is written again.
    let start = match from {
        From::End => None,
        From::Start => {
            let min = GetMinOffset { topic, queue_id };
            Some(cluster.ask(&broker_queue.address, &min).await?.0.offset)
        }
        From::At(moment) => {
            let timestamp = moment.at(clock::now_ms());
            let search =
                SearchOffset { topic, lite_topic: None, queue_id, timestamp, boundary_type: None };
            Some(cluster.ask(&broker_queue.address, &search).await?.0.offset)
        }
    };
    let end = match is_snapshot {
        true => cluster.begin_snapshot(&broker_queue).await?,
        false => cluster.offset_at(&broker_queue.address, &broker_queue.queue, -1).await?,
    };
    Ok(Reading { broker_queue, next: start.unwrap_or(end), end, is_snapshot })
}

/// The last matching messages of all queues together, in the order they were stored. The search in a queue ends at a
/// damaged message, whose error is added to `damage`.
async fn last_messages<'r>(
    cluster: &Cluster,
    readings: &'r [Reading],
    args: &Args,
    damage: &mut Vec<Error>,
) -> Result<Vec<(Message, &'r Reading)>> {
    let count = args.last.unwrap_or(LAST_DEFAULT);
    let mut found: Vec<(Message, &Reading)> = Vec::new();
    for reading in readings.iter().filter(|it| it.end > 0 && count > 0) {
        let options = ReadOptions { tags: args.tags.as_str().into(), ..Direction::Backward.into() };
        let source = reading.source(cluster);
        let mut messages = Reader::new(source, reading.next..reading.end, options).messages();
        for _ in 0..count {
            match messages.next().await {
                Ok(Some(message)) => found.push((message, reading)),
                Ok(None) => break,
                Err(error) if error.may_be_damage() => {
                    damage.push(error);
                    break;
                }
                Err(error) => return Err(error.into()),
            }
        }
        found.sort_by_key(|(message, _)| stored::rank(message));
        found.drain(..found.len().saturating_sub(count));
    }
    Ok(found)
}

/// Prints the messages from the position of each queue to its end, in the order of time. With `--no-follow`, a queue
/// ends at a damaged message, whose error is added to `damage`.
async fn print_stored(
    cluster: &Cluster,
    readings: &mut [Reading],
    args: &Args,
    printer: &mut Printer<'_>,
    damage: &mut Vec<Error>,
) -> Result<()> {
    let mut merge = Merge::new(cluster, readings, &args.tags);
    while printer.left > 0 {
        match merge.next().await {
            Ok(Some((message, reading))) => printer.print(&message, reading)?,
            Ok(None) => break,
            Err(error) if args.no_follow && error.may_be_damage() => damage.push(error),
            Err(error) if args.no_follow => return Err(error.into()),
            // `follow` continues the queue at its position, and decides whether the error ends the command.
            Err(error) => notice(&format!("the rest of a queue will be out of order: {error}")),
        }
    }
    Ok(())
}

type Pulled = (Reading, Result<PullResult, Error>);
type Pulling<'c> = Pin<Box<dyn Future<Output = Pulled> + 'c>>;

/// Follows new messages with one long poll for each queue. A newly added queue is read from its start.
async fn follow(
    cluster: &Cluster,
    readings: Vec<Reading>,
    args: &Args,
    printer: &mut Printer<'_>,
) -> Result<()> {
    let route = cluster.route_if_any(&args.topic).await.ok().flatten().unwrap_or_default();
    let is_static = route.topic_queue_mapping_by_broker.is_some_and(|it| !it.is_empty());
    // A queue of a static topic stays the same when it moves to another broker group.
    let identity =
        |it: &BrokerQueue| ((!is_static).then(|| it.queue.broker_name.clone()), it.queue.queue_id);
    let mut known: HashSet<_> = readings.iter().map(|it| identity(&it.broker_queue)).collect();
    let start = |reading: Reading, has_failed: bool| -> Pulling<'_> {
        Box::pin(async move {
            // A pull that does not wait shows at once that the broker is back.
            let wait = if has_failed { Duration::ZERO } else { SUSPEND };
            if has_failed {
                tokio::time::sleep(RETRY).await;
            }
            let how = Pull { wait, ..wanted(args) };
            let pulled = cluster.pull(&reading.broker_queue, reading.next, how).await;
            (reading, pulled)
        })
    };
    let mut pulls: FuturesUnordered<Pulling<'_>> =
        readings.into_iter().map(|reading| start(reading, false)).collect();
    let mut route_refresh = tokio::time::interval(ROUTE_PERIOD);
    let mut outages = Outages::default();
    while printer.left > 0 {
        tokio::select! {
            Some((mut reading, pulled)) = pulls.next() => match pulled {
                Ok(pulled) => {
                    outages.end(&reading);
                    printer.print_pulled(&pulled, &reading)?;
                    reading.next = pulled.next;
                    pulls.push(start(reading, false));
                }
                Err(error) => {
                    // The broker group may have a new master.
                    let all = current_queues(cluster, args).await;
                    let is_it = |it: &&BrokerQueue| identity(it) == identity(&reading.broker_queue);
                    let listed = all.iter().flatten().find(is_it);
                    outages.record(&reading, error, all.is_some() && listed.is_none())?;
                    reading.broker_queue = listed.cloned().unwrap_or(reading.broker_queue);
                    pulls.push(start(reading, true));
                }
            },
            _ = route_refresh.tick() => {
                for broker_queue in current_queues(cluster, args).await.unwrap_or_default() {
                    let is_wanted = args.offset.is_none() && is_selected(&broker_queue, args);
                    if !is_wanted || known.contains(&identity(&broker_queue)) {
                        continue;
                    }
                    let started = start_of(cluster, broker_queue, From::Start, false).await;
                    let reading = match started {
                        // The next refresh finds the queue again.
                        Err(error) if error.downcast_ref().is_some_and(Error::is_temporary) => continue,
                        reading => reading?,
                    };
                    known.insert(identity(&reading.broker_queue));
                    pulls.push(start(reading, false));
                }
            }
        }
    }
    Ok(())
}

/// The failures of the followed queues.
#[derive(Debug, Default)]
struct Outages {
    by_queue: HashMap<MessageQueue, Outage>,
    /// The user gets one notice for all queues of a broker group.
    by_broker: HashMap<String, Outage>,
}

impl Outages {
    /// Returns the error if it ends the command. A queue `is_closed` if the route has the topic but not this queue, as
    /// after a retirement. It may open again, and the other queues are still read.
    fn record(&mut self, reading: &Reading, error: Error, is_closed: bool) -> Result<()> {
        let queue = &reading.broker_queue.queue;
        let of_queue = self.by_queue.entry(queue.clone()).or_default();
        if error.is(ReplyCode::NotLeaderForQueue) {
            return Ok(());
        }
        if !is_closed && !of_queue.tolerates(&error, clock::instant()) {
            return Err(error).context(format!("cannot read `{}`", queue.topic));
        }

        if error.is_temporary() {
            let of_broker = self.by_broker.entry(queue.broker_name.clone()).or_default();
            of_broker.report(&queue.broker_name, &error);
        } else {
            of_queue.report(&Self::name(queue), &error);
        }
        Ok(())
    }

    fn end(&mut self, reading: &Reading) {
        let queue = &reading.broker_queue.queue;
        if let Some(mut outage) = self.by_queue.remove(queue) {
            outage.end(&Self::name(queue));
            self.by_broker.entry(queue.broker_name.clone()).or_default().end(&queue.broker_name);
        }
    }

    fn name(queue: &MessageQueue) -> String {
        format!("{}, queue {}", queue.broker_name, queue.queue_id)
    }
}

/// The readable queues of the topic, or `None` if it has no route or the route cannot be read.
async fn current_queues(cluster: &Cluster, args: &Args) -> Option<Vec<BrokerQueue>> {
    let route = cluster.route(&args.topic).await.ok()?;
    Some(queues(&args.topic, &route, perm::READ))
}

fn wanted(args: &Args) -> Pull<'_> {
    Pull { tags: &args.tags, ..Pull::default() }
}

struct Printer<'o> {
    out: &'o mut dyn Write,
    shape: Shape,
    viewer: &'o Viewer,
    left: u64,
}

impl Printer<'_> {
    fn print_pulled(&mut self, pulled: &PullResult, from: &Reading) -> Result<()> {
        if pulled.status == Status::NoSuchOffset && pulled.next != from.next {
            let queue = Outages::name(&from.broker_queue.queue);
            let lost = from.next;
            let next = pulled.next;
            notice(&format!("{queue}: offset {lost} no longer exists; continuing at {next}"));
        }
        pulled.messages.iter().try_for_each(|message| self.print(message, from))
    }

    fn print(&mut self, message: &Message, from: &Reading) -> Result<()> {
        if self.left == 0 {
            return Ok(());
        }
        self.left -= 1;
        let broker = &from.broker_queue.queue.broker_name;
        self.out.write_all(&self.shape.line(self.viewer, message, broker, None)?)?;
        // Flush at once, so that a program that reads from a pipe gets each message as it arrives.
        self.out.flush().context("the output was closed")
    }
}
