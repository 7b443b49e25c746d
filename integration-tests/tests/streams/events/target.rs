//! A target of our own, and how a proxy is asked.

use std::collections::{HashMap, HashSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use integration_tests::cluster::wait_until;
use serde_json::{Value, json};

/// How long anything may take.
const PATIENCE: Duration = Duration::from_secs(60);

/// A request that a target got.
#[derive(Debug, Clone)]
pub(crate) struct Got {
    pub(crate) path: String,
    pub(crate) headers: HashMap<String, String>,
    pub(crate) body: String,
}

/// A target of our own, which takes events, refuses them or does not answer.
pub(crate) struct Target {
    pub(crate) address: SocketAddr,
    scheme: &'static str,
    got: Arc<Mutex<Vec<Got>>>,
    mode: Arc<AtomicU8>,
}

pub(crate) const TAKES: u8 = 0;
pub(crate) const FAILS: u8 = 1;
pub(crate) const REFUSES: u8 = 2;
pub(crate) const HANGS: u8 = 3;
/// Takes events of who has the newest token, which `/token` gives.
pub(crate) const WANTS_TOKEN: u8 = 4;
/// Takes each event after a while.
pub(crate) const SLOW: u8 = 5;
/// By chance takes an event, fails, or takes it and closes the connection without an answer.
pub(crate) const FLAPS: u8 = 6;
/// Fails for events of the key `k0`.
pub(crate) const FAILS_ONE_KEY: u8 = 7;
/// Answers each first attempt with 429, and asks for a pause of two seconds.
pub(crate) const BUSY: u8 = 8;
/// Answers 200 and closes the connection before the announced body.
pub(crate) const BREAKS_OFF: u8 = 9;
/// Answers 200 and never sends the announced body.
pub(crate) const STALLS: u8 = 10;
/// Answers each first attempt with the status that is the event's id, and closes the connection before the announced body.
pub(crate) const STATUS_FROM_ID: u8 = 11;
/// Answers the event `0` with 429, and asks for a pause of ten minutes.
pub(crate) const PAUSES: u8 = 12;

impl Target {
    pub(crate) fn start(mode: u8) -> Self {
        Self::listen(mode, None)
    }

    /// One that is spoken to encrypted.
    pub(crate) fn encrypted(tls: rustls::ServerConfig) -> Self {
        Self::listen(TAKES, Some(Arc::new(tls)))
    }

    fn listen(mode: u8, tls: Option<Arc<rustls::ServerConfig>>) -> Self {
        let scheme = if tls.is_some() { "https" } else { "http" };
        let listener = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let got = Arc::<Mutex<Vec<Got>>>::default();
        let mode = Arc::new(AtomicU8::new(mode));
        let seen = got.clone();
        let now = mode.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let seen = seen.clone();
                let now = now.clone();
                let tls = tls.clone();
                std::thread::spawn(move || match tls {
                    Some(tls) => {
                        let session = rustls::ServerConnection::new(tls).unwrap();
                        serve(rustls::StreamOwned::new(session, stream), &seen, &now);
                    }
                    None => serve(stream, &seen, &now),
                });
            }
        });
        Self { address, scheme, got, mode }
    }

    pub(crate) fn url(&self) -> String {
        format!("{}://{}/hook", self.scheme, self.address)
    }

    /// How a rule names it, with further options.
    pub(crate) fn with(&self, options: Value) -> Value {
        let mut target = json!({"name": "t", "type": "http", "config": {"url": self.url()}});
        let Value::Object(options) = options else { panic!("options are an object") };
        target.as_object_mut().unwrap().extend(options);
        target
    }

    pub(crate) fn set(&self, mode: u8) {
        self.mode.store(mode, Ordering::Relaxed);
    }

    /// What came until now never did: tokens neither.
    pub(crate) fn forget(&self) {
        self.got.lock().unwrap().clear();
    }

    pub(crate) fn got(&self) -> Vec<Got> {
        self.got.lock().unwrap().clone()
    }

    pub(crate) fn count(&self) -> usize {
        self.got.lock().unwrap().len()
    }

    /// Waits until so many different events have come.
    pub(crate) fn wait_for(&self, count: usize) -> Vec<Got> {
        wait_until(&format!("{count} events at {}", self.address), || {
            let got = self.got();
            let ids: HashSet<&String> =
                got.iter().filter_map(|got| got.headers.get("ce-id")).collect();
            (ids.len() >= count).then(|| got.clone())
        })
    }
}

/// Returns `None` when the connection ends.
fn read_request(reader: &mut impl BufRead) -> Option<Got> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|length| *length > 0)?;
    let path = line.split(' ').nth(1).unwrap_or_default().to_owned();
    let mut headers = HashMap::new();
    loop {
        line.clear();
        reader.read_line(&mut line).ok().filter(|length| *length > 0)?;
        let Some((name, value)) = line.trim_end().split_once(": ") else { break };
        headers.insert(name.to_owned(), value.to_owned());
    }
    let length = headers.get("content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    reader.read_exact(&mut body).ok()?;
    Some(Got { path, headers, body: String::from_utf8(body).unwrap() })
}

