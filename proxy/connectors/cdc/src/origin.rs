//! Records which tables of sources write to a table, so that the truncation of one does not delete the rows of others.

use connector::{Place, SinkError};
use protocol::fnv;

use crate::reader::Change;

/// The hashes of a target's table and of a source's table that writes to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin(u64, u64);

impl Origin {
    pub(crate) fn of(table: &str, change: &Change<'_>) -> Self {
        let names = [&change.database, &change.schema, &change.table];
        Self(hash([table]), hash(names.map(|it| it.as_deref().unwrap_or_default())))
    }

    /// The origin of the truncation in `data`.
    pub fn of_truncation(table: &str, data: &[u8]) -> Option<Self> {
        Some(Self::of(table, Change::parse(data).ok()?.first()?))
    }

    /// The name of its row in `ferromq_positions`. Like a stream, it begins with the flow's id and is deleted with the flow.
    pub fn mark(self, place: Place<'_>) -> String {
        let flow = place.stream.rsplit_once('.').map_or(place.stream, |it| it.0);
        format!("{flow}.{:016x}.{:016x}", self.0, self.1)
    }

    /// The pattern for `LIKE` that finds the marks of all origins of the target's table.
    pub fn pattern(self) -> String {
        format!("%.{:016x}.%", self.0)
    }

    /// The same for the table with this name.
    pub fn pattern_of(table: &str) -> String {
        Self(hash([table]), 0).pattern()
    }

    /// The error of a truncation if the table has rows and other origins.
    pub fn refusal(table: &str) -> SinkError {
        SinkError::refused(format!(
            "the source has truncated a table, but {table} also has rows from another table or \
             flow; delete the rows of the truncated table yourself and skip the truncation, or \
             empty {table} to let it pass"
        ))
    }
}

/// FNV-1a. Targets store the value, so it must be the same in every release.
pub(crate) fn hash<'t>(texts: impl IntoIterator<Item = &'t str>) -> u64 {
    fnv::hash64(fnv::separated(texts.into_iter().map(str::as_bytes)))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hash_that_targets_store_never_changes() {
        assert_eq!(super::hash(["orders", "", "上海"]), 0xc723_be03_ddd6_0467);
    }
}
