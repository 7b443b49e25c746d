//! Three brokers of a group whose master changes, as a controller would change it.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::atomic::{AtomicU16, Ordering::Relaxed};
use std::time::Duration;

use auth::Credentials;
use broker::config::Config;
use broker::replica::{self, InSync, Replica, Role};
use protocol::frame::Command;
use protocol::header::auth::{CreateAcl, CreateUser, DeleteAcl, DeleteUser, ListUsers};
use protocol::header::group::{DeleteSubscriptionGroup, GetSubscriptionGroupConfig};
use protocol::header::offset::UpdateConsumerOffset;
use protocol::header::pull::PullMessage;
use protocol::header::replication::ExchangeHaInfo;
use protocol::header::send::Send;
use protocol::header::transaction::EndTransaction;
use protocol::record::{Record, sys_flag};
use protocol::request::{Request, RequestCode};
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::tls::{self, Connector};
use replication::follower::{Ended, Target, follow};
use store::Store;
use tempfile::TempDir;
use tokio::task::JoinHandle;

const WAIT: Duration = Duration::from_secs(30);

struct Member {
    id: i64,
    replica: Replica,
    address: String,
    shutdown: Shutdown,
    running: JoinHandle<anyhow::Result<()>>,
    _folder: TempDir,
}

/// A free port with free neighbours, below those that the system gives to outgoing connections: one of these would
/// take it while a broker changes its role.
fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let own = (std::process::id() % 1000) as u16 * 20;
    let ports = std::iter::repeat_with(|| 12_000 + (own + NEXT.fetch_add(5, Relaxed)) % 20_000);
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    ports.take(4000).find(is_free).expect("a free port")
}

impl Member {
    async fn start(id: i64, settings: &[(&str, &str)]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let port = free_port().to_string();
        let root = folder.path().display().to_string();
        let given = [
            ("storePathRootDir", root.as_str()),
            ("brokerName", "b-a"),
            ("listenPort", &port),
            ("haListenPort", "0"),
            ("mappedFileSizeCommitLog", "1048576"),
            ("flushDiskType", "SYNC_FLUSH"),
            // The test gives the orders, so no controller listens.
            ("enableControllerMode", "true"),
            ("controllerAddr", "127.0.0.1:1"),
        ];
        let given = given.iter().chain(settings);
        let given = given.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        let config = Config::new(given).unwrap();
        let shutdown = Shutdown::new();
        let (tell, told) = tokio::sync::oneshot::channel();
        let begun: replica::Begun<'_> = Box::new(move |replica, _| {
            replica.set_id(id);
            tell.send(replica).unwrap();
        });
        let running = tokio::spawn(replica::run(config, None, shutdown.clone(), begun));
        let replica = told.await.unwrap();
        let address = format!("127.0.0.1:{port}");
        Self { id, replica, address, shutdown, running, _folder: folder }
    }
}

/// What a controller does when `master` is elected.
async fn elect(members: &[Member], master: usize, epoch: i32) {
    let ids: BTreeSet<i64> = members.iter().map(|member| member.id).collect();
    let in_sync = InSync { members: ids, epoch, replicas: members.len() };
    let leads = members[master].replica.lead(epoch, in_sync);
    let address = &members[master].address;
    let follow = async {
        for (at, member) in members.iter().enumerate() {
            if at != master {
                member.replica.follow(address, epoch).await.unwrap();
            }
        }
    };
    let (led, ()) =
        tokio::time::timeout(WAIT, async { tokio::join!(leads, follow) }).await.unwrap();
    led.unwrap();
    for (at, member) in members.iter().enumerate() {
        if at != master {
            let mut roles = member.replica.roles();
            let follows = |role: &Role| matches!(role, Role::Follower { connected: true, .. });
            tokio::time::timeout(WAIT, roles.wait_for(follows)).await.unwrap().unwrap();
        }
    }
}

async fn send(pool: &Pool, to: &str, body: String) -> i32 {
    let request = Command::request(10, &Send::plain("p", "orders", 0));
    pool.call(to, request.with_body(body.into_bytes()), WAIT).await.unwrap().code
}

