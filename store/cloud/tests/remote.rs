//! What the store relies on, asked of every object store there is: a directory, and servers on loopback that speak the clouds' interfaces.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test may panic and tell, in its helpers too"
)]

#[path = "remote/model.rs"]
mod model;
#[path = "remote/settings.rs"]
mod settings;

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use cloud::{Kind, Location, OpenError, open};
use ring::hmac;
use store::tier::{Directory, PIECE_BYTES, Remote, RemoteError, Settings, SingleBroker};
use store::{Access, All, Batch, Cleaning, Clock, Config, Limits, NewMessage, Store};

const NOW: i64 = 1_700_000_000_000;
/// Where the body begins in a record with IPv4 hosts.
const BODY_AT: usize = 88;

/// A server that ends with its test.
struct Server {
    child: Child,
    location: Location,
    _dir: tempfile::TempDir,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

const CREDENTIALS: [&str; 2] = ["test", "testsecret"];
/// The account that Azurite has from the beginning, with the key that its documentation gives.
const AZURITE: [&str; 2] = [
    "devstoreaccount1",
    "Eby8vdM02xNOcqFlqUwJPLlmEtlCDXJ1OUzFT50uSRZ6IFsuFq2UVErCz4I6tq/K1SZFPTOtr/KBHBeksoGMGw==",
];

/// Starts what speaks this interface on loopback, if it is installed or named by the environment. Nothing free speaks
/// Google's as the crate `object_store` does.
fn server(kind: Kind) -> Server {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join(BUCKET)).unwrap();
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
    let (variable, program) = match kind {
        Kind::S3 => ("FERROMQ_VERSITYGW", "versitygw"),
        Kind::Azure => ("FERROMQ_AZURITE", "azurite-blob"),
        _ => panic!("no server is known for {kind:?}"),
    };
    let program = std::env::var_os(variable).map_or_else(|| program.into(), PathBuf::from);
    let folder = dir.path().display().to_string();
    let port_text = port.to_string();
    let address = format!("127.0.0.1:{port}");
    let [access, secret] = CREDENTIALS;
    let args = match kind {
        Kind::S3 => {
            vec!["--port", &address, "--access", access, "--secret", secret, "posix", &folder]
        }
        Kind::Azure => {
            vec!["--blobPort", &port_text, "--location", &folder, "--silent", "--disableTelemetry"]
        }
        _ => Vec::new(),
    };
    let mut command = Command::new(&program);
    let started = command.args(args).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let child =
        started.unwrap_or_else(|error| panic!("cannot start {}: {error}", program.display()));
    let mut location = location(port);
    location.kind = kind;
    if kind == Kind::Azure {
        location.endpoint += &format!("/{}", AZURITE[0]);
        [location.access_key, location.secret_key] = AZURITE.map(str::to_owned);
    }
    let server = Server { child, location, _dir: dir };
    let listens = |_: &i32| {
        std::thread::sleep(Duration::from_millis(50));
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
    };
    assert!((0..400).any(|attempt| listens(&attempt)), "{} does not listen", program.display());
    if kind == Kind::Azure {
        create_container(port);
    }
    server
}

/// What an administrator does once, with the signature that Azure wants.
fn create_container(port: u16) {
    let [account, key] = AZURITE;
    let headers = "x-ms-date:Tue, 14 Nov 2023 22:13:20 GMT\nx-ms-version:2021-12-02";
    let resource = format!("/{account}/{account}/{BUCKET}\nrestype:container");
    let text = format!("PUT{}{headers}\n{resource}", "\n".repeat(12));
    let key = hmac::Key::new(hmac::HMAC_SHA256, &BASE64.decode(key).unwrap());
    let signature = BASE64.encode(hmac::sign(&key, text.as_bytes()));
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).unwrap();
    write!(
        stream,
        "PUT /{account}/{BUCKET}?restype=container HTTP/1.1\r\nhost: 127.0.0.1:{port}\r\n{}\r\n\
         authorization: SharedKey {account}:{signature}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
        headers.replace('\n', "\r\n"),
    )
    .unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 201"), "{answer}");
}

const BUCKET: &str = "logs";

fn location(port: u16) -> Location {
    let [access_key, secret_key] = CREDENTIALS.map(str::to_owned);
    Location {
        kind: Kind::S3,
        endpoint: format!("http://127.0.0.1:{port}"),
        region: "us-east-1".into(),
        bucket: BUCKET.into(),
        prefix: "cluster/broker.2ea".into(),
        access_key,
        secret_key,
        ..Location::default()
    }
}

