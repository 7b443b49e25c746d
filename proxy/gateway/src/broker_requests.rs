//! Handles requests from brokers to the clients of this proxy: transaction checks for producers, and notices to consumers
//! that they have lost a lite topic, and the shutdown of consumers at other proxies. Also reports the producers of each topic
//! as a group of that name, so that brokers send their checks here.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use auth::Asks;
use backend::Failed;
use bytes::Bytes;
use protocol::body::{HeartbeatData, ProducerData};
use protocol::frame::Command;
use protocol::grpc::telemetry_command::Command as Told;
use protocol::grpc::{
    NotifyUnsubscribeLiteCommand, RecoverOrphanedTransactionCommand, TelemetryCommand,
};
use protocol::header::client::UnregisterClient;
use protocol::header::lite::NotifyUnsubscribeLite;
use protocol::header::transaction::{
    CHECK_NUMBER_FIELD, CHECK_STEP_FIELD, CheckTransactionState, EndTransaction, ONLY_SENDER_FIELD,
    SENDER_ID, SENDER_USER,
};
use protocol::json::{self, Dialect};
use protocol::properties::{self, name};
use protocol::record::{Record, sys_flag};
use protocol::request::RequestCode;
use remoting::process::Shutdown;
use tokio::sync::mpsc;
use tracing::{debug, warn};

use crate::clients::Publisher;
use crate::gateway::Gateway;
use crate::grpc::access::may_publish;
use crate::grpc::end_transaction::TransactionId;
use crate::grpc::namespaces;
use crate::grpc::notify_client_termination::terminate;
use crate::message::{Delivery, from_record};

/// Notices that wait here; brokers ask again about transactions, and clients say again what they want.
pub const NOTICES_MAX: usize = 1024;
/// Producer groups in one heartbeat.
const GROUPS_PER_BEAT: usize = 100;

/// What a broker says to a client.
#[derive(Debug)]
pub enum Notice {
    Transaction(Question),
    LiteTopicLost(NotifyUnsubscribeLite),
    Terminated(UnregisterClient),
}

impl Notice {
    /// Reads a request of a broker; `None` when it is none that is forwarded.
    pub fn read(request: &Command<'_>) -> Option<Self> {
        match RequestCode::from_wire(request.code)? {
            RequestCode::CheckTransactionState => Question::read(request).map(Self::Transaction),
            RequestCode::NotifyUnsubscribeLite => {
                request.fields.read().ok().map(Self::LiteTopicLost)
            }
            RequestCode::UnregisterClient => request.fields.read().ok().map(Self::Terminated),
            _ => None,
        }
    }
}

/// One question of a broker.
#[derive(Debug)]
pub struct Question {
    /// As the broker names itself, if it does.
    pub broker: Option<String>,
    pub header: CheckTransactionState,
    /// The half message, as a record.
    pub record: Bytes,
    /// The fields with which the broker takes back a check that cannot be delivered.
    returned_fields: Vec<(&'static str, String)>,
    /// Whether the broker will ask again for another producer than the sender.
    only_sender: bool,
}

impl Question {
    /// Reads a request of the code 39.
    fn read(request: &Command<'_>) -> Option<Self> {
        let header = request.fields.read().ok()?;
        let broker = request.fields.get("bname").filter(|name| !name.is_empty());
        let record = Bytes::copy_from_slice(&request.body);
        let field = |name: &'static str| Some((name, request.fields.get(name)?.to_owned()));
        let returned_fields =
            [CHECK_NUMBER_FIELD, CHECK_STEP_FIELD].into_iter().filter_map(field).collect();
        let only_sender = request.fields.get(ONLY_SENDER_FIELD).is_some();
        Some(Self {
            broker: broker.map(str::to_owned),
            header,
            record,
            returned_fields,
            only_sender,
        })
    }

