//! Replaces the Kafka names in a request with stored names, so that permissions and handlers see only one spelling.

use std::collections::BTreeMap;
use std::fmt;

use admin::names::KafkaNames;
use auth::Kind;
use futures_util::future::BoxFuture;
use protocol::name::{DEAD_LETTER_PREFIX, RETRY_PREFIX};
use protocol::naming::{KAFKA_DEAD_LETTER_PREFIX, Name};
use remoting::http::Request;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};

use crate::body;
use crate::error::{Error, Result};
use crate::permission::Need;
use crate::route::Route;

/// The suffix of the added path parameter that keeps a name as the caller wrote it.
pub(crate) const WRITTEN_SUFFIX: &str = ".written";
/// A longer list is left to its handler, which refuses it. Each name can cost a request to a nameserver.
const LISTED_MAX: usize = 100;

/// The topics of the cluster, as a proxy knows them.
pub trait Topics: fmt::Debug + Send + Sync {
    fn exists<'a>(&'a self, stored: &'a str) -> BoxFuture<'a, Result<bool>>;
}

/// The names of one request that were replaced.
#[derive(Debug, Default)]
pub(crate) struct Translations {
    /// The written name for each stored name.
    written: KafkaNames,
}

impl Translations {
    /// Translates `topic`, `group` and `channel` in the path, in the query, and at the top of a typed body. An invalid
    /// name stays as it is, and its handler reports it.
    pub(crate) async fn apply(
        &mut self,
        route: &Route,
        request: &mut Request,
        topics: Option<&dyn Topics>,
    ) -> Result<()> {
        let mut originals = Vec::new();
        for (key, value) in &mut request.params {
            if let Some(stored) = self.translate(key, value, topics).await? {
                let written = std::mem::replace(value, stored);
                originals.push((format!("{key}{WRITTEN_SUFFIX}"), written));
            }
        }
        request.params.extend(originals);

        // Other parameters, such as those of a webhook, belong to their sender.
        for parameter in route.parameters() {
            let Some((key, value)) = request.query.iter_mut().find(|it| it.0 == parameter.name)
            else {
                continue;
            };
            if route.has_lists_of_names {
                *value = self.translate_list(key, value, topics).await?;
            } else if let Some(stored) = self.translate(key, value, topics).await? {
                *value = stored;
            }
        }

        if route.has_typed_body {
            self.translate_body(request, topics).await?;
        }
        Ok(())
    }

    /// Translates the topics and groups of a definition, so that permissions are checked for those that it will use.
    pub(crate) async fn apply_to_needs(
        &mut self,
        needs: &mut [Need],
        topics: Option<&dyn Topics>,
    ) -> Result<()> {
        for (kind, name, _) in needs {
            let key = match kind {
                Kind::Topic => "topic",
                Kind::Group => "group",
                _ => continue,
            };
            if let Some(stored) = self.translate(key, name, topics).await? {
                *name = stored;
            }
        }
        Ok(())
    }

    async fn translate_list(
        &mut self,
        key: &str,
        list: &str,
        topics: Option<&dyn Topics>,
    ) -> Result<String> {
        let mut names = Vec::from_iter(list.split(',').map(str::to_owned));
        for name in names.iter_mut().take(LISTED_MAX) {
            if let Some(stored) = self.translate(key, name, topics).await? {
                *name = stored;
            }
        }
        Ok(names.join(","))
    }

    async fn translate_body(
        &mut self,
        request: &mut Request,
        topics: Option<&dyn Topics>,
    ) -> Result<()> {
        // The other fields keep their text, because a `Value` would round their numbers.
        type Fields = BTreeMap<String, Box<RawValue>>;
        let Ok(mut fields) = serde_json::from_slice::<Fields>(body::text(&request.body)) else {
            return Ok(());
        };

        let unwritable = |error: serde_json::Error| Error::internal(error.to_string());
        let mut has_changed = false;
        for key in ["topic", "group", "channel"] {
            let Some(field) = fields.get_mut(key) else { continue };
            let Ok(written) = serde_json::from_str::<String>(field.get()) else { continue };
            if let Some(stored) = self.translate(key, &written, topics).await? {
                *field = to_raw_value(&stored).map_err(unwritable)?;
                has_changed = true;
            }
        }

        if has_changed {
            request.body = serde_json::to_vec(&fields).map_err(unwritable)?.into();
        }
        Ok(())
    }

