//! Three controllers, and brokers that are no more than their requests.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::Duration;

use controller::config::Config;
use protocol::body::{BrokerReplicasInfo, SyncStateSet};
use protocol::frame::Command;
use protocol::header::controller::{
    AlterSyncStateSet, ApplyBrokerId, ElectMaster, ElectMasterReply, GetMetaDataReply,
    GetNextBrokerId, HeartbeatToControllerReply, KEEPS_IN_SYNC, LEAVES, REPEATED,
    RegisterBrokerToController,
};
use protocol::header::route::BrokerHeartbeat;
use protocol::json::{self, Dialect};
use protocol::reply::ReplyCode;
use protocol::request::RequestCode as Code;
use remoting::clock;
use remoting::pool::{Failed, Pool, read_reply, successful};
use remoting::process::Shutdown;

const TIMEOUT: Duration = Duration::from_secs(5);

struct Controllers {
    addresses: Vec<String>,
    /// So many of them are named to each other.
    named: usize,
    running: Vec<Option<(Shutdown, controller::Running)>>,
    folder: tempfile::TempDir,
}

impl Controllers {
    async fn start(count: usize) -> Self {
        let mut all = Self::new(count);
        for at in 0..count {
            all.start_one(at).await;
        }
        all
    }

    fn new(count: usize) -> Self {
        let free: Vec<TcpListener> =
            (0..count).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
        let addresses = free.iter().map(|it| it.local_addr().unwrap().to_string()).collect();
        drop(free);
        let folder = tempfile::tempdir().unwrap();
        Self { addresses, named: count, running: (0..count).map(|_| None).collect(), folder }
    }

    async fn start_one(&mut self, at: usize) {
        let peers = self.addresses[..self.named]
            .iter()
            .enumerate()
            .map(|(at, it)| format!("n{at}-{it};"))
            .collect();
        let given = BTreeMap::from([
            ("controllerDLegerPeers".to_owned(), peers),
            ("controllerDLegerSelfId".to_owned(), format!("n{at}")),
        ]);
        let data: &Path = self.folder.path();
        let (config, _) = Config::new(&given, Ipv4Addr::LOCALHOST.into(), data).unwrap();
        let shutdown = Shutdown::new();
        let running = controller::start(config, shutdown.clone()).await.unwrap();
        self.running[at] = Some((shutdown, running));
    }

    /// Starts one with the keys of jRaft and a path of its own. With `alone` it runs as releases did that ignored these keys.
    async fn start_jraft(&mut self, at: usize, alone: bool) -> anyhow::Result<()> {
        let ids: Vec<String> = (0..self.named).map(|at| format!("controller-{at}:9888")).collect();
        let mut given = vec![("controllerStorePath", self.path(at).display().to_string())];
        if alone {
            given.push(("controllerDLegerPeers", format!("n0-{}", self.addresses[at])));
        } else {
            given.extend([
                ("controllerType", "jRaft".to_owned()),
                ("jRaftGroupId", "controllers".to_owned()),
                ("jRaftServerId", ids[at].clone()),
                ("jRaftInitConf", ids.join(",")),
                ("jRaftControllerRPCAddr", self.addresses[..self.named].join(",")),
            ]);
        }
        let given = given.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        let (config, _) = Config::new(&given, Ipv4Addr::LOCALHOST.into(), self.folder.path())?;
        let shutdown = Shutdown::new();
        let running = controller::start(config, shutdown.clone()).await?;
        self.running[at] = Some((shutdown, running));
        Ok(())
    }

    fn path(&self, at: usize) -> std::path::PathBuf {
        self.folder.path().join(at.to_string())
    }

    /// Runs one alone, and has it elect a master if it is to hold a broker group.
    async fn run_alone(&mut self, at: usize, has_group: bool) {
        self.start_jraft(at, true).await.unwrap();
        assert_eq!(self.leader(&Pool::new(Shutdown::new())).await, at);
        if has_group {
            let broker = Broker::join(1, &self.addresses[at]).await;
            broker.elect(&self.addresses[at], 1, false).await.unwrap();
        }
        self.stop_one(at).await;
    }

