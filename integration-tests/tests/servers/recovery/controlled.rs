//! A group with a controller whose brokers return with shorter logs, or whose store is copied.

use integration_tests::access;
use integration_tests::cluster::{self, Process, wait_until};
use integration_tests::image::freeze;
use integration_tests::wire::Wire;
use protocol::body::{BrokerReplicasInfo, ReplicasInfo};
use protocol::json;
use protocol::request::RequestCode;

use crate::controllers::free_address;
use crate::recovery::{Settings, Site, address_after, assert_holds, logs, send, stop};

/// A site with a controller.
pub(crate) struct Group {
    pub(crate) site: Site,
    controller: String,
    pub(crate) process: Option<Process>,
}

impl Group {
    pub(crate) fn new() -> Self {
        let controller = free_address().to_string();
        let mut group = Self { site: Site::new(&[]), controller, process: None };
        group.start_controller("controller");
        group
    }

    /// Starts the controller on this directory, after a clean stop of the previous one.
    pub(crate) fn start_controller(&mut self, directory: &str) {
        self.start_controller_with(directory, &[]);
    }

    fn start_controller_with(&mut self, directory: &str, more: Settings<'_>) {
        self.process.take().into_iter().for_each(stop);
        let mut command = cluster::ferromq();
        command.args(["server", "controller", "--set=httpPort=off"]);
        command.arg(format!("--set=controllerDLegerPeers=n0-{}", self.controller));
        command.arg(format!("--set=controllerStorePath={}", self.site.store(directory).display()));
        command.args(more.iter().map(|(key, value)| format!("--set={key}={value}")));
        let process = Process::start(command).unwrap();
        logs(&process, "the controller is ready");
        self.process = Some(process);
    }

    pub(crate) fn controller_logs(&self, text: &str) {
        logs(self.process.as_ref().unwrap(), text);
    }

    pub(crate) fn start(&self, store: &str) -> Process {
        self.start_with(store, &[])
    }

    pub(crate) fn start_with(&self, store: &str, more: Settings<'_>) -> Process {
        let settings = [
            ("enableControllerMode", "true"),
            ("controllerAddr", self.controller.as_str()),
            ("minInSyncReplicas", "1"),
            // A busy machine must not cause an election.
            ("controllerHeartBeatTimeoutMills", "60000"),
        ];
        self.site.start(store, &[&settings, more].concat())
    }

    pub(crate) fn state(&self) -> Option<ReplicasInfo> {
        let mut wire = Wire::connect(self.controller.parse().unwrap()).ok()?;
        let names = br#"["broker-a"]"#.to_vec();
        let body = wire.ask_plain(RequestCode::ControllerGetSyncStateData, names).ok()?;
        json::read::<BrokerReplicasInfo>(&body).unwrap().replicas_info_table.remove("broker-a")
    }

    pub(crate) fn until_in_sync(&self, count: usize) -> ReplicasInfo {
        wait_until("the in-sync set", || {
            self.state().filter(|it| it.in_sync_replicas.len() == count)
        })
    }

    /// Starts the brokers `1`, `2` and `3`, which get these ids. The first is the master.
    pub(crate) fn start_three(&self, settings: Settings<'_>) -> Vec<Process> {
        let start = |(at, store)| {
            let broker = self.start_with(store, settings);
            self.until_in_sync(at + 1);
            broker
        };
        ["1", "2", "3"].into_iter().enumerate().map(start).collect()
    }

    /// Brokers `1`, `2` and `3`, all dead. `old-1` and `old-2` are snapshots after a clean shutdown, with 10 of the
    /// 60 messages. The third broker ended first: cleanly, so that it left the in-sync set, or killed.
    fn with_snapshots(is_clean: bool) -> (Self, Vec<String>) {
        let group = Self::new();
        let mut sent = Vec::new();
        let brokers = group.start_three(&[]);
        send(&mut master(&brokers[0]), &mut sent, 10);
        brokers.into_iter().rev().for_each(stop);
        group.site.copy("1", "old-1");
        group.site.copy("2", "old-2");
        let [first, second, third] = ["1", "2", "3"].map(|store| group.start(store));
        let address = group.until_in_sync(3).master_address.unwrap();
        let mut wire = wait_until("a master", || {
            let mut wire = Wire::connect(address.parse().unwrap()).ok()?;
            (wire.bodies(crate::recovery::TOPIC, 0) == sent).then_some(wire)
        });
        send(&mut wire, &mut sent, 50);
        if is_clean {
            stop(third);
        }
        drop((first, second));
        (group, sent)
    }
}

