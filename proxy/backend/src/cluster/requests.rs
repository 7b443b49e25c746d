//! Sends requests to the masters of a cluster, and repeats them during a failover where that is
//! safe.

use std::sync::Arc;
use std::time::Duration;

use protocol::fields::Sink as _;
use protocol::frame::{Command, Encoding};
use protocol::header::lite::PopLiteMessage;
use protocol::header::pop::{AckMessage, PopMessage, STALE_COUNT_FIELD};
use protocol::header::pull::PullMessage;
use protocol::language::version;
use protocol::reply::ReplyCode;
use protocol::request::{Request, RequestCode};
use remoting::clock;
use remoting::peer::CallError;
use remoting::pool::{Failed, read_reply, successful};
use remoting::process::Shutdown;

use super::Cluster;
use crate::append::{self, AppendError};
use crate::calls::{
    ANSWER_TIMEOUT, PopResult, PullResult, SendRequest, SendResult, too_many_polls,
};
use crate::cancellation::Cancellation;
use crate::commands::{ack, batch_ack, marked, popped, popped_lite, pulled, send_command, stored};
use crate::handle::Handle;

/// How long a send or an acknowledgement is retried while its broker group has no master.
const NO_MASTER_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(50);

impl Cluster {
    pub(crate) async fn send(
        self: &Arc<Self>,
        broker: &str,
        outgoing: SendRequest<'_>,
        client: &str,
    ) -> Result<Vec<SendResult>, Failed> {
        let count = outgoing.messages.len();
        let connections = self.connections.of_thread();
        let started = clock::instant();

        loop {
            let address = self.address(broker).await?;
            let mut command = self.addressed(broker, send_command(&outgoing, client)?);
            command = marked(&self.checks_schemas, command);
            if self.connections.other_cluster().is_some_and(|other| other.signer.is_some()) {
                // Stock brokers decode an empty field of a binary header as null, and then reject
                // the signature.
                command.encoding = Encoding::Json;
            }

            match connections.pool.call(&address, command, ANSWER_TIMEOUT).await {
                Ok(reply) => {
                    if reply.code == ReplyCode::ServiceNotAvailable.to_wire() {
                        self.invalidate_masters();
                        // A replica rejects sends. The group is probably electing a master, so
                        // retry shortly.
                        if started.elapsed() < NO_MASTER_TIMEOUT
                            && !Box::pin(self.is_master(broker, &address)).await
                        {
                            tokio::time::sleep(RETRY_DELAY).await;
                            continue;
                        }
                    }
                    return stored(&reply, count);
                }
                // The connection failed before anything was sent, so a retry on the next master
                // creates no duplicate.
                Err(CallError::Connect { .. }) if started.elapsed() < NO_MASTER_TIMEOUT => {
                    self.invalidate_masters();
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error) => {
                    self.invalidate_masters();
                    return Err(error.into());
                }
            }
        }
    }

    /// Sends a request to a broker's master. The request is repeated only if it could not be sent.
    pub(crate) async fn call_master(
        self: &Arc<Self>,
        broker: &str,
        command: impl Fn() -> Result<Command<'static>, Failed>,
    ) -> Result<Command<'static>, AppendError> {
        let connections = self.connections.of_thread();
        let started = clock::instant();

        loop {
            let address = self.address(broker).await?;
            let call = connections.pool.call(
                &address,
                marked(&self.checks_schemas, self.addressed(broker, command()?)),
                append::TIMEOUT,
            );

            let called = tokio::select! {
                biased;
                called = call => called,
                error = self.master_replaced(broker, &address) => {
                    return Err(AppendError::Unknown(error.into()));
                }
            };

            let unavailable = ReplyCode::ServiceNotAvailable.to_wire();
            if !called.as_ref().is_ok_and(|reply| reply.code != unavailable) {
                self.invalidate_masters();
            }

            match called {
                Ok(reply) => return Ok(reply),
                Err(CallError::Connect { .. }) if started.elapsed() < NO_MASTER_TIMEOUT => {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                Err(error @ CallError::Connect { .. }) => return Err(Failed::from(error).into()),
                Err(error) => return Err(AppendError::Unknown(error.into())),
            }
        }
    }

    pub(crate) async fn pop(
        self: &Arc<Self>,
        broker: &str,
        request: &PopMessage,
        timeout: Duration,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        let cancellation = Cancellation::new(&request.consumer_group, &request.topic, gone);
        match self.poll(broker, cancellation.pop(request), timeout, Some(&cancellation)).await? {
            Some(reply) => popped(read_reply::<PopMessage>(reply)),
            None => Ok(PopResult::Full),
        }
    }

    pub(crate) async fn pop_lite(
        self: &Arc<Self>,
        broker: &str,
        request: &PopLiteMessage,
        timeout: Duration,
        gone: &Shutdown,
    ) -> Result<PopResult, Failed> {
        let cancellation = Cancellation::new(&request.consumer_group, &request.topic, gone);
        match self.poll(broker, cancellation.pop(request), timeout, Some(&cancellation)).await? {
            Some(reply) => popped_lite(read_reply::<PopLiteMessage>(reply)),
            None => Ok(PopResult::Full),
        }
    }

