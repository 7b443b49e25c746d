//! The HTTP client of the event commands: forward proxies, credentials and exit statuses.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use integration_tests::cluster::ferromq;

use super::secrets::encrypted;
use super::target::{TAKES, Target};

/// Runs `bus list` with only these environment variables. Returns the exit status and the standard error.
fn list_buses(proxy: &str, variables: &[(&str, &str)]) -> (i32, String) {
    let mut command = ferromq();
    command
        .env_clear()
        .envs(variables.iter().copied())
        .args(["event", "bus", "list", "--proxy", proxy]);
    let output = command.output().unwrap();
    (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
}

#[test]
fn a_forward_proxy_is_used_except_for_loopback_addresses() {
    let forward = Target::start(TAKES);
    let local = Target::start(TAKES);
    let url = format!("http://{}", forward.address);
    let variables =
        [("HTTP_PROXY", url.as_str()), ("FERROMQ_ACCESS_KEY", "a"), ("FERROMQ_SECRET_KEY", "b")];
    assert_eq!(list_buses("events.test:8081", &variables), (0, String::new()));
    assert_eq!(list_buses(&local.address.to_string(), &variables), (0, String::new()));
    for (server, path) in [(forward, "http://events.test:8081/v1/buses"), (local, "/v1/buses")] {
        let [request] = &server.got()[..] else { panic!("expected one request for {path}") };
        let path = format!("{path}?visible=true");
        assert_eq!((&*request.path, &*request.headers["authorization"]), (&*path, "Basic YTpi"));
    }
}

#[test]
fn the_exit_status_tells_why_a_request_failed() {
    for (response, status, message) in [
        ("HTTP/1.1 403 Forbidden\r\n\r\n{\"error\": \"denied\"}", 5, "denied"),
        ("HTTP/1.1 307 Temporary Redirect\r\nlocation: /other\r\n\r\n", 1, "HTTP status 307"),
        ("not HTTP\r\n\r\n", 1, "add --tls"),
        ("", 1, "add --tls"),
    ] {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            BufReader::new(&stream).lines().find(|line| line.as_ref().unwrap().is_empty());
            stream.write_all(response.as_bytes()).unwrap();
        });
        let (exit, error) = list_buses(&address, &[]);
        assert!(exit == status && error.contains(message), "{response:?}: {exit} {error}");
    }
    // A socket that is bound but does not listen refuses connections.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let (exit, error) = list_buses(&closed.local_addr().unwrap().to_string(), &[]);
    assert!(exit == 4 && error.contains("refused"), "{exit} {error}");
}

#[test]
fn a_server_certificate_is_checked_against_the_trusted_file() {
    let (server, own) = encrypted("127.0.0.1");
    let (_, other) = encrypted("127.0.0.1");
    for (trusted, status) in [(own, 0), (other, 4)] {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(trusted.as_bytes()).unwrap();
        let trust = [("FERROMQ_TRUST", file.path().to_str().unwrap())];
        let (exit, error) = list_buses(&server.address.to_string(), &trust);
        assert_eq!(exit, status, "{error}");
    }
    assert_eq!(server.count(), 1);
}

#[test]
fn a_request_goes_to_an_unverified_server_only_if_the_user_says_so() {
    let (server, own) = encrypted("wiki.example.com");
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(own.as_bytes()).unwrap();
    let trust = ("FERROMQ_TRUST", file.path().to_str().unwrap());
    let insecure = ("FERROMQ_INSECURE", "true");
    let url = format!("https://{}", server.address);

    for (variables, expected) in [
        (&[][..], "not from a trusted authority"),
        (&[trust][..], "it names wiki.example.com;"),
        (&[trust, insecure][..], "--tls-server-name"),
    ] {
        let (exit, error) = list_buses(&url, variables);
        assert!(exit == 4 && error.contains(expected), "{exit} {error}");
    }
    assert_eq!(server.count(), 0);

    for variables in [&[insecure][..], &[trust, ("FERROMQ_TLS_SERVER_NAME", "wiki.example.com")]] {
        let (exit, error) = list_buses(&url, variables);
        assert_eq!(exit, 0, "{error}");
    }
}
