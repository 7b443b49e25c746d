//! Paging helpers for the lists of topics and groups.

use admin::masters::MissingBroker;
use api::{Error, ListQuery, Missing, Page, Result, Sort};
use remoting::blocking::spawn_blocking;

pub(crate) fn missing(brokers: &[MissingBroker]) -> Vec<Missing> {
    brokers
        .iter()
        .map(|it| Missing { broker: it.broker.clone(), error: it.error.clone() })
        .collect()
}

/// Pages rows that have no name of their own. `name` builds a unique one, which gives the default order.
pub(crate) fn page_by<T>(
    query: &ListQuery,
    rows: Vec<T>,
    name: fn(&T) -> String,
    sorts: &[Sort<(String, T)>],
) -> Result<Page<T>> {
    let rows = rows.into_iter().map(|row| (name(&row), row)).collect();
    Ok(query.page(rows, |row| &row.0, sorts)?.map(|(_, row)| row))
}

/// The one of the two names of a topic or a group that contains `q`.
pub(crate) fn matching_name<'n>(
    query: &ListQuery,
    stored: &'n str,
    kafka_name: Option<&'n str>,
) -> Option<&'n str> {
    kafka_name.into_iter().chain([stored]).find(|name| query.matches(name))
}

/// Runs work on all topics or groups off the threads that serve clients.
pub(crate) async fn on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let result = spawn_blocking(work).await;
    result.map_err(|error| Error::unavailable(format!("the request was interrupted: {error}")))?
}

/// Reports the brokers that do not support a listing: as an error if the list is empty, and otherwise as missing.
pub(crate) fn require_support(
    what: &str,
    limited: &[String],
    has_items: bool,
    missing: &mut Vec<Missing>,
) -> Result<()> {
    let error = format!("listing {what} needs a current FerroMQ broker");
    if !limited.is_empty() && !has_items {
        let brokers = limited.join(", ");
        let error =
            Error::unsupported(format!("{error}; these brokers do not support it: {brokers}"));
        return Err(error.with("brokers", limited));
    }
    missing.extend(limited.iter().map(|it| Missing { broker: it.clone(), error: error.clone() }));
    Ok(())
}
