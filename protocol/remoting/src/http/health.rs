//! Health probes: liveness, startup and readiness of a process.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::{Reply, Router, StatusCode};
use crate::process::Shutdown;

/// Checks whether a role can serve requests, and returns the reason if it cannot.
/// It runs on a thread that must not block, so it may only read local state and must not call other processes.
type Ready = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

/// The health of a process, or of one role.
#[derive(Default)]
pub struct Health {
    started: AtomicBool,
    roles: Mutex<Vec<(&'static str, Ready)>>,
    /// Checks whose failure only a restart repairs.
    vital: Mutex<Vec<(&'static str, Ready)>>,
    ending: Shutdown,
}

impl Health {
    /// Creates the state of a process that is starting. The process stops being ready when `ending` is cancelled.
    pub fn new(ending: Shutdown) -> Arc<Self> {
        Arc::new(Self { ending, ..Self::default() })
    }

    /// Adds a readiness check for `role`.
    pub fn ask(
        &self,
        role: &'static str,
        ready: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.roles.lock().push((role, Box::new(ready)));
    }

    /// Adds a check whose failure only a restart repairs. The process is then neither live nor ready.
    pub fn require(
        &self,
        role: &'static str,
        live: impl Fn() -> Result<(), String> + Send + Sync + 'static,
    ) {
        self.vital.lock().push((role, Box::new(live)));
    }

    fn live(&self) -> Result<(), String> {
        let vital = self.vital.lock();
        vital.iter().try_for_each(|(role, live)| live().map_err(|why| format!("{role}: {why}")))
    }

    /// Records that all roles have started.
    pub fn started(&self) {
        self.started.store(true, Ordering::Release);
    }

    /// Checks readiness. The error has one line for each reason why the process cannot serve clients.
    pub fn ready(&self) -> Result<(), String> {
        if self.ending.is_cancelled() {
            return Err("the process is shutting down".to_owned());
        }
        self.live()?;
        let roles = self.roles.lock();
        let of_roles = roles
            .iter()
            .filter_map(|(role, ready)| ready().err().map(|why| format!("{role}: {why}")));
        // Startup may be waiting for other processes, so include the reasons of the roles, which name them.
        let why: Vec<String> = self.has_started().err().into_iter().chain(of_roles).collect();
        if why.is_empty() { Ok(()) } else { Err(why.join("\n")) }
    }

    fn has_started(&self) -> Result<(), String> {
        let started = self.started.load(Ordering::Acquire);
        started.then_some(()).ok_or_else(|| "the process is starting".to_owned())
    }

    /// The routes `/livez`, `/startupz` and `/readyz`. Each returns 200, or 503 with the reason.
    pub fn routes(self: &Arc<Self>) -> Router {
        let live = self.clone();
        let starting = self.clone();
        let ready = self.clone();
        Router::new()
            .get("/livez", move |_| std::future::ready(answer(live.live())))
            .get("/startupz", move |_| std::future::ready(answer(starting.has_started())))
            .get("/readyz", move |_| std::future::ready(answer(ready.ready())))
    }
}

fn answer(outcome: Result<(), String>) -> Reply {
    match outcome {
        Ok(()) => Reply::text(StatusCode::OK, "ok\n"),
        Err(why) => Reply::text(StatusCode::SERVICE_UNAVAILABLE, why + "\n"),
    }
}

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Health({:?})", self.ready())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_ready_between_its_start_and_its_end_while_every_role_is() {
        let ending = Shutdown::new();
        let full = Arc::new(AtomicBool::new(false));
        let health = Health::new(ending.clone());
        let disk = full.clone();
        health.ask("proxy", || Ok(()));
        health.ask("broker", move || match disk.load(Ordering::Relaxed) {
            true => Err("the disk is full".to_owned()),
            false => Ok(()),
        });
        assert_eq!(health.ready(), Err("the process is starting".to_owned()));
        health.started();
        assert_eq!(health.ready(), Ok(()));
        full.store(true, Ordering::Relaxed);
        assert_eq!(health.ready(), Err("broker: the disk is full".to_owned()));
        ending.cancel();
        assert_eq!(health.ready(), Err("the process is shutting down".to_owned()));
    }
}
