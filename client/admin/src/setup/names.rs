//! Converts the names of topics and groups in a [`Setup`] between the form in files and the stored form.

use std::collections::BTreeMap;

use protocol::attributes::{KAFKA_NAME, KEY_PARTITIONER, is_compacted};
use protocol::naming::Name;

use super::{Group, Setup, Topic};
use crate::error::Error;
use crate::names::{KafkaNames, group_attribute};
use crate::placement::MURMUR2;

type Attributes = BTreeMap<String, String>;

/// A topic or a group of a setup.
trait Entry: Clone {
    const KIND: &str;

    /// The stored name, and the attribute `kafka.name` for a new entry. An invalid name is left to the validation.
    fn parse(written: &str, current: &BTreeMap<String, Self>) -> Option<(String, Option<String>)>;
    fn attributes(&mut self) -> &mut Attributes;
}

impl Entry for Topic {
    const KIND: &str = "topic";

    fn parse(written: &str, current: &BTreeMap<String, Self>) -> Option<(String, Option<String>)> {
        let name = Name::topic(written).ok()?;
        let is_meant =
            |bus: &String| current.contains_key(bus) && !current.contains_key(name.stored());
        let stored = name.bus_topic().filter(is_meant).unwrap_or_else(|| name.stored().to_owned());
        Some((stored, name.topic_attribute()))
    }

    fn attributes(&mut self) -> &mut Attributes {
        &mut self.attributes
    }
}

impl Entry for Group {
    const KIND: &str = "group";

    fn parse(written: &str, _: &BTreeMap<String, Self>) -> Option<(String, Option<String>)> {
        let name = Name::group(written).ok()?;
        Some((name.stored().to_owned(), group_attribute(&name)))
    }

    fn attributes(&mut self) -> &mut Attributes {
        &mut self.attributes
    }
}

impl Setup {
    /// Lists topics and groups under their Kafka names, as a file for people does.
    pub fn with_kafka_names(self, names: &KafkaNames) -> Self {
        let topics = written(self.topics, &names.topics);
        let groups = written(self.groups, &names.groups);
        Self { topics, groups, ..self }
    }

    /// Lists topics and groups under their stored names. The spelling of an existing entry is never a change.
    pub(crate) fn with_stored_names(self, current: &Self) -> Result<Self, Error> {
        let topics = stored(self.topics, &current.topics)?;
        let groups = stored(self.groups, &current.groups)?;
        Ok(Self { topics, groups, ..self })
    }
}

fn written<T: Entry>(
    entries: BTreeMap<String, T>,
    names: &BTreeMap<String, String>,
) -> BTreeMap<String, T> {
    let rename = |(stored, mut entry): (String, T)| {
        let Some(name) = names.get(&stored) else { return (stored, entry) };
        entry.attributes().remove(KAFKA_NAME);
        (name.clone(), entry)
    };
    entries.into_iter().map(rename).collect()
}

fn stored<T: Entry>(
    entries: BTreeMap<String, T>,
    current: &BTreeMap<String, T>,
) -> Result<BTreeMap<String, T>, Error> {
    let mut renamed = BTreeMap::new();
    for (written, mut entry) in entries {
        let (stored, of_new) =
            T::parse(&written, current).unwrap_or_else(|| (written.clone(), None));
        if renamed.contains_key(&stored) {
            return Err(Error::Invalid(format!(
                "the {} `{written}` is listed twice, under two spellings of its name; remove one entry",
                T::KIND
            )));
        }

        let kafka_name = match current.get(&stored) {
            Some(existing) => existing.clone().attributes().remove(KAFKA_NAME),
            None => of_new,
        };
        if let Some(name) = kafka_name {
            // The broker places the keys of a compacted topic, by an attribute that cannot change later.
            let partitioner = match current.get(&stored) {
                Some(existing) => existing.clone().attributes().remove(KEY_PARTITIONER),
                None => is_compacted(entry.attributes()).then(|| MURMUR2.to_owned()),
            };
            entry.attributes().extend(partitioner.map(|value| (KEY_PARTITIONER.to_owned(), value)));
            entry.attributes().entry(KAFKA_NAME.to_owned()).or_insert(name);
        }
        renamed.insert(stored, entry);
    }
    Ok(renamed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn setup(text: &str) -> Setup {
        toml::from_str(text).unwrap()
    }

    #[test]
    fn a_file_means_the_topics_that_a_kafka_client_finds() {
        let current = setup("[topics.'old%t']\n[topics.'bus|t']");
        let file = setup("[topics.'old.t']\n[topics.'bus.t']\n[topics.'new.t']\n[groups.'a.g']");

        let expected = setup(
            "[topics.'old%t']\n[topics.'bus|t']\n[topics.'new%t'.attributes]\n'kafka.name' = 'new.t'\n\
             [groups.'a%g'.attributes]\n'kafka.name' = 'a.g'",
        );
        assert_eq!(file.with_stored_names(&current).unwrap(), expected);
    }

    #[test]
    fn neither_spelling_changes_an_existing_topic() {
        let current = setup("[topics.'a%t'.attributes]\n'kafka.name' = 'a.t'");
        let topics = [("a%t".to_owned(), "a.t".to_owned())].into();
        let exported =
            current.clone().with_kafka_names(&KafkaNames { topics, ..Default::default() });
        assert_eq!(exported, setup("[topics.'a.t']"));

        for file in [exported, setup("[topics.'a%t']")] {
            assert_eq!(file.with_stored_names(&current).unwrap(), current);
        }
    }

    #[test]
    fn two_spellings_of_one_topic_are_refused() {
        let file = setup("[topics.'a.t']\n[topics.'a%t']");
        let error = file.with_stored_names(&Setup::default()).unwrap_err();
        assert!(error.to_string().contains("`a.t` is listed twice"), "{error}");
    }
}
