//! One flow between a topic and a connector's server, seen as a pipe into which a case writes records.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use remoting::clock;
use serde_json::{Value, json};

use super::records::{self, FIRST_PROBE};
use super::{Access, Case, PASSWORD, Promise, Role, Security, Server, Source, Target};
use crate::support::{Cluster, certificates, try_wait};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The connector under test.
#[derive(Clone, Copy)]
pub(super) enum End<'t> {
    Source(&'t dyn Source),
    Target(&'t dyn Target),
}

pub(super) struct Pipe<'t> {
    pub(super) cluster: &'t Cluster,
    pub(super) end: End<'t>,
    pub(super) access: Access,
    /// The name of the flow, its connection and its topic.
    pub(super) name: String,
    next_probe: AtomicU64,
}

impl<'t> End<'t> {
    pub(super) fn server(self) -> &'t dyn Server {
        match self {
            Self::Source(source) => source,
            Self::Target(target) => target,
        }
    }

    pub(super) fn role(self) -> Role {
        match self {
            Self::Source(_) => Role::Source,
            Self::Target(_) => Role::Target,
        }
    }

    pub(super) fn promise(self) -> Promise {
        match self {
            Self::Source(source) => source.source_promise(),
            Self::Target(target) => target.target_promise(),
        }
    }

    /// A name such as `source_round_trip`.
    pub(super) fn name_of(self, case: Case) -> String {
        let words = format!("{:?}{case:?}", self.role());
        words.chars().fold(String::new(), |mut name, letter| {
            name.extend((letter.is_uppercase() && !name.is_empty()).then_some('_'));
            name.push(letter.to_ascii_lowercase());
            name
        })
    }
}

impl<'t> Pipe<'t> {
    /// Creates the object at the server, the topic and a working connection, but no flow.
    pub(super) fn new(cluster: &'t Cluster, end: End<'t>, case: Case) -> Self {
        let server = end.server();
        let name = end.name_of(case);
        let security = match case {
            Case::Tls => Security::Tls,
            Case::ClientCertificate => Security::ClientCertificate,
            _ => Security::Plain,
        };
        let suffix = if case == Case::QuotedName { server.awkward_name() } else { "" };
        let object = format!("{name}{suffix}");
        let port = server.port(security);
        let access =
            Access { role: end.role(), case, name: object, security, port, password: PASSWORD };
        server.create(&access);
        cluster.ok(&format!("topic create {name}"), "");
        let pipe = Self { cluster, end, access, name, next_probe: FIRST_PROBE.into() };
        pipe.connect_correctly();
        pipe
    }

    /// A pipe whose flow runs.
    pub(super) fn open(cluster: &'t Cluster, end: End<'t>, case: Case) -> Self {
        let pipe = Self::new(cluster, end, case);
        pipe.save_flow(&json!([]));
        pipe.wait_until_reading();
        pipe
    }

    pub(super) fn connect(&self, password: &'static str, tls: &Value) {
        let auth = self.end.server().auth(&Access { password, ..self.access.clone() });
        let connection = json!({"name": self.name, "auth": auth, "tls": tls});
        self.cluster.apply(&json!({"connections": [connection]}).to_string());
    }

    pub(super) fn connect_correctly(&self) {
        let tls = match self.access.security {
            Security::Plain => json!({}),
            Security::Tls => certificates().trusting(),
            Security::ClientCertificate => certificates().identifying(),
        };
        self.connect(PASSWORD, &tls);
    }

    /// The definition of the source or the target under test.
    pub(super) fn definition(&self) -> Value {
        let (mut definition, config) = match self.end {
            End::Source(source) => (json!({}), source.source_config(&self.access)),
            End::Target(target) => {
                let mut options = target.target_options(&self.access);
                options["name"] = "out".into();
                (options, target.target_config(&self.access))
            }
        };
        definition["type"] = self.end.server().type_name().into();
        definition["connection"] = self.name.as_str().into();
        definition["config"] = config;
        definition
    }

