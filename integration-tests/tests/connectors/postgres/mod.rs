//! PostgreSQL as a source and as a target.

mod application;
mod capture;
mod figures;
mod following;
pub(crate) mod losses;
mod rare;
pub(crate) mod server;
mod writing;

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Value, json};

use self::server::Postgres;
use crate::contract::{
    Access, Contract, PASSWORD, Promise, Role, Security, Server, Source, Target, USER,
};
use crate::support::{Cluster, manual};

#[test]
#[ignore = "needs PostgreSQL"]
fn postgres_fulfils_the_contract() {
    let server = Postgres::start(&["shop", "certified", "warehouse"], &[]);
    Contract::of(&server).source().target().run();
}

fn database(access: &Access) -> &'static str {
    if access.security == Security::ClientCertificate { "certified" } else { "shop" }
}

fn table(access: &Access) -> String {
    format!("\"{}\"", access.name.replace('"', "\"\""))
}

fn url(access: &Access) -> String {
    let options = if access.is_tls() { "?sslmode=verify-full&channel_binding=require" } else { "" };
    format!("postgres://127.0.0.1:{}/{}{options}", access.port, database(access))
}

impl Server for Postgres {
    fn type_name(&self) -> &'static str {
        "postgres"
    }

    fn port(&self, _: Security) -> u16 {
        self.port
    }

    fn restart(&self) {
        self.daemon.restart();
        self.wait_until_ready();
    }

    fn create(&self, access: &Access) {
        // Only a source has a key, so that a target could store duplicates.
        let key = if access.role == Role::Source { "PRIMARY KEY" } else { "" };
        let columns = format!("id bigint {key}, big bigint, amount decimal(30, 3), note text");
        self.sql(database(access), &format!("CREATE TABLE {} ({columns})", table(access)));
    }

    fn example(&self, cluster: &Cluster) {
        let [orders, ..] = &manual::blocks("postgres.md", "sql")[..] else { panic!("no table") };
        self.sql("warehouse", orders);
        self.sql(
            "shop",
            &format!("{orders} INSERT INTO orders VALUES (1, 'new', 9.90), (2, 'new', 5)"),
        );
        let address = format!("127.0.0.1:{}", self.port);
        let user = format!("username: {USER}");
        let password = format!("password: {PASSWORD}");
        let replacements = [
            ("db.example.com", &*address),
            ("username: ferromq", &user),
            ("password: secret", &password),
        ];
        cluster.ok("topic create order-changes", "");
        cluster.apply(&manual::example("postgres.md", &replacements));
        let copy = || self.sql("warehouse", "SELECT * FROM orders ORDER BY id");
        cluster.wait("copy-orders", "the snapshot", || copy() == "1|new|9.90\n2|new|5.00");
        self.sql(
            "shop",
            "UPDATE orders SET status = 'paid' WHERE id = 1; DELETE FROM orders WHERE id = 2",
        );
        cluster.wait("copy-orders", "the changes", || copy() == "1|paid|9.90");
        assert_eq!(cluster.wait_for("order-changes", 4).len(), 4);
        cluster.ok("flow delete copy-orders --yes", "");
    }

    fn is_verbatim(&self) -> bool {
        false
    }
}

impl Source for Postgres {
    fn source_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "tables": [format!("public.{}", access.name)]})
    }

    fn source_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn write(&self, access: &Access, records: &[Vec<u8>]) {
        let table = table(access);
        let records = String::from_utf8(records.join(&b',')).unwrap();
        let rows = format!("json_populate_recordset(NULL::{table}, $json$[{records}]$json$)");
        self.sql(database(access), &format!("INSERT INTO {table} SELECT * FROM {rows}"));
    }

    fn record_of(&self, data: Vec<u8>) -> Vec<u8> {
        let change: BTreeMap<&str, &RawValue> = serde_json::from_slice(&data).unwrap();
        change["after"].get().into()
    }
}

impl Target for Postgres {
    fn target_config(&self, access: &Access) -> Value {
        json!({"url": url(access), "table": access.name})
    }

    fn target_promise(&self) -> Promise {
        Promise::ExactlyOnce
    }

    fn read(&self, access: &Access) -> Vec<Vec<u8>> {
        let rows =
            self.sql(database(access), &format!("SELECT to_json(t) FROM {} t", table(access)));
        rows.lines().map(Vec::from).collect()
    }
}
