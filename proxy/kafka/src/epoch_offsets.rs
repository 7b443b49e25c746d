//! OffsetForLeaderEpoch, with which a consumer checks its position after a change of the leader.

use kafka_core::context::{ByTopic, Decode, by_topic, with_topics};
use kafka_core::error::text;
use kafka_protocol::messages::OffsetForLeaderEpochResponse;
use kafka_protocol::messages::offset_for_leader_epoch_response::{
    EpochEndOffset, OffsetForLeaderTopicResult,
};
use kafka_wire::Reader;

use crate::context::{Context, DESCRIBE};

pub(crate) struct Questions(ByTopic<Question>);

struct Question {
    partition: i32,
    /// The epoch that the client has from Metadata.
    current_epoch: i32,
    /// The epoch of the last record that it has read.
    epoch: i32,
}

impl Decode for Questions {
    fn decode(reader: &mut Reader, version: i16) -> kafka_wire::Result<Self> {
        if version >= 3 {
            let _replica = reader.i32()?;
        }
        let question = |fields: &mut Reader| {
            Ok(Question {
                partition: fields.i32()?,
                current_epoch: fields.i32()?,
                epoch: fields.i32()?,
            })
        };
        by_topic(reader, question).map(Self)
    }
}

pub(crate) async fn answer(
    context: &Context,
    Questions(topics): Questions,
) -> OffsetForLeaderEpochResponse {
    let found = with_topics(context, &topics, DESCRIBE).await;
    let mut answers = found.into_iter().map(|(topic, question)| {
        let Question { partition, current_epoch, epoch } = *question;
        let end = topic.and_then(|topic| {
            topic.queue(partition)?;
            let doubt = |_: &_| context.server.topic_cache.doubt(&topic.kafka_name);
            topic.check_epoch(current_epoch).inspect_err(doubt)?;
            // The visible end of a queue can be behind a consumer for a moment after any failover.
            let end = topic.epochs.as_ref().and_then(|epochs| epochs.end_of(epoch, partition));
            Ok(end.unwrap_or(i64::MAX))
        });

        let end = end.map_err(|refusal| refusal.for_partition());
        let answer = EpochEndOffset::default().with_partition(partition);
        match end {
            Ok(end) => answer.with_leader_epoch(epoch).with_end_offset(end),
            Err(_) => answer.with_error_code(context.code(&end)),
        }
    });

    let results = topics.iter().map(|(name, questions)| {
        let result = OffsetForLeaderTopicResult::default().with_topic(text(name).into());
        result.with_partitions(answers.by_ref().take(questions.len()).collect())
    });
    OffsetForLeaderEpochResponse::default().with_topics(results.collect())
}
