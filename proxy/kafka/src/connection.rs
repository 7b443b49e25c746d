//! Passes a connection to `kafka-core`, with the handlers of this crate.

use std::net::SocketAddr;
use std::sync::Arc;

use auth::Credentials;
use backend::append::AppendError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_core::connection::{self, Io};
use kafka_core::context::{Context as CoreContext, Frame};
use kafka_core::detours::{Detours, Use};
use kafka_core::error::Refusal;
use kafka_core::handlers::{Handlers, Request, StagedBatch};
use kafka_core::producers::Verdict;
use kafka_core::roster::Roster;
use kafka_core::topics::{Target, Topic};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ApiKey;
use kafka_wire::Reader;
use parking_lot::Mutex;
use remoting::process::Shutdown;
use remoting::{acting, clock};

use crate::context::{Context, Endpoint};
use crate::groups::commits::Commits;
use crate::racks::{self, Placement, Referrals};
use crate::server::Server;
use crate::share_sessions::Sessions;
use crate::{apis, sasl, share, transactions};

#[derive(Debug)]
pub struct Peer {
    pub remote: SocketAddr,
    pub local: SocketAddr,
    /// The name of the listener.
    pub listener: String,
    /// The user that the client's certificate names.
    pub credentials: Option<Credentials>,
}

/// Serves a connection until it closes, or until `shutdown`.
pub fn serve(
    server: Arc<Server>,
    stream: Io,
    peer: Peer,
    shutdown: Shutdown,
) -> BoxFuture<'static, ()> {
    let Peer { remote, local, listener, credentials } = peer;
    let node = server.proxies.own(&listener, local);
    let core = server.core.clone();
    let endpoint = Arc::new(Endpoint { listener, node });

    Box::pin(async move {
        if server.config.is_in_broker {
            server.survey.refresh().await;
        } else {
            server.proxies.ready().await;
        }
        let handlers = Arc::new(Dispatcher {
            server,
            endpoint,
            commits: Arc::default(),
            share_sessions: Arc::default(),
            detours: Mutex::default(),
            referrals: Mutex::default(),
        });
        connection::serve(core, handlers.clone(), stream, remote, credentials, shutdown).await;
        share::close_sessions(&handlers.server, &handlers.share_sessions).await;
    })
}

#[derive(Debug)]
struct Dispatcher {
    server: Arc<Server>,
    endpoint: Arc<Endpoint>,
    commits: Arc<Mutex<Commits>>,
    share_sessions: Arc<Mutex<Sessions>>,
    detours: Mutex<Detours>,
    referrals: Mutex<Referrals>,
}

impl Dispatcher {
    fn extend(&self, core: Arc<CoreContext>) -> Context {
        Context {
            core,
            server: self.server.clone(),
            endpoint: self.endpoint.clone(),
            commits: self.commits.clone(),
            share_sessions: self.share_sessions.clone(),
        }
    }
}

impl Handlers for Dispatcher {
    fn read(&self, frame: Bytes) -> kafka_wire::Result<Request> {
        apis::read(frame)
    }

    fn downgrade(&self, request: &Request) -> Option<kafka_wire::Result<Frame>> {
        apis::downgrade(request)
    }

    fn serve(
        &self,
        context: Arc<CoreContext>,
        key: ApiKey,
        body: Reader,
        correlation: i32,
    ) -> BoxFuture<'static, kafka_wire::Result<Frame>> {
        let remote = context.remote.ip();
        let user = context.caller.as_ref().filter(|_| is_administrative(key));
        let user = user.map(|(_, principal)| principal.name().to_owned());

        let context = self.extend(context);
        let serving = async move { (apis::row(key).serve)(&context, body, correlation).await };
        match user {
            Some(user) => Box::pin(acting::scope(&user, remote, serving)),
            None => Box::pin(serving),
        }
    }

    fn redirect(&self, topic: &Topic, partition: i32, kind: Use) -> Result<(), Refusal> {
        let Self { server, endpoint, detours, .. } = self;
        if !server.config.is_in_broker {
            return Ok(());
        }

        let Ok(queue) = topic.queue(partition) else { return Ok(()) };
        let group = queue.broker.as_str();
        let master = |roster: &Roster| {
            roster.masters().find(|(name, _)| *name == group).map(|(_, node)| node.id)
        };
        let leader =
            if server.backend.is_direct(group) { None } else { server.survey.read(master) };

        let partition = (topic.id, partition);
        let Some(leader) = leader.filter(|leader| *leader != endpoint.node.id) else {
            detours.lock().end(partition);
            return Ok(());
        };
        if detours.lock().refuses(partition, leader, kind, clock::instant()) {
            let message = format!("the master of the broker group {group} leads the partition");
            return Err(Refusal::new(ResponseError::NotLeaderOrFollower, message));
        }
        Ok(())
    }

    fn near_replica(&self, group: &str) -> Option<String> {
        let rack = self.server.config.rack.as_deref()?;
        let own = &self.endpoint.node;
        self.server.survey.read(|roster| racks::near_replica(roster, group, rack, own))
    }

    fn preferred_node(&self, topic: &Topic, partition: i32, rack: &str) -> Option<i32> {
        let Self { server, endpoint, referrals, .. } = self;
        let queue = topic.queue(partition).ok().filter(|_| topic.epochs.is_none())?;
        let has_slave =
            |roster: &Roster| racks::near_replica(roster, &queue.broker, rack, &endpoint.node);
        server.survey.read(has_slave)?;

        let nodes = endpoint.nodes(server);
        let is_in_broker = server.config.is_in_broker;
        let Placement { leader, followers } = server
            .survey
            .read(|roster| Placement::of(roster, &nodes, is_in_broker, queue, partition));
        let near = followers.into_iter().find(|node| node.rack.as_deref() == Some(rack))?;
        let is_leader = leader.id == endpoint.node.id;
        (is_leader && referrals.lock().admit((topic.id, partition), clock::instant()))
            .then_some(near.id)
    }

    fn authenticate(
        &self,
        context: Arc<CoreContext>,
        token: Bytes,
    ) -> BoxFuture<'static, Result<String, Refusal>> {
        let context = self.extend(context);
        Box::pin(async move { sasl::step(&context, &token).await })
    }

    fn stage<'a>(
        &self,
        context: Arc<CoreContext>,
        target: Target<'a>,
        transactional_id: &'a str,
        batches: &'a [StagedBatch<'a>],
    ) -> BoxFuture<'a, Result<Vec<Verdict>, AppendError>> {
        let context = self.extend(context);
        Box::pin(
            async move { transactions::stage(&context, target, transactional_id, batches).await },
        )
    }
}

/// Whether a request causes changes that brokers write to their audit log.
fn is_administrative(key: ApiKey) -> bool {
    matches!(
        key,
        ApiKey::CreateTopics
            | ApiKey::DeleteTopics
            | ApiKey::CreatePartitions
            | ApiKey::DeleteRecords
            | ApiKey::AlterConfigs
            | ApiKey::IncrementalAlterConfigs
            | ApiKey::AlterClientQuotas
            | ApiKey::AlterUserScramCredentials
            | ApiKey::CreateAcls
            | ApiKey::DeleteAcls
            | ApiKey::DeleteGroups
            | ApiKey::OffsetDelete
            | ApiKey::AlterShareGroupOffsets
            | ApiKey::DeleteShareGroupOffsets
    )
}
