//! The effect, default and description of each broker setting. A test generates `keys.tsv` from the broker's settings.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use schemars::JsonSchema;
use serde::Serialize;

/// A setting that RocketMQ's brokers do not have, and FerroMQ's always report.
const OWN_KEY: &str = "auth.mode";

/// When a change of a setting takes effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum SettingEffect {
    /// At once.
    Live,
    /// The broker reads the setting only when it starts.
    Start,
    /// Never. FerroMQ accepts this key of RocketMQ, and ignores it.
    None,
}

/// A key of a FerroMQ broker. Without an effect, it has neither a default nor a description.
#[derive(Debug, Clone, Copy)]
pub struct Key {
    pub effect: SettingEffect,
    pub default: Option<&'static str>,
    pub description: Option<&'static str>,
}

impl Key {
    /// Describes a key of the broker that has these settings. Returns `None` for RocketMQ, where other keys have an effect.
    pub fn of(settings: &BTreeMap<String, String>, name: &str) -> Option<Self> {
        Self::named(name).filter(|_| settings.contains_key(OWN_KEY))
    }

    pub(crate) fn named(name: &str) -> Option<Self> {
        static ROWS: LazyLock<BTreeMap<&str, &str>> = LazyLock::new(|| {
            include_str!("keys.tsv").lines().filter_map(|it| it.split_once('\t')).collect()
        });
        // Brokers also accept `x` for `isX`.
        let alias = || ROWS.range("is".."it").find(|(key, _)| key[2..].eq_ignore_ascii_case(name));
        let row = ROWS.get(name).or_else(|| Some(alias()?.1))?;
        let mut columns = row.split('\t').map(|it| Some(it).filter(|it| !it.is_empty()));
        let effect = match columns.next()?? {
            "live" => SettingEffect::Live,
            "start" => SettingEffect::Start,
            _ => SettingEffect::None,
        };
        let default = columns.next().flatten();
        let description = columns.next().flatten();
        Some(Self { effect, default, description })
    }
}
