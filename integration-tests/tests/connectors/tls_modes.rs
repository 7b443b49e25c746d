//! The TLS modes of PostgreSQL and MySQL, with the certificates that their manuals and servers create.

use std::fs::read_to_string;

use serde_json::{Value, json};

use crate::contract::{PASSWORD, USER};
use crate::postgres::server::Postgres;
use crate::support::{
    Cluster, Daemon, Folder, certificates, free_port, installed, printed, run, try_run, wait,
};

/// Checks a target with a connection that has this authority. The result must contain `problem`, or else be a success.
#[track_caller]
fn check(cluster: &Cluster, kind: &str, config: &Value, authority: &str, problem: &str) {
    let auth = json!({"type": "basic", "username": USER, "password": PASSWORD});
    let source = json!({"type": "rocketmq", "config": {"topic": "rows"}});
    let target = json!({"name": "out", "type": kind, "connection": "db", "config": config});
    let file = json!({
        "connections": [{"name": "db", "auth": auth, "tls": {"authority": authority}}],
        "flows": [{"name": "rows", "source": source, "targets": [target]}],
    });
    let folder = Folder::new();
    let output = cluster.run(
        &format!(
            "flow test --connections -f {}",
            folder.write("f.json", file.to_string()).display()
        ),
        "",
    );
    let text = printed(&output);
    assert!(
        output.status.success() == problem.is_empty() && text.contains(problem),
        "{config}: {text}"
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_has_the_modes_of_libpq() {
    let server = Postgres::start(&["secure", "plain"], &[]);
    let cluster = Cluster::standalone(&[]);
    cluster.ok("topic create rows", "");
    for database in ["secure", "plain"] {
        server.sql(database, "CREATE TABLE t (id int)");
    }
    let path = |setting: &str| server.admin("postgres", &format!("SHOW {setting}"));
    let rules = "host all postgres 127.0.0.1/32 trust\nhostssl secure all 127.0.0.1/32 scram-sha-256\n\
                 hostnossl plain all 127.0.0.1/32 scram-sha-256\n";
    std::fs::write(path("hba_file"), rules).unwrap();
    let folder = Folder::new();
    let openssl = |line: &str| run(folder.command("openssl").args(line.split(' ')), "");
    let install = |certificate: &str| {
        std::fs::write(path("ssl_cert_file"), certificate).unwrap();
        std::fs::write(path("ssl_key_file"), read_to_string(folder.join("key")).unwrap()).unwrap();
        let loaded =
            server.admin("postgres", "SELECT pg_conf_load_time(); SELECT pg_reload_conf()");
        wait("the reload", || {
            !loaded.starts_with(&server.admin("postgres", "SELECT pg_conf_load_time()"))
        });
    };
    let check = |tail: &str, authority: &str, problem: &str| {
        check(
            &cluster,
            "postgres",
            &json!({"url": server.url(tail), "table": "t"}),
            authority,
            problem,
        );
    };
    let own = &*openssl("req -x509 -newkey rsa:2048 -nodes -days 2 -keyout key -subj /CN=instance");
    let other = &*certificates().other_authority;
    install(own);
    for (tail, authority, problem) in [
        ("secure", "", ""),
        ("plain", "", ""),
        ("secure?sslmode=disable", "", "if the server requires TLS"),
        ("secure?sslmode=allow", "", ""),
        ("plain?sslmode=allow", "", ""),
        ("secure?sslmode=prefer", "", ""),
        ("plain?sslmode=prefer", "", ""),
        ("plain?sslmode=prefer", own, "pg_hba.conf"),
        ("plain?sslmode=require", "", "pg_hba.conf"),
        ("secure?sslmode=require&channel_binding=require", "", ""),
        ("secure?sslmode=require", other, "invalid peer certificate"),
        ("secure?sslmode=verify-ca", own, ""),
        ("secure?sslmode=verify-ca", other, "invalid peer certificate"),
        ("secure?sslmode=verify-ca", "", "invalid peer certificate"),
        ("secure?sslmode=verify-full", own, "sslmode=verify-ca"),
        ("secure", own, "not valid for name"),
    ] {
        check(tail, authority, problem);
    }
    // Before OpenSSL 3.2, this is a certificate of version 1.
    openssl("req -new -key key -subj /CN=instance -out request");
    install(&openssl("x509 -req -in request -signkey key -days 2"));
    check("secure?sslmode=require", "", "");

    let save = |mode: &str| {
        let config =
            json!({"url": server.url(&format!("secure?sslmode={mode}")), "tables": ["public.*"]});
        let target = json!({"name": "out", "type": "rocketmq", "config": {"topic": "rows"}});
        let flow = json!({"name": "f", "source": {"type": "postgres", "config": config}, "targets": [target]});
        cluster.apply(&json!({"flows": [flow]}).to_string());
    };
    // The second definition needs no reset.
    save("require");
    save("verify-full");
}

#[test]
#[ignore = "needs MySQL"]
fn mysql_has_the_modes_of_its_own_client() {
    let folder = Folder::new();
    let port = free_port();
    let cluster = Cluster::standalone(&[]);
    let data = folder.join("data");
    let socket = format!("--socket={}", folder.join("socket").display());
    let mysqld = || {
        let mut command = folder.command(installed("mysql/bin/mysqld"));
        command.args(["--no-defaults", "--user=root", &format!("--datadir={}", data.display())]);
        command
    };
    run(mysqld().arg("--initialize-insecure"), "");
    let mut command = mysqld();
    command.args(["--mysqlx=OFF", "--bind-address=127.0.0.1", "--require-secure-transport=ON"]);
    command.args([&socket, &format!("--port={port}")]);
    let _daemon = Daemon::start(folder, command, port);
    let mut client = std::process::Command::new(installed("mysql/bin/mysql"));
    client.args(["--no-defaults", "-uroot", &socket]);
    wait("MySQL", || try_run(&mut client, "SELECT 1").status.success());
    run(&mut client, format!(
        "CREATE DATABASE shop; CREATE TABLE shop.t (id int); CREATE USER {USER} IDENTIFIED BY '{PASSWORD}';
         GRANT ALL ON shop.* TO {USER}"
    ));
    cluster.ok("topic create rows", "");
    let check = |options: &str, tls: bool, authority: &str, problem: &str| {
        let config = json!({"url": format!("mysql://127.0.0.1:{port}/shop{options}"), "table": "t", "tls": tls});
        check(&cluster, "mysql", &config, authority, problem);
    };
    let own = &*read_to_string(data.join("ca.pem")).unwrap();
    let other = &*certificates().other_authority;
    for (options, tls, authority, problem) in [
        ("", false, "", ""),
        ("?ssl-mode=DISABLED", false, "", "requires TLS"),
        ("?ssl-mode=DISABLED", false, own, "has TLS settings"),
        ("?ssl-mode=PREFERRED", false, "", ""),
        ("?ssl-mode=REQUIRED", false, "", ""),
        ("?ssl-mode=REQUIRED", true, "", "`tls: true` means VERIFY_IDENTITY"),
        ("?ssl-mode=VERIFY_CA", false, own, ""),
        ("?ssl-mode=VERIFY_CA", false, other, "UnknownIssuer"),
        ("?ssl-mode=VERIFY_CA", false, "", "ca.pem"),
        ("?ssl-mode=VERIFY_IDENTITY", false, own, "not valid for name"),
        ("", true, "", "UnknownIssuer"),
        ("", true, own, "ssl-mode=VERIFY_CA"),
        ("", false, own, "not valid for name"),
    ] {
        check(options, tls, authority, problem);
    }
    run(&mut client, "SET GLOBAL require_secure_transport = OFF, GLOBAL ssl_cert = 'none', GLOBAL ssl_key = 'none';
                      ALTER INSTANCE RELOAD TLS NO ROLLBACK ON ERROR");
    check("", false, "", "");
    check("?ssl-mode=PREFERRED", false, "", "");
    check("?ssl-mode=REQUIRED", false, "", "cannot connect");
}
