//! Lists many topics and groups through the HTTP API of a separate proxy, checks the results, and reports times and memory.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use protocol::body::{
    CreateTopicListRequestBody, SubscriptionGroupConfig, SubscriptionGroupList, TopicConfig,
};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use remoting::clock;
use serde_json::Value;

use crate::cluster::{self, Process};
use crate::wire::{Wire, success};
use crate::{ask, scrape};

const BATCH: usize = 1000;
const QUERIES: [&str; 8] = [
    "topics?q=7",
    "topics?sort=-messages",
    "topics?sort=-waitMs&limit=1000",
    "topics?unused=true",
    "groups?sort=-lag",
    "groups?q=99&sort=-waitMs",
    "search?q=77&only=names",
    "topics?sort=-name",
];

/// A cluster with many topics and groups. Each topic has one message, and each group lags in ten topics.
#[derive(Debug)]
pub struct LargeCluster {
    pub proxy: Process,
    address: SocketAddr,
    topics: usize,
    groups: usize,
    _servers: [Process; 2],
    _data: tempfile::TempDir,
}

impl LargeCluster {
    pub fn start(topics: usize, groups: usize) -> Result<Self> {
        let data = tempfile::tempdir()?;
        let (nameserver, names) = cluster::nameserver(&data.path().join("names"))?;
        let settings = [("httpPort", "off"), ("flushDiskType", "ASYNC_FLUSH")];
        let (broker, address) =
            cluster::broker(&data.path().join("broker"), &names.to_string(), &settings)?;
        fill(&mut Wire::connect(address)?, topics, groups)?;
        let (proxy, address) = cluster::proxy(names, &[("httpPort", "off")])?;
        Ok(Self { proxy, address, topics, groups, _servers: [nameserver, broker], _data: data })
    }

    /// The time of the first request, which loads the figures of all topics and groups.
    pub fn first_list(&self) -> Result<Duration> {
        let (page, time) = self.get("topics")?;
        ensure!(
            page["total"] == self.topics,
            "{} topics, missing {}",
            page["total"],
            page["missing"]
        );
        let (page, _) = self.get("groups?sort=-lag&limit=1")?;
        ensure!(page["total"] == self.groups && page["items"][0]["lag"] == 10, "{page}");
        Ok(time)
    }

    /// The time of a request for the overview, which also checks all groups.
    pub fn overview(&self) -> Result<Duration> {
        let (overview, time) = self.get("overview")?;
        ensure!(overview["counts"]["topics"] == self.topics, "{}", overview["counts"]);
        Ok(time)
    }

    /// The times of searches and sorted pages, with a pause after each round.
    pub fn queries(&self, rounds: usize, pause: Duration) -> Result<Vec<Duration>> {
        let mut times = Vec::new();
        for _ in 0..rounds {
            for query in QUERIES {
                times.push(self.get(query)?.1);
            }
            std::thread::sleep(pause);
        }
        Ok(times)
    }

    /// The time of each page of the list of topics. Together they must contain each topic once.
    pub fn pages(&self) -> Result<Vec<Duration>> {
        let mut names = BTreeSet::new();
        let mut times = Vec::new();
        let mut after = Some(String::new());
        while let Some(cursor) = after {
            let (page, time) =
                self.get(&format!("topics?limit=1000&sort=-messages&after={cursor}"))?;
            for topic in page["items"].as_array().context("a page has items")? {
                ensure!(
                    topic["messages"] == 1 && names.insert(topic["name"].to_string()),
                    "{topic}"
                );
            }
            times.push(time);
            after = page["next"].as_str().map(str::to_owned);
        }
        ensure!(names.len() == self.topics, "the pages contain {} topics", names.len());
        Ok(times)
    }

    fn get(&self, path: &str) -> Result<(Value, Duration)> {
        let started = clock::instant();
        let answer = scrape::get(self.address, &format!("/v1/{path}"))?;
        let time = started.elapsed();
        ensure!(answer.starts_with("HTTP/1.1 200"), "{path}: {answer}");
        Ok((
            serde_json::from_str(answer.split_once("\r\n\r\n").context("an answer has a body")?.1)?,
            time,
        ))
    }
}

pub fn topic_name(number: usize) -> String {
    format!("topic-{number:07}")
}

/// Creates topics with one message each, and groups that lag in ten topics each.
pub fn fill(wire: &mut Wire, topics: usize, groups: usize) -> Result<()> {
    let topic = |number: usize| topic_name(number % topics);
    for batch in Vec::from_iter(0..topics).chunks(BATCH) {
        let config = |at: &usize| TopicConfig {
            topic_name: topic(*at),
            read_queue_nums: 8,
            write_queue_nums: 8,
            ..TopicConfig::default()
        };
        let body =
            CreateTopicListRequestBody { topic_config_list: batch.iter().map(config).collect() };
        wire.ask_plain(RequestCode::UpdateTopicList, json::write(&body, Dialect::Standard))?;
        pipeline(
            wire,
            batch.iter().map(|at| ask::plain_send(&topic(*at), 0, b"message")).collect(),
        )?;
    }
    for batch in Vec::from_iter(0..groups).chunks(BATCH / 10) {
        let group = |at: &usize| format!("group-{at:07}");
        let config = |at| SubscriptionGroupConfig { group_name: group(at), ..Default::default() };
        let body = SubscriptionGroupList { group_config_list: batch.iter().map(config).collect() };
        wire.ask_plain(
            RequestCode::UpdateSubscriptionGroupList,
            json::write(&body, Dialect::Standard),
        )?;
        let queues =
            batch.iter().flat_map(|at| (0..10).map(move |it| (group(at), topic(at * 10 + it), 0)));
        pipeline(wire, queues.map(|queue| ask::request(&ask::update_offset(&queue, 0))).collect())?;
    }
    Ok(())
}

fn pipeline(wire: &mut Wire, requests: Vec<protocol::frame::Command<'static>>) -> Result<()> {
    let codes: Vec<_> = requests.iter().map(|it| it.code).collect();
    for request in requests {
        wire.push(request);
    }
    wire.flush()?;
    for code in codes {
        success(code, wire.receive()?)?;
    }
    Ok(())
}