fn check(remote: &Arc<dyn Remote>) {
    assert_eq!(remote.list("epochs").unwrap(), []);
    assert!(matches!(remote.read("epochs/1", None), Err(RemoteError::Missing)));

    // Of several who create the same object one succeeds, and what he wrote stays.
    for round in 0..5 {
        let name = format!("epochs/{round}");
        let winners = std::thread::scope(|scope| {
            let create = |writer: u8| {
                let remote = remote.clone();
                let name = &name;
                scope.spawn(move || (writer, remote.create(name, &[writer; 1000])))
            };
            let writers: Vec<_> = (0..8).map(create).collect();
            let results = writers.into_iter().map(|writer| writer.join().unwrap());
            let won = results.filter(|(_, result)| match result {
                Ok(()) => true,
                Err(RemoteError::Exists) => false,
                Err(error) => panic!("{error}"),
            });
            won.map(|(writer, _)| writer).collect::<Vec<_>>()
        });
        assert_eq!(winners.len(), 1);
        assert_eq!(remote.read(&name, None).unwrap(), vec![winners[0]; 1000]);
    }
    let listed = remote.list("epochs").unwrap();
    assert_eq!(listed.len(), 5);
    assert!(
        listed.iter().all(|object| object.bytes == 1000 && object.modified_ms > 1_600_000_000_000)
    );
    assert!(listed.iter().any(|object| object.name == "epochs/3"));

    // Large ones in pieces, of one or of several.
    for bytes in [10, PIECE_BYTES as usize * 2 + 12_345] {
        let name = format!("segments/{bytes}");
        let content: Vec<u8> = (0..bytes).map(|at| ((at * 31) >> 7) as u8).collect();
        let mut upload = remote.upload(&name).unwrap();
        for piece in content.chunks(PIECE_BYTES as usize) {
            upload.write(piece).unwrap();
        }
        assert!(remote.read(&name, None).is_err(), "it is not there before it is finished");
        upload.finish().unwrap();
        assert!(remote.read(&name, None).unwrap() == content);
        assert_eq!(remote.read(&name, Some(3..9)).unwrap(), content[3..9]);
        let end = bytes as u64;
        assert_eq!(remote.read(&name, Some(end - 1..end)).unwrap(), content[bytes - 1..]);
        assert!(remote.read(&name, Some(end - 1..end + 1)).is_err(), "a short answer is none");
    }
    let mut broken_off = remote.upload("segments/never").unwrap();
    broken_off.write(&vec![1; PIECE_BYTES as usize]).unwrap();
    broken_off.write(&[1]).unwrap();
    drop(broken_off);
    assert_eq!(remote.list("segments").unwrap().len(), 2);

    remote.delete("segments/10").unwrap();
    remote.delete("segments/10").unwrap();
    assert!(matches!(remote.read("segments/10", None), Err(RemoteError::Missing)));
}

#[test]
fn a_directory_does_what_the_store_relies_on() {
    let dir = tempfile::tempdir().unwrap();
    let remote: Arc<dyn Remote> = Arc::new(Directory::new(dir.path()));
    check(&remote);
}

#[test]
#[ignore = "needs versitygw"]
fn an_s3_server_does_what_the_store_relies_on() {
    let server = server(Kind::S3);
    check(&open(&server.location).unwrap());
}

#[test]
#[ignore = "needs Azurite"]
fn an_azure_server_does_what_the_store_relies_on() {
    let server = server(Kind::Azure);
    check(&open(&server.location).unwrap());
}

