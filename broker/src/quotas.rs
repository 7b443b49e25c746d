//! The requests for quotas (codes 300260 and 300261). `broker_core::access::quotas` enforces them.

pub(crate) mod storage;

use auth::quota::{Change, Quota};
use broker_core::access::permit::{sight, takes_super};
use broker_core::access::quotas::exchange;
use broker_core::answer::{Context, Outcome, done};
use broker_state::error::invalid;
use broker_state::records::Kind;
use protocol::json::{self, Dialect};

/// Limit (Sign-in): Quotas.
const QUOTAS_MAX: usize = 1000;

/// Code 300260. A member of a team gets only the quotas that concern it.
pub(crate) fn get(context: &Context<'_>) -> Outcome {
    let mut report = exchange::report(context.broker);
    let sight = sight(context);
    if !sight.is_complete() {
        report.demands.clear();
        report.quotas.retain(|usage| sight.quota(&usage.quota.name, &usage.names));
    }
    Ok(done().with_body(json::write(&report, Dialect::Standard)))
}

/// Code 300261.
pub(crate) fn set(context: &Context<'_>) -> Outcome {
    takes_super(context, "quotas can only be changed by a super user")?;
    let Change { name, quota } = context.body()?;
    let quota = quota.map(|quota| Quota { name: name.clone(), ..quota });
    quota.iter().try_for_each(Quota::check).map_err(invalid)?;

    let broker = context.broker;
    let _deciding = broker.deciding.lock();
    let stored = broker.state.records.values(Kind::Quota);
    if quota.is_some() && stored.len() >= QUOTAS_MAX && !stored.contains_key(&name) {
        return Err(invalid(format_args!(
            "a cluster has at most {QUOTAS_MAX} quotas; delete some, or use prefixes"
        )));
    }

    let text = quota.map(|quota| serde_json::to_string(&quota)).transpose().map_err(invalid)?;
    crate::records::set_value(broker, Kind::Quota, &name, text)?;
    Ok(done())
}