fn serve(stream: impl Read + Write, got: &Mutex<Vec<Got>>, mode: &AtomicU8) {
    let mut reader = BufReader::new(stream);
    loop {
        let Some(one) = read_request(&mut reader) else { return };
        let mut said = String::new();
        let answer = match mode.load(Ordering::Relaxed) {
            WANTS_TOKEN => {
                let mut got = got.lock().unwrap();
                let tokens = got.iter().filter(|got| got.path == "/token").count();
                if one.path == "/token" {
                    said = json!({"access_token": format!("T{}", tokens + 1), "expires_in": "3599",
                        "id_token": "x".repeat(8000)})
                    .to_string();
                }
                let is_known =
                    one.headers.get("authorization") == Some(&format!("Bearer T{tokens}"));
                got.push(one);
                if is_known || !said.is_empty() { "200 OK" } else { "401 Unauthorized" }
            }
            HANGS => {
                std::thread::sleep(PATIENCE);
                return;
            }
            mode @ (BREAKS_OFF | STALLS) => {
                let _ = reader.get_mut().write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n");
                if mode == STALLS { continue } else { return }
            }
            STATUS_FROM_ID if one.headers["eb-attempt"] == "1" => {
                let head =
                    format!("HTTP/1.1 {} No\r\ncontent-length: 9\r\n\r\n", one.headers["ce-id"]);
                let _ = reader.get_mut().write_all(head.as_bytes());
                return;
            }
            SLOW => {
                std::thread::sleep(Duration::from_millis(100));
                got.lock().unwrap().push(one);
                "200 OK"
            }
            FLAPS if rand::random_bool(0.05) => return got.lock().unwrap().push(one),
            FLAPS if rand::random_bool(0.05) => "500 Internal Server Error",
            FAILS_ONE_KEY if one.headers["ce-partitionkey"] == "k0" => "500 Internal Server Error",
            BUSY if one.headers["eb-attempt"] == "1" => "429 Too Many Requests\r\nretry-after: 2",
            PAUSES if one.headers["ce-id"] == "0" => "429 Too Many Requests\r\nretry-after: 600",
            FAILS => "503 Service Unavailable",
            REFUSES => "422 Unprocessable Entity",
            _ => {
                // The tests of the command line use a target in the place of a proxy.
                if one.path.ends_with("/v1/buses?visible=true") {
                    said = json!({"buses": []}).to_string();
                }
                got.lock().unwrap().push(one);
                "200 OK"
            }
        };
        let length = said.len();
        let answer = format!("HTTP/1.1 {answer}\r\ncontent-length: {length}\r\n\r\n{said}");
        let stream = reader.get_mut();
        if stream.write_all(answer.as_bytes()).and_then(|()| stream.flush()).is_err() {
            return;
        }
    }
}

/// Asks a proxy over HTTP; gives the status and the JSON of the answer.
pub(crate) fn try_ask(
    proxy: SocketAddr,
    method: &str,
    path: &str,
    body: &Value,
) -> std::io::Result<(u16, Value)> {
    ask_as("", proxy, method, path, body)
}

/// The same as a user, `NAME:SECRET`.
pub(crate) fn ask_as(
    user: &str,
    proxy: SocketAddr,
    method: &str,
    path: &str,
    body: &Value,
) -> std::io::Result<(u16, Value)> {
    let user = if user.is_empty() {
        String::new()
    } else {
        format!("authorization: Basic {}\r\n", STANDARD.encode(user))
    };
    ask_with(&user, proxy, method, path, body)
}

/// The same with lines of further headers.
pub(crate) fn ask_with(
    headers: &str,
    proxy: SocketAddr,
    method: &str,
    path: &str,
    body: &Value,
) -> std::io::Result<(u16, Value)> {
    let mut stream = TcpStream::connect(proxy)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    let kind = match path.trim_end_matches("?dryRun=true").ends_with("/events") {
        true if body.is_array() => "application/cloudevents-batch+json",
        true => "application/cloudevents+json",
        false => "application/json",
    };
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let request = format!(
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\ncontent-type: {kind}\r\ncontent-length: {}\r\n\
         {headers}connection: close\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.ok_or(std::io::ErrorKind::UnexpectedEof)?;
    let body = answer.split_once("\r\n\r\n").map(|(_, body)| body).unwrap_or_default();
    Ok((status, serde_json::from_str(body).unwrap_or_default()))
}

pub(crate) fn ask(proxy: SocketAddr, method: &str, path: &str, body: &Value) -> Value {
    let (status, answer) = try_ask(proxy, method, path, body).unwrap();
    assert!(status < 300 && status != 207, "{method} {path}: {status} {answer}");
    answer
}

pub(crate) fn event(id: usize, key: usize) -> Value {
    json!({"specversion": "1.0", "id": id.to_string(), "source": "/test", "type": "order",
        "partitionkey": format!("k{key}"), "data": {"n": id}})
}

pub(crate) fn rule(proxy: SocketAddr, name: &str, target: &Value) {
    let rule = json!({"pattern": {"type": ["order"]}, "targets": [target]});
    ask(proxy, "PUT", &format!("/v1/buses/default/rules/{name}"), &rule);
}

/// Puts events with these ids and as many keys in one request.
pub(crate) fn put(proxy: SocketAddr, ids: std::ops::Range<usize>, keys: usize) {
    let events: Value = ids.map(|id| event(id, id % keys)).collect();
    ask(proxy, "POST", "/v1/buses/default/events", &events);
}

/// Waits for so many dead letters.
pub(crate) fn dead_letters(proxy: SocketAddr, count: usize) -> Vec<Value> {
    wait_until("dead letters", || {
        let dead = ask(proxy, "GET", "/v1/dead-letters/buses/default?limit=1000", &Value::Null);
        dead["items"].as_array().filter(|dead| dead.len() >= count).cloned()
    })
}

/// Makes the same request from several threads at once, and returns the sorted results.
pub(crate) fn race(request: impl Fn() -> String + Sync) -> [String; 6] {
    let barrier = std::sync::Barrier::new(6);
    let run = || {
        barrier.wait();
        request()
    };
    let mut results =
        std::thread::scope(|scope| [(); 6].map(|()| scope.spawn(run)).map(|it| it.join().unwrap()));
    results.sort();
    results
}
