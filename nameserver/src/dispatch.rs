//! The nameserver's dispatch table of requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use auth::Sight;
use protocol::frame::Command;
use protocol::level::LevelReport;
use protocol::reply::Refusal;
use protocol::request::RequestCode as Code;
use remoting::audit;
use remoting::connection::Session;
use remoting::latency::Latencies;
use remoting::outbox::{Chunk, Outbox, ReplyTo};
use remoting::peer::Peer;
use remoting::server::Service;

use crate::handle::{Answer, broker, kv, settings, topic};
use crate::routes::UnitKind;
use crate::server::NameServer;

/// One connection: a client, a tool or a broker.
#[derive(Debug)]
pub(crate) struct Connection {
    server: Arc<NameServer>,
    pub(crate) peer: Arc<Peer>,
    /// Whether a broker registered here, so that its end matters.
    pub(crate) of_broker: AtomicBool,
}

/// What is asked over one connection.
#[derive(Debug)]
pub(crate) struct Asking(Arc<Connection>);

impl Service for NameServer {
    type Session = Asking;

    fn open(self: &Arc<Self>, peer: &Arc<Peer>) -> Asking {
        let server = self.clone();
        let peer = peer.clone();
        let of_broker = AtomicBool::new(false);
        Asking(Arc::new(Connection { server, peer, of_broker }))
    }
}

impl Session for Asking {
    fn request(&mut self, request: Command<'_>, out: &mut Outbox) {
        let to = ReplyTo::new(&request);
        // The command line waits for this answer before it starts, so no user is looked up for it.
        if request.code == Code::OpenRelay.to_wire() {
            return put(&mut out.now, to, Err(Refusal::unsupported(request.code)));
        }
        let server = &self.0.server;
        let source = self.0.peer.remote.ip();
        let admitted = match &server.guard {
            Some(_) if self.0.peer.certified_user(&request).is_some() => None,
            Some(guard) => guard.admit_at_once(server, &request, source),
            None => Some(Ok(())),
        };
        let Some(admitted) = admitted else {
            let connection = self.0.clone();
            let request = request.into_owned();
            return out.later(async move {
                let mut chunk = Chunk::default();
                put(&mut chunk, to, connection.admit_and_answer(request).await);
                chunk
            });
        };
        put(&mut out.now, to, self.0.answer_if(admitted.map(|()| Sight::default()), &request));
    }

    fn flush(&mut self, _: &mut Outbox) {}

    fn closed(&mut self) {
        if self.0.of_broker.load(Ordering::Relaxed) {
            self.0.server.connection_closed(self.0.peer.id);
        }
    }

    fn latencies(&self) -> Option<Arc<Latencies>> {
        Some(self.0.server.latencies.clone())
    }
}

fn put(chunk: &mut Chunk, to: ReplyTo, answer: Answer) {
    match answer {
        Ok(reply) => chunk.answer(to, reply),
        Err(refusal) => chunk.refuse(to, &refusal),
    }
}

impl Connection {
    async fn admit_and_answer(&self, mut request: Command<'static>) -> Answer {
        let Some(guard) = &self.server.guard else {
            return self.answer(&request, &Sight::default());
        };
        if let Some(user) = self.peer.certified_user(&request) {
            guard.sign_for(&self.server, user, &mut request).await;
        }
        let admitted = guard.admit(&self.server, &request, self.peer.remote.ip()).await;
        self.answer_if(admitted, &request)
    }

    fn answer_if(&self, admitted: Result<Sight, Refusal>, request: &Command<'_>) -> Answer {
        let answer = admitted.and_then(|sight| self.answer(request, &sight));
        if self.server.guard.is_some() && auth::nameserver::is_change(request) {
            audit::Entry::of(request, self.peer.remote.ip()).ended(&answer);
        }
        answer
    }

    fn answer(&self, request: &Command<'_>, sight: &Sight) -> Answer {
        let server = &self.server;
        let Some(code) = Code::from_wire(request.code) else {
            return Err(Refusal::unsupported(request.code));
        };
        match code {
            Code::RegisterBroker => broker::register(server, self, request),
            Code::UnregisterBroker => broker::unregister(server, request),
            Code::BrokerHeartbeat => broker::heartbeat(server, request),
            Code::QueryDataVersion => broker::query_data_version(server, request),
            Code::GetBrokerMemberGroup => broker::member_group(server, request),
            Code::GetBrokerClusterInfo => broker::cluster_info(server),
            Code::WipeWritePermOfBroker => broker::wipe_write_perm(server, request),
            Code::AddWritePermOfBroker => broker::add_write_perm(server, request),

            Code::GetRouteInfo => topic::route(server, request),
            Code::RegisterTopicInNamesrv => topic::register(server, request),
            Code::DeleteTopicInNamesrv => topic::delete(server, request),
            Code::GetAllTopicList => topic::list_all(server, request, sight),
            Code::GetTopicsByCluster => topic::list_of_cluster(server, request, sight),
            Code::GetSystemTopicListFromNs => topic::list_system(server),
            Code::GetUnitTopicList => topic::list_unit(server, UnitKind::Unit, sight),
            Code::GetHasUnitSubTopicList => topic::list_unit(server, UnitKind::Subscribed, sight),
            Code::GetHasUnitSubUnunitTopicList => {
                topic::list_unit(server, UnitKind::SubscribedFromOutside, sight)
            }

            Code::PutKvConfig => kv::put(server, request),
            Code::GetKvConfig => kv::get(server, request),
            Code::DeleteKvConfig => kv::delete(server, request),
            Code::GetKvListByNamespace => kv::list(server, request),

            Code::UpdateNamesrvConfig => settings::update(server, request),
            Code::GetNamesrvConfig => settings::get(server),
            Code::GetLevel => Ok(LevelReport::stateless_reply()),

            _ => Err(Refusal::unsupported(request.code)),
        }
    }
}
