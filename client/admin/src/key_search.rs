//! Finds the messages of a key that can be stored in several forms, such as text, an integer or Avro.

use std::ops::ControlFlow;

use futures_util::future::join_all;
use protocol::kafka::has_key;
use protocol::properties::{self, name};
use protocol::reply::ReplyCode;

use crate::error::{Error, ErrorKind};
use crate::handle::Admin;
use crate::locate::{Located, PATIENCE};
use crate::message::Message;
use crate::query::{MessageQuery, Searched};
use crate::record::is_record;

/// Whether a message has one of these values of `KEYS`.
pub fn has_any_key(stored_properties: &[u8], forms: &[String]) -> bool {
    properties::get_str(stored_properties, name::KEYS).is_some_and(|keys| {
        forms.iter().any(|form| has_key(keys, is_record(stored_properties), form))
    })
}

impl Admin {
    /// The form of a key with which a scan can use the index. It is `None` if the topic may have several of them.
    pub async fn scan_key(&self, topic: &str, forms: &[String]) -> Option<String> {
        let first = forms.first()?;
        if forms.len() == 1 {
            return Some(first.clone());
        }

        let cluster = self.cluster.with_timeout(PATIENCE.min(self.cluster.timeout));
        let queries =
            forms.iter().map(|form| MessageQuery { max: 1, ..MessageQuery::new(topic, form) });
        let queries = Vec::from_iter(queries);
        // A form counts as present unless a short scan rules it out.
        let give_up = |_: Searched| ControlFlow::Break(());
        let mut probes = Vec::new();
        for query in &queries {
            probes.push(cluster.find_reporting(query, &give_up));
        }
        let answers = join_all(probes).await;

        let mut present = Vec::new();
        for (form, answer) in forms.iter().zip(answers) {
            if !answer.is_err_and(|error| error.is(ReplyCode::NoMessage)) {
                present.push(form);
            }
        }
        (present.len() < 2).then(|| present.pop().unwrap_or(first).clone())
    }

    /// Like [`Self::locate_value`], for the first form of a key that has a value.
    pub async fn locate_any_value(&self, topic: &str, forms: &[String]) -> Result<Located, Error> {
        let mut missing = None;
        for form in forms {
            match self.locate_value(topic, form).await {
                Err(error) if error.kind() == ErrorKind::NotFound => {
                    missing = missing.or(Some(error))
                }
                outcome => return outcome,
            }
        }
        Err(missing.unwrap_or_else(|| Error::Invalid("the key is missing".to_owned())))
    }

    /// Finds at most `max` messages for each form of a key. It is an error if there are none.
    ///
    /// `progress` is called while a broker scans Kafka's batches, which have no key index.
    pub async fn find_by_key(
        &self,
        topic: &str,
        forms: &[String],
        max: i32,
        progress: &(dyn Fn(Searched) + Sync),
    ) -> Result<Vec<Message>, Error> {
        let report = |searched: Searched| {
            progress(searched);
            ControlFlow::Continue(())
        };
        let mut found = Vec::new();
        for form in forms {
            let query = MessageQuery { max, ..MessageQuery::new(topic, form) };
            match self.cluster.find_reporting(&query, &report).await {
                Ok(messages) => found.extend(messages),
                Err(error) if error.is(ReplyCode::NoMessage) => {}
                Err(error) if error.is(ReplyCode::TopicNotExist) => {
                    return Err(Box::pin(self.cluster.missing_topic(topic)).await);
                }
                Err(error) => return Err(error),
            }
        }

        if found.is_empty() {
            let key = forms.first().map_or("", String::as_str);
            return Err(Error::NotFound(format!(
                "the topic `{topic}` has no message with the key `{key}`"
            )));
        }
        Ok(found)
    }
}
