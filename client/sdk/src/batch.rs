//! Automatic batching: sends that are called at the same time share a request.
//!
//! The first send yields to the other tasks once before it makes its request. On an idle client, that takes no time.
//! On a busy client, many sends join, because tasks that were answered together send again together.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use protocol::grpc;
use tokio::sync::oneshot;

use crate::name::Topic;

/// The limits on the messages and body bytes of one request. Further messages go into the next request.
const MESSAGES_MAX: usize = 32;
const BYTES_MAX: usize = 256 * 1024;

/// The batch that is being collected for each topic.
#[derive(Debug)]
pub(crate) struct Gathering<A>(Mutex<HashMap<Topic, Arc<Group<A>>>>);

type Group<A> = Mutex<Members<A>>;

#[derive(Debug)]
struct Members<A> {
    bytes: usize,
    /// The messages after the first, each with a channel for its result.
    others: Vec<(grpc::Message, oneshot::Sender<A>)>,
}

/// The role of a send in its batch.
pub(crate) enum Joined<'a, A> {
    First(First<'a, A>),
    /// The first send delivers the result. If the first send is cancelled, the channel closes.
    Among(oneshot::Receiver<A>),
}

/// The send that makes the request. Dropping this value early closes the channels of the other sends.
pub(crate) struct First<'a, A> {
    gathering: &'a Gathering<A>,
    topic: Topic,
    group: Arc<Group<A>>,
}

impl<A> Default for Gathering<A> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<A> Gathering<A> {
    pub(crate) fn join(&self, topic: &Topic, message: &grpc::Message) -> Joined<'_, A> {
        let bytes = message.body.len();
        let mut groups = self.0.lock();
        if let Some(group) = groups.get(topic) {
            let mut members = group.lock();
            let fits =
                members.others.len() + 1 < MESSAGES_MAX && members.bytes + bytes <= BYTES_MAX;
            if fits {
                let (told, outcome) = oneshot::channel();
                members.bytes += bytes;
                members.others.push((message.clone(), told));
                return Joined::Among(outcome);
            }
        }
        let members = Members { bytes, others: Vec::new() };
        let group = Arc::new(Mutex::new(members));
        groups.insert(topic.clone(), group.clone());
        Joined::First(First { gathering: self, topic: topic.clone(), group })
    }
}

impl<A> First<'_, A> {
    /// Yields once, and returns the sends that joined in the meantime.
    pub(crate) async fn others(self) -> Vec<(grpc::Message, oneshot::Sender<A>)> {
        tokio::task::yield_now().await;
        self.leave()
    }

    fn leave(&self) -> Vec<(grpc::Message, oneshot::Sender<A>)> {
        let mut groups = self.gathering.0.lock();
        // Removing the batch prevents further joins. A full batch has already been replaced.
        if groups.get(&self.topic).is_some_and(|group| Arc::ptr_eq(group, &self.group)) {
            groups.remove(&self.topic);
        }
        std::mem::take(&mut self.group.lock().others)
    }
}

impl<A> Drop for First<'_, A> {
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

    fn first<'a>(gathering: &'a Gathering<()>, topic: &Topic, bytes: usize) -> First<'a, ()> {
        match gathering.join(topic, &message(bytes)) {
            Joined::First(first) => first,
            Joined::Among(_) => panic!("somebody else is first"),
        }
    }

    fn among(gathering: &Gathering<()>, topic: &Topic) -> oneshot::Receiver<()> {
        match gathering.join(topic, &message(1)) {
            Joined::First(_) => panic!("nobody is there"),
            Joined::Among(outcome) => outcome,
        }
    }

    #[tokio::test]
    async fn who_comes_before_the_first_leaves_comes_along_while_there_is_room() {
        let [a, b] = ["a", "b"].map(|name| Topic::new(name).unwrap());
        let gathering = Gathering::default();
        let of_a = first(&gathering, &a, 1);
        let of_b = first(&gathering, &b, 1);
        let outcomes: Vec<_> = (1..MESSAGES_MAX).map(|_| among(&gathering, &a)).collect();
        let next = first(&gathering, &a, BYTES_MAX);
        let after_next = first(&gathering, &a, 1);
        assert_eq!(of_a.others().await.len(), outcomes.len());
        assert_eq!((next.others().await.len(), of_b.others().await.len()), (0, 0));
        let _outcome = among(&gathering, &a);
        assert_eq!(after_next.others().await.len(), 1);
        assert!(gathering.0.lock().is_empty());
    }

    #[tokio::test]
    async fn others_hear_of_a_first_that_gives_up() {
        let topic = Topic::new("a").unwrap();
        let gathering = Gathering::default();
        let gives_up = first(&gathering, &topic, 1);
        let outcome = among(&gathering, &topic);
        drop(gives_up);
        assert!(outcome.await.is_err());
        drop(first(&gathering, &topic, 1));
    }
}
