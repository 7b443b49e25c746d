//! A broker between two roles: it serves no requests, but forwards them to the master once that is known.

use std::sync::Arc;
use std::time::Duration;

use broker_core::forward;
use broker_core::forward::carry_over::CarryOver;
use broker_state::config::Config;
use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};
use protocol::request::RequestCode;
use remoting::connection::Session;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::Peer;
use remoting::pool::Pool;
use remoting::process::Shutdown;
use remoting::server::Service;
use remoting::tls::Connector;
use replication::Replica;
use tracing::warn;

use crate::process::Ports;
use crate::replica::announce;
use crate::requests;

/// How long clients wait for an answer while no master is known; most of the time one is found soon.
const QUIETLY: Duration = Duration::from_secs(1);
const A_MOMENT: Duration = Duration::from_millis(5);

/// Answers clients until the next role begins, which ends `life`. Who connects before the first answer is due is served by
/// that role.
pub(super) async fn serve(
    ports: Arc<Ports>,
    config: Config,
    replica: Replica,
    tls: Option<Connector>,
    life: Shutdown,
) {
    let known = async {
        while replica.elected().is_none() {
            tokio::time::sleep(A_MOMENT).await;
        }
    };
    if life.run_until_cancelled(tokio::time::timeout(QUIETLY, known)).await.is_none() {
        return;
    }
    // What is on its way when the role begins is answered yet.
    let calls = Shutdown::new();
    let _calls = calls.clone().drop_guard();
    let pool = Arc::new(Pool::new(calls).with_tls(tls.clone()));
    let server = match ports.listen() {
        Ok(server) => server,
        Err(error) => {
            return warn!(%error, "cannot listen for clients while this broker waits for its role");
        }
    };
    let own = Pool::new(life.clone()).with_tls(tls).signing_as(config.members.clone());
    let announcing = Box::pin(life.run_until_cancelled(announce::run(&config, &replica, &own)));
    tokio::join!(
        server.serve(Arc::new(NoRole::new(replica.clone(), pool)), life.clone()),
        announcing
    );
}

#[derive(Debug)]
struct NoRole {
    replica: Replica,
    pool: Arc<Pool>,
    carry_over: CarryOver,
}

impl NoRole {
    fn new(replica: Replica, pool: Arc<Pool>) -> Self {
        Self { replica, pool, carry_over: CarryOver::default() }
    }
}

impl Service for NoRole {
    type Session = Self;

    fn open(self: &Arc<Self>, _: &Arc<Peer>) -> Self {
        Self::new(self.replica.clone(), self.pool.clone())
    }
}

impl Session for NoRole {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let to = ReplyTo::new(&request);
        let row = RequestCode::from_wire(request.code).and_then(requests::find);
        if let Some(row) = row {
            self.carry_over.note(row.code, &request);
        }
        let is_forwarded =
            row.is_some_and(|row| row.is_for_master(false)) && !forward::is_forwarded(&request);
        let Some(master) = self.replica.elected().filter(|_| is_forwarded) else {
            let remark = self.replica.waits_for().unwrap_or_else(|| {
                "this broker is waiting until its group has a master; try again".to_owned()
            });
            return out.now.refuse(to, &Refusal::new(ReplyCode::ServiceNotAvailable, remark));
        };
        let pool = self.pool.clone();
        let request = request.into_owned();
        out.later(async move {
            let mut chunk = Chunk::default();
            match forward::ask(&pool, &master, request, to.oneway).await {
                Ok(Some(reply)) => chunk.answer(to, reply),
                Ok(None) => {}
                Err(why) => chunk.refuse(to, &forward::for_master(&why)),
            }
            chunk
        });
    }

    fn flush(&mut self, _: &mut Outbox) {}

    fn closed(&mut self) {}

    fn hand_over(&mut self, _: &mut Outbox) -> Option<Vec<Command<'static>>> {
        Some(self.carry_over.take().collect())
    }
}
