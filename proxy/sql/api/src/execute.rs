//! Starts a query on its own thread, and supervises it until the client has its last line.

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::{Call, Context, Error, Lines, Result};
use backend::Backend;
use definitions::Definitions;
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use remoting::clock;
use remoting::http::StatusCode;
use rules::Bridge;
use sql::{ErrorKind, Meter, Options};
use tokio::sync::mpsc::{self, Receiver, Sender};
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio::time::{MissedTickBehavior, timeout};

use crate::binary::Decoding;
use crate::output::LineOutput;
use crate::probe::Probe;
use crate::requests::{Background, Requests};
use crate::source::ClusterSource;
use crate::types::{SqlLine, SqlProgress, SqlRequest, SqlSummary};

/// Limit (SQL): Concurrent queries on one proxy.
const QUERIES_MAX: usize = 2;
/// Limit (SQL): Threads of stopped queries that may still finish a sort or a function call. Each
/// further one takes the place of a query until it ends.
const ABANDONED_MAX: usize = 4;
/// Limit (SQL): Wait of a query for a free place. The request then gets the status 429.
const SLOT_WAIT_MAX: Duration = Duration::from_secs(10);
/// Limit (SQL): Time of a query by default. `values.limit` is `time`.
const TIMEOUT_MS: u64 = 60_000;
/// Limit (SQL): Time of an export, and the largest `--timeout`. `values.limit` is `time`.
const TIMEOUT_MS_MAX: u64 = 3_600_000;
/// Limit (SQL): Time in which the client reads nothing. `values.limit` is `client`.
const STALL_MAX: Duration = Duration::from_secs(60);
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// SQLite recurses over nested queries and JSON.
const STACK_BYTES: usize = 8 << 20;

type Line = Result<SqlLine, sql::Error>;

#[derive(Debug)]
pub(crate) struct State {
    context: Context,
    backend: Arc<Backend>,
    definitions: Option<Arc<Definitions>>,
    bridge: Option<Arc<Bridge>>,
    slots: Arc<Semaphore>,
    threads: Arc<Semaphore>,
    probe: Arc<Probe>,
    /// The first query starts it.
    background: OnceCell<Background>,
}

impl State {
    pub(crate) fn new(
        context: Context,
        backend: Arc<Backend>,
        definitions: Option<Arc<Definitions>>,
        bridge: Option<Arc<Bridge>>,
    ) -> Self {
        let [slots, threads] =
            [QUERIES_MAX, QUERIES_MAX + ABANDONED_MAX].map(|it| Arc::new(Semaphore::new(it)));
        Self {
            context,
            backend,
            definitions,
            bridge,
            slots,
            threads,
            probe: Arc::default(),
            background: OnceCell::new(),
        }
    }
}

async fn permit(
    permits: &Arc<Semaphore>,
    count: usize,
    what: &str,
) -> Result<OwnedSemaphorePermit> {
    let permit = timeout(SLOT_WAIT_MAX, permits.clone().acquire_owned()).await;
    permit.ok().and_then(|permit| permit.ok()).ok_or_else(|| {
        let message = format!("this proxy is at its limit of {count} {what}; try again later");
        Error::new(StatusCode::TOO_MANY_REQUESTS, message)
    })
}

pub(crate) async fn execute(
    state: Arc<State>,
    call: Call<(), SqlRequest>,
) -> Result<Lines<SqlLine>> {
    let request = call.body;
    let cluster = state.context.admin()?.cluster();
    let timeout_ms = request.timeout_ms.unwrap_or(TIMEOUT_MS);
    if !(1..=TIMEOUT_MS_MAX).contains(&timeout_ms) {
        let message =
            format!("the field `timeoutMs` must be between 1 and {TIMEOUT_MS_MAX} (one hour)");
        return Err(Error::invalid(message).code("invalidBody").with("field", "timeoutMs"));
    }
    let slot = permit(&state.slots, QUERIES_MAX, "concurrent SQL queries").await?;
    let running =
        permit(&state.threads, ABANDONED_MAX, "stopped SQL queries that are still ending").await?;
    let not_started =
        |error: std::io::Error| Error::unavailable(format!("cannot start the query: {error}"));
    let background = state.background.get_or_try_init(|| Background::start(cluster)).await;
    let meter = Arc::new(Meter::default());
    let formats = match &state.definitions {
        Some(definitions) => definitions.current_formats().await,
        None => Arc::default(),
    };
    let requests =
        Requests::new(background.map_err(not_started)?, state.backend.clone(), meter.clone());
    let source = Arc::new(ClusterSource {
        requests: Arc::new(requests),
        caller: call.caller,
        definitions: state.definitions.clone(),
        bridge: state.bridge.clone(),
        without_brokers: request.without_brokers.clone().into(),
        seen: Mutex::default(),
        decoding: Decoding::new(formats),
        probe: state.probe.clone(),
    });
    let (to_supervisor, from_query) = mpsc::channel(1);
    let (to_client, mut lines) = mpsc::channel(1);
    let started = clock::instant();
    let thread = std::thread::Builder::new().name("sql".to_owned()).stack_size(STACK_BYTES);
    let spawned = thread.spawn(move || run(&request, &source, to_supervisor, running, started));
    spawned.map_err(not_started)?;
    tokio::spawn(supervise(slot, meter, from_query, to_client, started, timeout_ms));
    // An error before the first line gets its own HTTP status.
    let first = receive(&mut lines).await?;
    let rest = stream::try_unfold(Some(lines), |lines| async move {
        let Some(mut lines) = lines else { return Ok(None) };
        let line = receive(&mut lines).await?;
        let lines = line.done.is_none().then_some(lines);
        Ok::<_, Error>(Some((line, lines)))
    });
    Ok(Lines::new(stream::iter([Ok(first)]).chain(rest)))
}

