//! A broker with very many topics, its nameservers, and the commands that read or write whole tables.

use std::net::SocketAddr;
use std::time::Duration;

use integration_tests::cluster::{self, PATIENCE, Standalone};
use integration_tests::wire::Wire;
use integration_tests::{ask, stock, tables};
use protocol::body::{
    CreateTopicListRequestBody, TopicConfig, TopicConfigSerializeWrapper, TopicRouteData,
};
use protocol::header::route::GetRouteInfo;
use protocol::header::topic::{DeleteTopic, GetAllTopicConfig};
use protocol::json::{self, Dialect};
use protocol::paging::Pager;
use protocol::request::RequestCode;
use remoting::clock;

const TOPICS: usize = 100_000;
/// Changes whose time is taken.
const CHANGES: usize = 50;
const WHOLE_TABLE: GetAllTopicConfig =
    GetAllTopicConfig { topic_seq: None, data_version: None, max_topic_num: None };

#[test]
#[ignore = "needs more than a minute"]
fn a_change_among_a_hundred_thousand_topics_is_told_alone() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    among_many(&data.path().join("broker"), namesrv, &[]);
}

#[test]
fn tables_of_several_pages_are_imported_listed_exported_and_deleted() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    println!("{:?}", tables::exercise(&server, 4_500, 5_500).unwrap());
}

#[test]
fn a_listing_by_name_is_complete_while_topics_are_created() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    make(server.broker, 0, 5000);
    let mut wire = Wire::connect(server.broker).unwrap();
    let mut pager = Pager::<TopicConfigSerializeWrapper>::default();
    let mut pages = 0;
    while let Some(fields) = pager.request() {
        let mut request = ask::request(&WHOLE_TABLE);
        request.fields = fields;
        pager.add(&wire.call(request).unwrap()).unwrap();
        pages += 1;
        wire.ask(&ask::topic(&format!("a-{pages}"), 1)).unwrap();
    }
    let table = pager.into_table().topic_config_table;
    assert_eq!((table.keys().filter(|it| it.starts_with("many-")).count(), pages), (5000, 3));
}

#[test]
fn a_client_that_pages_by_number_and_stops_one_entry_early_gets_every_topic() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    let own = wire.ask(&WHOLE_TABLE).unwrap().0.total_topic_num.unwrap();
    make(server.broker, 0, 4001 - own as usize);
    let mut table = std::collections::BTreeMap::new();
    let mut version = String::new();
    // The loop of RocketMQ's Java client.
    while table.len() < 4001 - 1 {
        let request = GetAllTopicConfig {
            topic_seq: Some(table.len() as i32),
            data_version: Some(version),
            max_topic_num: Some(2000),
        };
        let page: TopicConfigSerializeWrapper = json::read(&wire.ask(&request).unwrap().1).unwrap();
        version = String::from_utf8(json::write(&page.data_version, Dialect::Fastjson)).unwrap();
        let expected = table.len() + page.topic_config_table.len();
        table.extend(page.topic_config_table);
        assert_eq!(table.len(), expected, "pages overlap");
    }
    let whole: TopicConfigSerializeWrapper =
        json::read(&wire.ask(&WHOLE_TABLE).unwrap().1).unwrap();
    assert!(table.len() == 4001 && table == whole.topic_config_table);
}

#[test]
fn the_lag_of_a_group_adds_up_over_several_pages() {
    let data = tempfile::tempdir().unwrap();
    let server = Standalone::start(data.path(), &[]).unwrap();
    let mut wire = Wire::connect(server.broker).unwrap();
    ask::make_group(&mut wire, "wide").unwrap();
    for topic in ["a", "b", "c", "d", "e"] {
        wire.ask(&ask::topic(topic, 2600)).unwrap();
        (0..2).for_each(|_| drop(ask::send_one(&mut wire, topic, 0).unwrap()));
        wire.ask(&ask::update_offset(&("wide".to_owned(), topic.to_owned(), 0), 1)).unwrap();
    }
    let rows = |line: &str| -> Vec<serde_json::Value> {
        let line = format!("{line} -o json -n {}", server.nameserver);
        serde_json::from_slice(&cluster::ferromq().args(line.split(' ')).output().unwrap().stdout)
            .unwrap()
    };
    let groups = rows("group list");
    let wide: Vec<_> =
        groups.iter().filter(|it| it["name"] == "wide").map(|it| &it["lag"]).collect();
    assert_eq!(wide, [5]);
    assert_eq!(rows("group lag wide").len(), 5 * 2600);
}

