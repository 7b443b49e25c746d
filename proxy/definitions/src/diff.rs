//! Describes the effect of saving a definition. Dry runs and manifests use this.

use api::{Error, Result};
use api_types::apply::Change;
use json::Exact;
use serde::Serialize;
use serde_json::Value;

/// The fields that the proxy maintains. They do not count as a difference.
const MAINTAINED: [&str; 7] =
    ["copyTopic", "createdMs", "modifiedMs", "moved", "scheduledMs", "ownPosition", "path"];

/// A valid change of one resource. Both values may contain secrets.
#[derive(Debug)]
pub struct Diff<T> {
    pub before: Option<T>,
    pub after: T,
}

impl<T: Serialize> Diff<T> {
    /// Describes the change. `shown` must mask the secrets of a value.
    pub fn change<S: Serialize>(
        &self,
        kind: &'static str,
        name: String,
        shown: impl Fn(&T) -> S,
    ) -> Change {
        let compared = |it: &T| (settings(it), settings(&shown(it)));
        let values = (self.before.as_ref().map(compared), compared(&self.after));
        Change::new(kind, name, values, |(_, shown)| shown.clone())
    }
}

/// The fields of a resource that users set.
fn settings(resource: &impl Serialize) -> Value {
    let mut value = Exact::of(resource).map(|it| it.marked()).unwrap_or_default();
    let strip = |value: &mut Value| {
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|name, _| !MAINTAINED.contains(&name.as_str()));
        }
    };
    strip(&mut value);
    if let Some(targets) = value.get_mut("targets").and_then(Value::as_array_mut) {
        targets.iter_mut().for_each(strip);
    }
    value
}

/// The effect of saving a resource that already exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfExists {
    Replace,
    /// The request fails with a conflict. Of several concurrent requests, exactly one succeeds.
    Fail,
}

impl IfExists {
    pub fn check(self, exists: bool, kind: &str, name: &str) -> Result<()> {
        if exists && self == Self::Fail {
            return Err(Error::conflict(format!("the {kind} `{name}` already exists")));
        }
        Ok(())
    }
}
