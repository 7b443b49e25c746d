//! Tells a master of release 0.5.0, which reports no level, from one of RocketMQ.

use protocol::body::known_groups::KnownGroups;
use protocol::level::Level;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;
use remoting::pool::{Failed, Pool};

use crate::known_groups::ask;

/// The level to assume for a master after `GetLevel` has failed; `None` if it is RocketMQ's.
pub(crate) async fn level_after(pool: &Pool, master: &str, error: &Failed) -> Option<Level> {
    let is_unknown = |error: &Failed| error.has_code(ReplyCode::RequestCodeNotSupported);
    let is_stock = is_unknown(error)
        && ask::<KnownGroups>(pool, master, RequestCode::GetKnownGroups, Vec::new())
            .await
            .is_err_and(|error| is_unknown(&error));
    (!is_stock).then_some(Level::FIRST)
}