    /// Sends a long poll. Returns `None` if too many polls are waiting already.
    pub(crate) async fn poll(
        self: &Arc<Self>,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
        cancellation: Option<&Cancellation<'_>>,
    ) -> Result<Option<Command<'static>>, Failed> {
        let address = self.address(broker).await?;
        let command = self.addressed(broker, command);
        let connections = self.connections.of_thread();

        let called = tokio::select! {
            biased;
            called = connections.waiting.call(&address, command, timeout, cancellation) => called,
            error = self.master_replaced(broker, &address) => Err(error),
        };

        Ok(called.inspect_err(|_| self.invalidate_masters())?)
    }

    /// Like [`Self::poll`], at any member of a group.
    pub(crate) async fn poll_at(
        &self,
        address: &str,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Option<Command<'static>>, Failed> {
        Ok(self.connections.of_thread().waiting.call(address, command, timeout, None).await?)
    }

    /// Acknowledges messages. If the master is gone, retries briefly, because the new master
    /// accepts the same receipt handles.
    pub(crate) async fn ack(
        self: &Arc<Self>,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        let started = clock::instant();

        loop {
            let outcomes = self.ack_once(broker, group, topic, handles).await;
            let is_over = started.elapsed() >= NO_MASTER_TIMEOUT;
            let has_no_master =
                outcomes.iter().all(|outcome| outcome.as_ref().is_err_and(is_master_gone));
            if is_over || !has_no_master {
                return outcomes;
            }

            self.invalidate_masters();
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn ack_once(
        self: &Arc<Self>,
        broker: &str,
        group: &str,
        topic: &str,
        handles: &[Handle<'_>],
    ) -> Vec<Result<(), Failed>> {
        let address = match self.address(broker).await {
            Ok(address) => address,
            Err(error) => return vec![Err(error); handles.len()],
        };

        let single =
            |handle| Command::request(AckMessage::CODE.to_wire(), &ack(group, topic, handle));
        // Returns whether no handle was stale.
        let send_ack = async |command| {
            let called =
                self.connections.of_thread().pool.call(&address, command, ANSWER_TIMEOUT).await;
            let reply = successful(called.inspect_err(|_| self.invalidate_masters())?)?;
            Ok::<_, Failed>(reply.fields.get(STALE_COUNT_FIELD).is_none())
        };

        if handles.len() > 1 && self.version(&address).await >= version::V5_1_3 {
            // A broker sends one response for the batch, and refuses only if it could acknowledge
            // none of the messages.
            match send_ack(batch_ack(broker, group, topic, handles)).await {
                Ok(true) => return vec![Ok(()); handles.len()],
                Err(error) => return vec![Err(error); handles.len()],
                // Acknowledgements can be repeated, and single ones show which handles are stale.
                Ok(false) => {}
            }
        }

        let mut outcomes = Vec::with_capacity(handles.len());
        for handle in handles {
            let outcome = send_ack(single(handle)).await.map(drop);
            if let Err(Failed::Call(_)) = &outcome {
                // The broker did not respond, so each remaining request would wait for its timeout
                // too.
                outcomes.resize(handles.len(), outcome);
                break;
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    pub(crate) async fn pull(
        self: &Arc<Self>,
        broker: &str,
        request: &PullMessage,
        polling: Duration,
    ) -> Result<PullResult, Failed> {
        let command = Command::request(PullMessage::CODE.to_wire(), request);
        let reply = self.poll(broker, command, polling + ANSWER_TIMEOUT, None).await?;
        pulled(reply.ok_or_else(too_many_polls)?, request.queue_offset)
    }

    pub(crate) async fn ask<R: Request>(
        self: &Arc<Self>,
        broker: &str,
        request: &R,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<(R::Reply, Command<'static>), Failed> {
        let address = self.address(broker).await?;
        let command = Command::request(R::CODE.to_wire(), request).with_body(body);
        read_reply::<R>(
            self.connections
                .shared
                .call(&address, self.addressed(broker, command), timeout)
                .await?,
        )
    }

    pub(crate) async fn command(
        self: &Arc<Self>,
        broker: &str,
        command: Command<'static>,
        timeout: Duration,
    ) -> Result<Command<'static>, Failed> {
        let address = self.address(broker).await?;
        let called =
            self.connections.shared.call(&address, self.addressed(broker, command), timeout).await;
        successful(called.inspect_err(|_| self.invalidate_masters())?)
    }

    /// Adds the field by which a proxy selects the broker.
    fn addressed(&self, broker: &str, mut command: Command<'static>) -> Command<'static> {
        let short = [RequestCode::SendMessageV2, RequestCode::SendBatchMessage];
        let field =
            if short.iter().any(|code| code.to_wire() == command.code) { "n" } else { "bname" };
        if self.nameservers.is_proxied() && command.fields.get(field).is_none() {
            command.fields.put(field, broker.as_bytes());
        }
        command
    }
}

/// Whether a request failed because the broker was unreachable or is not the master.
fn is_master_gone(failed: &Failed) -> bool {
    let is_closed =
        |error: &CallError| matches!(error, CallError::Connect { .. } | CallError::Closed(_));
    matches!(failed, Failed::Call(error) if is_closed(error))
        || failed.has_code(ReplyCode::ServiceNotAvailable)
}
