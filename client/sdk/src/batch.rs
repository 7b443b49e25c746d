//! Automatic batching: sends that are called at the same time share a request.
//!
//! The first send yields to the other tasks once before it makes its request. On an idle client,
//! that takes no time. On a busy client, many sends join, because tasks that were answered together
//! send again together.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::grpc;
use tokio::sync::oneshot;

use crate::name::Topic;

/// The limits on the messages and body bytes of one request. Further messages go into the next
/// request.
const MESSAGES_MAX: usize = 32;
const BYTES_MAX: usize = 256 * 1024;

/// The batch that is being collected for each topic.
#[derive(Debug)]
pub(crate) struct Batcher<A>(Mutex<HashMap<Topic, Arc<Batch<A>>>>);

type Batch<A> = Mutex<Members<A>>;

#[derive(Debug)]
struct Members<A> {
    bytes: usize,
    /// The messages after the first, each with a channel for its result.
    others: Vec<(grpc::Message, oneshot::Sender<A>)>,
}

/// The role of a send in its batch.
pub(crate) enum Joined<'a, A> {
    Leader(Leader<'a, A>),
    /// The leader delivers the result. If the leader is cancelled, the channel closes.
    Follower(oneshot::Receiver<A>),
}

/// The send that makes the request. Dropping this value early closes the channels of the other
/// sends.
pub(crate) struct Leader<'a, A> {
    batcher: &'a Batcher<A>,
    topic: Topic,
    batch: Arc<Batch<A>>,
}

impl<A> Default for Batcher<A> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<A> Batcher<A> {
    pub(crate) fn join(&self, topic: &Topic, message: &grpc::Message) -> Joined<'_, A> {
        let bytes = message.body.len();
        let mut batches = self.0.lock();
        if let Some(batch) = batches.get(topic) {
            let mut members = batch.lock();
            let fits =
                members.others.len() + 1 < MESSAGES_MAX && members.bytes + bytes <= BYTES_MAX;
            if fits {
                let (sender, outcome) = oneshot::channel();
                members.bytes += bytes;
                members.others.push((message.clone(), sender));
                return Joined::Follower(outcome);
            }
        }

        let members = Members { bytes, others: Vec::new() };
        let batch = Arc::new(Mutex::new(members));
        batches.insert(topic.clone(), batch.clone());
        Joined::Leader(Leader { batcher: self, topic: topic.clone(), batch })
    }
}

impl<A> Leader<'_, A> {
    /// Yields once, and returns the sends that joined in the meantime.
    pub(crate) async fn others(self) -> Vec<(grpc::Message, oneshot::Sender<A>)> {
        tokio::task::yield_now().await;
        self.leave()
    }

    fn leave(&self) -> Vec<(grpc::Message, oneshot::Sender<A>)> {
        let mut batches = self.batcher.0.lock();
        // Removing the batch prevents further joins. A full batch has already been replaced.
        if batches.get(&self.topic).is_some_and(|batch| Arc::ptr_eq(batch, &self.batch)) {
            batches.remove(&self.topic);
        }
        std::mem::take(&mut self.batch.lock().others)
    }
}

impl<A> Drop for Leader<'_, A> {
    fn drop(&mut self) {
        self.leave();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(bytes: usize) -> grpc::Message {
        grpc::Message { body: vec![0; bytes].into(), ..Default::default() }
    }

    fn first<'a>(batcher: &'a Batcher<()>, topic: &Topic, bytes: usize) -> Leader<'a, ()> {
        match batcher.join(topic, &message(bytes)) {
            Joined::Leader(first) => first,
            Joined::Follower(_) => panic!("somebody else is first"),
        }
    }

    fn among(batcher: &Batcher<()>, topic: &Topic) -> oneshot::Receiver<()> {
        match batcher.join(topic, &message(1)) {
            Joined::Leader(_) => panic!("nobody is there"),
            Joined::Follower(outcome) => outcome,
        }
    }

    #[tokio::test]
    async fn who_comes_before_the_first_leaves_comes_along_while_there_is_room() {
        let [a, b] = ["a", "b"].map(|name| Topic::new(name).unwrap());
        let batcher = Batcher::default();
        let of_a = first(&batcher, &a, 1);
        let of_b = first(&batcher, &b, 1);
        let outcomes: Vec<_> = (1..MESSAGES_MAX).map(|_| among(&batcher, &a)).collect();
        let next = first(&batcher, &a, BYTES_MAX);
        let after_next = first(&batcher, &a, 1);
        assert_eq!(of_a.others().await.len(), outcomes.len());
        assert_eq!((next.others().await.len(), of_b.others().await.len()), (0, 0));
        let _outcome = among(&batcher, &a);
        assert_eq!(after_next.others().await.len(), 1);
        assert!(batcher.0.lock().is_empty());
    }

    #[tokio::test]
    async fn others_hear_of_a_first_that_gives_up() {
        let topic = Topic::new("a").unwrap();
        let batcher = Batcher::default();
        let gives_up = first(&batcher, &topic, 1);
        let outcome = among(&batcher, &topic);
        drop(gives_up);
        assert!(outcome.await.is_err());
        drop(first(&batcher, &topic, 1));
    }
}
