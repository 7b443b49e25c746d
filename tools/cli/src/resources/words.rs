//! Translates between the words of a cluster file, which are those of the flags, and the fields of [`admin::setup`].
//!
//! A file may also use those fields, because the words cannot express every value.

use admin::access::PolicyEntry;
use admin::roles::RoleSpec;
use admin::setup::{Account, Topic};
use admin::topics::QUEUES;
use anyhow::{Context as _, Result, bail, ensure};
use protocol::attributes::MESSAGE_TYPE;
use schemars::JsonSchema;
use serde_json::{Map, Value, json};

/// The values of `access`, with their permission bits.
const ACCESS: [(&str, i64); 4] = [("read-write", 6), ("read", 4), ("write", 2), ("none", 0)];
const KINDS: [&str; 7] = ["normal", "fifo", "delay", "transaction", "lite", "priority", "mixed"];
/// The field of a user that names the file with its password.
pub(crate) const PASSWORD_FILE: &str = "passwordFile";

type Fields = Map<String, Value>;

/// All fields that a topic may have, for the check of unknown ones.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "the type only describes an entry")]
pub(crate) struct TopicWords {
    queues: i32,
    kind: String,
    access: String,
    #[schemars(flatten)]
    others: Topic,
}

/// The same for a user.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
#[expect(dead_code, reason = "the type only describes an entry")]
pub(crate) struct UserWords {
    password_file: String,
    #[schemars(flatten)]
    others: Account,
}

/// The same for a role.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
#[expect(dead_code, reason = "the type only describes an entry")]
pub(crate) struct RoleWords {
    permissions: Vec<PolicyEntry>,
    sso_groups: Vec<String>,
    #[schemars(flatten)]
    others: RoleSpec,
}

/// Replaces the words in an entry of a `list` by the fields that they stand for.
pub(crate) fn read(list: &str, entry: &mut Value) -> Result<()> {
    match (list, entry) {
        ("topics", Value::Object(topic)) => read_topic(topic),
        ("roles", Value::Object(role)) => read_role(role),
        ("users", Value::Object(user)) => take(user, PASSWORD_FILE, &[]).map(drop),
        _ => Ok(()),
    }
}

/// Removes a word, which must not be given together with one of the fields that it stands for.
fn take(entry: &mut Fields, word: &str, fields: &[&str]) -> Result<Option<Value>> {
    let value = entry.remove(word).filter(|value| !value.is_null());
    let is_given = |field: &&&str| entry.get(**field).is_some_and(|value| !value.is_null());
    match fields.iter().find(is_given) {
        Some(field) if value.is_some() => bail!("`{word}` also sets `{field}`; remove one of them"),
        _ => Ok(value),
    }
}

fn read_topic(topic: &mut Fields) -> Result<()> {
    if let Some(queues) = take(topic, "queues", &["readQueues", "writeQueues"])? {
        ensure!(
            queues.as_i64().is_some_and(|count| QUEUES.contains(&count)),
            "`queues` must be a number from {} to {}",
            QUEUES.start(),
            QUEUES.end()
        );
        topic.insert("readQueues".to_owned(), queues.clone());
        topic.insert("writeQueues".to_owned(), queues);
    }

    if let Some(access) = take(topic, "access", &["perm"])? {
        let found = ACCESS.iter().find(|(name, _)| access == *name);
        let (_, bits) = found.context("`access` must be read-write, read, write or none")?;
        topic.insert("perm".to_owned(), json!(bits));
    }

    if let Some(kind) = take(topic, "kind", &[])? {
        let kind = kind.as_str().map(str::to_lowercase).filter(|kind| KINDS.contains(&&**kind));
        let kind = kind.with_context(|| format!("`kind` must be one of {}", KINDS.join(", ")))?;
        let attributes = topic.entry("attributes").or_insert(Value::Null);
        ensure!(attributes.is_object() || attributes.is_null(), "`attributes` must be a mapping");
        ensure!(
            attributes[MESSAGE_TYPE].is_null(),
            "`kind` also sets the attribute `{MESSAGE_TYPE}`; remove one of them"
        );
        attributes[MESSAGE_TYPE] = kind.to_uppercase().into();
    }
    Ok(())
}