pub(crate) fn master(process: &Process) -> Wire {
    Wire::connect(address_after(process, "broker ready as the master")).unwrap()
}

pub(crate) fn master_among(brokers: &[Process]) -> Wire {
    master(wait_until("a master", || {
        brokers.iter().find(|it| it.said().contains("ready as the master"))
    }))
}

#[test]
fn a_controller_that_resumes_replaces_only_a_master_that_has_died() {
    let group = Group::new();
    let mut brokers = group.start_three(&[]);
    let controller = group.process.as_ref().unwrap();
    let before = group.until_in_sync(3);

    // The master gives up a connection, whose end the controller reads only later.
    freeze(&[controller]).unwrap();
    logs(&brokers[0], "the peer is not responding");
    controller.resume().unwrap();
    group.controller_logs("the controller has caught up");
    assert_eq!(group.until_in_sync(3).master_epoch, before.master_epoch, "{}", controller.said());

    freeze(&[controller]).unwrap();
    logs(&brokers[1], "the peer is not responding");
    brokers[0].kill();
    controller.resume().unwrap();
    wait_until("a new master", || group.state()?.master_broker_id.filter(|id| *id != 1));
}

#[test]
fn a_master_that_no_nameserver_of_its_slave_lists_is_replaced() {
    let group = Group::new();
    let settings = [("enableControllerMode", "true"), ("controllerAddr", &group.controller)];
    let elsewhere = Site::new(&[]);
    let _first = elsewhere.start("1", &settings);
    group.until_in_sync(1);
    let _second = group.start("2");
    assert_eq!(group.until_in_sync(2).master_broker_id, Some(1));
    wait_until("a new master", || group.state()?.master_broker_id.filter(|id| *id == 2));
}

#[test]
fn a_user_whom_the_controllers_refuse_sees_a_dead_replica() {
    let credentials = access::members().text();
    let signs = ("innerClientAuthenticationCredentials", credentials.as_str());
    let mut group = Group::new();
    group.start_controller_with("controller", &[("auth.enabled", "true"), signs]);

    let first = group.start_with("1", &[signs]);
    master(&first);
    let second = group.start_with("2", &[signs]);
    logs(&second, "following");
    group.site.wait_for_states(&["ok", "ok"]);
    assert!(group.state().is_none(), "the controller accepts an unsigned request");

    drop(second);
    group.site.wait_for_states(&["degraded", "dead"]);
    let status = group.site.output(&["status"]);
    assert!(status["findings"].to_string().contains("is not registered"), "{status}");
    assert!(!status["findings"].to_string().contains("notChecked"), "{status}");
}

#[test]
fn the_election_waits_for_the_replica_that_has_the_longest_log() {
    for is_clean in [true, false] {
        let (group, mut sent) = Group::with_snapshots(is_clean);
        let restored = ["old-1", "old-2"].map(|store| group.start(store));
        wait_until("the explanation", || {
            restored.iter().any(|it| it.said().contains("replica 3 (127.0.0.1:")).then_some(())
        });
        group.site.doctor_reports("replica 3 (127.0.0.1:");
        assert_eq!(group.state().unwrap().master_broker_id, None);
        let third = group.start("3");
        let mut wire = master(&third);
        assert_holds(&mut wire, &sent);
        group.until_in_sync(3);
        send(&mut wire, &mut sent, 1);
    }
}

#[test]
fn a_member_with_an_intact_log_does_not_wait_for_a_dead_replica() {
    for (flush, is_clean) in [("SYNC_FLUSH", false), ("ASYNC_FLUSH", true)] {
        let mut group = Group::new();
        let mut sent = Vec::new();
        let settings = [("flushDiskType", flush)];
        let brokers = group.start_three(&settings);
        send(&mut master(&brokers[0]), &mut sent, 10);
        // Without the controller, all three remain in the in-sync set.
        group.process = None;
        brokers.into_iter().for_each(if is_clean { stop } else { drop });
        group.start_controller("controller");
        let back = ["2", "3"].map(|store| group.start_with(store, &settings));
        let mut wire = master_among(&back);
        assert_holds(&mut wire, &sent);
        send(&mut wire, &mut sent, 1);
        group.controller_logs("a member has an intact log");
    }
}

