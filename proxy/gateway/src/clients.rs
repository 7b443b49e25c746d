//! The connected clients: the settings that each reported, and the stream for commands to it.

use std::collections::HashMap;
use std::net::IpAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use auth::Principal;
use parking_lot::Mutex;
use protocol::grpc::{ClientType, Resource, Settings, TelemetryCommand};
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::Status;

use crate::grpc::context::{Connection, Context};

/// Limit (gRPC): Clients of one proxy.
pub const CLIENTS_MAX: usize = 100_000;
/// A client whose connection is gone is forgotten when it has said nothing for so long: most clients beat
/// every ten seconds, the slowest every thirty, and whoever still lives has come back by then.
pub const ABSENT_MAX: Duration = Duration::from_secs(35);
/// A silence of this length may be a network failure, because it is longer than the period of most clients' heartbeats.
const SILENCE_MIN: Duration = Duration::from_secs(11);
/// A client replaces its telemetry stream within this time after a network failure.
const RECONNECT_MAX: Duration = Duration::from_secs(5);
/// Limit (gRPC): Commands queued for one client.
pub const COMMANDS_MAX: usize = 64;

/// What a client is told on its stream; in boxes, as a channel keeps room for dozens, and most clients
/// are never told anything.
pub type Commands = mpsc::Sender<Result<Box<TelemetryCommand>, Status>>;

/// One client.
#[derive(Debug, Clone)]
pub struct Client {
    pub settings: Option<Arc<Settings>>,
    pub kind: ClientType,
    pub group: Option<String>,
    pub language: String,
    pub version: String,
    pub remote: String,
    /// See [`Context::consumer_user`].
    pub consumer_user: Option<String>,
    pub first_seen: Instant,
    pub seen: Instant,
    /// The latest silence of at least [`SILENCE_MIN`] that has ended.
    silence: Option<Range<Instant>>,
    /// The connection on which it was heard last.
    connection: Weak<Connection>,
    stream: Option<(u64, Commands)>,
    /// Who opened its last stream, and from where; nobody where nobody is asked who they are.
    user: Option<(Principal, IpAddr)>,
}

impl Client {
    pub fn user_name(&self) -> Option<&str> {
        self.user.as_ref().map(|(principal, _)| principal.name())
    }

    fn heard(&mut self, now: Instant) {
        if now.duration_since(self.seen) >= SILENCE_MIN {
            self.silence = Some(self.seen..now);
        }
        self.seen = now;
    }

    fn publishes(&self) -> bool {
        self.settings.as_deref().is_some_and(|settings| published(settings).next().is_some())
    }

    fn is_connected(&self) -> bool {
        self.stream.is_some() || self.connection.strong_count() > 0
    }
}

/// A client that says it publishes to a topic, and can receive transaction checks.
#[derive(Debug)]
pub struct Publisher {
    pub client_id: String,
    pub topic: Resource,
    pub user: Option<(Principal, IpAddr)>,
    /// The stream that this user opened.
    pub stream: Commands,
}

/// All clients of this proxy.
#[derive(Debug, Default)]
pub struct Clients {
    table: Mutex<Table>,
    /// Who waits for the answer to a command, by its nonce.
    asked: Mutex<HashMap<String, oneshot::Sender<Told>>>,
    nonces: AtomicU64,
    /// Notified when a producer arrives or leaves, or its stream begins or ends.
    pub published_changed: Notify,
    /// Notified when a consumer arrives, leaves or changes its settings.
    pub consumers_changed: Notify,
}

/// What a client answers to a command.
#[derive(Debug, Clone, Default)]
pub struct Told {
    pub status: Option<protocol::grpc::Status>,
    pub text: Option<String>,
}

/// A question whose answer nobody waits for any more leaves nothing behind.
struct Asking<'c>(&'c Clients, String);

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        self.0.asked.lock().remove(&self.1);
    }
}

#[derive(Debug, Default)]
struct Table {
    clients: HashMap<String, Client>,
    streams: u64,
}