fn read_role(role: &mut Fields) -> Result<()> {
    if let Some(groups) = take(role, "ssoGroups", &["groups"])? {
        role.insert("groups".to_owned(), groups);
    }

    let Some(mut permissions) = take(role, "permissions", &["policies"])? else { return Ok(()) };
    let entries = permissions.as_array_mut().context("`permissions` must be a list")?;
    for (index, entry) in entries.iter_mut().enumerate() {
        let decision = entry.as_object_mut().and_then(|entry| entry.remove("decision"));
        let decision = decision.as_ref().and_then(Value::as_str).map(str::to_lowercase);
        entry["allow"] = match decision.as_deref() {
            Some("allow") => true.into(),
            Some("deny") => false.into(),
            _ => bail!("permissions[{index}] needs `decision: Allow` or `decision: Deny`"),
        };
    }
    role.insert("policies".to_owned(), permissions);
    Ok(())
}

/// The reverse of [`read`], for the JSON text of an entry. A field stays if no word can express its value.
pub(crate) fn write(list: &str, entry: &str) -> Result<String> {
    let mut fields: Fields = serde_json::from_str(entry)?;
    let words = match list {
        "topics" => topic_words(&mut fields),
        "roles" => role_words(&mut fields),
        _ => return Ok(entry.to_owned()),
    };

    // A map would sort the fields by name.
    let remaining = json::scan::members(entry).filter_map(|member| {
        let name = json::scan::string(member.raw_key)?;
        fields.remove_entry(&*name)
    });
    let words = words.into_iter().map(|(word, value)| (word.to_owned(), value));
    let all: Vec<(String, Value)> = if list == "topics" {
        words.chain(remaining).collect()
    } else {
        remaining.chain(words).collect()
    };
    let members =
        Vec::from_iter(all.iter().map(|(name, value)| format!("{}:{value}", json!(name))));
    Ok(format!("{{{}}}", members.join(",")))
}

/// The settings of a resource of any `kind` in the words of a file, for a list of differences.
pub(crate) fn shown(kind: &str, settings: &Value) -> Value {
    let Some(mut fields) = settings.as_object().cloned() else { return settings.clone() };
    let words = match kind {
        "topic" => topic_words(&mut fields),
        "role" => role_words(&mut fields),
        _ => Vec::new(),
    };
    fields.extend(words.into_iter().map(|(word, value)| (word.to_owned(), value)));
    fields.into()
}

fn topic_words(topic: &mut Fields) -> Vec<(&'static str, Value)> {
    let mut words = Vec::new();
    let count =
        topic.get("readQueues").and_then(Value::as_i64).filter(|count| QUEUES.contains(count));
    if let Some(count) = count.filter(|count| topic.get("writeQueues") == Some(&json!(count))) {
        topic.remove("readQueues");
        topic.remove("writeQueues");
        words.push(("queues", count.into()));
    }

    if let Some(Value::Object(attributes)) = topic.get_mut("attributes") {
        let stored = attributes.get(MESSAGE_TYPE).and_then(Value::as_str);
        if let Some(kind) = KINDS.iter().find(|kind| stored == Some(kind.to_uppercase().as_str())) {
            attributes.remove(MESSAGE_TYPE);
            words.push(("kind", json!(kind)));
        }
        if attributes.is_empty() {
            topic.remove("attributes");
        }
    }

    let bits = topic.get("perm").and_then(Value::as_i64);
    if let Some((access, _)) = ACCESS.iter().find(|(_, own)| bits == Some(*own)) {
        topic.remove("perm");
        words.push(("access", json!(access)));
    }
    words
}

