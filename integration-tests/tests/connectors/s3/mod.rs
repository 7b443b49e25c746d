//! The target `s3` against MinIO and a folder, with DuckDB as the reader.

mod folder;
pub(crate) mod reader;
mod role;
pub(crate) mod store;

use serde_json::{Value, json};

use self::reader::Reader;
use self::store::{Node, Store, local_url, save_flow};
use crate::contract::{Contract, PASSWORD, USER};
use crate::support::{Cluster, Daemon, Folder, Relay, certificates, free_port, installed, printed};

fn minio(is_tls: bool) -> Node {
    let folder = Folder::new();
    let port = free_port();
    let authority = folder.write("authority.pem", &certificates().authority);
    if is_tls {
        folder.write("public.crt", &certificates().server_certificate);
        folder.write("private.key", &certificates().server_key);
    }
    let mut command = folder.command(installed("minio/bin/minio"));
    command.args(["server", "data", "--address", &format!("127.0.0.1:{port}"), "--certs-dir"]);
    command.arg(folder.path()).envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", PASSWORD)]);
    command.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
    let daemon = Daemon::start(folder, command, port);
    let arguments = ["s3", &local_url(port, is_tls), authority.to_str().unwrap(), USER, PASSWORD];
    Node { reader: Reader::start(&installed("objects/bin/python"), &arguments), daemon, port }
}

fn auth(password: &str) -> Value {
    json!({"type": "aws", "accessKeyId": USER, "secretAccessKey": password})
}

#[test]
#[ignore = "needs MinIO and DuckDB"]
fn s3_fulfils_the_contract() {
    let store = Store { scheme: "s3", path: "", auth, nodes: [false, true].map(minio) };
    Contract::of(&store).target().run();
}

#[test]
#[ignore = "needs MinIO and DuckDB"]
fn a_file_whose_upload_was_not_confirmed_is_replaced_after_a_crash() {
    let server = minio(false);
    let cluster = Cluster::start();
    let relay = Relay::to(server.port);
    let auth = auth(PASSWORD);
    let config = |url| json!({"url": url, "endpoint": local_url(relay.port, false)});
    cluster.ok("topic create rows", "");
    save_flow(&cluster, "rows", Some(&auth), &config("s3://missing"));
    assert!(printed(&cluster.run("flow test --connections rows", "")).contains("create `missing`"));
    save_flow(&cluster, "rows", Some(&auth), &config("s3://lake/rows"));
    let rows = || server.reader.query("rows", "FROM read_ndjson_objects(FILES) SELECT json");
    relay.stall_replies();
    cluster.publish("rows", ["[1]"]);
    cluster.wait("rows", "the unconfirmed file", || !rows().is_empty());
    // These events would fit into the first batch, if its range had not been stored.
    cluster.publish("rows", ["[1]", "[2]"]);
    cluster.kill_proxy();
    relay.cut();
    relay.heal();
    cluster.start_proxy();
    cluster.wait("rows", "the last event", || {
        let all = rows();
        all.len() >= 3 && all.contains(&"[2]".to_owned())
    });
    let mut all = rows();
    all.sort();
    assert_eq!(all, ["[1]", "[1]", "[2]"]);
}