#[test]
#[ignore = "needs openssl"]
fn a_model_of_googles_interface_does_what_the_store_relies_on() {
    let key = Command::new("openssl").args(["genpkey", "-algorithm", "RSA"]).output();
    let key = String::from_utf8(key.unwrap().stdout).unwrap();
    let mut account = tempfile::NamedTempFile::new().unwrap();
    write!(account, r#"{{"private_key":{key:?},"private_key_id":"1","client_email":"test"}}"#)
        .unwrap();
    let secret_key = account.path().display().to_string();
    check(
        &open(&Location {
            kind: Kind::Google,
            secret_key,
            ..location(model::serve(Kind::Google).0)
        })
        .unwrap(),
    );
}

#[test]
fn models_of_oss_and_cos_do_what_the_store_relies_on() {
    for kind in [Kind::Oss, Kind::Cos] {
        let (port, requests) = model::serve(kind);
        check(&open(&Location { kind, ..location(port) }).unwrap());
        let mut names = requests.try_iter().flat_map(|request| request.fields.into_keys());
        assert_eq!(names.find(|name| name.starts_with("x-amz-checksum")), None);
    }
}

#[test]
#[ignore = "needs versitygw"]
fn a_log_moves_to_an_s3_server_and_is_read_from_there() {
    let server = server(Kind::S3);
    let dir = tempfile::tempdir().unwrap();
    let remote = open(&server.location).unwrap();
    let clock = Clock::new(|| NOW, || 0);
    let store = Store::open(Config {
        segment_bytes: 12 << 20,
        maintenance: false,
        tier: Some(Settings::new(remote, Arc::new(SingleBroker))),
        ..Config::new(dir.path(), clock)
    })
    .unwrap();
    let queue = store.queue("orders", 0).unwrap();
    let nobody = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
    let body = |number: i64| format!("{number} {}", "x".repeat(4000)).into_bytes();
    const MESSAGES: i64 = 8000;
    for first in (0..MESSAGES).step_by(100) {
        let mut batch = Batch::new();
        for number in first..first + 100 {
            let body = body(number);
            let message = NewMessage::plain(nobody, NOW, &body);
            store.push(&mut batch, queue, &message).unwrap();
        }
        store.append(&mut batch, NOW).unwrap();
    }
    store.flush().unwrap();
    let is_done = || store.tier_stats().unwrap().waiting_files == 0;
    (0..600)
        .find(|_| {
            is_done() || {
                std::thread::sleep(Duration::from_millis(50));
                false
            }
        })
        .unwrap();
    let later = NOW + 1000 * 3_600_000;
    assert_eq!(store.delete_expired(Cleaning::Manual, later).unwrap().files, 2);
    let limits = Limits { messages: 1000, bytes: 1 << 30, scan: 1000 };
    let mut next = 0;
    while next < MESSAGES {
        let read = store.read(queue, next, limits, Access::Blocking, All).unwrap();
        let bytes: Vec<u8> = read.slices.concat();
        assert!(!read.entries.is_empty());
        let mut at = 0;
        for entry in &read.entries {
            assert_eq!(entry.queue_offset, next);
            let record = &bytes[at..at + entry.size as usize];
            assert!(record[BODY_AT..].starts_with(&body(next)), "{next}");
            at += record.len();
            next += 1;
        }
    }
    let stats = store.tier_stats().unwrap();
    // 24 MiB in pieces that grow from 256 KiB to 8 MiB.
    assert!(stats.downloads < 20, "{stats:?}");
}

#[test]
fn a_server_that_is_away_is_an_error_in_time() {
    // Nobody listens there.
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap().port();
    let remote = open(&location(port)).unwrap();
    let error = remote.read("epochs/1", None).unwrap_err();
    assert!(matches!(error, RemoteError::Failed(_)), "{error}");
    assert!(error.to_string().starts_with("GET failed: Connection refused"), "{error}");
}

#[test]
fn a_refusal_keeps_the_reason_that_the_server_gave() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let remote = open(&location(listener.local_addr().unwrap().port())).unwrap();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut lines = std::io::BufRead::lines(std::io::BufReader::new(&stream));
        lines.find(|line| line.as_ref().unwrap().is_empty());
        let page = format!(
            "<?xml version=\"1.0\"?>\n<Error><Id>{:400}</Id><Code>InvalidAccessKeyId</Code><Message>Who?</Message></Error>",
            7
        );
        write!(stream, "HTTP/1.1 403 Forbidden\r\ncontent-length: {}\r\n\r\n{page}", page.len())
            .unwrap();
    });
    let error = remote.list("epochs").unwrap_err().to_string();
    assert!(error.ends_with("403 Forbidden: InvalidAccessKeyId Who?"), "{error}");
    server.join().unwrap();
}

#[test]
fn what_makes_no_url_is_refused_at_the_start() {
    for (endpoint, bucket, refused) in [
        ("127.0.0.1:1", BUCKET, None),
        ("localhost:1", BUCKET, None),
        ("localhost:port", BUCKET, Some("objectStoreEndpoint")),
        ("\"http://127.0.0.1:1\"", BUCKET, Some("objectStoreEndpoint")),
        ("http://127.0.0.1:1/ # ours", BUCKET, Some("objectStoreEndpoint")),
        ("http://127.0.0.1:1", "s3://logs", Some("objectStoreBucket")),
        ("http://127.0.0.1:1", "logs/mq", Some("objectStoreBucket")),
        ("http://127.0.0.1:1", "\"logs\"", Some("objectStoreBucket")),
        ("HTTP://127.0.0.1:1/", "tenant:logs", None),
        ("https://[::1]:1/s3", BUCKET, None),
    ] {
        let location = Location { endpoint: endpoint.into(), bucket: bucket.into(), ..location(1) };
        let said = open(&location).err().map(|error| error.to_string());
        let key = said.as_deref().and_then(|said| said.split(' ').next());
        assert_eq!(key, refused, "{endpoint} {bucket}");
    }
}

#[test]
fn without_credentials_nobody_is_asked_for_any() {
    for kind in [Kind::S3, Kind::Azure, Kind::Google] {
        let location =
            Location { kind, access_key: String::new(), secret_key: String::new(), ..location(1) };
        assert!(matches!(open(&location), Err(OpenError::Credentials)), "{kind:?}");
        assert!(matches!(
            open(&Location { bucket: String::new(), ..location }),
            Err(OpenError::Bucket)
        ));
    }
}