    pub(super) fn save_flow(&self, steps: &Value) {
        let name = &self.name;
        let tested = self.definition();
        let (source, target) = match self.end {
            End::Source(_) => {
                (tested, json!({"name": "out", "type": "rocketmq", "config": {"topic": name}}))
            }
            End::Target(_) => (
                json!({"type": "rocketmq", "config": {"topic": name, "start": "earliest"}}),
                tested,
            ),
        };
        let flow = json!({"name": name, "source": source, "steps": steps, "targets": [target]});
        self.cluster.apply(&json!({"flows": [flow]}).to_string());
    }

    /// Writes probes to a source until one of them arrives.
    pub(super) fn wait_until_reading(&self) {
        let End::Source(_) = self.end else { return };
        let first = self.next_probe.load(Ordering::Relaxed);
        let mut written = None::<std::time::Instant>;
        self.cluster.wait(&self.name, "a probe record", || {
            if written.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL) {
                let id = self.next_probe.fetch_add(1, Ordering::Relaxed);
                self.write(&records::numbered(id..id + 1));
                written = Some(clock::instant());
            }
            self.read_with_probes().iter().any(|record| records::id(record) >= Some(first))
        });
    }

    pub(super) fn write(&self, records: &[Vec<u8>]) {
        match self.end {
            End::Source(source) => source.write(&self.access, records),
            End::Target(_) => self.cluster.publish_bytes(&self.name, records),
        }
    }

    pub(super) fn read(&self) -> Vec<Vec<u8>> {
        let mut all = self.read_with_probes();
        all.retain(|record| records::id(record) < Some(FIRST_PROBE));
        all
    }

    fn read_with_probes(&self) -> Vec<Vec<u8>> {
        match self.end {
            End::Source(source) => {
                let all = self.cluster.read_bytes(&self.name);
                all.into_iter().map(|data| source.record_of(data)).collect()
            }
            End::Target(target) => target.read(&self.access),
        }
    }

    /// Waits until these records have arrived, and checks that they are unchanged and that no others have arrived.
    pub(super) fn expect(&self, sent: &[Vec<u8>]) {
        let sent = self.count(sent);
        let mut arrived = BTreeMap::new();
        try_wait(|| {
            arrived = self.count(&self.read());
            arrived.len() >= sent.len()
        });
        let missing: Vec<_> = sent.keys().filter(|it| !arrived.contains_key(*it)).take(5).collect();
        let unexpected: Vec<_> =
            arrived.keys().filter(|it| !sent.contains_key(*it)).take(5).collect();
        assert!(
            missing.is_empty() && unexpected.is_empty(),
            "{} of {} records arrived\nmissing: {missing:#?}\nunexpected: {unexpected:#?}\n{}",
            arrived.len(),
            sent.len(),
            self.condition()
        );
        if self.end.promise() == Promise::ExactlyOnce {
            let repeated: Vec<_> =
                arrived.iter().filter(|(_, count)| **count > 1).take(5).collect();
            assert!(repeated.is_empty(), "records arrived more than once: {repeated:#?}");
        }
    }

    /// Writes records and expects them.
    pub(super) fn pass(&self, records: &[Vec<u8>]) {
        self.write(records);
        self.expect(records);
    }

    pub(super) fn dead_letters(&self) -> Vec<Value> {
        serde_json::from_value(self.cluster.json(&format!("dead list --flow {}", self.name)))
            .unwrap()
    }

    /// Checks that the flow has no dead letters, and deletes it.
    pub(super) fn close(&self) {
        assert_eq!(self.dead_letters(), [] as [Value; 0], "the dead letters of {}", self.name);
        self.delete();
    }

    pub(super) fn delete(&self) {
        self.cluster.ok(&format!("flow delete {} --yes", self.name), "");
    }

    fn count(&self, records: &[Vec<u8>]) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        for record in records {
            *counts
                .entry(records::comparable(record, self.end.server().is_verbatim()))
                .or_default() += 1;
        }
        counts
    }

    /// The status and the dead letters, for the message of a failure.
    fn condition(&self) -> String {
        let paths = match self.access.case {
            Case::Rule => [
                format!("buses/default/rules/{}", self.name),
                "dead-letters/buses/default?limit=3".into(),
            ],
            _ => [
                format!("flows/{}", self.name),
                format!("dead-letters/flows/{}?limit=3", self.name),
            ],
        };
        paths.map(|path| self.cluster.get(&format!("/v1/{path}")).to_string()).join("\n")
    }
}
