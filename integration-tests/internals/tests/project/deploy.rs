//! What `deploy/` ships: processes that start as the manifests and the Compose file say.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ferromq_client::{Filter, Message, Options, Producer, SimpleConsumer};
use integration_tests::cluster::{self, PATIENCE, Process, Standalone, a_moment, workspace};
use integration_tests::pods::{Pod, Pods};
use remoting::clock;

const TOPIC: &str = "orders";

/// Asks a cluster with the command line; whether that went well, and what was said.
fn ask(mut ferromq: Command, arguments: &[&str], namesrv: &str) -> (bool, String) {
    let output = ferromq.args(arguments).args(["--namesrv", namesrv]).output().unwrap();
    (output.status.success(), format!("{output:?}"))
}

/// A message goes in and comes out.
fn works(ferromq: impl Fn() -> Command, namesrv: &str) {
    let (ok, said) = ask(ferromq(), &["pub", "demo", "hello"], namesrv);
    assert!(ok, "{said}");
    let read = ["sub", "demo", "--since", "start", "--no-follow"];
    let (_, said) = ask(ferromq(), &read, namesrv);
    assert!(said.contains("hello"), "{said}");
}

#[test]
fn what_cargo_installs_works_without_the_checkout() {
    let home = tempfile::tempdir().unwrap();
    let program = cluster::install(home.path()).unwrap();
    let ferromq = || {
        let mut command = Command::new(&program);
        command.env_clear().current_dir(home.path());
        command
    };
    let mut start = ferromq();
    start.args([
        "server",
        "standalone",
        "--nameserver-port",
        "0",
        "--broker-port",
        "0",
        "--proxy-port",
        "0",
    ]);
    let server = Standalone::ready(Process::start(start).unwrap()).unwrap();
    works(ferromq, &server.nameserver.to_string());
}

/// Waits for so many brokers, which register a moment after they serve, and sends a message through one.
fn serves(ferromq: impl Fn() -> Command, brokers: usize, namesrv: &str) {
    let started = clock::instant();
    loop {
        let (ok, said) = ask(ferromq(), &["cluster", "broker", "list"], namesrv);
        if ok && said.matches(":10911").count() == brokers {
            break;
        }
        assert!(started.elapsed() < PATIENCE, "{said}");
        a_moment();
    }
    works(ferromq, namesrv);
}

#[test]
fn the_compose_file_starts_a_cluster() {
    let services = Pods::compose(None).unwrap();
    serves(cluster::ferromq, 2, &services.addresses("nameserver", 9876));

    // The proxy has a key for secrets without any setting.
    let token = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&token, r#"{"type": "bearer", "token": "t0ken"}"#).unwrap();
    let proxy = services.addresses("proxy", 8081);
    cluster::wait_until("a stored connection", || {
        let mut save = cluster::ferromq();
        save.args(["connector", "connection", "create", "crm", "--proxy", &proxy]);
        save.stdin(token.reopen().unwrap()).output().unwrap().status.success()
    });
}

