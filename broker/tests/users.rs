//! Users from `plain_acl.yml` and from the configuration are created once; later changes to them last.

use std::path::Path;
use std::time::Duration;

use auth::{Credentials, Secret};
use broker::config::Config;
use broker::process::{self, Running};
use broker_state::events::Event;
use protocol::header::auth::{CreateUser, DeleteAcl, DeleteUser, UpdateUser};
use remoting::clock;
use remoting::pool::Pool;
use remoting::process::Shutdown;

const WAIT: Duration = Duration::from_secs(60);
const ACCOUNTS: &str = "accounts:
- {accessKey: operator, secretKey: old-secret, admin: true}
- {accessKey: supplier, secretKey: old-secret, defaultTopicPerm: PUB}
- {accessKey: shop, secretKey: old-secret, defaultTopicPerm: PUB}
- {accessKey: shop eu, secretKey: old-secret, defaultTopicPerm: PUB}";

struct Server {
    running: Running,
    shutdown: Shutdown,
}

impl Server {
    async fn start(home: &Path) -> Self {
        std::fs::create_dir_all(home.join("conf")).unwrap();
        std::fs::write(home.join("conf/plain_acl.yml"), ACCOUNTS).unwrap();
        let root = home.join("store").display().to_string();
        let home = home.display().to_string();
        let given = [
            ("storePathRootDir", root.as_str()),
            ("rocketmqHome", &home),
            ("listenPort", "0"),
            ("haListenPort", "0"),
            ("mappedFileSizeCommitLog", "1048576"),
            ("auth.enabled", "true"),
            ("migrateAuthFromV1Enabled", "true"),
            ("initAuthenticationUser", r#"{"username":"first","password":"old-secret"}"#),
        ];
        let config = Config::new(given.map(|(key, value)| (key.to_owned(), value.to_owned())));
        let shutdown = Shutdown::new();
        Self { running: process::start(config.unwrap(), shutdown.clone()).await.unwrap(), shutdown }
    }

    async fn stop(self) {
        self.shutdown.cancel();
        self.running.finished().await.unwrap();
    }

    async fn ask<R: protocol::request::Request>(&self, user: &str, request: &R, body: &str) {
        let pool =
            Pool::new(Shutdown::new()).signing_as(Some(Credentials::new(user, "old-secret")));
        pool.ask(&self.running.address.to_string(), request, Vec::from(body), WAIT).await.unwrap();
    }

    fn names(&self) -> Vec<String> {
        let access = self.running.broker.state.users.access();
        let mut names: Vec<_> = access.users().map(|user| user.name.clone()).collect();
        names.sort();
        names
    }

    fn logs_in(&self, name: &str, secret: &str) -> bool {
        self.running.broker.state.users.access().log_in(name, &Secret::new(secret)).is_ok()
    }
}

fn name(name: &str) -> Option<String> {
    Some(name.to_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deletions_and_changes_last_through_restarts_and_snapshots() {
    let home = tempfile::tempdir().unwrap();
    let mut server = Server::start(home.path()).await;
    assert_eq!(server.names(), ["first", "operator", "shop", "shop eu", "supplier"]);
    for user in ["supplier", "shop eu", "first"] {
        server.ask("operator", &DeleteUser { username: name(user) }, "").await;
    }
    let password = r#"{"password":"new-secret"}"#;
    server.ask("operator", &UpdateUser { username: name("shop") }, password).await;
    let acl = DeleteAcl { subject: name("User:shop"), policy_type: None, resource: None };
    server.ask("operator", &acl, "").await;
    for _ in 0..3 {
        server.stop().await;
        server = Server::start(home.path()).await;
        assert_eq!(server.names(), ["operator", "shop"]);
        assert!(server.logs_in("shop", "new-secret"));
        let broker = &server.running.broker;
        assert!(broker.state.users.access().acl("shop").is_none());
        let state = || broker.state.events();
        broker.state.journal.snapshot(&broker.store, clock::now_ms(), state).unwrap();
    }

    // A deleted name can be used again, and gets nothing of the old account.
    server.ask("operator", &CreateUser { username: name("supplier") }, password).await;
    server.stop().await;
    let server = Server::start(home.path()).await;
    assert!(server.logs_in("supplier", "new-secret"));
    assert!(server.running.broker.state.users.access().acl("supplier").is_none());
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_key_brings_back_no_old_secret_and_prevents_no_deletion() {
    let home = tempfile::tempdir().unwrap();
    Server::start(home.path()).await.stop().await;
    let path = home.path().join("store/config/auth.key");
    let key = std::fs::read(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    let server = Server::start(home.path()).await;
    assert_eq!(server.names(), ["first"]);
    server.ask("first", &DeleteUser { username: name("supplier") }, "").await;
    server.stop().await;
    std::fs::write(&path, key).unwrap();
    let server = Server::start(home.path()).await;
    assert_eq!(server.names(), ["first", "operator", "shop", "shop eu"]);
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_without_a_super_user_gets_one_with_a_new_secret() {
    let home = tempfile::tempdir().unwrap();
    let server = Server::start(home.path()).await;
    // Requests cannot do this, but two groups that have not met can each delete one.
    let deletions = ["first", "operator"].map(|user| Event::UserDeleted(user.to_owned()));
    server.running.broker.record(&deletions).unwrap();
    server.stop().await;
    let server = Server::start(home.path()).await;
    assert_eq!(server.names(), ["admin", "shop", "shop eu", "supplier"]);
    let file = std::fs::read_to_string(home.path().join("store/config/first-user.txt")).unwrap();
    assert!(server.logs_in("admin", file.split_whitespace().last().unwrap()));
    server.stop().await;
}
