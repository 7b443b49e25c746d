//! The client's session with one proxy: a connection, its telemetry stream, and whether the proxy
//! responds.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{self, Code, TelemetryCommand};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::MissedTickBehavior;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tracing::{debug, info, warn};

use crate::dial::Dialler;
use crate::endpoints::Address;
use crate::error::{self, Error};
use crate::headers::Signer;
use crate::retry::Backoff;
use crate::service::messaging_service_client::MessagingServiceClient;

pub(crate) type Stub = MessagingServiceClient<Channel>;

/// The limit on queued responses to a proxy. Only a proxy that does not read reaches it.
const COMMANDS_MAX: usize = 64;
/// A proxy that does not answer the settings within this time is considered dead.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(6);
/// The interval at which the settings are resent, in case the proxy has lost them.
const SETTINGS_PERIOD: Duration = Duration::from_secs(300);
/// The number of unanswered calls after which the client reconnects.
const UNANSWERED_MAX: u32 = 2;
/// With a heartbeat every 10 s, a proxy that answers nothing is noticed within 14 s.
pub(crate) const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(4);
const RECONNECT: Backoff = Backoff::Exponential {
    initial: Duration::from_millis(100),
    max: Duration::from_secs(5),
    multiplier: 2.0,
};
/// The limit on one response: a message with its properties, or a batch from RocketMQ's proxy.
const ANSWER_BYTES_MAX: usize = 128 << 20;

/// The state of the telemetry stream. It is up once the proxy has sent its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Connecting,
    Up,
    Down,
}

/// The connection to one proxy.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) address: Address,
    stub: ArcSwap<Stub>,
    state: watch::Sender<State>,
    /// The reason why the proxy is unavailable.
    last_error: Mutex<Error>,
    /// Calls without an answer since the last answer.
    unanswered: AtomicU32,
    /// A call was answered since the last heartbeat began.
    has_answered: AtomicBool,
    /// The number of route refreshes since the session was last used.
    idle: AtomicU32,
    /// Stops the telemetry stream.
    pub(crate) stop: CancellationToken,
    /// Notified when the stream must be reopened.
    reopen: Notify,
    /// Notified when a healthy stream must be replaced.
    renew: Notify,
    /// Notified when the settings must be resent.
    resend: Notify,
}

/// The state that all sessions of a client share.
#[derive(Debug)]
pub(crate) struct Hub {
    pub(crate) dialler: Dialler,
    pub(crate) signer: Signer,
    /// The client's current settings.
    pub(crate) introduction: watch::Receiver<grpc::Settings>,
    /// Carries the commands from proxies.
    pub(crate) commands: mpsc::Sender<ProxyCommand>,
    pub(crate) stop: CancellationToken,
    /// Notified whenever the state of a session changes.
    pub(crate) changed: Notify,
}

/// A command that a proxy sent on its telemetry stream.
#[derive(Debug)]
pub(crate) struct ProxyCommand {
    pub(crate) proxy: Address,
    pub(crate) command: Command,
    /// The channel for the response.
    pub(crate) answer: mpsc::Sender<TelemetryCommand>,
}

impl ProxyCommand {
    /// Answers the command on the stream from which it came.
    pub(crate) fn reply(&self, code: Code, command: Command) {
        let status = Some(grpc::Status { code: code.into(), message: String::new() });
        if self.answer.try_send(TelemetryCommand { status, command: Some(command) }).is_err() {
            debug!(proxy = %self.proxy, "cannot send the response to a command from the proxy");
        }
    }
}

impl Session {
    pub(crate) fn new(address: Address, hub: &Hub) -> Result<Self, Error> {
        let stub = ArcSwap::from_pointee(stub(hub.dialler.channel(&address)?));
        let last_error = unreachable(&address, "the proxy has not answered yet".to_owned());
        Ok(Self {
            address,
            stub,
            state: watch::Sender::new(State::Connecting),
            last_error: Mutex::new(last_error),
            unanswered: AtomicU32::new(0),
            has_answered: AtomicBool::new(false),
            idle: AtomicU32::new(0),
            stop: hub.stop.child_token(),
            reopen: Notify::new(),
            renew: Notify::new(),
            resend: Notify::new(),
        })
    }

    pub(crate) fn stub(&self) -> Stub {
        Stub::clone(&self.stub.load())
    }

    pub(crate) fn state(&self) -> State {
        *self.state.borrow()
    }

    pub(crate) fn last_error(&self) -> Error {
        self.last_error.lock().clone()
    }