#[test]
fn compressed_and_split_registrations_are_understood() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let settings = [("compressedRegister", "true"), ("enableSplitRegistration", "true")];
    let (_broker_process, broker) =
        cluster::broker(&data.path().join("broker"), &namesrv.to_string(), &settings).unwrap();
    make(broker, 0, 3000);
    let mut names = Wire::connect(namesrv).unwrap();
    for topic in [0, 799, 800, 2999] {
        found(&mut names, &name(topic), 4);
    }
}

#[test]
fn a_broker_that_keeps_deleting_topics_still_sends_its_periodic_heartbeat() {
    let data = tempfile::tempdir().unwrap();
    let prunes = [("deleteTopicWithBrokerRegistration", "true")];
    let (_name_server, namesrv) =
        cluster::nameserver_with(&data.path().join("nameserver"), &prunes).unwrap();
    let period = [("registerNameServerPeriod", "10000")];
    let (_broker_process, broker) =
        cluster::broker(&data.path().join("broker"), &namesrv.to_string(), &period).unwrap();
    make(broker, 0, 3000);
    let mut names = Wire::connect(namesrv).unwrap();
    let mut wire = Wire::connect(broker).unwrap();
    found(&mut names, &name(0), 4);
    // With a large table, only the heartbeat reveals deletions to the nameserver.
    let has_noticed = (0..600).any(|topic| {
        wire.ask(&DeleteTopic { topic: name(topic) }).unwrap();
        std::thread::sleep(Duration::from_millis(100));
        queues(&mut names, &name(0)).is_none()
    });
    assert!(has_noticed, "the nameserver heard nothing during a minute of deletions");
}

#[test]
fn a_deleted_topic_leaves_every_nameserver_and_stays_on_other_brokers() {
    let whole = [("registerNameServerPeriod", "10000"), ("enableSplitRegistration", "false")];
    let split = [("registerNameServerPeriod", "10000"), ("enableSplitRegistration", "true")];
    for (topics, settings) in [(3, whole), (2100, split)] {
        let data = tempfile::tempdir().unwrap();
        let servers =
            ["n1", "n2"].map(|name| cluster::nameserver(&data.path().join(name)).unwrap());
        let both = format!("{};{}", servers[0].1, servers[1].1);
        let (_a, a) = cluster::broker(&data.path().join("a"), &both, &settings).unwrap();
        let (_b, b) =
            cluster::broker(&data.path().join("b"), &both, &[("brokerName", "b")]).unwrap();
        make(a, 0, topics);
        make(b, 1, 2);
        let mut names = servers.each_ref().map(|server| Wire::connect(server.1).unwrap());
        names.iter_mut().for_each(|names| found(names, &name(0), 4));

        // No nameserver is asked to delete anything, and a later change must not hide the deletions.
        let mut wire = Wire::connect(a).unwrap();
        wire.ask(&DeleteTopic { topic: name(1) }).unwrap();
        wire.ask(&DeleteTopic { topic: name(0) }).unwrap();
        make(a, topics, topics + 1);

        for names in &mut names {
            cluster::wait_until("the end of the route", || queues(names, &name(0)).is_none());
            for kept in [1, 2, topics - 1, topics] {
                found(names, &name(kept), 4);
            }
        }
    }
}

#[test]
fn whoever_hears_that_a_first_message_is_stored_finds_its_topic() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = cluster::nameserver(&data.path().join("nameserver")).unwrap();
    let (_broker_process, broker) =
        cluster::broker(&data.path().join("broker"), &namesrv.to_string(), &[]).unwrap();
    let mut names = Wire::connect(namesrv).unwrap();
    // The broker is registered itself once one of its topics is found.
    found(&mut names, "TBW102", 8);
    let mut wire = Wire::connect(broker).unwrap();
    for number in 0..20 {
        let topic = format!("first-{number}");
        ask::send_one(&mut wire, &topic, 0).unwrap();
        assert_eq!(queues(&mut names, &topic), Some(4), "{topic}");
    }
}

#[test]
#[ignore = "needs the official clients; see docs/internals/testing.md"]
fn a_stock_nameserver_takes_a_hundred_thousand_topics() {
    let data = tempfile::tempdir().unwrap();
    let (_name_server, namesrv) = stock::nameserver(&data.path().join("nameserver")).unwrap();
    among_many(&data.path().join("broker"), namesrv, &[]);
    let single = [("enableSingleTopicRegister", "true"), ("brokerName", "another")];
    let (_broker_process, broker) =
        cluster::broker(&data.path().join("another"), &namesrv.to_string(), &single).unwrap();
    make(broker, TOPICS, TOPICS + 1);
    found(&mut Wire::connect(namesrv).unwrap(), &name(TOPICS), 4);
}