impl Table {
    /// The entry of whoever asks; `None` when there is no room for one more.
    fn entry(&mut self, context: &Context, now: Instant) -> Option<&mut Client> {
        if !self.clients.contains_key(&context.client_id) {
            if self.clients.len() >= CLIENTS_MAX {
                return None;
            }
            let client = Client {
                settings: None,
                kind: ClientType::Unspecified,
                group: None,
                language: context.language.clone(),
                version: context.version.clone(),
                remote: String::new(),
                consumer_user: None,
                first_seen: now,
                seen: now,
                silence: None,
                connection: Weak::new(),
                stream: None,
                user: None,
            };
            self.clients.insert(context.client_id.clone(), client);
        }
        let client = self.clients.get_mut(&context.client_id)?;
        client.heard(now);
        if !std::ptr::eq(client.connection.as_ptr(), Arc::as_ptr(&context.connection)) {
            client.connection = Arc::downgrade(&context.connection);
            client.remote = context.connection.remote.to_string();
        }
        Some(client)
    }
}

impl Clients {
    /// Takes note of what a client says of itself; false when there is no room for it.
    pub fn describe(&self, context: &Context, settings: Arc<Settings>, now: Instant) -> bool {
        let mut table = self.table.lock();
        let Some(client) = table.entry(context, now) else { return false };
        client.kind = settings.client_type();
        if let Some(group) = group_of(&settings) {
            client.group = Some(group.to_owned());
        }
        let publishes = published(&settings).next().is_some();
        let changed = client.settings.as_ref() != Some(&settings);
        client.settings = Some(settings);
        if client.group.is_some() {
            self.consumers_changed.notify_one();
        }
        drop(table);
        if publishes && changed {
            self.published_changed.notify_one();
        }
        true
    }

    /// The client is there and belongs to `group`.
    pub fn beat(
        &self,
        context: &Context,
        kind: ClientType,
        group: Option<&str>,
        now: Instant,
    ) -> bool {
        let mut table = self.table.lock();
        let Some(client) = table.entry(context, now) else { return false };
        if kind != ClientType::Unspecified {
            client.kind = kind;
        }
        if let Some(group) = group.filter(|group| client.group.as_deref() != Some(*group)) {
            client.group = Some(group.to_owned());
            self.consumers_changed.notify_one();
        }
        true
    }

    /// Notes a call of a client that is already known.
    pub fn heard(&self, client_id: &str, now: Instant) {
        if let Some(client) = self.table.lock().clients.get_mut(client_id) {
            client.heard(now);
        }
    }

    /// The silence of a client that has just ended, if there is one.
    pub fn recent_silence(&self, client_id: &str, now: Instant) -> Option<Range<Instant>> {
        let silence = self.table.lock().clients.get(client_id)?.silence.clone()?;
        (now.duration_since(silence.end) <= RECONNECT_MAX).then_some(silence)
    }

    /// From now on the client is told things on this stream; the number names it.
    pub fn attach(
        &self,
        context: &Context,
        principal: Option<Principal>,
        commands: Commands,
        now: Instant,
    ) -> Option<u64> {
        let mut table = self.table.lock();
        table.streams += 1;
        let stream = table.streams;
        let client = table.entry(context, now)?;
        client.stream = Some((stream, commands));
        client.consumer_user.clone_from(&context.consumer_user);
        client.user = principal.map(|principal| (principal, context.connection.remote.ip()));
        if client.publishes() {
            self.published_changed.notify_one();
        }
        Some(stream)
    }

    /// The stream has ended. Its client may be there all the same: clients end streams to open new ones.
    pub fn detach(&self, client_id: &str, stream: u64, now: Instant) {
        let mut table = self.table.lock();
        let Some(client) = table.clients.get_mut(client_id) else { return };
        if client.stream.as_ref().is_some_and(|(own, _)| *own == stream) {
            client.stream = None;
            client.heard(now);
            self.consumers_changed.notify_one();
            if client.publishes() {
                self.published_changed.notify_one();
            }
        }
    }

    /// The client has left.
    pub fn remove(&self, client_id: &str) -> Option<Client> {
        let removed = self.table.lock().clients.remove(client_id);
        self.consumers_changed.notify_one();
        if removed.as_ref().is_some_and(Client::publishes) {
            self.published_changed.notify_one();
        }
        removed
    }