#[test]
fn brokers_that_die_one_after_another_without_an_answer_stay_in_the_in_sync_set() {
    let group = Group::new();
    let brokers = group.start_three(&[]);
    brokers.iter().for_each(|broker| logs(broker, "broker ready"));
    freeze(&brokers.iter().collect::<Vec<_>>()).unwrap();
    drop(brokers);
    let state =
        wait_until("no master", || group.state().filter(|it| it.master_broker_id.is_none()));
    assert_eq!(state.in_sync_replicas.len(), 3);
}

#[test]
fn a_snapshot_of_a_volume_does_not_pass_for_an_intact_log() {
    let mut group = Group::new();
    let mut sent = Vec::new();
    let brokers = group.start_three(&[]);
    send(&mut master(&brokers[0]), &mut sent, 10);
    brokers.into_iter().rev().for_each(stop);
    // A renamed store has the same inodes, as a restored volume has.
    std::fs::rename(group.site.store("1"), group.site.store("snapshot")).unwrap();
    group.site.copy("snapshot", "1");
    let brokers = ["1", "2", "3"].map(|store| group.start(store));
    group.until_in_sync(3);
    send(&mut master_among(&brokers), &mut sent, 10);
    wait_until("the saved position", || {
        let file = group.site.store("controller/ferromq-n0/acknowledged.json");
        let saved: serde_json::Value = serde_json::from_slice(&std::fs::read(file).ok()?).unwrap();
        (saved["positions"]["broker-a"].as_u64()? > 15 * 6000).then_some(())
    });
    group.process = None;
    drop(brokers);
    group.start_controller("controller");
    let restored = group.start("snapshot");
    // With an intact log, the wait would end after 2 s.
    logs(&restored, "The awaited replicas may have more messages");
    group.site.doctor_reports("The awaited replicas may have more messages");
    assert!(!restored.said().contains("The wait ends in"), "{}", restored.said());
    assert_eq!(group.state().unwrap().master_broker_id, None);
    let others = ["2", "3"].map(|store| group.start(store));
    assert_holds(&mut master_among(&others), &sent);
}

#[test]
fn an_operator_ends_the_wait() {
    let (group, sent) = Group::with_snapshots(true);
    let restored = ["old-1", "old-2"].map(|store| group.start(store));
    let command: String = wait_until("the advice", || {
        let said = restored[0].said() + &restored[1].said();
        let advice =
            said.lines().filter_map(|line| line.split_once("run `ferromq ")).next_back()?;
        Some(advice.1.split('`').next()?.replace("CONTROLLER", &group.controller))
    });
    let output = Site::command(&command.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{output:?}");
    assert_holds(&mut master_among(&restored), &sent[..10]);
}

#[test]
fn the_wait_ends_with_its_timeout() {
    let (group, sent) = Group::with_snapshots(true);
    let update = ["tools", "admin", "updateControllerConfig", "-a", &group.controller];
    let setting = ["-k", "replicaRecoveryTimeoutMillis", "-v", "3000"];
    assert!(Site::command(&[&update[..], &setting].concat()).status.success());
    let restored = ["old-1", "old-2"].map(|store| group.start(store));
    assert_holds(&mut master_among(&restored), &sent[..10]);
}

#[test]
fn a_copy_of_a_running_brokers_store_joins_as_a_new_replica() {
    let group = Group::new();
    let mut sent = Vec::new();
    let first = group.start("1");
    send(&mut master(&first), &mut sent, 5);
    stop(first);
    group.site.copy("1", "copy");
    let first = group.start("1");
    let mut wire = master(&first);
    let copy = group.start("copy");
    logs(&copy, "this store is a copy of another broker's");
    let state = group.until_in_sync(2);
    let ids: Vec<i64> = state.in_sync_replicas.iter().map(|it| it.broker_id).collect();
    assert_eq!((state.master_broker_id, ids), (Some(1), vec![1, 2]));
    send(&mut wire, &mut sent, 5);
    assert!(!copy.said().contains("ready as the master"));
    drop(first);
    assert_holds(&mut master(&copy), &sent);
}