fn role_words(role: &mut Fields) -> Vec<(&'static str, Value)> {
    let mut words = Vec::from_iter(role.remove("groups").map(|groups| ("ssoGroups", groups)));
    // A role cannot have a default entry, and the error for one needs the field.
    let is_expressible =
        |entries: &&mut Vec<Value>| entries.iter().all(|entry| entry["default"] != true);
    let Some(entries) =
        role.get_mut("policies").and_then(Value::as_array_mut).filter(is_expressible)
    else {
        return words;
    };

    for entry in entries.iter_mut().filter_map(Value::as_object_mut) {
        let is_allowed = entry.remove("allow") == Some(true.into());
        entry.insert("decision".to_owned(), if is_allowed { "Allow" } else { "Deny" }.into());
        entry.retain(|name, value| {
            name != "default" && (name != "sourceIps" || *value != json!([]))
        });
    }
    words.extend(role.remove("policies").map(|entries| ("permissions", entries)));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fields(list: &str, entry: &str) -> Result<Value> {
        let mut entry = serde_json::from_str(entry)?;
        read(list, &mut entry).map(|()| entry)
    }

    #[test]
    fn a_topic_has_the_words_of_its_flags_where_they_can_express_it() {
        for (stored, written) in [
            (
                r#"{"readQueues":4,"writeQueues":4,"perm":4,"ordered":true,"attributes":{"message.type":"FIFO"}}"#,
                r#"{"queues":4,"kind":"fifo","access":"read","ordered":true}"#,
            ),
            (
                r#"{"readQueues":8,"writeQueues":4,"perm":7,"attributes":{"message.type":"UNSPECIFIED"}}"#,
                r#"{"readQueues":8,"writeQueues":4,"perm":7,"attributes":{"message.type":"UNSPECIFIED"}}"#,
            ),
        ] {
            assert_eq!(write("topics", stored).unwrap(), written);
            assert_eq!(fields("topics", written).unwrap(), fields("topics", stored).unwrap());
        }
    }

    #[test]
    fn a_role_has_the_permissions_of_a_user() {
        let permissions = json!([
            {"resource": "Topic:a", "actions": ["Pub"], "decision": "Deny", "sourceIps": ["10.0.0.1"]},
            {"resource": "Topic:*", "actions": ["Sub"], "decision": "Allow"},
        ]);
        let given = json!({"ssoGroups": ["support"], "permissions": permissions}).to_string();
        let role: RoleSpec = serde_json::from_value(fields("roles", &given).unwrap()).unwrap();
        assert_eq!(Vec::from_iter(role.policies.iter().map(|entry| entry.allow)), [false, true]);

        let written = write("roles", &serde_json::to_string(&role).unwrap()).unwrap();
        let written: Value = serde_json::from_str(&written).unwrap();
        assert_eq!(written["permissions"], permissions);
        assert_eq!(written["ssoGroups"], json!(["support"]));
    }

    #[test]
    fn a_wrong_or_ambiguous_word_is_refused() {
        for (list, entry, words) in [
            ("topics", r#"{"queues":4,"writeQueues":2}"#, "also sets `writeQueues`"),
            ("topics", r#"{"queues":0}"#, "a number from 1 to"),
            ("topics", r#"{"access":"rw"}"#, "read-write, read, write or none"),
            ("topics", r#"{"kind":"ordered"}"#, "one of normal, fifo"),
            ("topics", r#"{"kind":"fifo","attributes":{"message.type":"LITE"}}"#, "remove one"),
            ("roles", r#"{"permissions":[{"resource":"*"}]}"#, "needs `decision: Allow`"),
            ("roles", r#"{"permissions":[7]}"#, "needs `decision: Allow`"),
            ("roles", r#"{"permissions":[],"policies":[]}"#, "also sets `policies`"),
        ] {
            let said = fields(list, entry).unwrap_err().to_string();
            assert!(said.contains(words), "{said}");
        }
    }
}
