//! Selects tables by patterns such as `shop.*`.

use connector::Settings;
use events::rule::Invalid;

use crate::parameters::{COLUMNS_EXCLUDED, MERGE_SCHEMAS, TABLES, TABLES_EXCLUDED};

/// The tables that a source reads. Names are compared exactly, and `*` stands for any text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TablePatterns {
    included: Vec<(String, String)>,
    excluded: Vec<(String, String)>,
    /// A pattern of tables, and one of their columns.
    columns: Vec<((String, String), String)>,
    merges_schemas: bool,
}

impl TablePatterns {
    /// Reads the parameters `tables` and `exclude`. A pattern without a dot refers to `namespace`, which is the
    /// default schema or database.
    pub fn new(settings: &Settings, namespace: Option<&str>) -> Result<Self, Invalid> {
        let read = |key: &str| {
            let patterns = settings.list(key).into_iter().map(|pattern| {
                split(&pattern, namespace).ok_or_else(|| {
                    let reason =
                        format!("`{pattern}` must have two parts, as in `shop.orders` or `shop.*`");
                    Invalid::new(format!("config.{key}"), reason)
                })
            });
            patterns.collect::<Result<Vec<_>, _>>()
        };
        let included = read(TABLES.name)?;
        let excluded = read(TABLES_EXCLUDED.name)?;
        if included.is_empty() {
            return Err(Invalid::new("config.tables", "name at least one table"));
        }
        let columns = settings.list(COLUMNS_EXCLUDED.name).into_iter().map(|pattern| {
            let parts = pattern.rsplit_once('.').filter(|(_, column)| !column.is_empty());
            let parts =
                parts.and_then(|(table, it)| Some((split(table, namespace)?, it.to_owned())));
            parts.ok_or_else(|| {
                let reason =
                    format!("`{pattern}` must have three parts, as in `shop.users.password`");
                Invalid::new("config.excludeColumns", reason)
            })
        });
        let columns = columns.collect::<Result<_, _>>()?;
        Ok(Self { included, excluded, columns, merges_schemas: settings.flag(MERGE_SCHEMAS.name) })
    }

    /// See [`connector::Database::separates_namesakes`].
    pub fn separates_namesakes(&self) -> bool {
        let mut namespaces = self.included.iter().map(|(namespace, _)| namespace);
        let has_several =
            namespaces.any(|namespace| namespace.contains('*') || *namespace != self.included[0].0);
        has_several && !self.merges_schemas
    }

    /// Whether `exclude` names the table of an event with this subject.
    pub fn excludes(&self, subject: &str) -> bool {
        let parts = subject.split_once('.');
        parts.is_some_and(|(first, second)| {
            self.excluded.iter().any(|it| is_match(it, first, second))
        })
    }

    /// Whether `excludeColumns` names a column. The case of ASCII letters is ignored in its name, as MySQL does.
    pub fn excludes_column(&self, namespace: &str, table: &str, column: &str) -> bool {
        self.columns.iter().any(|(tables, columns)| {
            is_match(tables, namespace, table)
                && protocol::wildcard::matches(
                    &columns.to_ascii_lowercase(),
                    &column.to_ascii_lowercase(),
                )
        })
    }

    /// The table in which SQL targets store their positions never matches.
    pub fn matches(&self, namespace: &str, table: &str) -> bool {
        let is_match = |pattern| is_match(pattern, namespace, table);
        !matches!(table, "ferromq_positions" | crate::SCHEMAS_TABLE)
            && self.included.iter().any(is_match)
            && !self.excluded.iter().any(is_match)
    }

    /// Whether a pattern of `tables` has the name of this table without a wildcard.
    pub fn names(&self, namespace: &str, table: &str) -> bool {
        let is_named =
            |pattern: &(String, String)| pattern.1 == table && is_match(pattern, namespace, table);
        self.included.iter().any(is_named)
    }

    /// The patterns whose namespace or table has an uppercase letter, each with the name of its parameter.
    pub fn with_uppercase(&self) -> Vec<(&'static str, String)> {
        let included = self.included.iter().map(|it| (TABLES.name, it));
        let excluded = self.excluded.iter().map(|it| (TABLES_EXCLUDED.name, it));
        let columns = self.columns.iter().map(|it| (COLUMNS_EXCLUDED.name, &it.0));
        let all = included
            .chain(excluded)
            .chain(columns)
            .map(|(key, it)| (key, format!("{}.{}", it.0, it.1)));
        all.filter(|(_, it)| *it != it.to_lowercase()).collect()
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

fn split(pattern: &str, namespace: Option<&str>) -> Option<(String, String)> {
    let (first, second) = pattern.split_once('.').or_else(|| Some((namespace?, pattern)))?;
    (!first.is_empty() && !second.is_empty()).then(|| (first.to_owned(), second.to_owned()))
}

fn is_match(pattern: &(String, String), namespace: &str, table: &str) -> bool {
    protocol::wildcard::matches(&pattern.0, namespace)
        && protocol::wildcard::matches(&pattern.1, table)
}