    /// Marks the session as used.
    pub(crate) fn used(&self) {
        if self.idle.load(Ordering::Relaxed) > 0 {
            self.idle.store(0, Ordering::Relaxed);
        }
    }

    /// Counts a route refresh, and returns the number of earlier ones since the last use.
    pub(crate) fn idle_rounds(&self) -> u32 {
        self.idle.fetch_add(1, Ordering::Relaxed)
    }

    /// Records a call that was answered. It writes only after a change, because every call does
    /// this.
    pub(crate) fn answered(&self) {
        if !self.has_answered.load(Ordering::Relaxed) {
            self.has_answered.store(true, Ordering::Relaxed);
        }
        if self.unanswered.load(Ordering::Relaxed) > 0 {
            self.unanswered.store(0, Ordering::Relaxed);
        }
    }

    /// Whether the last call got no answer in time.
    pub(crate) fn is_silent(&self) -> bool {
        self.unanswered.load(Ordering::Relaxed) > 0
    }

    /// Records a call that timed out. One timeout may be a slow server, but several suggest a
    /// broken connection.
    pub(crate) fn unanswered(&self) {
        if self.unanswered.fetch_add(1, Ordering::Relaxed) + 1 >= UNANSWERED_MAX {
            self.reopen.notify_one();
        }
    }

    /// Waits for a heartbeat. If neither it nor any other call is answered in time, the connection
    /// is opened anew: a hung proxy, or a load balancer in front of a lost one, keeps the socket
    /// alive.
    pub(crate) async fn heartbeat<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        self.has_answered.store(false, Ordering::Relaxed);
        let answer = tokio::time::timeout(HEARTBEAT_TIMEOUT, call).await.ok();
        if answer.is_none() && !self.has_answered.load(Ordering::Relaxed) {
            self.reopen.notify_one();
        }
        answer
    }

    /// Opens a new telemetry stream, which is signed with the current credentials.
    pub(crate) fn renew(&self) {
        self.renew.notify_one();
    }

    /// Resends the settings, because the proxy no longer knows this client.
    pub(crate) fn introduce_again(&self) {
        self.resend.notify_one();
    }

    fn set(&self, state: State, hub: &Hub) {
        if self.state.send_replace(state) != state {
            debug!(proxy = %self.address, ?state, "proxy");
        }
        hub.changed.notify_waiters();
    }
}

