//! Shell completion for the names of topics, groups and brokers.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::time::Duration;

use admin::cluster::Cluster;
use admin::names::candidates;
use admin::query::is_internal;
use clap_complete::engine::CompletionCandidate;

use crate::failure::Failure;
use crate::target::{Encryption, Target};

/// How long shell completion waits for the cluster. It is short, so that an unreachable cluster does not block Tab.
const PATIENCE: Duration = Duration::from_millis(800);

pub(crate) fn topics(begun: &OsStr) -> Vec<CompletionCandidate> {
    names(begun, async |cluster| {
        let mut topics = cluster.topic_names().await?;
        let info = cluster.info().await?;
        topics.retain(|topic| !is_internal(&info, topic));
        Ok(spelled(topics, begun, cluster.kafka_topic_names()).await)
    })
}

pub(crate) fn groups(begun: &OsStr) -> Vec<CompletionCandidate> {
    names(begun, async |cluster| {
        let mut groups = BTreeSet::new();
        for master in cluster.masters().await? {
            groups.extend(
                cluster.user_groups(&master.address).await?.subscription_group_table.into_keys(),
            );
        }
        Ok(spelled(groups, begun, cluster.kafka_group_names()).await)
    })
}

pub(crate) fn brokers(begun: &OsStr) -> Vec<CompletionCandidate> {
    names(begun, async |cluster| Ok(cluster.info().await?.broker_addr_table.into_keys().collect()))
}

/// Replaces stored names by their Kafka names, unless the user has begun to type the stored form.
async fn spelled(
    stored: BTreeSet<String>,
    begun: &OsStr,
    lookup: impl Future<Output = BTreeMap<String, String>>,
) -> BTreeSet<String> {
    let needs_lookup = stored.iter().any(|name| candidates(name).next().is_some());
    if !needs_lookup || begun.to_string_lossy().contains('%') {
        return stored;
    }

    let mut kafka_names = tokio::time::timeout(PATIENCE / 2, lookup).await.unwrap_or_default();
    stored.into_iter().map(|name| kafka_names.remove(&name).unwrap_or(name)).collect()
}

fn names(
    begun: &OsStr,
    ask: impl AsyncFn(&Cluster) -> Result<BTreeSet<String>, Failure>,
) -> Vec<CompletionCandidate> {
    let words: Vec<String> = std::env::args().collect();
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return Vec::new();
    };
    let found = runtime.block_on(async {
        let cluster = target(&words).cluster().ok()?;
        tokio::time::timeout(PATIENCE, ask(&cluster)).await.ok()?.ok()
    });
    let begun = begun.to_string_lossy();
    let found = found.unwrap_or_default().into_iter().filter(|name| name.starts_with(&*begun));
    found.map(CompletionCandidate::new).collect()
}

/// The cluster that the flags typed so far on the command line select.
fn target(words: &[String]) -> Target {
    let after = |flags: [&str; 2]| {
        words.iter().enumerate().find_map(|(at, word)| match word.split_once('=') {
            Some((flag, value)) => flags.contains(&flag).then(|| value.to_owned()),
            None => words.get(at + 1).filter(|_| flags.contains(&word.as_str())).cloned(),
        })
    };
    Target {
        namesrv: after(["-n", "--namesrv"]),
        context: after(["--context", "--context"]),
        cluster: after(["--cluster"; 2]),
        proxy: after(["--proxy"; 2]),
        encryption: Encryption {
            tls: words.iter().any(|word| word == "--tls"),
            trust: after(["--trust", "--trust"]).map(Into::into),
            tls_cert: after(["--tls-cert"; 2]).map(Into::into),
            tls_key: after(["--tls-key"; 2]).map(Into::into),
            tls_key_password: None,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cluster_is_the_one_that_was_typed() {
        let words =
            "ferromq topic show -n a:1 --context".split(' ').map(str::to_owned).collect::<Vec<_>>();
        let target = target(&words);
        assert_eq!((target.namesrv.as_deref(), target.context), (Some("a:1"), None));
    }
}