fn among_many(store: &std::path::Path, namesrv: SocketAddr, settings: &[(&str, &str)]) {
    let (mut broker_process, broker) =
        cluster::broker(store, &namesrv.to_string(), settings).unwrap();
    let started = clock::instant();
    const AT_ONCE: usize = 2000;
    for first in (0..TOPICS).step_by(AT_ONCE) {
        make(broker, first, first + AT_ONCE);
    }
    println!("{TOPICS} topics were made in {:?}", started.elapsed());
    let mut names = Wire::connect(namesrv).unwrap();
    found(&mut names, &name(TOPICS - 1), 4);

    let mut wire = Wire::connect(broker).unwrap();
    let mut took = Vec::new();
    for change in 0..CHANGES {
        let started = clock::instant();
        // Every other change is of a topic that is there already.
        let topic = if change % 2 == 0 { name(change) } else { format!("new-{change}") };
        wire.ask(&ask::topic(&topic, 7)).unwrap();
        found(&mut names, &topic, 7);
        took.push(started.elapsed());
    }
    took.sort_unstable();
    println!("a change takes {:?}, at most {:?}", took[CHANGES / 2], took[CHANGES - 1]);

    // The table exceeds a frame.
    let list =
        cluster::ferromq().args(["topic", "list", "-n", &namesrv.to_string()]).output().unwrap();
    assert!(list.status.success(), "{}", String::from_utf8_lossy(&list.stderr));
    assert_eq!(String::from_utf8_lossy(&list.stdout).matches("many-").count(), TOPICS);

    // After a restart everything is told anew, in parts that fit into frames.
    broker_process.terminate().unwrap();
    broker_process.ended().unwrap();
    assert_eq!(queues(&mut names, &name(0)), None, "a broker that left is in no route");
    let started = clock::instant();
    let (_broker_process, _) = cluster::broker(store, &namesrv.to_string(), settings).unwrap();
    for topic in ["new-1", &name(TOPICS - 1), &name(TOPICS / 2)] {
        found(&mut names, topic, if topic == "new-1" { 7 } else { 4 });
    }
    let all = started.elapsed();
    println!("all are told {all:?} after a start");
    assert!(took[CHANGES / 2] < all / 4, "the whole table is told each time");
}

fn name(number: usize) -> String {
    format!("many-{number:06}")
}

/// Makes topics with four queues.
fn make(broker: SocketAddr, first: usize, end: usize) {
    let topics = (first..end).map(|number| TopicConfig {
        topic_name: name(number),
        read_queue_nums: 4,
        write_queue_nums: 4,
        perm: 6,
        ..TopicConfig::default()
    });
    let body = CreateTopicListRequestBody { topic_config_list: topics.collect() };
    let mut wire = Wire::connect(broker).unwrap();
    wire.ask_plain(RequestCode::UpdateTopicList, json::write(&body, Dialect::Standard)).unwrap();
}

/// Write queues of a topic, as the nameserver says.
fn queues(names: &mut Wire, topic: &str) -> Option<i32> {
    let request = GetRouteInfo { topic: topic.to_owned(), accept_standard_json_only: Some(true) };
    let (_, body) = names.ask(&request).ok()?;
    let route: TopicRouteData = json::read(&body).unwrap();
    route.queue_datas.first().map(|queues| queues.write_queue_nums)
}

fn found(names: &mut Wire, topic: &str, wanted: i32) {
    let started = clock::instant();
    while queues(names, topic) != Some(wanted) {
        assert!(started.elapsed() < PATIENCE, "{topic} is in no route");
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_broker_finds_a_nameserver_that_takes_encrypted_connections_only() {
    let data = tempfile::tempdir().unwrap();
    let mut command = cluster::ferromq();
    command.args(["server", "nameserver"]).arg("--data").arg(data.path().join("nameserver"));
    command.args(["--set", "listenPort=0", "--set", "tls.server.mode=enforcing"]);
    let name_server = cluster::Process::start(command).unwrap();
    let namesrv = name_server
        .line(|line| {
            let (_, rest) = line.split_once("the nameserver is ready")?;
            rest.trim().strip_prefix("address=").map(str::to_owned)
        })
        .unwrap();
    let store = data.path().join("broker");
    let (broker_process, _) = cluster::broker(&store, &namesrv, &[("tls.enable", "true")]).unwrap();
    broker_process.line(|line| line.contains(" registered nameserver=").then_some(())).unwrap();
    let (_proxy_process, proxy) =
        cluster::proxy(namesrv.parse().unwrap(), &[("tls.enable", "true")]).unwrap();
    let mut through = Wire::connect(proxy).unwrap();
    through.ask(&ask::topic("through", 1)).unwrap();
    found(&mut through, "through", 1);
    let mut plain = Wire::connect(namesrv.parse().unwrap()).unwrap();
    assert!(plain.ask_plain(RequestCode::GetBrokerClusterInfo, Vec::new()).is_err());
}
