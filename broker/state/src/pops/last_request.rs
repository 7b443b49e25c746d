//! The last pop request of a group for a topic. Pop consumers send their filter with each request,
//! and send no heartbeat.

use protocol::header::pop::PopMessage;

#[derive(Debug, Clone, Default)]
pub struct LastRequest {
    /// When the request arrived; 0 if there has been none since the broker became the master.
    pub at_ms: i64,
    pub ordered: bool,
    pub is_sql: bool,
    /// The filter expression; empty for all messages.
    pub filter: String,
    /// When a request last returned to the previous filter, which shows that members use different
    /// filters.
    pub conflict_ms: i64,
    previous_filter: Option<u32>,
}

impl LastRequest {
    pub fn record(&mut self, request: &PopMessage, now_ms: i64) {
        let filter =
            request.exp.as_deref().map(str::trim).filter(|text| *text != "*").unwrap_or("");
        if filter != self.filter {
            let old = digest(&self.filter);
            let new = digest(filter);
            if self.at_ms > 0 && old != new && self.previous_filter.replace(old) == Some(new) {
                self.conflict_ms = now_ms;
            }
            filter.clone_into(&mut self.filter);
        }
        self.is_sql = request.exp_type.as_deref() == Some("SQL92");
        self.ordered = request.order == Some(true);
        self.at_ms = now_ms;
    }
}

/// A digest that ignores the order of tags and the spaces around them.
fn digest(filter: &str) -> u32 {
    let tags = filter.split("||").map(|tag| crc32fast::hash(tag.trim().as_bytes()));
    tags.fold(0, u32::wrapping_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_alternating_filters_are_a_conflict() {
        for (filters, is_conflict) in [
            (["a", "a", "b", "b"], false),
            (["a", "*", "*", "c"], false),
            (["a||b", "b || a", "a||b", "b||a"], false),
            (["a", "b", "a", "a"], true),
            (["*", "b", "b", ""], true),
        ] {
            let mut last = LastRequest::default();
            for filter in filters {
                last.record(
                    &PopMessage { exp: Some(filter.into()), ..PopMessage::plain("g", "t") },
                    1,
                );
            }
            assert_eq!(last.conflict_ms > 0, is_conflict, "{filters:?}");
        }
    }
}
