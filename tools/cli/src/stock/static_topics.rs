//! Static topics: a fixed number of queues that may move from broker to broker.

use std::collections::{BTreeMap, BTreeSet};

use admin::static_topics::layout::{Layout, Part};
use admin::static_topics::mappings::Mappings;
use protocol::json::{self, Dialect};
use remoting::clock;
use serde_json::{Value, json};

use super::call::{Call, plain};
use super::clients::write_new;
use crate::failure::Failure;

/// As with `mqadmin`, the offsets of a moved queue continue at a multiple of this.
const BLOCK: i64 = 10_000;

/// The first offset of a moved queue on its new broker.
fn first_offset(last: i64) -> i64 {
    let blocks = if last % BLOCK < BLOCK / 2 { 1 } else { 2 };
    (last / BLOCK + blocks) * BLOCK
}

/// Saves the mapping to a file before or after a change, as `mqadmin` does, so that the change can be undone.
fn save(
    call: &mut Call<'_>,
    topic: &str,
    layout: &Layout,
    kind: &str,
    after: bool,
) -> Result<(), Failure> {
    let epoch = if layout.queues.is_empty() { clock::now_ms() } else { layout.epoch };
    let described = |part: &Part| -> Value {
        let mut value = json!(part.config);
        value["mappingDetail"] = json!(part.mapping);
        value
    };
    let names = layout.configs.keys().map(String::as_str).chain(layout.homes().map(|it| it.1));
    let names: BTreeSet<_> = names.collect();
    let brokers: BTreeMap<_, _> =
        names.into_iter().map(|broker| (broker, described(&layout.part(broker)))).collect();
    let text = json::write(
        &json!({ "topic": topic, "type": kind, "epoch": epoch, "brokerConfigMap": brokers }),
        Dialect::Fastjson,
    );
    let folder = std::env::temp_dir();
    let end = if after { "after" } else { "before" };
    let file = format!("{topic}-{epoch}.{end}");
    write_new(&folder, &file, &text)?;
    let which = if after && kind == "CREATE_OR_UPDATE" { "new" } else { "old" };
    writeln!(
        call.out,
        "The {which} mapping data is written to file {}",
        folder.join(file).display()
    )?;
    Ok(())
}

/// The brokers that the options name.
async fn brokers(call: &Call<'_>) -> Result<Option<BTreeSet<String>>, Failure> {
    let info = call.cluster.info().await?;
    let masters = info
        .broker_addr_table
        .iter()
        .filter_map(|(name, it)| Some((name.clone(), it.broker_addrs.get(&0)?.clone())));
    let masters: BTreeMap<_, _> = masters.collect();
    let wanted: BTreeSet<String> = match (call.get("b"), call.get("c")) {
        (Some(names), _) => names.split(',').map(|it| it.trim().to_owned()).collect(),
        (None, Some(clusters)) => clusters
            .split(',')
            .filter_map(|it| info.cluster_addr_table.get(it.trim()))
            .flatten()
            .cloned()
            .collect(),
        (None, None) => return Ok(None),
    };
    if wanted.is_empty() {
        return Err(plain("Find none brokers, do nothing"));
    }
    match wanted.iter().find(|broker| !masters.contains_key(*broker)) {
        Some(missing) => Err(plain(format!("Can't find addr for broker {missing}"))),
        None => Ok(Some(wanted)),
    }
}

pub(super) async fn update(call: &mut Call<'_>) -> Result<(), Failure> {
    const KIND: &str = "CREATE_OR_UPDATE";
    let topic = call.need("t");
    let queues: i32 = call.number("qn")?.unwrap_or_default();
    let Some(mut wanted) = brokers(call).await? else { return call.usage() };
    let mut mappings = Mappings::read(&call.cluster, &topic).await?;
    mappings.check_leaders()?;
    let layout = &mut mappings.layout;
    save(call, &topic, layout, KIND, false)?;
    wanted.extend(layout.configs.keys().cloned());
    layout.grow(queues, &wanted).map_err(plain)?;
    layout.next_epoch(clock::now_ms());
    save(call, &topic, layout, KIND, true)?;
    Ok(mappings.write_all().await?)
}

pub(super) async fn remap(call: &mut Call<'_>) -> Result<(), Failure> {
    let topic = call.need("t");
    let Some(wanted) = brokers(call).await? else { return call.usage() };
    let mut mappings = Mappings::read(&call.cluster, &topic).await?;
    if mappings.layout.configs.is_empty() {
        return Err(plain("No topic route to do the remapping"));
    }
    if !mappings.layout.moving().is_empty() {
        mappings.complete_moves(first_offset).await?;
    }
    let layout = &mut mappings.layout;
    save(call, &topic, layout, "REMAPPING", false)?;
    layout.spread(&wanted);
    layout.next_epoch(clock::now_ms());
    save(call, &topic, layout, "REMAPPING", true)?;
    Ok(mappings.complete_moves(first_offset).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_of_a_moved_queue_begin_above_all_old_ones() {
        assert_eq!([0, 4_999, 5_000, 12_000].map(first_offset), [10_000, 10_000, 20_000, 20_000]);
    }
}