    /// Fails if one of those that run knows a leader within the time of several elections.
    async fn have_no_leader(&self) {
        tokio::time::sleep(Duration::from_secs(3)).await;
        for (_, running) in self.running.iter().flatten() {
            assert!(!running.knows_leader()(), "{} knows a leader", running.address);
        }
    }

    /// Waits until all vote, stops the leader, and returns the id that the next leader has for a new broker.
    async fn next_id_after_failover(&mut self) -> Option<i64> {
        let pool = Pool::new(Shutdown::new());
        let begun = clock::instant();
        let has_three_voters = |at: usize| {
            let log = self.path(at).join(format!("ferromq-jraft-controller-{at}_9888/log"));
            let log = String::from_utf8_lossy(&std::fs::read(log).unwrap()).into_owned();
            let voters = log.rsplit_once("\"configs\":[[").and_then(|(_, it)| it.split_once("]]"));
            voters.is_some_and(|(it, _)| !it.contains('[') && it.split(',').count() == 3)
        };
        while !(0..3).all(has_three_voters) {
            assert!(begun.elapsed() < Duration::from_secs(60), "they form no group");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let leader = self.leader(&pool).await;
        self.stop_one(leader).await;
        let leader = &self.addresses[self.leader(&pool).await];
        let next = GetNextBrokerId { cluster_name: named("c"), broker_name: named("g") };
        pool.ask(leader, &next, Vec::new(), TIMEOUT).await.unwrap().0.next_broker_id
    }

    async fn stop_one(&mut self, at: usize) {
        let (shutdown, running) = self.running[at].take().unwrap();
        shutdown.cancel();
        running.stopped().await.unwrap();
    }

    /// Where the controller is that leads, once there is one.
    async fn leader(&self, pool: &Pool) -> usize {
        let begun = clock::instant();
        loop {
            for (at, address) in self.addresses.iter().enumerate() {
                let asked =
                    pool.ask_plain(address, Code::ControllerGetMetadataInfo, Vec::new(), TIMEOUT);
                let Ok(reply) = asked.await else { continue };
                let said: GetMetaDataReply = reply.fields.read().unwrap();
                if said.is_leader {
                    assert_eq!(said.controller_leader_address.as_ref(), Some(address));
                    return at;
                }
            }
            assert!(begun.elapsed() < Duration::from_secs(20), "nobody leads");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// A broker of ours, with a connection of its own.
struct Broker {
    id: i64,
    pool: Pool,
    shutdown: Shutdown,
}

impl Broker {
    async fn join(id: i64, leader: &str) -> Self {
        let shutdown = Shutdown::new();
        let broker = Self { id, pool: Pool::new(shutdown.clone()), shutdown };
        let next = GetNextBrokerId { cluster_name: named("c"), broker_name: named("g") };
        let (next, _) = broker.pool.ask(leader, &next, Vec::new(), TIMEOUT).await.unwrap();
        assert_eq!(next.next_broker_id, Some(id));
        let apply = ApplyBrokerId {
            cluster_name: named("c"),
            broker_name: named("g"),
            applied_broker_id: Some(id),
            register_check_code: Some(format!("address-{id};1")),
        };
        broker.pool.ask(leader, &apply, Vec::new(), TIMEOUT).await.unwrap();
        broker.beat(leader).await;
        broker
    }

    fn heartbeat(&self) -> Command<'static> {
        let header = BrokerHeartbeat {
            cluster_name: "c".into(),
            broker_addr: format!("address-{}", self.id),
            broker_name: "g".into(),
            broker_id: Some(self.id),
            epoch: Some(1),
            max_offset: Some(100 * self.id),
            confirm_offset: None,
            heartbeat_timeout_mills: Some(60_000),
            election_priority: None,
        };
        let mut command = Command::request(Code::BrokerHeartbeat.to_wire(), &header);
        command.fields = command.fields.with(KEEPS_IN_SYNC, "true");
        command
    }

    async fn beat(&self, controller: &str) -> HeartbeatToControllerReply {
        let reply = self.pool.call(controller, self.heartbeat(), TIMEOUT).await.unwrap();
        successful(reply).unwrap().fields.read().unwrap()
    }

    async fn elect(
        &self,
        leader: &str,
        id: i64,
        designate: bool,
    ) -> Result<ElectMasterReply, Failed> {
        let header = ElectMaster {
            cluster_name: "c".into(),
            broker_name: "g".into(),
            broker_id: id,
            designate_elect: designate,
            invoke_time: None,
        };
        Ok(self.pool.ask(leader, &header, Vec::new(), TIMEOUT).await?.0)
    }
}

fn named(name: &str) -> Option<String> {
    Some(name.to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_always_has_a_master_that_has_everything() {
    let mut controllers = Controllers::start(3).await;
    let shutdown = Shutdown::new();
    let pool = Pool::new(shutdown.clone());
    let at = controllers.leader(&pool).await;
    let leader = controllers.addresses[at].clone();

    let mut brokers = Vec::new();
    for id in 1..=3 {
        brokers.push(Broker::join(id, &leader).await);
    }
    let first = brokers[0].elect(&leader, 1, false).await.unwrap();
    assert_eq!((first.master_broker_id, first.master_epoch), (Some(1), Some(1)));
    let still = brokers[1].elect(&leader, 2, false).await.unwrap_err();
    let code = ReplyCode::ControllerMasterStillExist.to_wire();
    assert!(matches!(still, Failed::Refused { code: it, .. } if it == code), "{still}");

    let all = AlterSyncStateSet {
        broker_name: named("g"),
        master_broker_id: Some(1),
        master_epoch: Some(1),
        invoke_time: 0,
    };
    let set = SyncStateSet { sync_state_set: [1, 2, 3].into(), sync_state_set_epoch: 1 };
    let body = json::write(&set, Dialect::Fastjson);
    let (altered, _) = pool.ask(&leader, &all, body.clone(), TIMEOUT).await.unwrap();
    assert_eq!(altered.new_sync_state_set_epoch, 2);
    let again = pool.ask(&leader, &all, body, TIMEOUT).await.unwrap_err();
    let code = ReplyCode::ControllerAlterSyncStateSetFailed.to_wire();
    assert!(matches!(again, Failed::Refused { code: it, .. } if it == code), "{again}");

    // The master's connection closes: the one with the longest log takes over at once.
    let begun = clock::instant();
    brokers[0].shutdown.cancel();
    let master = loop {
        let said = brokers[2].beat(&leader).await;
        if said.master_epoch == Some(2) {
            break said;
        }
        assert!(begun.elapsed() < Duration::from_secs(20), "{said:?}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    };
    assert_eq!(master.master_address.as_deref(), Some("address-3"));

    // The operator wants another.
    let switched = brokers[1].elect(&leader, 2, true).await.unwrap();
    assert_eq!((switched.master_broker_id, switched.master_epoch), (Some(2), Some(3)));

    // Another controller leads, and nothing else changes.
    for address in &controllers.addresses {
        for broker in &brokers[1..] {
            broker.beat(address).await;
        }
    }
    controllers.stop_one(at).await;
    let other = controllers.leader(&pool).await;
    assert_ne!(other, at);
    let leader = controllers.addresses[other].clone();
    let names = json::write(&["g"], Dialect::Fastjson);
    let reply =
        pool.ask_plain(&leader, Code::ControllerGetSyncStateData, names, TIMEOUT).await.unwrap();
    let info: BrokerReplicasInfo = json::read(&reply.body).unwrap();
    let group = &info.replicas_info_table["g"];
    assert_eq!((group.master_broker_id, group.master_epoch), (Some(2), 3));
    let ids = |replicas: &[protocol::body::ReplicaIdentity]| -> Vec<(i64, bool)> {
        replicas.iter().map(|it| (it.broker_id, it.alive)).collect()
    };
    assert_eq!(ids(&group.in_sync_replicas), [(2, true), (3, true)]);
    assert_eq!(ids(&group.not_in_sync_replicas), [(1, false)]);

    // The one that was away learns what it missed.
    let register = RegisterBrokerToController {
        cluster_name: named("c"),
        broker_name: named("g"),
        broker_id: Some(3),
        broker_address: named("moved"),
        invoke_time: 0,
    };
    pool.ask(&leader, &register, Vec::new(), TIMEOUT).await.unwrap();
    controllers.start_one(at).await;
    controllers.stop_one(other).await;
    let last = controllers.leader(&pool).await;
    let elected = brokers[2].elect(&controllers.addresses[last], 3, true).await.unwrap();
    assert_eq!(elected.master_address.as_deref(), Some("moved"));
    shutdown.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_whose_disk_is_lost_gets_everything_back_before_it_votes() {
    let mut controllers = Controllers::start(3).await;
    let pool = Pool::new(Shutdown::new());
    let at = controllers.leader(&pool).await;
    let broker = Broker::join(1, &controllers.addresses[at]).await;
    broker.elect(&controllers.addresses[at], 1, false).await.unwrap();

    let lost = (at + 1) % 3;
    controllers.stop_one(lost).await;
    let folder = controllers.folder.path().join(format!("controller/ferromq-n{lost}"));
    std::fs::remove_dir_all(&folder).unwrap();
    controllers.start_one(lost).await;
    let begun = clock::instant();
    // Together with the lost one, the third is enough to agree; it would not be without.
    let third = (at + 2) % 3;
    loop {
        let log = std::fs::read(folder.join("log")).unwrap();
        if String::from_utf8_lossy(&log).contains("TakeId") {
            break;
        }
        assert!(begun.elapsed() < Duration::from_secs(20), "it gets nothing");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    tokio::time::sleep(Duration::from_millis(500)).await;
    controllers.stop_one(at).await;
    let leader = controllers.leader(&pool).await;
    assert!([lost, third].contains(&leader));
    broker.beat(&controllers.addresses[leader]).await;
    let said = broker.beat(&controllers.addresses[leader]).await;
    assert_eq!((said.master_broker_id, said.master_epoch), (Some(1), Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_controller_whose_older_log_is_restored_catches_up() {
    let mut controllers = Controllers::start(3).await;
    let at = controllers.leader(&Pool::new(Shutdown::new())).await;
    let restored = (at + 1) % 3;
    let log = controllers.folder.path().join(format!("controller/ferromq-n{restored}/log"));
    let until_logged = async |text: &str| {
        let begun = clock::instant();
        while !String::from_utf8_lossy(&std::fs::read(&log).unwrap()).contains(text) {
            assert!(begun.elapsed() < Duration::from_secs(20), "the log has no {text}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    until_logged("Blank").await;
    let older = std::fs::read(&log).unwrap();
    Broker::join(1, &controllers.addresses[at]).await;
    until_logged("TakeId").await;

    controllers.stop_one(restored).await;
    std::fs::write(&log, older).unwrap();
    controllers.start_one(restored).await;
    until_logged("TakeId").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_controller_alone_keeps_what_it_knows() {
    let mut controllers = Controllers::start(1).await;
    let pool = Pool::new(Shutdown::new());
    for restart in 0..5 {
        controllers.leader(&pool).await;
        let broker = Broker::join(restart + 1, &controllers.addresses[0]).await;
        drop(broker);
        controllers.stop_one(0).await;
        controllers.start_one(0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_change_of_the_in_sync_set_is_not_refused_for_a_dead_member() {
    let controllers = Controllers::start(1).await;
    let address = controllers.addresses[0].clone();
    let pool = Pool::new(Shutdown::new());
    controllers.leader(&pool).await;
    let master = Broker::join(1, &address).await;
    let follower = Broker::join(2, &address).await;
    let elected = master.elect(&address, 1, false).await.unwrap();

    // A member that has announced its shutdown cannot join.
    let mut leaving = follower.heartbeat();
    leaving.fields = leaving.fields.with(LEAVES, "true");
    follower.pool.call(&address, leaving, TIMEOUT).await.unwrap();

    let header = AlterSyncStateSet {
        broker_name: named("g"),
        master_broker_id: Some(1),
        master_epoch: elected.master_epoch,
        invoke_time: 0,
    };
    let set = SyncStateSet {
        sync_state_set: [1, 2].into(),
        sync_state_set_epoch: elected.sync_state_set_epoch.unwrap(),
    };
    for (is_repeated, expected) in [
        (false, ReplyCode::ControllerBrokerNotAlive),
        (true, ReplyCode::Success),
        // The master reads the set after this refusal, and does not drop its proposal.
        (true, ReplyCode::ControllerAlterSyncStateSetFailed),
    ] {
        let command = Command::request(Code::ControllerAlterSyncStateSet.to_wire(), &header);
        let mut command = command.with_body(json::write(&set, Dialect::Fastjson));
        if is_repeated {
            command.fields = command.fields.with(REPEATED, "true");
        }
        assert_eq!(pool.call(&address, command, TIMEOUT).await.unwrap().code, expected.to_wire());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restarted_controller_keeps_a_master_that_it_has_not_heard_yet() {
    let mut controllers = Controllers::start(1).await;
    let address = controllers.addresses[0].clone();
    let pool = Pool::new(Shutdown::new());
    controllers.leader(&pool).await;
    let master = Broker::join(1, &address).await;
    let follower = Broker::join(2, &address).await;
    let elected = master.elect(&address, 1, false).await.unwrap();
    let alter = AlterSyncStateSet {
        broker_name: named("g"),
        master_broker_id: Some(1),
        master_epoch: elected.master_epoch,
        invoke_time: 0,
    };
    let set = SyncStateSet {
        sync_state_set: [1, 2].into(),
        sync_state_set_epoch: elected.sync_state_set_epoch.unwrap(),
    };
    pool.ask(&address, &alter, json::write(&set, Dialect::Fastjson), TIMEOUT).await.unwrap();

    controllers.stop_one(0).await;
    controllers.start_one(0).await;
    controllers.leader(&pool).await;
    follower.beat(&address).await;
    // The follower asks for an election, and then announces its shutdown.
    for leaves in [false, true] {
        let header = ElectMaster {
            cluster_name: "c".into(),
            broker_name: "g".into(),
            broker_id: 2,
            designate_elect: false,
            invoke_time: None,
        };
        let mut command = Command::request(Code::ControllerElectMaster.to_wire(), &header);
        command.fields = command.fields.with(LEAVES, leaves.to_string());
        let reply = follower.pool.call(&address, command, TIMEOUT).await.unwrap();
        assert_eq!(reply.code, ReplyCode::ControllerMasterStillExist.to_wire(), "{leaves}");
    }
    let known = master.beat(&address).await;
    assert_eq!((known.master_broker_id, known.master_epoch), (Some(1), elected.master_epoch));
}

#[tokio::test(flavor = "multi_thread")]
async fn one_controller_becomes_three_and_all_know_what_it_knew() {
    let mut controllers = Controllers::new(3);
    controllers.named = 1;
    controllers.start_one(0).await;
    let pool = Pool::new(Shutdown::new());
    assert_eq!(controllers.leader(&pool).await, 0);
    let broker = Broker::join(1, &controllers.addresses[0]).await;
    broker.elect(&controllers.addresses[0], 1, false).await.unwrap();
    controllers.stop_one(0).await;
    controllers.named = 3;
    for at in 0..3 {
        controllers.start_one(at).await;
    }
    let begun = clock::instant();
    let knows = |at: usize| {
        let log = controllers.folder.path().join(format!("controller/ferromq-n{at}/log"));
        String::from_utf8_lossy(&std::fs::read(log).unwrap()).contains("TakeId")
    };
    while !(knows(1) && knows(2)) {
        assert!(begun.elapsed() < Duration::from_secs(20), "they are not taken in");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // Both votes have to count before the first may leave.
    tokio::time::sleep(Duration::from_secs(3)).await;
    controllers.stop_one(0).await;
    let leader = controllers.leader(&pool).await;
    let said = broker.beat(&controllers.addresses[leader]).await;
    assert_eq!((said.master_broker_id, said.master_epoch), (Some(1), Some(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_no_request_is_refused_and_the_rest_goes_on() {
    let controllers = Controllers::start(1).await;
    let pool = Pool::new(Shutdown::new());
    controllers.leader(&pool).await;
    let address = &controllers.addresses[0];
    for code in [904, 1001, 1002, 1003, 1004, 1006, 1011, 1013, 10, 11_014, -5] {
        for body in [&b""[..], b"{", b"\xff\xff"] {
            let request = Command::request(code, &protocol::header::Empty {}).with_body(body);
            let reply = pool.call(address, request, TIMEOUT).await.unwrap();
            assert_ne!(reply.code, 0, "{code} with {body:?}");
            assert!(reply.remark.is_some());
        }
    }
    let elect = ElectMaster {
        cluster_name: "c".into(),
        broker_name: "nobody".into(),
        broker_id: 1,
        designate_elect: false,
        invoke_time: None,
    };
    let request = Command::request(1002, &elect);
    let reply = read_reply::<ElectMaster>(pool.call(address, request, TIMEOUT).await.unwrap());
    assert!(reply.unwrap_err().to_string().contains("Broker hasn't been registered"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_keys_of_jraft_form_one_group() {
    let mut controllers = Controllers::new(3);
    controllers.start_jraft(0, false).await.unwrap();
    controllers.have_no_leader().await;
    for at in [1, 2] {
        controllers.start_jraft(at, false).await.unwrap();
    }
    let leader = controllers.leader(&Pool::new(Shutdown::new())).await;
    Broker::join(1, &controllers.addresses[leader]).await;
    assert_eq!(controllers.next_id_after_failover().await, Some(2));

    let mut stopped = (0..3).filter(|at| controllers.running[*at].is_none());
    let at = stopped.next().unwrap();
    let refused = format!("{:#}", controllers.start_jraft(at, true).await.unwrap_err());
    assert!(refused.contains("would start an empty controller"), "other keys: {refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn controllers_that_ran_alone_continue_the_only_log_with_broker_groups() {
    let mut controllers = Controllers::new(3);
    for at in 0..3 {
        controllers.run_alone(at, at == 1).await;
    }
    for at in [0, 1] {
        controllers.start_jraft(at, false).await.unwrap();
    }
    controllers.have_no_leader().await;
    controllers.start_jraft(2, false).await.unwrap();
    assert_eq!(controllers.next_id_after_failover().await, Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn two_logs_with_broker_groups_lead_only_after_one_is_moved_away() {
    let mut controllers = Controllers::new(3);
    for at in [0, 2] {
        controllers.run_alone(at, true).await;
    }
    for at in 0..3 {
        controllers.start_jraft(at, false).await.unwrap();
    }
    controllers.have_no_leader().await;
    controllers.stop_one(0).await;
    std::fs::remove_dir_all(controllers.path(0)).unwrap();
    controllers.start_jraft(0, false).await.unwrap();
    assert_eq!(controllers.next_id_after_failover().await, Some(2));
}