    pub fn settings(&self, client_id: &str) -> Option<Arc<Settings>> {
        self.table.lock().clients.get(client_id)?.settings.clone()
    }

    /// Like [`Self::kind`], with the time at which the client has first called this proxy.
    pub fn kind_and_start(&self, client_id: &str) -> (ClientType, Option<Instant>) {
        let table = self.table.lock();
        let known = table.clients.get(client_id);
        known.map_or((ClientType::Unspecified, None), |client| {
            (client.kind, Some(client.first_seen))
        })
    }

    /// What kind of client this is, as far as it has said so.
    pub fn kind(&self, client_id: &str) -> ClientType {
        let table = self.table.lock();
        table.clients.get(client_id).map_or(ClientType::Unspecified, |client| client.kind)
    }

    /// Whether a client is there, as far as we know.
    pub fn knows(&self, client_id: &str) -> bool {
        self.table.lock().clients.contains_key(client_id)
    }

    /// Forgets those that have been silent, on no stream, for `silent_max`, or away for too long, and gives
    /// their ids.
    pub fn expire(&self, silent_max: Duration, now: Instant) -> Vec<String> {
        let mut gone = Vec::new();
        self.table.lock().clients.retain(|id, client| {
            let connected = client.connection.strong_count() > 0;
            let patience = if connected { silent_max } else { silent_max.min(ABSENT_MAX) };
            let stays = client.stream.is_some() || now.duration_since(client.seen) < patience;
            if !stays {
                gone.push(id.clone());
            }
            stays
        });
        if !gone.is_empty() {
            self.consumers_changed.notify_one();
        }
        gone
    }

    /// Tells one client something; false when it cannot be told.
    pub fn tell(&self, client_id: &str, command: TelemetryCommand) -> bool {
        let table = self.table.lock();
        let stream = table.clients.get(client_id).and_then(|client| client.stream.as_ref());
        stream.is_some_and(|(_, commands)| commands.try_send(Ok(Box::new(command))).is_ok())
    }

    /// Tells one client something and waits for its answer; `command` gets the nonce of the question.
    pub async fn ask(
        &self,
        client_id: &str,
        command: impl FnOnce(String) -> TelemetryCommand,
        timeout: Duration,
    ) -> Option<Told> {
        let nonce = format!("{:016x}", self.nonces.fetch_add(1, Ordering::Relaxed));
        let (sender, answer) = oneshot::channel();
        self.asked.lock().insert(nonce.clone(), sender);
        let asking = Asking(self, nonce);
        if !self.tell(client_id, command(asking.1.clone())) {
            return None;
        }
        tokio::time::timeout(timeout, answer).await.ok()?.ok()
    }

    /// A client answers a command.
    pub fn answered(&self, nonce: &str, told: Told) {
        if let Some(waiting) = self.asked.lock().remove(nonce) {
            // Whoever asked may have given up in this very moment.
            let _ = waiting.send(told);
        }
    }

    /// The clients with an open stream that publish to topics that are `wanted`.
    pub fn publishers(&self, wanted: impl Fn(&str) -> bool) -> Vec<Publisher> {
        let mut found = Vec::new();
        for (id, client) in &self.table.lock().clients {
            let Some((_, stream)) = &client.stream else { continue };
            let topics = client.settings.as_deref().into_iter().flat_map(published);
            found.extend(topics.filter(|topic| wanted(&topic.name)).map(|topic| Publisher {
                client_id: id.clone(),
                topic: topic.clone(),
                user: client.user.clone(),
                stream: stream.clone(),
            }));
        }
        found
    }

    /// Copies of the consumers whose connection is open and whose group is `wanted`.
    pub fn consumers(&self, wanted: impl Fn(&str) -> bool) -> Vec<(String, Client)> {
        let table = self.table.lock();
        let found = table.clients.iter().filter(|(_, client)| {
            client.is_connected() && client.group.as_deref().is_some_and(&wanted)
        });
        found.map(|(id, client)| (id.clone(), client.clone())).collect()
    }

    /// The number of clients whose connection is open, and copies of at most `limit` of them.
    pub fn connected(&self, limit: usize) -> (usize, Vec<(String, Client)>) {
        let table = self.table.lock();
        let found = table.clients.iter().filter(|(_, client)| client.is_connected());
        let copies = found.clone().take(limit).map(|(id, client)| (id.clone(), client.clone()));
        (found.count(), copies.collect())
    }