async fn bodies(pool: &Pool, from: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut offset = 0;
    loop {
        let pull = PullMessage::everything("g", "orders", 0, offset, 1000);
        let request = Command::request(PullMessage::CODE.to_wire(), &pull);
        let reply = pool.call(from, request, WAIT).await.unwrap();
        let mut rest = &reply.body[..];
        while let Ok((record, size)) = Record::decode(rest) {
            found.push(String::from_utf8_lossy(record.body).into_owned());
            rest = &rest[size..];
        }
        if reply.code != 0 || reply.body.is_empty() {
            // The end of the queue, or of a topic that nothing was sent to.
            assert!(matches!(reply.code, 17 | 19), "{reply:?}");
            return found;
        }
        offset = i64::try_from(found.len()).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_new_master_has_what_the_ones_before_acknowledged() {
    let mut members = Vec::new();
    for id in 1..=3 {
        members.push(Member::start(id, &[]).await);
    }
    let pool = Pool::new(Shutdown::new());
    let mut sent = Vec::new();
    for epoch in 1..=5 {
        let master = epoch as usize % 3;
        // Whoever is asked stops taking messages of the old master, and says what it has.
        for member in &members {
            let status = member.replica.seal(epoch).await.unwrap();
            assert_eq!(status.role, Role::Waiting);
        }
        elect(&members, master, epoch).await;
        let address = &members[master].address;
        assert_eq!(bodies(&pool, address).await, sent, "epoch {epoch}");
        for number in 0..50 {
            let body = format!("{epoch}-{number}");
            assert_eq!(send(&pool, address, body.clone()).await, 0, "{body}");
            sent.push(body);
        }
        // Whoever still takes another one for the master is served as well.
        let forwarded = format!("{epoch}-x");
        assert_eq!(send(&pool, &members[(master + 1) % 3].address, forwarded.clone()).await, 0);
        sent.push(forwarded);
        let ends: BTreeSet<u64> =
            members.iter().map(|member| member.replica.status().confirmed).collect();
        assert!(ends.iter().all(|confirmed| *confirmed > 0), "{ends:?}");
    }
    // A master stops while no controller confirms it. The next one to answer may say that it still is the master.
    members[5 % 3].replica.seal(5).await.unwrap();
    elect(&members, 5 % 3, 5).await;
    assert_eq!(bodies(&pool, &members[5 % 3].address).await, sent);
    assert_eq!(send(&pool, &members[5 % 3].address, "again".to_owned()).await, 0);
    let old = members[0].replica.follow("127.0.0.1:1", 4).await;
    assert!(old.is_err(), "an epoch that is over");
    end(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn senders_wait_for_the_whole_set_unless_told_otherwise_and_readers_always_do() {
    for (all, code) in [("true", 12), ("false", 0)] {
        let settings = [("allAckInSyncStateSet", all)];
        let members = vec![Member::start(1, &settings).await, Member::start(2, &settings).await];
        elect(&members, 0, 1).await;
        let pool = Pool::new(Shutdown::new());
        let master = &members[0].address;
        assert_eq!(send(&pool, master, "both".to_owned()).await, 0);
        let copied = async { while bodies(&pool, master).await.is_empty() {} };
        tokio::time::timeout(WAIT, copied).await.unwrap();
        members[1].replica.seal(1).await.unwrap();
        assert_eq!(send(&pool, master, "one".to_owned()).await, code);
        assert_eq!(bodies(&pool, master).await, ["both"]);
        end(members).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_master_with_too_few_in_sync_takes_nothing() {
    let members = vec![Member::start(1, &[("minInSyncReplicas", "2")]).await];
    elect(&members, 0, 1).await;
    let pool = Pool::new(Shutdown::new());
    let request = Command::request(10, &Send::plain("p", "orders", 0)).with_body(b"x".to_vec());
    let answer = pool.call(&members[0].address, request, WAIT).await.unwrap();
    assert_eq!(answer.code, 1, "{answer:?}");
    let lack = "in-sync replicas not enough: 1 of at least 2";
    assert!(answer.remark.unwrap().contains(lack));
    let address = &members[0].address;
    let end_of_transaction = EndTransaction {
        topic: None,
        producer_group: "p".to_owned(),
        tran_state_table_offset: 0,
        commit_log_offset: 0,
        commit_or_rollback: sys_flag::TRANSACTION_COMMIT,
        from_transaction_check: None,
        msg_id: String::new(),
        transaction_id: None,
    };
    let refused = [
        pool.ask(address, &end_of_transaction, Vec::new(), WAIT).await.err(),
        pool.ask_plain(address, RequestCode::UpdateSubscriptionGroup, group("g"), WAIT).await.err(),
    ];
    for refused in refused {
        assert!(refused.unwrap().to_string().contains(lack));
    }
    // What consumers have read is no loss if it is read again. Asking for a group makes it.
    let reader = GetSubscriptionGroupConfig { group: "g".to_owned() };
    pool.ask(address, &reader, Vec::new(), WAIT).await.unwrap();
    let offset = UpdateConsumerOffset {
        consumer_group: "g".to_owned(),
        topic: "orders".to_owned(),
        queue_id: 0,
        commit_offset: 1,
    };
    pool.ask(address, &offset, Vec::new(), WAIT).await.unwrap();
    end(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_changed_while_a_broker_runs_outlasts_its_role() {
    let members = vec![Member::start(1, &[]).await, Member::start(2, &[]).await];
    let pool = Pool::new(Shutdown::new());
    elect(&members, 0, 1).await;
    let update = RequestCode::UpdateBrokerConfig;
    let changes = b"fileReservedTime=7\nquotas=User:* messages=9\n".to_vec();
    pool.ask_plain(&members[0].address, update, changes, WAIT).await.unwrap();
    for (epoch, master) in [(2, 1), (3, 0)] {
        elect(&members, master, epoch).await;
        let code = RequestCode::GetBrokerConfig;
        let said = pool.ask_plain(&members[0].address, code, Vec::new(), WAIT).await.unwrap();
        let said = String::from_utf8(said.body.to_vec()).unwrap();
        assert!(said.contains("fileReservedTime=7\n"), "epoch {epoch}: {said}");
        assert!(said.contains("quotas=User"), "epoch {epoch}: {said}");
    }
    end(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_was_absent_gets_the_settings_of_its_group() {
    let mut members = Vec::new();
    for id in 1..=3 {
        members.push(Member::start(id, &[("transactionCheckMax", "9")]).await);
    }
    let pool = Pool::new(Shutdown::new());
    let change = async |member: &Member, changes: &str| {
        let code = RequestCode::UpdateBrokerConfig;
        pool.ask_plain(&member.address, code, changes.into(), WAIT).await.unwrap();
    };
    let settings = async |member: &Member| {
        let code = RequestCode::GetBrokerConfig;
        let reply = pool.ask_plain(&member.address, code, Vec::new(), WAIT).await.unwrap();
        String::from_utf8(reply.body.to_vec()).unwrap()
    };

    elect(&members[..2], 0, 1).await;
    change(&members[0], "transactionCheckMax=7").await;
    let nameserver = TcpListener::bind("127.0.0.1:0").unwrap();
    let nameserver = nameserver.local_addr().unwrap();
    change(&members[1], &format!("fileReservedTime=5\nnamesrvAddr={nameserver}")).await;
    elect(&members, 0, 2).await;
    assert_eq!(send(&pool, &members[0].address, "all have this".to_owned()).await, 0);
    elect(&members, 2, 3).await;

    let said = settings(&members[2]).await;
    for setting in ["transactionCheckMax=7\n", "fileReservedTime=5\n", "namesrvAddr=\n"] {
        assert!(said.contains(setting), "{setting}: {said}");
    }
    change(&members[2], "transactionCheckMax=(configured)").await;
    elect(&members, 1, 4).await;
    assert!(settings(&members[1]).await.contains("transactionCheckMax=9\n"));
    end(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_and_groups_may_be_changed_at_every_member_as_stock_tools_do() {
    let settings = [
        ("auth.enabled", "true"),
        ("initAuthenticationUser", r#"{"username":"ann","password":"anns"}"#),
        ("innerClientAuthenticationCredentials", r#"{"accessKey":"us","secretKey":"ours"}"#),
    ];
    let members = vec![Member::start(1, &settings).await, Member::start(2, &settings).await];
    elect(&members, 0, 1).await;
    let pool = Pool::new(Shutdown::new()).signing_as(Some(Credentials::new("ann", "anns")));
    // A slave knows of the first user a moment later.
    while send(&pool, &members[1].address, "x".to_owned()).await != 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let user = br#"{"username":"bob","password":"bobs","userType":"Normal"}"#.to_vec();
    let acl = br#"{"subject":"User:bob","policies":[{"policyType":"Custom","entries":[
        {"resource":"Topic:a","actions":["Pub"],"decision":"Allow"}]}]}"#;
    let subject = || Some("User:bob".to_owned());
    for address in members.iter().map(|member| &member.address) {
        let request = CreateUser { username: Some("bob".to_owned()) };
        pool.ask(address, &request, user.clone(), WAIT).await.unwrap();
    }
    for address in members.iter().map(|member| &member.address) {
        let request = CreateAcl { subject: subject() };
        pool.ask(address, &request, acl.to_vec(), WAIT).await.unwrap();
    }
    for address in members.iter().map(|member| &member.address) {
        let request = DeleteAcl { subject: subject(), policy_type: None, resource: None };
        pool.ask(address, &request, Vec::new(), WAIT).await.unwrap();
    }
    // The group that was made again meanwhile stays, whenever the slave forwards what it was asked.
    let make = || {
        pool.ask_plain(&members[0].address, RequestCode::UpdateSubscriptionGroup, group("g"), WAIT)
    };
    make().await.unwrap();
    let delete = DeleteSubscriptionGroup { group_name: "g".to_owned(), clean_offset: true };
    pool.ask(&members[0].address, &delete, Vec::new(), WAIT).await.unwrap();
    make().await.unwrap();
    pool.ask(&members[1].address, &delete, Vec::new(), WAIT).await.unwrap();
    let groups = async || {
        let all = RequestCode::GetAllSubscriptionGroupConfig;
        let all = pool.ask_plain(&members[0].address, all, Vec::new(), WAIT).await.unwrap();
        String::from_utf8_lossy(&all.body).into_owned()
    };
    assert!(groups().await.contains(r#""groupName":"g""#));
    // The same holds for a list.
    let code = RequestCode::DeleteSubscriptionGroupList;
    let list = br#"{"groupNameList":["g"]}"#;
    pool.ask_plain(&members[0].address, code, list.to_vec(), WAIT).await.unwrap();
    assert!(!groups().await.contains(r#""groupName":"g""#));
    make().await.unwrap();
    pool.ask_plain(&members[1].address, code, list.to_vec(), WAIT).await.unwrap();
    assert!(groups().await.contains(r#""groupName":"g""#));
    let again = CreateUser { username: Some("bob".to_owned()) };
    let again = pool.ask(&members[0].address, &again, user, WAIT).await;
    assert!(again.unwrap_err().to_string().contains("already exists"));
    end(members).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_user_stays_deleted_under_another_master() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("conf")).unwrap();
    let accounts = "accounts:\n- {accessKey: kept, secretKey: sesame, admin: true}\n\
                    - {accessKey: supplier, secretKey: sesame}";
    std::fs::write(home.path().join("conf/plain_acl.yml"), accounts).unwrap();
    let settings = [
        ("auth.enabled", "true"),
        ("migrateAuthFromV1Enabled", "true"),
        ("rocketmqHome", home.path().to_str().unwrap()),
        ("initAuthenticationUser", r#"{"username":"ann","password":"anns"}"#),
        ("innerClientAuthenticationCredentials", r#"{"accessKey":"us","secretKey":"ours"}"#),
    ];
    let members = vec![Member::start(1, &settings).await, Member::start(2, &settings).await];
    elect(&members, 0, 1).await;
    let pool = Pool::new(Shutdown::new()).signing_as(Some(Credentials::new("us", "ours")));
    for name in ["supplier", "ann"] {
        let request = DeleteUser { username: Some(name.to_owned()) };
        pool.ask(&members[0].address, &request, Vec::new(), WAIT).await.unwrap();
    }
    for (master, epoch) in [(1, 2), (0, 3)] {
        elect(&members, master, epoch).await;
        let request = ListUsers { filter: None };
        let (_, reply) =
            pool.ask(&members[master].address, &request, Vec::new(), WAIT).await.unwrap();
        let users = String::from_utf8_lossy(&reply.body);
        let has = |name| users.contains(&format!(r#""username":"{name}""#));
        assert_eq!(["kept", "supplier", "ann"].map(has), [true, false, false], "{users}");
    }
    end(members).await;
}

/// A consumer group as tools make it.
fn group(name: &str) -> Vec<u8> {
    format!(r#"{{"groupName":"{name}"}}"#).into_bytes()
}

async fn end(members: Vec<Member>) {
    for member in members {
        member.shutdown.cancel();
        tokio::time::timeout(WAIT, member.running).await.unwrap().unwrap().unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_encrypt_and_prove_who_they_are_where_that_is_wanted() {
    let settings = [
        ("tls.enable", "true"),
        ("tls.server.mode", "enforcing"),
        ("auth.enabled", "true"),
        ("initAuthenticationUser", r#"{"username":"ann","password":"anns"}"#),
        ("innerClientAuthenticationCredentials", r#"{"accessKey":"us","secretKey":"ours"}"#),
    ];
    let members = vec![Member::start(1, &settings).await, Member::start(2, &settings).await];
    let tls = tls::Settings { client_enabled: true, ..Default::default() };
    let tls = Connector::new(&tls).unwrap();
    let ann = Credentials::new("ann", "anns");
    let pool = Pool::new(Shutdown::new()).with_tls(tls.clone()).signing_as(Some(ann));
    for epoch in 1..=3 {
        let master = epoch as usize % 2;
        elect(&members, master, epoch).await;
        for address in [&members[master].address, &members[1 - master].address] {
            // A slave reads of new users a moment later.
            let taken = async {
                while send(&pool, address, "x".to_owned()).await != 0 {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            tokio::time::timeout(WAIT, taken).await.expect("ann may send");
        }
    }
    let question =
        ExchangeHaInfo { master_ha_address: None, master_flush_offset: None, master_address: None };
    let (told, _) = pool.ask(&members[1].address, &question, Vec::new(), WAIT).await.unwrap();
    let folder = tempfile::tempdir().unwrap();
    let clock = store::Clock::new(|| 0, || 0);
    let config = store::Config::new(folder.path().to_owned(), clock);
    let config = store::Config { segment_bytes: 1 << 20, maintenance: false, ..config };
    let store = Store::open(config).unwrap();
    let target = Target {
        own_address: String::new(),
        address: told.master_ha_address.unwrap(),
        group: "b-a".to_owned(),
        id: 7,
        master_epoch: Some(3),
        stock_from: None,
        tls: None,
        credentials: None,
        wants_proof: true,
    };
    let plain = follow(&store, &target, &store.hold(u64::MAX), |_| {}, &Shutdown::new()).await;
    assert!(matches!(&plain, Ended::Lost(_)), "{plain:?}");
    let strangers = [
        (None, "the master requires authentication"),
        (Some(Credentials::new("us", "guessed")), "differ from the master's"),
    ];
    for (credentials, why) in strangers {
        let target = Target { tls: tls.clone(), credentials, ..target.clone() };
        let ended = follow(&store, &target, &store.hold(u64::MAX), |_| {}, &Shutdown::new()).await;
        assert!(matches!(&ended, Ended::Refused(said) if said.contains(why)), "{ended:?}");
    }
    end(members).await;
}