fn stub(channel: Channel) -> Stub {
    Stub::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// Keeps a telemetry stream to the proxy open, and reconnects until the client stops.
pub(crate) async fn run(session: Arc<Session>, hub: Arc<Hub>) {
    let mut failures = 0;
    loop {
        let outcome = tokio::select! {
            outcome = stream(&session, &hub) => outcome,
            () = session.stop.cancelled() => return,
        };

        let was_up = session.state() == State::Up;
        *session.last_error.lock() = match &outcome {
            Ok(()) => {
                unreachable(&session.address, "the proxy ended the telemetry stream".to_owned())
            }
            Err(error) => error.clone(),
        };

        session.answered();
        session.set(State::Down, &hub);
        failures = if was_up { 0 } else { failures + 1 };

        match outcome {
            Ok(()) => {
                info!(proxy = %session.address, "the telemetry stream ended; opening another")
            }
            Err(error) if failures <= 1 => {
                warn!(
                    proxy = %session.address, %error,
                    "lost the connection to the proxy; reconnecting"
                );
            }
            Err(error) => {
                debug!(proxy = %session.address, %error, failures, "the proxy is still unreachable")
            }
        }

        // Pause even after a healthy stream, because a proxy may close each stream as soon as it
        // has answered.
        tokio::select! {
            () = tokio::time::sleep(RECONNECT.after(failures)) => {}
            () = session.stop.cancelled() => return,
        }

        match hub.dialler.channel(&session.address) {
            Ok(channel) => session.stub.store(Arc::new(stub(channel))),
            Err(error) => warn!(proxy = %session.address, %error, "cannot connect"),
        }
        if was_up {
            session.set(State::Connecting, &hub);
        }
    }
}

/// Runs one telemetry stream, from the first settings to its end.
async fn stream(session: &Session, hub: &Hub) -> Result<(), Error> {
    let (answer, outgoing) = mpsc::channel(COMMANDS_MAX);
    let mut introduction = hub.introduction.clone();

    let settings_command = |settings: grpc::Settings| TelemetryCommand {
        status: Some(grpc::Status { code: Code::Ok.into(), message: String::new() }),
        command: Some(Command::Settings(settings)),
    };
    let first = settings_command(introduction.borrow_and_update().clone());
    answer.try_send(first).expect("the channel is new");

    let mut request = tonic::Request::new(ReceiverStream::new(outgoing));
    *request.metadata_mut() = tonic::metadata::MetadataMap::from_headers(hub.signer.headers()?);
    let mut stub = session.stub();
    let opened = tokio::time::timeout(SETTINGS_TIMEOUT, stub.telemetry(request)).await;
    let mut incoming = match opened {
        Ok(Ok(response)) => response.into_inner(),
        Ok(Err(status)) => return Err(failure(&session.address, &status, SETTINGS_TIMEOUT)),
        Err(_) => return Err(Error::TimedOut(SETTINGS_TIMEOUT)),
    };

    let mut resend_timer = tokio::time::interval(SETTINGS_PERIOD);
    resend_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    resend_timer.reset();
    let deadline = tokio::time::sleep(SETTINGS_TIMEOUT);
    tokio::pin!(deadline);

    loop {
        let up = session.state() == State::Up;
        tokio::select! {
            message = incoming.message() => match message {
                Ok(Some(command)) => handle_command(session, hub, &answer, command)?,
                Ok(None) => return Ok(()),
                Err(status) => return Err(failure(&session.address, &status, SETTINGS_TIMEOUT)),
            },
            () = &mut deadline, if !up => return Err(Error::TimedOut(SETTINGS_TIMEOUT)),
            () = session.reopen.notified() => {
                let reason = "the connection to the proxy may be broken and is being reopened";
                return Err(unreachable(&session.address, reason.to_owned()));
            }
            () = session.renew.notified() => return Ok(()),
            changed = introduction.changed() => {
                if changed.is_err() {
                    return Ok(());
                }
                // If the proxy does not read, the settings are sent with the next attempt.
                let _ = answer.try_send(settings_command(introduction.borrow_and_update().clone()));
            }
            _ = resend_timer.tick() => {
                let _ = answer.try_send(settings_command(introduction.borrow().clone()));
            }
            () = session.resend.notified() => {
                let _ = answer.try_send(settings_command(introduction.borrow().clone()));
            }
        }
    }
}

/// Handles one command. An error ends the stream.
fn handle_command(
    session: &Session,
    hub: &Hub,
    answer: &mpsc::Sender<TelemetryCommand>,
    message: TelemetryCommand,
) -> Result<(), Error> {
    let Some(command) = message.command else {
        if let Some(status) = &message.status {
            error::check(Some(status), "")?;
        }
        return Ok(());
    };

    if let Command::Settings(_) = &command {
        if let Some(status) = &message.status {
            error::check(Some(status), "")?;
        }
        session.set(State::Up, hub);
    }
    if let Command::ReconnectEndpointsCommand(_) = &command {
        info!(proxy = %session.address, "the proxy requested a reconnect");
        session.reopen.notify_one();
        return Ok(());
    }

    let proxy = session.address.clone();
    if hub.commands.try_send(ProxyCommand { proxy, command, answer: answer.clone() }).is_err() {
        warn!(
            proxy = %session.address,
            "dropped a command from the proxy because too many are queued"
        );
    }
    Ok(())
}

fn unreachable(address: &Address, reason: String) -> Error {
    Error::Unreachable { endpoints: address.to_string(), reason }
}

/// Converts the status of a failed call to an error.
pub(crate) fn failure(address: &Address, status: &tonic::Status, timeout: Duration) -> Error {
    use tonic::Code::{
        Cancelled, DeadlineExceeded, Internal, PermissionDenied, ResourceExhausted,
        Unauthenticated, Unavailable, Unknown,
    };
    let reason = reason(status);
    // A broken connection has an underlying error. A response from the server with the same code
    // has none.
    let broken = std::error::Error::source(status).is_some();

    match status.code() {
        Unavailable => unreachable(address, reason),
        Cancelled | Unknown | Internal if broken => unreachable(address, reason),
        DeadlineExceeded | Cancelled => Error::TimedOut(timeout),
        PermissionDenied => Error::Forbidden { reason },
        Unauthenticated => Error::Unauthenticated { reason },
        ResourceExhausted => Error::Throttled { reason },
        code @ (Internal | Unknown) => Error::Server { code: code.into(), reason },
        code => Error::Refused { code: code.into(), reason },
    }
}

/// The transport's error message, followed by its causes.
fn reason(status: &tonic::Status) -> String {
    let mut text = status.message().to_owned();
    let mut source = std::error::Error::source(status);
    while let Some(error) = source {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        source = error.source();
    }
    text
}
