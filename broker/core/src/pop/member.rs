//! Applies the settings that depend on the consumer of a pop: its instance, its lane, and the record of its
//! deliveries.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use broker_state::consumer::Consumer;
use broker_state::error::invalid;
use broker_state::pops::instances::Instance;
use protocol::broadcast::{self, NAME_BYTES_MAX};
use protocol::header::pop::PopMessage;
use protocol::lanes::Lanes;
use protocol::reply::{Refusal, ReplyCode};
use remoting::clock;

use super::take::Pop;
use crate::access::quotas::may_name_client;
use crate::answer::Context;

impl Pop {
    pub(super) fn broadcasts(&self) -> bool {
        self.directing.as_ref().is_some_and(|group| broadcast::is_on(&group.attributes))
    }

    /// `context` is `None` for a proxy in this process.
    #[inline]
    pub(super) fn for_member(
        mut self,
        request: &PopMessage,
        context: Option<&Context<'_>>,
    ) -> Result<Self, Refusal> {
        let is_recorded = self.topic.records_deliveries;
        if is_recorded || self.directing.is_some() {
            self.enter(request, context)?;
        }
        self.subscription.is_recorded.store(is_recorded, Ordering::Relaxed);
        Ok(self)
    }

    fn enter(
        &mut self,
        request: &PopMessage,
        context: Option<&Context<'_>>,
    ) -> Result<(), Refusal> {
        let consumer = || consumer_of(request, context);
        if self.broadcasts() {
            match &request.client_id {
                Some(name) => self.enter_instance(name, request.client_age_ms)?,
                None => self.enter_instance(&consumer().client, None)?,
            }
        } else if let Some(group) = &self.directing {
            let mut members = self.subscription.lanes.get_or_init(Box::default).lock();
            // `group` was read before the generation, so it may be older.
            let present = || self.broker.state.groups.get(&group.group_name);
            let lanes = || present().and_then(|it| Lanes::of(&it.attributes)).unwrap_or_default();
            members.define(self.generation, lanes);
            let until_ms = clock::now_ms() + self.wait_ms.max(0);
            self.lane = Some(members.record(&consumer(), self.selector.as_ref(), until_ms));
        }
        self.recorded = self.topic.records_deliveries.then(|| Arc::new(consumer()));
        Ok(())
    }

    fn enter_instance(&mut self, name: &str, age_ms: Option<i64>) -> Result<(), Refusal> {
        let running_ms = self.broker.running().as_millis() as i64;
        let subscription = match self.subscription.instance_named(name) {
            Some(known) => known,
            None => {
                let instance = Instance::new(name, self.since_ms(name, age_ms)?, running_ms);
                self.subscription.add_instance(instance, None)?
            }
        };
        if let Some(instance) = &subscription.instance {
            instance.set_present_until(running_ms + self.wait_ms.max(0));
        }

        self.generation = subscription.generation();
        self.subscription = subscription;
        Ok(())
    }

    /// The time after which a new instance gets the messages. Those from before the group began to
    /// broadcast were for the whole group.
    fn since_ms(&self, name: &str, age_ms: Option<i64>) -> Result<i64, Refusal> {
        let group = &self.subscription.group;
        if name.is_empty() {
            let remark = format!(
                "the group `{group}` broadcasts, and this request names no instance; use a gRPC \
                 client, or the parameter `instance` over HTTP"
            );
            return Err(Refusal::new(ReplyCode::NoPermission, remark));
        }
        if name.len() > NAME_BYTES_MAX {
            return Err(invalid(format_args!(
                "the name of an instance can have at most {NAME_BYTES_MAX} bytes; shorten it"
            )));
        }

        let connected_ms = clock::now_ms().saturating_sub(age_ms.unwrap_or(0).max(0));
        let switched_ms = self.broker.state.groups.broadcasts_since_ms(group).unwrap_or(0);
        Ok(connected_ms.max(switched_ms) - 1)
    }
}

/// A proxy names its client. A remoting client has given its id in a heartbeat.
fn consumer_of(request: &PopMessage, context: Option<&Context<'_>>) -> Consumer {
    let named = request.client_user.as_deref();
    let user = context.map_or(named, |context| user_of(context, named));
    if let Some(client) = &request.client_id {
        return Consumer::new(client, user);
    }

    let of_heartbeat =
        |it: &Context<'_>| it.broker.clients.identity(&request.consumer_group, it.peer.id);
    context.and_then(of_heartbeat).unwrap_or_else(|| Consumer::new("", user))
}

/// The user that a proxy has `named`, or else the one that has signed the request.
pub(super) fn user_of<'a>(context: &Context<'a>, named: Option<&'a str>) -> Option<&'a str> {
    let Context { broker, peer, principal, .. } = *context;
    let signer = principal.filter(|principal| !principal.is_member()).map(auth::Principal::name);
    named.filter(|_| may_name_client(broker, peer, principal)).or(signer)
}
