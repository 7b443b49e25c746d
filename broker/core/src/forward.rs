//! A slave forwards requests to its master, so that clients with an outdated route go on working.

pub mod carry_over;
pub mod in_flight;

use std::sync::Arc;
use std::time::Duration;

use protocol::enforcement;
use protocol::frame::Command;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::CallError;
use remoting::pool::Pool;

use crate::broker::Broker;
use carry_over::CarryOver;

/// How long a master may take: longer than any client waits, also for messages that are yet to come.
const ANSWER_MAX: Duration = Duration::from_secs(60);
/// For how long after it has begun a slave forwards: by then whoever looks for routes has found the master.
const FOR_MS: i64 = 60_000;
/// How long a slave that has just started may take to learn who its master is.
const FOUND_WITHIN: Duration = Duration::from_secs(1);
/// How long the broker that was elected may take to learn it, and how often it is asked meanwhile.
const LEADS_WITHIN: Duration = Duration::from_secs(1);
const AGAIN: Duration = Duration::from_millis(10);
/// How long a change of role waits for an answer that is on its way.
const LAST_ANSWER_MAX: Duration = Duration::from_millis(200);
/// Why one slave refuses another.
pub const BOTH_SLAVES: &str = "so is the one that passed this on";
/// The remark of a request that was forwarded. Signatures do not cover it, and stock clients set none.
const MARK: &str = "passed on by a slave";

/// Whether this slave has just begun, so that clients may take it for the master still.
pub fn is_due(broker: &Broker) -> bool {
    clock::now_ms() - broker.started_ms <= FOR_MS
}

/// Whether a slave has forwarded this. Whoever asks all members of a group may have asked the master before.
pub fn is_forwarded(request: &Command<'_>) -> bool {
    request.remark.as_deref().is_some_and(|remark| remark.starts_with(MARK))
}

/// Has the master answer. A request is forwarded once: two brokers that take each other for the master refuse it.
pub fn to_master(
    broker: &Arc<Broker>,
    request: &Command<'_>,
    carry_over: &CarryOver,
    out: &mut Outbox,
) {
    let to = ReplyTo::new(request);
    if is_forwarded(request) {
        return out.now.refuse(to, &for_master(BOTH_SLAVES));
    }
    let broker = broker.clone();
    let request = request.clone().into_owned();
    let unserved = carry_over.unserved.clone();
    out.forward(request.body.len(), async move {
        let in_flight = broker.forwarding.begin();
        let role_ends = async {
            broker.shutdown.cancelled().await;
            tokio::time::sleep(LAST_ANSWER_MAX).await;
        };
        let answered = tokio::select! {
            answered = ask_master(&broker, &request, to.oneway) => answered,
            // Another master is there, or this broker is it: the client asks again.
            () = role_ends => Err("the role of this broker is about to change".to_owned()),
        };
        if broker.changes_role() && matches!(&answered, Ok(Some(reply)) if is_of_a_slave(reply)) {
            unserved.lock().push(request);
            return Chunk::default();
        }
        if answered.is_ok() {
            in_flight.answered(clock::now_ms());
        }
        let mut chunk = Chunk::default();
        match answered {
            Ok(Some(reply)) => chunk.answer(to, reply),
            Ok(None) => {}
            Err(why) => chunk.refuse(to, &for_master(&why)),
        }
        chunk
    });
}

async fn ask_master(
    broker: &Broker,
    request: &Command<'static>,
    oneway: bool,
) -> Result<Option<Command<'static>>, String> {
    let master = master_of(broker).await.ok_or("its master is unknown")?;
    let begun = clock::instant();
    loop {
        let reply = ask(&broker.pool, &master, request.clone(), oneway).await?;
        let is_over = broker.shutdown.is_cancelled() || begun.elapsed() >= LEADS_WITHIN;
        if is_over || !reply.as_ref().is_some_and(is_of_a_slave) {
            return Ok(reply);
        }
        tokio::time::sleep(AGAIN).await;
    }
}

/// Whether the broker that was asked is not the master, so that it has done nothing.
fn is_of_a_slave(reply: &Command<'_>) -> bool {
    reply.code == ReplyCode::ServiceNotAvailable.to_wire()
        && reply.remark.as_deref().is_some_and(|remark| remark.contains(BOTH_SLAVES))
}

/// Has a broker answer what a client asked of this one. There is no answer to what wants none.
pub async fn ask(
    pool: &Pool,
    master: &str,
    mut request: Command<'static>,
    oneway: bool,
) -> Result<Option<Command<'static>>, String> {
    let checked = if enforcement::is_checked(&request) { enforcement::CHECKED } else { "" };
    request.remark = Some([MARK, checked].concat().into());
    let silent = |error: CallError| format!("its master is not responding: {error}");
    let peer = pool.peer(master).await.map_err(silent)?;
    if oneway {
        return peer.tell(request, ANSWER_MAX).await.map(|()| None).map_err(silent);
    }
    peer.call(request, ANSWER_MAX).await.map(Some).map_err(silent)
}

/// Where the master serves clients.
async fn master_of(broker: &Broker) -> Option<String> {
    let mut known = broker.master.subscribe();
    let found = known.wait_for(|master| master.as_ref().is_some_and(|it| it.clients.is_some()));
    let found = tokio::time::timeout(FOUND_WITHIN, found).await.ok()?.ok()?;
    found.as_ref()?.clients.clone()
}

/// What a slave tells those whom only the master can serve; clients ask another broker then.
pub fn for_master(why: &str) -> Refusal {
    let remark =
        format!("this broker is a slave, and {why}; get the current route from the nameserver");
    Refusal::new(ReplyCode::ServiceNotAvailable, remark)
}
