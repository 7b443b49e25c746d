//! Runs all cases of the contract with one server and one cluster, and reports every failure.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;

use remoting::clock;

use super::pipe::End;
use super::{Case, Role, Server, Source, Target, cases};
use crate::catalog;
use crate::support::Cluster;

const CONCURRENT_CASES_MAX: usize = 4;
/// These cases do not disturb each other.
const CONCURRENT: [Case; 9] = [
    Case::WrongPassword,
    Case::Tls,
    Case::ClientCertificate,
    Case::RoundTrip,
    Case::Binary,
    Case::Rule,
    Case::BadEvent,
    Case::ForbiddenAddress,
    Case::QuotedName,
];

pub(crate) struct Contract<'t, S> {
    server: &'t S,
    ends: Vec<End<'t>>,
}

impl<'t, S: Server> Contract<'t, S> {
    pub(crate) fn of(server: &'t S) -> Self {
        Self { server, ends: Vec::new() }
    }

    pub(crate) fn source(mut self) -> Self
    where
        S: Source,
    {
        self.ends.push(End::Source(self.server));
        self
    }

    pub(crate) fn target(mut self) -> Self
    where
        S: Target,
    {
        self.ends.push(End::Target(self.server));
        self
    }

    /// Returns the cluster, which further checks can use.
    pub(crate) fn run(self) -> Cluster {
        let cluster = Cluster::start();
        let failed = Mutex::new(Vec::new());
        let type_name = self.server.type_name();
        let roles: Vec<Role> = self.ends.iter().map(|end| end.role()).collect();
        let offered = catalog::roles(&cluster, type_name);
        assert!(
            offered.iter().all(|role| roles.contains(role)),
            "`{type_name}` has the roles {offered:?}"
        );
        let attempt = |ends: &[End<'t>], case| {
            let ends: Vec<End<'t>> =
                ends.iter().copied().filter(|end| applies(*end, case)).collect();
            if ends.is_empty() {
                return;
            }
            let name = ends.iter().map(|end| end.name_of(case)).collect::<Vec<_>>().join(" and ");
            let started = clock::instant();
            let has_passed =
                catch_unwind(AssertUnwindSafe(|| cases::run(&cluster, &ends, case))).is_ok();
            let result = if has_passed { "passed" } else { "FAILED" };
            println!("{type_name}: {name} {result} after {:.1?}", started.elapsed());
            failed.lock().unwrap().extend((!has_passed).then_some(name));
        };
        let each_end = |case| self.ends.iter().map(move |end| (*end, case));
        let example = (*self.ends.last().expect("a source or a target"), Case::Example);
        let queue: Vec<_> =
            [example].into_iter().chain(CONCURRENT.into_iter().flat_map(each_end)).collect();
        let queue = Mutex::new(queue.into_iter());
        let next = || queue.lock().unwrap().next();
        std::thread::scope(|scope| {
            for _ in 0..CONCURRENT_CASES_MAX {
                scope.spawn(|| {
                    while let Some((end, case)) = next() {
                        attempt(&[end], case);
                    }
                });
            }
        });
        attempt(&self.ends, Case::ServerRestart);
        attempt(&self.ends, Case::KilledProxy);
        let failed = failed.into_inner().unwrap();
        assert!(failed.is_empty(), "{type_name} fails these cases: {}", failed.join(", "));
        cases::assert_no_secret(&cluster.logs());
        cluster
    }
}

fn applies(end: End<'_>, case: Case) -> bool {
    let server = end.server();
    let name = end.name_of(case);
    let selection = std::env::var("FERROMQ_CONNECTOR_CASES").unwrap_or_default();
    if !selection.split(',').any(|part| name.contains(part))
        || (case == Case::Rule && end.role() == Role::Source)
    {
        return false;
    }
    let has_fields = case == Case::Binary && !server.is_verbatim();
    let reason =
        server.skips(end.role(), case).or_else(|| has_fields.then_some("records have fields"));
    if let Some(reason) = reason {
        println!("{}: {name} does not apply: {reason}", server.type_name());
    }
    reason.is_none()
}
