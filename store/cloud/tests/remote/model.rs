//! A model of the XML interfaces of Google Cloud Storage, Alibaba OSS, Tencent COS and S3, as far as the store uses them.
//!
//! Google ignores `If-None-Match` on writes and knows `x-goog-if-generation-match`. OSS refuses it with 501. OSS and COS
//! each have a header of their own, and answer it with 409.

use std::collections::{BTreeMap, HashMap};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, channel};

use cloud::Kind;

#[derive(Clone)]
pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) name: String,
    /// Headers and parameters.
    pub(crate) fields: HashMap<String, String>,
    body: Vec<u8>,
}

#[derive(Default)]
struct Bucket {
    kind: Kind,
    objects: BTreeMap<String, Vec<u8>>,
    parts: HashMap<String, BTreeMap<u32, Vec<u8>>>,
}

/// Serves one bucket on loopback, one request at a time, until the process ends; its port and its requests.
pub(crate) fn serve(kind: Kind) -> (u16, Receiver<Request>) {
    let (tell, requests) = channel();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut bucket = Bucket { kind, ..Bucket::default() };
        for mut stream in listener.incoming().flatten() {
            let Some(request) = read(&stream) else { continue };
            let _ = tell.send(Request { body: Vec::new(), ..request.clone() });
            let (status, headers, body) = bucket.answer(request);
            let head = format!(
                "HTTP/1.1 {status} -\r\n{headers}etag: \"1\"\r\nconnection: close\r\n\
                 last-modified: Tue, 14 Nov 2023 22:13:20 GMT\r\ncontent-length: {}\r\n\r\n",
                body.len()
            );
            let _ = stream.write_all(&[head.as_bytes(), &body].concat());
        }
    });
    (port, requests)
}

fn read(stream: &TcpStream) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let mut lines = reader.by_ref().lines().map_while(Result::ok);
    let first = lines.next()?.replace("%2F", "/").replace("%2E", ".");
    let mut words = first.split(' ');
    let method = words.next()?.to_owned();
    let target = words.next()?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let headers: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let headers = headers.iter().filter_map(|line| line.split_once(": "));
    let pairs = headers.chain(query.split('&').filter_map(|pair| pair.split_once('=')));
    let fields: HashMap<_, _> =
        pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let mut body = vec![0; fields.get("content-length").map_or(0, |it| it.parse().unwrap())];
    reader.read_exact(&mut body).ok()?;
    let name = path.splitn(3, '/').nth(2).unwrap_or_default().to_owned();
    Some(Request { method, name, fields, body })
}

impl Bucket {
    /// Status, more headers, and body.
    fn answer(&mut self, request: Request) -> (u16, String, Vec<u8>) {
        let Request { method, name, fields, body } = request;
        let status = |status| (status, String::new(), Vec::new());
        let xml = |text: &str| (200, String::new(), format!("<Result>{text}</Result>").into());
        let field = |key| fields.get(key).map(String::as_str);
        if name == "role" {
            let role = r#"{"AccessKeyId":"of-pod","SecretAccessKey":"s","Token":"of-role","Expiration":"2999-01-01T00:00:00Z"}"#;
            return (200, String::new(), role.into());
        }
        let is_signed = |token: &str| match self.kind {
            // A signed token has three parts.
            Kind::Google => token.split('.').count() == 3,
            _ => token.starts_with("AWS4-HMAC-SHA256 "),
        };
        if !field("authorization").is_some_and(is_signed) {
            return status(401);
        }
        if self.kind == Kind::Oss && field("if-none-match").is_some() {
            return status(501);
        }
        let (header, value, refusal) = match self.kind {
            Kind::Google => ("x-goog-if-generation-match", "0", 412),
            Kind::Oss => ("x-oss-forbid-overwrite", "true", 409),
            Kind::Cos => ("x-cos-forbid-overwrite", "true", 409),
            _ => ("if-none-match", "*", 412),
        };
        let exists = self.objects.contains_key(&name);
        match (method.as_str(), field("uploadId")) {
            ("GET", _) if name.is_empty() => xml(&self.list(&fields["prefix"])),
            ("GET" | "DELETE", None) if !exists => status(404),
            ("GET", _) => {
                let object = &self.objects[&name];
                let Some(range) = field("range") else {
                    return (200, String::new(), object.clone());
                };
                let (first, last) = range["bytes=".len()..].split_once('-').unwrap();
                let first: usize = first.parse().unwrap();
                let last = (object.len() - 1).min(last.parse().unwrap());
                let range = format!("content-range: bytes {first}-{last}/{}\r\n", object.len());
                (206, range, object[first..=last].to_vec())
            }
            ("PUT", None) if exists && field(header) == Some(value) => status(refusal),
            ("PUT", None) => {
                self.objects.insert(name, body);
                status(200)
            }
            ("POST", None) => xml("<UploadId>1</UploadId>"),
            ("PUT", Some(_)) => {
                let number = fields["partNumber"].parse().unwrap();
                self.parts.entry(name).or_default().insert(number, body);
                status(200)
            }
            ("POST", Some(_)) => {
                let parts: Vec<_> = self.parts.remove(&name).unwrap().into_values().collect();
                self.objects.insert(name, parts.concat());
                xml("<ETag>1</ETag>")
            }
            ("DELETE", Some(_)) => status(self.parts.remove(&name).map_or(404, |_| 204)),
            ("DELETE", None) => {
                self.objects.remove(&name);
                status(204)
            }
            _ => status(400),
        }
    }

    fn list(&self, prefix: &str) -> String {
        let time = "<LastModified>2023-11-14T22:13:20Z</LastModified>";
        let found = self.objects.iter().filter(|(name, _)| name.starts_with(prefix));
        let entries = found.map(|(name, object)| {
            format!("<Contents><Key>{name}</Key><Size>{}</Size>{time}</Contents>", object.len())
        });
        entries.collect()
    }
}