async fn receive(lines: &mut Receiver<Line>) -> Result<SqlLine> {
    let stalled = || {
        let seconds = STALL_MAX.as_secs();
        let message =
            format!("the query was stopped, because the client read nothing for {seconds} s");
        sql::Error::new(ErrorKind::Limit("client"), message)
    };
    lines.recv().await.unwrap_or_else(|| Err(stalled())).map_err(to_api)
}

/// The work of a query's thread.
fn run(
    request: &SqlRequest,
    source: &Arc<ClusterSource>,
    lines: Sender<Line>,
    running: OwnedSemaphorePermit,
    started: Instant,
) {
    machine::run_in_background();
    let options =
        Options { now_ms: clock::now_ms(), has_pushdown: request.pushdown != Some(false) };
    let mut output = LineOutput::new(lines, request.limit.unwrap_or(u64::MAX));
    let meter = &source.requests.meter;
    let result = sql::run(
        protocol::text::unmarked(&request.sql),
        options,
        source.clone(),
        meter,
        &mut output,
    );
    drop(running);
    let last = result.and_then(|()| output.flush()).map(|()| {
        let totals = meter.totals();
        let done = SqlSummary {
            rows: output.rows,
            truncated: output.is_truncated,
            read: progress(meter, started),
            not_json: totals.not_json,
            unreadable: totals.unreadable,
            damaged: source.decoding.damaged(),
            first_damage: source.decoding.first_damage(),
            brokers: source.seen.lock().brokers.iter().map(ToString::to_string).collect(),
        };
        SqlLine { done: Some(done), ..SqlLine::default() }
    });
    // The supervisor may already have ended the stream with another error.
    let _ = output.send(last);
}

/// Forwards lines and adds progress. The query is stopped when this function ends.
async fn supervise(
    slot: OwnedSemaphorePermit,
    meter: Arc<Meter>,
    mut from_query: Receiver<Line>,
    to_client: Sender<Line>,
    started: Instant,
    timeout_ms: u64,
) {
    let forwarding = async {
        let first_tick = (started + PROGRESS_INTERVAL).into();
        let mut ticks = tokio::time::interval_at(first_tick, PROGRESS_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut has_columns = false;
        loop {
            let crashed = || sql::Error::new(ErrorKind::Failed, "the query ended unexpectedly");
            let line = tokio::select! {
                line = from_query.recv() => line.unwrap_or_else(|| Err(crashed())),
                _ = ticks.tick(), if has_columns => {
                    Ok(SqlLine { progress: Some(progress(&meter, started)), ..SqlLine::default() })
                }
                () = to_client.closed() => return None,
            };
            has_columns = true;
            if !line.as_ref().is_ok_and(|line| line.done.is_none()) {
                return Some(line);
            }
            to_client.send_timeout(line, STALL_MAX).await.ok()?;
        }
    };
    let last = timeout(Duration::from_millis(timeout_ms), forwarding).await;
    meter.stop(sql::Error::cancelled());
    drop((from_query, slot));
    if let Some(last) = last.unwrap_or_else(|_| Some(Err(out_of_time(timeout_ms)))) {
        // The client may have left.
        let _ = to_client.send_timeout(last, STALL_MAX).await;
    }
}

fn progress(meter: &Meter, started: Instant) -> SqlProgress {
    let sql::Totals { messages, bytes, scanned, total, .. } = meter.totals();
    SqlProgress {
        messages,
        bytes,
        scanned,
        total,
        elapsed_ms: started.elapsed().as_millis() as u64,
    }
}

fn out_of_time(timeout_ms: u64) -> sql::Error {
    let message = format!(
        "the query ran longer than its limit of {} s; narrow it with a condition such as stored_ms > ago('1h'), \
         check its joins and recursion, or raise --timeout (`timeoutMs` in the API)",
        timeout_ms as f64 / 1000.0
    );
    sql::Error::new(ErrorKind::Limit("time"), message)
}

fn to_api(sql::Error { kind, message, position }: sql::Error) -> Error {
    let error = match kind {
        ErrorKind::Invalid => Error::invalid(message).code("invalidSql"),
        ErrorKind::Failed => Error::invalid(message).code("queryFailed"),
        ErrorKind::Limit(limit) => Error::invalid(message).code("queryLimit").with("limit", limit),
        ErrorKind::Forbidden => Error::new(StatusCode::FORBIDDEN, message).code("forbidden"),
        ErrorKind::NotFound => Error::not_found(message),
        ErrorKind::Unavailable | ErrorKind::Cancelled => Error::unavailable(message),
    };
    match position {
        Some((line, column)) => error.with("line", line).with("column", column),
        None => error,
    }
}