    /// A copy of everybody, for those who report.
    pub fn all(&self) -> Vec<(String, Client)> {
        let table = self.table.lock();
        table.clients.iter().map(|(id, client)| (id.clone(), client.clone())).collect()
    }
}

fn group_of(settings: &Settings) -> Option<&str> {
    use protocol::grpc::settings::PubSub;
    match &settings.pub_sub {
        Some(PubSub::Subscription(subscription)) => {
            subscription.group.as_ref().map(|group| group.name.as_str())
        }
        _ => None,
    }
}

pub fn published(settings: &Settings) -> impl Iterator<Item = &Resource> {
    use protocol::grpc::settings::PubSub;
    let topics = match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => publishing.topics.as_slice(),
        _ => &[],
    };
    topics.iter()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SILENT_MAX: Duration = Duration::from_secs(120);

    fn context() -> Context {
        let nobody = ([127, 0, 0, 1], 1).into();
        let connection = Arc::new(Connection::new(nobody, nobody, None));
        Context { client_id: "c".to_owned(), ..Context::anonymous(connection) }
    }

    /// A client that has spoken, at `now`.
    fn heard(context: &Context, now: Instant) -> Clients {
        let clients = Clients::default();
        assert!(clients.beat(context, ClientType::PushConsumer, Some("g"), now));
        clients
    }

    #[test]
    fn a_silent_client_is_forgotten_sooner_when_its_connection_is_gone() {
        let now = remoting::clock::instant();
        let context = context();
        let clients = heard(&context, now);
        assert!(clients.expire(SILENT_MAX, now + ABSENT_MAX).is_empty() && clients.knows("c"));
        assert_eq!(clients.expire(SILENT_MAX, now + SILENT_MAX), ["c"]);
        let clients = heard(&context, now);
        drop(context);
        assert!(clients.expire(SILENT_MAX, now + ABSENT_MAX - Duration::from_millis(1)).is_empty());
        assert_eq!(clients.expire(SILENT_MAX, now + ABSENT_MAX), ["c"]);
        assert!(!clients.knows("c"));
    }

    #[test]
    fn who_ends_a_stream_and_goes_on_with_heartbeats_stays() {
        let mut now = remoting::clock::instant();
        let first = context();
        let clients = heard(&first, now);
        let stream = clients.attach(&first, None, mpsc::channel(1).0, now).unwrap();
        now += 2 * SILENT_MAX;
        assert!(clients.expire(SILENT_MAX, now).is_empty(), "its stream says that it is there");
        clients.detach("c", stream, now);
        // It comes back on another connection.
        let second = context();
        drop(first);
        for _ in 0..10 {
            now += ABSENT_MAX - Duration::from_secs(1);
            assert!(clients.expire(SILENT_MAX, now).is_empty());
            assert!(clients.beat(&second, ClientType::Unspecified, None, now));
        }
    }

    #[test]
    fn the_end_of_a_stream_says_nothing_of_the_one_that_replaced_it() {
        let now = remoting::clock::instant();
        let context = context();
        let clients = heard(&context, now);
        let first = clients.attach(&context, None, mpsc::channel(1).0, now).unwrap();
        let (commands, mut told) = mpsc::channel(1);
        clients.attach(&context, None, commands, now).unwrap();
        clients.detach("c", first, now);
        assert!(clients.tell("c", TelemetryCommand::default()) && told.try_recv().is_ok());
    }

    #[test]
    fn only_a_long_silence_that_has_just_ended_counts() {
        let start = remoting::clock::instant();
        let clients = heard(&context(), start);
        let beat = start + Duration::from_secs(10);
        clients.heard("c", beat);
        assert_eq!(clients.recent_silence("c", beat), None);

        let back = beat + SILENCE_MIN;
        clients.heard("c", back);
        assert_eq!(clients.recent_silence("c", back + RECONNECT_MAX), Some(beat..back));
        assert_eq!(clients.recent_silence("c", back + 2 * RECONNECT_MAX), None);
    }
}