    /// The stored form of the value of `key`, if it differs.
    async fn translate(
        &mut self,
        key: &str,
        value: &str,
        topics: Option<&dyn Topics>,
    ) -> Result<Option<String>> {
        let (prefix, parsed) = match (key, value.strip_prefix("topic:")) {
            ("topic", _) => ("", Name::topic(value)),
            ("group", _) => ("", Name::group(value)),
            ("channel", Some(topic)) => ("topic:", Name::topic(topic)),
            _ => return Ok(None),
        };
        let Some(name) = parsed.ok().filter(Name::is_translated) else { return Ok(None) };

        let stored = match topics.filter(|_| key != "group") {
            Some(topics) => {
                name.resolve(|topic| async move { topics.exists(&topic).await }).await?
            }
            None => name.stored().to_owned(),
        };

        let translated = format!("{prefix}{stored}");
        if key == "group" {
            self.written.groups.insert(stored, name.to_string());
        } else {
            self.written.topics.insert(stored, name.to_string());
            self.written.groups.extend(group_in(&name));
        }
        Ok(Some(translated))
    }

    /// Makes an error show the names that the caller wrote.
    pub(crate) fn restore(&self, mut error: Error) -> Error {
        if self.written == KafkaNames::default() {
            return error;
        }

        error.message = self.written.in_text(&error.message);
        for value in error.values.values_mut() {
            if let Value::String(text) = value {
                *text = self.written.in_text(text);
            }
        }
        error
    }
}

/// The stored and the written name of the group that owns a retry or dead-letter topic. A refusal can name that group.
fn group_in(topic: &Name) -> Option<(String, String)> {
    let prefixes = [KAFKA_DEAD_LETTER_PREFIX, DEAD_LETTER_PREFIX, RETRY_PREFIX];
    let written = prefixes.iter().find_map(|prefix| topic.written().strip_prefix(prefix))?;
    Some((Name::group(written).ok()?.into_stored(), written.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Existing(&'static [&'static str]);

    impl Topics for Existing {
        fn exists<'a>(&'a self, stored: &'a str) -> BoxFuture<'a, Result<bool>> {
            Box::pin(std::future::ready(Ok(self.0.contains(&stored))))
        }
    }

    #[tokio::test]
    async fn a_name_means_the_topic_of_a_bus_only_if_no_other_topic_has_it() {
        let topics = Existing(&["a%b", "a|b", "only|bus"]);
        for (key, written, stored) in [
            ("topic", "a.b", Some("a%b")),
            ("topic", "only.bus", Some("only|bus")),
            ("topic", "new.one", Some("new%one")),
            ("topic", "a|b", None),
            ("topic", "not valid", None),
            ("group", "only.bus", Some("only%bus")),
            ("group", "", None),
            ("channel", "topic:only.bus", Some("topic:only|bus")),
            ("channel", "bus:a.b", None),
            ("key", "a.b", None),
        ] {
            let found = Translations::default().translate(key, written, Some(&topics)).await;
            assert_eq!(found.unwrap().as_deref(), stored, "{key}={written}");
        }
    }

    #[tokio::test]
    async fn an_error_has_the_written_name_in_place_of_each_whole_stored_name() {
        let mut names = Translations::default();
        names.translate("topic", "a.b", None).await.unwrap();

        assert_eq!(names.restore(Error::no_such("topic", "a%b")), Error::no_such("topic", "a.b"));

        names.translate("topic", "%RETRY%c.d", None).await.unwrap();
        names.translate("group", "e.f", None).await.unwrap();
        for (stored, written) in [
            ("Topic:a%b, a%b2 é a%b", "Topic:a.b, a%b2 é a.b"),
            ("%RETRY%c%d of Group:c%d", "%RETRY%c.d of Group:c.d"),
            ("%DLQ%e%f of Group:e%f", ".DLQ.e.f of Group:e.f"),
        ] {
            assert_eq!(names.restore(Error::invalid(stored)).message, written);
        }
    }
}
