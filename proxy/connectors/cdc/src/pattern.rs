//! Selects tables by patterns such as `shop.*`.

use connector::Settings;
use events::rule::Invalid;

use crate::parameters::{TABLES, TABLES_EXCLUDED};

/// The tables that a source reads. Names are compared exactly, and `*` stands for any text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePatterns {
    included: Vec<(String, String)>,
    excluded: Vec<(String, String)>,
}

impl TablePatterns {
    /// Reads the parameters `tables` and `exclude`. A pattern without a dot refers to `namespace`, which is the
    /// default schema or database.
    pub fn new(settings: &Settings, namespace: Option<&str>) -> Result<Self, Invalid> {
        let read = |key: &str| {
            let patterns = settings.list(key).into_iter().map(|pattern| {
                let parts =
                    pattern.split_once('.').or_else(|| Some((namespace?, pattern.as_str())));
                match parts.filter(|(first, second)| !first.is_empty() && !second.is_empty()) {
                    Some((first, second)) => Ok((first.to_owned(), second.to_owned())),
                    None => {
                        let reason = format!(
                            "`{pattern}` must have two parts, as in `shop.orders` or `shop.*`"
                        );
                        Err(Invalid::new(format!("config.{key}"), reason))
                    }
                }
            });
            patterns.collect::<Result<Vec<_>, _>>()
        };
        let (included, excluded) = (read(TABLES.name)?, read(TABLES_EXCLUDED.name)?);
        if included.is_empty() {
            return Err(Invalid::new("config.tables", "name at least one table"));
        }
        Ok(Self { included, excluded })
    }

    /// The table in which SQL targets store their positions never matches.
    pub fn matches(&self, namespace: &str, table: &str) -> bool {
        let is_match = |pattern| is_match(pattern, namespace, table);
        table != "ferromq_positions"
            && self.included.iter().any(is_match)
            && !self.excluded.iter().any(is_match)
    }

    /// The patterns of `tables` that match none of these pairs of namespace and table.
    pub fn unmatched(&self, tables: &[(&str, &str)]) -> Vec<String> {
        let is_unused = |pattern: &&(String, String)| {
            !tables.iter().any(|(namespace, table)| is_match(pattern, namespace, table))
        };
        self.included
            .iter()
            .filter(is_unused)
            .map(|(first, second)| format!("{first}.{second}"))
            .collect()
    }
}

fn is_match(pattern: &(String, String), namespace: &str, table: &str) -> bool {
    protocol::wildcard::matches(&pattern.0, namespace)
        && protocol::wildcard::matches(&pattern.1, table)
}
