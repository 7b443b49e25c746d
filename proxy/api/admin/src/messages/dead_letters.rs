//! Lists the groups, rule targets and flows that have dead letters.

pub(crate) mod flows;
pub(crate) mod groups;
mod item;
pub(crate) mod rules;
mod selection;

use std::sync::Arc;

use api::{Call, Json, ListQuery, Result, Sort};
use api_types::dead_letters::{ConsumerKind, ConsumerName, DeadLetterSource, DeadLetterSources};

use crate::messages::state::State;
use crate::messages::types::dead_letters::DeadLetterSourceQuery;

/// A source with a name that is unique among all kinds.
type Row = (String, DeadLetterSource);

const SORTS: [Sort<Row>; 3] = [
    ("count", |(_, it)| it.count.into()),
    ("oldestMs", |(_, it)| it.oldest_ms.into()),
    ("newestMs", |(_, it)| it.newest_ms.into()),
];

pub(crate) async fn sources(
    state: Arc<State>,
    call: Call<DeadLetterSourceQuery>,
) -> Result<Json<DeadLetterSources>> {
    let DeadLetterSourceQuery { q, kind, sort, limit, after } = call.query;
    let caller = &call.caller;
    let wanted = |one| kind.is_none_or(|kind| kind == one).then_some(&*state);
    let (of_groups, of_rules, of_flows) = tokio::join!(
        groups::sources(wanted(ConsumerKind::Group), caller),
        rules::sources(wanted(ConsumerKind::Rule), caller),
        flows::sources(wanted(ConsumerKind::Flow), caller),
    );
    let (mut sources, missing) = of_groups?;
    sources.extend(of_rules.0.into_iter().chain(of_flows.0));
    let search = ListQuery { q, ..ListQuery::default() };
    let mut rows = Vec::<Row>::new();
    let mut dead_letters = 0;
    for source in sources {
        let ConsumerName { kind, name, bus, target } = &source.consumer;
        let parts = [Some(name), bus.as_ref(), target.as_ref()].map(|it| it.map_or("", |it| it));
        if parts.iter().any(|part| search.matches(part)) {
            dead_letters += source.count;
            rows.push((format!("{} {kind:?}", parts.join(" ")), source));
        }
    }
    let sort = sort.filter(|it| !it.is_empty()).or_else(|| Some("-newestMs".to_owned()));
    let page = ListQuery { q: None, sort, limit, after }.page(rows, |(name, _)| name, &SORTS)?;
    Ok(Json(DeadLetterSources {
        items: page.items.into_iter().map(|(_, source)| source).collect(),
        next: page.next,
        total: page.total,
        dead_letters,
        missing,
        warnings: [of_rules.1, of_flows.1].concat(),
    }))
}
