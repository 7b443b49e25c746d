//! Delivers one stored message again to one group, through the group's retry topic.

use protocol::body::{DeadLetterOffsets, MessageModel, MessageQueue, dead_letter_index};
use protocol::header::dead_letter::SettleDeadLetters;
use protocol::header::send::Send;
use protocol::json::{self, Dialect};
use protocol::properties::{self, name as property};
use protocol::record::sys_flag;
use protocol::reply::ReplyCode;
use protocol::{internal, kafka, name};
use remoting::clock;

use crate::cluster::BrokerQueue;
use crate::dead_letters;
use crate::error::{Error, ErrorKind};
use crate::figures::KafkaGroupType;
use crate::handle::Admin;
use crate::locate::{Located, by_offset_id, is_held};
use crate::send::{self, SEND_OK, is_managed};

/// The attribute of a group that consumes lite topics.
const LITE_PARENT: &str = "lite.bind.topic";
const OF_KAFKA: &str = "a Kafka consumer group reads no retry topic; reset the group to the message, or publish it again";

/// A checked request to deliver a message again.
#[derive(Debug)]
pub struct Resend {
    admin: Admin,
    group: String,
    located: Located,
    is_ordered: bool,
    /// The topic under which the group receives the message.
    pub topic: String,
}

impl Admin {
    /// Checks that the group would receive the message. A retry or a dead letter stands for its original.
    pub async fn plan_resend(&self, group: &str, located: Located) -> Result<Resend, Error> {
        let cluster = &self.cluster;
        let Located { broker, message } = &located;
        let refuse = |reason: &str| {
            Err(Error::Invalid(format!("cannot send the message to the group `{group}`: {reason}")))
        };
        name::check_group(group).map_err(|error| Error::Invalid(error.to_string()))?;
        if let Some(held) = &message.held {
            return refuse(&crate::held::describe(held));
        }
        if is_held(&message.topic) {
            return refuse("it is still delayed, or its transaction is not committed");
        }
        let original = message.property(property::RETRY_TOPIC);
        let topic = original.filter(|_| internal::is_of_group(&message.topic));
        let topic = topic.unwrap_or(&message.topic).to_owned();
        // A broker may create the group whose settings are requested, so its existence is checked first.
        self.group(group).await?;
        let config = cluster.group_config(&broker.address, group).await?;
        if internal::is_group(group) || config.attributes.contains_key(LITE_PARENT) {
            return refuse("system groups and consumers of lite topics read no retry topic");
        }
        match cluster.consumer_connection(group, Some(&broker.address)).await {
            Ok(members) if members.message_model == MessageModel::Broadcasting => {
                return refuse("a group that broadcasts reads no retry topic");
            }
            Ok(members) if members.has_partition_owners() => return refuse(OF_KAFKA),
            Ok(_) | Err(Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        if Box::pin(self.is_kafka_consumer_group(group)).await? {
            return refuse(OF_KAFKA);
        }
        if !cluster.groups_of(&topic).await?.contains(group) {
            return refuse(&format!("it does not consume the topic `{topic}`"));
        }
        // A stock broker does not give the messages of this retry topic to consumers that pop.
        if dead_letters::pending(cluster, &broker.address, group).await?.1 {
            let remark = format!(
                "the broker {} cannot send a message to one group; this requires a FerroMQ broker",
                broker.name
            );
            return Err(Error::refusal(ReplyCode::RequestCodeNotSupported, remark));
        }
        let admin = self.clone();
        let is_ordered = config.consume_message_orderly;
        Ok(Resend { admin, group: group.to_owned(), located, is_ordered, topic })
    }

    /// Whether Kafka's consumers use a group, or were its last members. Only the coordinator knows that.
    async fn is_kafka_consumer_group(&self, group: &str) -> Result<bool, Error> {
        let detail = match self.group_detail(group).await {
            Err(error) if error.kind() == ErrorKind::PermissionDenied => return Ok(false),
            detail => detail?,
        };
        let pops = detail.row.subscriptions.iter().any(|subscription| subscription.pops);
        Ok(!pops && detail.row.kafka_type.is_some_and(|kind| kind != KafkaGroupType::Share))
    }
}

impl Resend {
    /// Stores the copy. Returns whether the disk and the replicas have confirmed it in time.
    pub async fn apply(self) -> Result<bool, Error> {
        let properties = self.properties();
        let cluster = &self.admin.cluster;
        let Located { broker, message } = &self.located;
        let queue = MessageQueue::new(name::retry_topic(&self.group), broker.name.as_str(), 0);
        let to = BrokerQueue { queue, address: broker.address.clone() };
        // A group that consumes in order gets only redriven messages from its retry topic. The broker makes the copy a
        // dead letter if it exceeds this limit, or if a member holds the lock of a queue.
        let original = message.whole_record(b"");
        let is_record = message.property(kafka::PROPERTY).is_some();
        let born_ms = if is_record { message.born_timestamp } else { clock::now_ms() };
        let header = Send {
            flag: message.flag,
            sys_flag: match original.sys_flag & sys_flag::COMPRESSED {
                0 => 0,
                _ => sys_flag::COMPRESSED | sys_flag::COMPRESSION_ZLIB,
            },
            max_reconsume_times: self.is_ordered.then_some(-1),
            ..send::header(&to, &properties, false, born_ms)
        };
        let sent = cluster
            .send_with(&to, header, original.body.to_vec(), crate::send::Marks::default())
            .await?;
        let stored =
            by_offset_id(cluster, &to.address, &to.queue.topic, &sent.reply.msg_id).await?;
        if let Some(letter) = stored.filter(|it| it.topic != to.queue.topic) {
            // The nameservers may not know a new dead-letter topic yet, so the broker is asked directly.
            let index = dead_letter_index(letter.queue_id, letter.queue_offset);
            let ranges = Vec::from_iter(std::iter::once(index..index + 1));
            let body = json::write(&DeadLetterOffsets { ranges }, Dialect::Standard);
            let request = SettleDeadLetters { consumer_group: self.group.clone(), redrive: true };
            cluster.ask_with(&to.address, &request, body).await?;
        }
        Ok(sent.status == SEND_OK)
    }

    /// The user's properties and the ids of the message, without those that would delay or place the copy.
    fn properties(&self) -> String {
        let message = &self.located.message;
        let is_record = message.property(kafka::PROPERTY).is_some();
        let is_kept = |name: &str| {
            is_record && crate::record::is_header(name)
                || !is_managed(name) && ![property::LITE_TOPIC, property::PRIORITY].contains(&name)
        };
        let id = message.id();
        let offset_id = message.offset_id();
        // The order of the properties is that of a record's headers.
        let mut pairs =
            Vec::from_iter(message.properties.iter().map(|(name, value)| (&**name, &**value)));
        pairs.retain(|(name, _)| is_kept(name));
        pairs.extend([
            (property::UNIQ_KEY, id.as_str()),
            (property::RETRY_TOPIC, self.topic.as_str()),
            (
                property::ORIGIN_MESSAGE_ID,
                message.property(property::ORIGIN_MESSAGE_ID).unwrap_or(&offset_id),
            ),
        ]);
        String::from_utf8_lossy(&properties::encode(pairs)).into_owned()
    }
}
