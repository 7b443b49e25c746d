//! The proxy's own role, with one mock for the bucket and for the servers that give out credentials.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc;

use integration_tests::cluster::{PATIENCE, Process, Standalone};
use integration_tests::shell::Shell;
use serde_json::json;

use crate::support::Folder;

/// Answers one request, and returns its head in lower case.
fn answer(stream: &TcpStream) -> String {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && reader.read_line(&mut head).unwrap() > 0 {}
    let head = head.to_lowercase();
    let length = head.lines().find_map(|it| it.strip_prefix("content-length: ")?.parse().ok());
    reader.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
    let keys = |id| json!({"AccessKeyId": id, "SecretAccessKey": "s", "Token": "session", "Expiration": "2100-01-01T00:00:00Z"});
    let body = match head.split(' ').nth(1).unwrap_or_default() {
        "/latest/api/token" => "token".to_owned(),
        "/latest/meta-data/iam/security-credentials/" => "role".to_owned(),
        "/latest/meta-data/iam/security-credentials/role" => keys("machine").to_string(),
        "/pod" if head.contains("authorization: proof") => keys("pod").to_string(),
        _ => String::new(),
    };
    let mut stream = stream;
    let length = body.len();
    write!(stream, "HTTP/1.1 200 OK\r\netag: \"1\"\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}").unwrap();
    head
}

#[test]
#[ignore = "starts two servers"]
fn an_upload_has_a_checksum_and_the_credentials_of_the_pod_or_else_the_machine() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (uploaded, uploads) = mpsc::channel();
    let mock = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let heads = listener.incoming().map(|stream| answer(&stream.unwrap()));
        heads.filter(|head| head.starts_with("put /lake/")).try_for_each(|head| uploaded.send(head))
    });
    for role in ["machine", "pod"] {
        let folder = Folder::new();
        let settings = [("httpPort", "0"), ("mappedFileSizeCommitLog", "16777216")];
        let mut command = Standalone::command(folder.path(), &settings);
        // The server must find no role but those of the mock.
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_")) {
            command.env_remove(name);
        }
        command.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &mock).env("NO_PROXY", "127.0.0.1");
        if role == "pod" {
            command.env("AWS_CONTAINER_CREDENTIALS_FULL_URI", format!("{mock}/pod"));
            command.env("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", folder.write("token", "proof"));
        }
        let server = Standalone::ready(Process::start(command).unwrap()).unwrap();
        let shell = Shell { nameserver: server.nameserver, proxy: server.proxy, user: None };
        shell.publish("rows", ["[1]"]);
        let config = json!({"url": format!("s3://lake/{role}"), "endpoint": mock, "credentials": "instance"});
        let target = json!({"name": "out", "type": "s3", "config": config, "batch": {"count": 1, "windowMs": 10}});
        let source = json!({"type": "rocketmq", "config": {"topic": "rows", "start": "earliest"}});
        shell.apply(
            &json!({"flows": [{"name": "rows", "source": source, "targets": [target]}]})
                .to_string(),
        );
        let head = uploads.recv_timeout(PATIENCE).unwrap();
        let parts = [
            &*format!("credential={role}/"),
            "x-amz-security-token: session",
            "x-amz-checksum-sha256: ",
        ];
        assert!(parts.iter().all(|part| head.contains(part)), "{head}");
    }
}