    /// Tells the broker that no producer has received this check, so that it asks elsewhere or does not count it.
    pub(crate) fn return_to_broker(self, gateway: &Arc<Gateway>) {
        let Some(broker) = self.broker.filter(|_| !self.returned_fields.is_empty()) else { return };
        let header = EndTransaction {
            topic: None,
            producer_group: gateway.own_id.clone(),
            tran_state_table_offset: self.header.tran_state_table_offset,
            commit_log_offset: self.header.commit_log_offset,
            commit_or_rollback: sys_flag::TRANSACTION_NOT,
            from_transaction_check: Some(true),
            msg_id: self.header.msg_id.unwrap_or_default(),
            transaction_id: None,
        };
        let mut command = Command::request(RequestCode::EndTransaction.to_wire(), &header);
        for (name, value) in self.returned_fields {
            command.fields = command.fields.with(name, value);
        }

        let backend = gateway.backend.clone();
        tokio::spawn(async move {
            if let Err(error) = backend.command(&broker, command).await {
                debug!(broker, %error, "cannot return a transaction check to its broker");
            }
        });
    }
}

/// Passes notices on until the process ends.
pub async fn forward(
    gateway: Arc<Gateway>,
    mut notices: mpsc::Receiver<Notice>,
    shutdown: Shutdown,
) {
    while let Some(Some(notice)) = shutdown.run_until_cancelled(notices.recv()).await {
        match notice {
            Notice::Transaction(question) => {
                if let Err(reason) = ask(&gateway, &question).await {
                    debug!(reason, "cannot forward a broker's transaction check to a producer");
                    question.return_to_broker(&gateway);
                }
            }
            Notice::LiteTopicLost(lost) => tell_lost(&gateway, lost),
            Notice::Terminated(client) => drop(terminate(&gateway, client.client_id)),
        }
    }
}

fn tell_lost(gateway: &Gateway, lost: NotifyUnsubscribeLite) {
    let command = NotifyUnsubscribeLiteCommand { lite_topic: lost.lite_topic };
    let command = Some(Told::NotifyUnsubscribeLiteCommand(command));
    if !gateway.clients.tell(&lost.client_id, TelemetryCommand { status: None, command }) {
        let client_id = lost.client_id;
        let group = lost.consumer_group;
        debug!(
            client_id,
            group, "cannot notify a client that it was unsubscribed from a lite topic"
        );
    }
}

async fn ask(gateway: &Gateway, question: &Question) -> Result<(), String> {
    let (record, _) = Record::decode(&question.record).map_err(|error| error.to_string())?;
    let broker = match &question.broker {
        Some(broker) => broker.clone(),
        None => broker_at(gateway, record.store_host).await?,
    };
    let id = properties::get_str(record.properties, name::UNIQ_KEY);
    let id = id.or(question.header.transaction_id.as_deref()).unwrap_or_default();
    let transaction_id = TransactionId {
        message_id: id,
        broker: &broker,
        position: question.header.commit_log_offset,
        queue_offset: question.header.tran_state_table_offset,
    };

    for publisher in recipients(gateway, &record, question.only_sender) {
        // The question carries the message.
        if !may_publish(gateway, &publisher).await {
            continue;
        }

        let delivery = Delivery { topic: publisher.topic, attempt: 1, ..Delivery::default() };
        let mut message = from_record(&record, &question.record, delivery);
        namespaces::message_to_client(&mut message);
        let command = RecoverOrphanedTransactionCommand {
            transaction_id: transaction_id.to_string(),
            message: Some(message),
        };
        let command = Some(Told::RecoverOrphanedTransactionCommand(command));
        if publisher
            .stream
            .try_send(Ok(Box::new(TelemetryCommand { status: None, command })))
            .is_ok()
        {
            return Ok(());
        }
    }
    Err(format!("no suitable producer of `{}` is connected to this proxy", record.topic))
}

/// The sender of a half message, and then the other producers of its user, beginning with another one each time.
fn recipients(gateway: &Gateway, half: &Record<'_>, only_sender: bool) -> Vec<Publisher> {
    let sender_id = properties::get_str(half.properties, SENDER_ID);
    let is_sender = |publisher: &Publisher| sender_id == Some(publisher.client_id.as_str());
    let user = properties::get_str(half.properties, SENDER_USER);
    let user = user.filter(|_| gateway.backend.asks() != Asks::Nothing);

    let mut publishers = gateway.clients.publishers(|published| published == half.topic);
    publishers.retain(|publisher| {
        let own = publisher.user.as_ref().map(|(principal, _)| principal.name());
        (user.is_none() || own == user) && (!only_sender || is_sender(publisher))
    });

    let first = gateway.turn.fetch_add(1, Ordering::Relaxed).checked_rem(publishers.len());
    publishers.rotate_left(first.unwrap_or(0));
    publishers.sort_by_key(|publisher| !is_sender(publisher));
    publishers
}

/// The topics that have a producer here who can receive checks and may send to them.
async fn topics_published(gateway: &Gateway) -> BTreeSet<String> {
    let mut topics = BTreeSet::new();
    for publisher in gateway.clients.publishers(|_| true) {
        if !topics.contains(&publisher.topic.name) && may_publish(gateway, &publisher).await {
            topics.insert(publisher.topic.name);
        }
    }
    topics
}

async fn broker_at(gateway: &Gateway, address: SocketAddr) -> Result<String, String> {
    let broker = gateway.backend.broker_at(&address.to_string()).await;
    broker.ok_or_else(|| format!("no broker is known at {address}"))
}

/// Tells brokers who produces here, at once when that changes, and again and again.
///
/// A topic without producers is taken back: the stock broker closes the connection of whoever falls silent
/// about a group it once reported, and all other requests go over that connection too.
pub async fn report(gateway: Arc<Gateway>, shutdown: Shutdown) {
    let mut reported: BTreeSet<String> = BTreeSet::new();
    loop {
        tokio::select! {
            () = gateway.clients.published_changed.notified() => {}
            () = tokio::time::sleep(gateway.config.heartbeat_period) => {}
            () = shutdown.cancelled() => return,
        }
        let topics = topics_published(&gateway).await;
        if topics.is_empty() && reported.is_empty() {
            continue;
        }
        let brokers = match gateway.backend.brokers().await {
            Ok(brokers) => brokers,
            Err(error) => {
                warn!(%error, "cannot register producers with the brokers");
                continue;
            }
        };
        let gone: Vec<&String> = reported.difference(&topics).collect();
        let here: Vec<&String> = topics.iter().collect();
        for broker in &brokers {
            let mut outcome = Ok(());
            for topic in &gone {
                outcome = outcome.and(leave(&gateway, broker, topic).await);
            }
            for topics in here.chunks(GROUPS_PER_BEAT) {
                outcome = outcome.and(beat(&gateway, broker, topics).await);
            }
            if let Err(error) = outcome {
                debug!(broker, %error, "cannot register producers with a broker");
            }
        }
        reported = topics;
    }
}

async fn leave(gateway: &Gateway, broker: &str, topic: &str) -> Result<(), Failed> {
    let request = UnregisterClient {
        client_id: gateway.own_id.clone(),
        producer_group: Some(topic.to_owned()),
        consumer_group: None,
    };
    gateway.backend.ask(broker, &request, Vec::new()).await.map(|_| ())
}

async fn beat(gateway: &Gateway, broker: &str, topics: &[&String]) -> Result<(), Failed> {
    let groups = topics.iter().map(|topic| ProducerData { group_name: (*topic).clone() });
    let beat = HeartbeatData {
        client_id: gateway.own_id.clone(),
        producer_data_set: groups.collect(),
        ..HeartbeatData::default()
    };
    let command = Command::request(RequestCode::Heartbeat.to_wire(), &protocol::header::Empty {});
    let command = command.with_body(json::write(&beat, Dialect::Standard));
    gateway.backend.command(broker, command).await.map(|_| ())
}