#[test]
fn secrets_switch_on_users_and_encryption_and_seal_what_events_need() {
    let folder = tempfile::tempdir().unwrap();
    let secrets = folder.path().join("secrets");
    let made = Command::new(workspace().join("deploy/secrets")).arg(&secrets).output().unwrap();
    assert!(made.status.success(), "{made:?}");
    // An image has a user of its own, who may read what is mounted, and nobody else comes that far.
    for (path, mode) in [("", 0o700), ("files", 0o755), ("files/tls.key", 0o644)] {
        let found = secrets.join(path).metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(found, mode, "{path}");
    }
    let said = String::from_utf8(made.stdout).unwrap();
    let secret = said.trim().rsplit(' ').next().unwrap().to_owned();
    let as_admin = || {
        let mut command = cluster::ferromq();
        command.env("FERROMQ_ACCESS_KEY", "admin").env("FERROMQ_SECRET_KEY", &secret);
        // The pods of this test have addresses that no certificate names.
        command.env("FERROMQ_TRUST", secrets.join("files/ca.crt"));
        command.env("FERROMQ_TLS_SERVER_NAME", "proxy.ferromq.svc");
        command
    };
    for (pods, brokers) in [(Pods::compose(Some(&secrets)), 2), (Pods::start(Some(&secrets)), 3)] {
        let pods = pods.unwrap();
        let namesrv = pods.addresses("nameserver", 9876);
        serves(as_admin, brokers, &namesrv);
        let (ok, said) = ask(cluster::ferromq(), &["topic", "list"], &namesrv);
        assert!(!ok, "nobody is served without a name and encryption: {said}");
        let file = folder.path().join("token");
        let proxies = pods.addresses("proxy", 8081);
        std::fs::write(&file, r#"{"type": "bearer", "token": "t0ken"}"#).unwrap();
        let save = [
            "connector",
            "connection",
            "create",
            "crm",
            "--proxy",
            proxies.split(';').next().unwrap(),
        ];
        let read = ["sub", "EVENTBRIDGE_RULES", "--since", "start", "--no-follow"];
        let stored = cluster::until("a stored connection", || {
            as_admin().args(save).stdin(std::fs::File::open(&file).ok()?).output().ok()?;
            Some(ask(as_admin(), &read, &namesrv).1).filter(|said| said.contains("crm"))
        });
        let stored = stored.unwrap();
        assert!(stored.contains("sealed") && !stored.contains("t0ken"), "{stored}");
    }
}

/// What was answered and what arrived, by number.
#[derive(Debug, Default)]
struct Ledger {
    acknowledged: Mutex<BTreeSet<u64>>,
    received: Mutex<BTreeSet<u64>>,
    enough: AtomicBool,
}

/// Starts a client. Nameservers and proxies learn of a new topic one after the other.
async fn started<T, F: Future<Output = Result<T, ferromq_client::Error>>>(
    start: impl Fn() -> F,
) -> T {
    let begun = clock::instant();
    loop {
        match start().await {
            Ok(client) => return client,
            Err(error) => assert!(begun.elapsed() < PATIENCE, "{error}"),
        }
        a_moment();
    }
}

/// Sends one message after the other until it is enough, and returns for how long none was acknowledged.
async fn produce(options: Options, ledger: Arc<Ledger>) -> Duration {
    let producer = started(|| Producer::builder(options.clone()).topic(TOPIC).start()).await;
    let mut last = clock::instant();
    let mut gap = Duration::ZERO;
    let mut number = 0;
    while !ledger.enough.load(Ordering::Relaxed) {
        number += 1;
        let message = Message::builder(TOPIC, number.to_string()).build().unwrap();
        match producer.send(&message).await {
            Ok(_) => {
                ledger.acknowledged.lock().unwrap().insert(number);
                gap = gap.max(last.elapsed());
                last = clock::instant();
            }
            Err(error) => assert!(last.elapsed() < PATIENCE, "nothing is acknowledged: {error}"),
        }
    }
    producer.shutdown().await;
    gap
}

/// Receives until everything acknowledged has arrived.
async fn consume(options: Options, ledger: Arc<Ledger>) {
    let builder =
        || SimpleConsumer::builder(options.clone(), "billing").subscribe(TOPIC, Filter::All);
    let wait = Duration::from_secs(1);
    let consumer = started(|| builder().await_duration(wait).start()).await;
    let mut last = clock::instant();
    loop {
        let done = ledger.enough.load(Ordering::Relaxed);
        let missing = {
            let acknowledged = ledger.acknowledged.lock().unwrap();
            let received = ledger.received.lock().unwrap();
            acknowledged.difference(&received).count()
        };
        if done && missing == 0 {
            return consumer.shutdown().await;
        }
        let said = match consumer.receive(32, Duration::from_secs(10)).await {
            Ok(deliveries) if !deliveries.is_empty() => {
                last = clock::instant();
                let numbers = deliveries.iter().map(|it| std::str::from_utf8(&it.body).unwrap());
                ledger
                    .received
                    .lock()
                    .unwrap()
                    .extend(numbers.map(|it| it.parse::<u64>().unwrap()));
                // What is not acknowledged comes again, which is no loss.
                let _ = consumer.ack_all(&deliveries).await;
                continue;
            }
            said => format!("{said:?}"),
        };
        assert!(last.elapsed() < PATIENCE, "{missing} acknowledged messages do not arrive: {said}");
    }
}

/// Replaces one pod after the other, the last first, and waits until each is ready: by the release that `FERROMQ_BEFORE`
/// names, if any, and then by this one.
fn upgrade(pods: &mut [&mut Pod]) {
    let before = std::env::var_os("FERROMQ_BEFORE");
    let now = cluster::ferromq();
    for program in before.as_deref().into_iter().chain([now.get_program()]) {
        for pod in pods.iter_mut().rev() {
            pod.stop().unwrap();
            pod.start_program(Command::new(program)).unwrap();
            pod.until("startupProbe").unwrap();
            pod.until("readinessProbe").unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_of_everything_loses_nothing_and_clients_go_on() {
    let mut pods = Pods::start(None).unwrap();
    for probe in ["startupProbe", "readinessProbe", "livenessProbe"] {
        pods.all.iter_mut().for_each(|pod| pod.until(probe).unwrap());
    }
    let nameservers = pods.addresses("nameserver", 9876);
    let (ok, said) = ask(cluster::ferromq(), &["topic", "create", TOPIC], &nameservers);
    assert!(ok, "{said}");

    let options = Options::new(&pods.addresses("proxy", 8081)).unwrap().plaintext();
    let ledger = Arc::new(Ledger::default());
    let producing = tokio::spawn(produce(options.clone(), ledger.clone()));
    let consuming = tokio::spawn(consume(options, ledger.clone()));

    // Kubernetes upgrades every Deployment and StatefulSet at the same time.
    let upgrading = tokio::task::spawn_blocking(move || {
        std::thread::scope(|scope| {
            let mut rest = pods.all.iter_mut().collect::<Vec<_>>();
            while let Some(owner) = rest.first().map(|pod| pod.owner.clone()) {
                let (mut own, others): (Vec<_>, Vec<_>) =
                    rest.into_iter().partition(|pod| pod.owner == owner);
                scope.spawn(move || upgrade(&mut own));
                rest = others;
            }
        });
        pods
    });
    let _pods = upgrading.await.unwrap();
    ledger.enough.store(true, Ordering::Relaxed);
    let gap = producing.await.unwrap();
    consuming.await.unwrap();
    let count = ledger.acknowledged.lock().unwrap().len();
    println!("{count} messages, at most {} ms without an acknowledgement", gap.as_millis());
}
