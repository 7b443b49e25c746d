//! The table of requests. Read this file to see what a broker does.

use auth::{Action, Kind, Need};
use protocol::request::RequestCode::{self, self as Code};
use remoting::outbox::Outbox;

use crate::access::requests as access;
use crate::admin::{
    self, cleaning, config, groups, offsets, queue, reset, runtime, static_topics, topics,
};
use crate::answer::{
    Context, Outcome, announced, answer, blocking, blocking_durably, durably, later,
};
use crate::consume::clients;
use crate::consume::{assignment, find, offsets as consume_offsets, pull, send_back};
use crate::delay::requests as timers;
use crate::lite;
use crate::pop::requests as pop;
use crate::produce::reply;
use crate::replica::epochs;
use crate::transaction;

/// One kind of request.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    pub code: RequestCode,
    pub run: Run,
    pub needs: Need,
    /// It enters the log, and waits like sends while the disk is behind.
    pub writes: bool,
    /// It is also served at the port for sends, where nothing may wait that consumers wait with.
    pub fast_port: bool,
}

type Handler = fn(&Context<'_>) -> Outcome;

/// How a request is answered.
#[derive(Debug, Clone, Copy)]
pub enum Run {
    /// Collected with the other sends of its connection, and committed with them.
    Send,
    /// At once.
    AtOnce(Handler),
    /// When what it changed is committed.
    Committed(Handler),
    /// When it is committed and nameservers know of it.
    Announced(Handler),
    /// From a thread that may wait for the disk or compute for long.
    Blocking(Handler),
    /// From such a thread, and when what it changed is committed.
    BlockingCommitted(Handler),
    /// As the function sees fit.
    Own(fn(&Context<'_>, &mut Outbox)),
}

use Run::{Announced, AtOnce, Blocking, BlockingCommitted, Committed, Own, Send as Collected};

impl Request {
    /// The row of the table; `None` for what a broker does not serve.
    pub fn find(code: RequestCode) -> Option<&'static Self> {
        TABLE.get(usize::from(ROWS[code as usize]))
    }

    /// Answers a request of this kind, unless it is a send.
    pub fn serve(&self, context: &Context<'_>, out: &mut Outbox) {
        match self.run {
            Run::Send => unreachable!("sends are collected by the session"),
            Run::AtOnce(handler) => answer(context, out, handler),
            Run::Committed(handler) => durably(context, out, handler),
            Run::Announced(handler) => announced(context, out, handler),
            Run::Blocking(handler) => blocking(context, out, handler),
            Run::BlockingCommitted(handler) => blocking_durably(context, out, handler),
            Run::Own(handler) => handler(context, out),
        }
    }

    /// Whether a slave leaves it to its master: what is written, and what consumers do, unless they may read from slaves.
    /// Then it keeps their offsets in memory, so that they go on from there while the master is away.
    pub fn is_for_master(&self, slaves_are_read: bool) -> bool {
        let consumes = matches!(
            self.code,
            Code::PullMessage
                | Code::LitePullMessage
                | Code::UpdateConsumerOffset
                | Code::QueryConsumerOffset
                | Code::GetMaxOffset
                | Code::GetMinOffset
                | Code::LockBatchMq
                | Code::UnlockBatchMq
        );
        matches!(self.run, Run::Send) || if consumes { !slaves_are_read } else { self.writes }
    }

    /// Whether it is refused while too few replicas are in sync, and no success before enough have it. What consumers have
    /// got and done goes on, as with stock: if that is lost, messages come again.
    pub fn needs_copies(&self) -> bool {
        let consumes = matches!(
            self.code,
            Code::PopMessage
                | Code::AckMessage
                | Code::BatchAckMessage
                | Code::ChangeInvisibleTime
                | Code::UpdateConsumerOffset
                | Code::CloneGroupOffset
                | Code::InvokeBrokerToResetOffset
                | Code::PopLiteMessage
                | Code::LiteSubscriptionCtl
        );
        matches!(self.run, Run::Send) || self.writes && !consumes
    }

    /// Whether stock tools ask it of every member of a group. A slave passes it on however long it has been one, and its
    /// master says yes to what is so already.
    pub fn is_for_all_members(&self) -> bool {
        matches!(
            self.code,
            Code::DeleteSubscriptionGroup
                | Code::DeleteTopicInBroker
                | Code::CleanUnusedTopic
                | Code::AuthCreateUser
                | Code::AuthUpdateUser
                | Code::AuthDeleteUser
                | Code::AuthCreateAcl
                | Code::AuthUpdateAcl
                | Code::AuthDeleteAcl
        )
    }

    /// Whether replicas ask it of a master that does not serve readers yet.
    pub fn is_for_replicas(&self) -> bool {
        self.code == Code::ExchangeBrokerHaInfo
    }

    const fn writes(self) -> Self {
        Self { writes: true, ..self }
    }

    const fn not_on_fast_port(self) -> Self {
        Self { fast_port: false, ..self }
    }
}

const fn on(kind: Kind, any: &'static [Action], code: RequestCode, run: Run) -> Request {
    Request { code, run, needs: Need { kind, any }, writes: false, fast_port: true }
}

const fn topic(any: &'static [Action], code: RequestCode, run: Run) -> Request {
    on(Kind::Topic, any, code, run)
}

const fn group(any: &'static [Action], code: RequestCode, run: Run) -> Request {
    on(Kind::Group, any, code, run)
}

/// What consumers do with a topic in the name of their group.
const fn consume(code: RequestCode, run: Run) -> Request {
    on(Kind::GroupAndTopic, SUB, code, run)
}

const fn cluster(any: &'static [Action], code: RequestCode, run: Run) -> Request {
    on(Kind::Cluster, any, code, run)
}

const PUB: &[Action] = &[Action::Pub];
const SUB: &[Action] = &[Action::Sub];
const CREATE: &[Action] = &[Action::Create];
const UPDATE: &[Action] = &[Action::Update];
const DELETE: &[Action] = &[Action::Delete];
const GET: &[Action] = &[Action::Get];
const LIST: &[Action] = &[Action::List];
/// What consumers ask of what they consume, and tools, too.
const LOOK: &[Action] = &[Action::Sub, Action::Get];
const MOVE: &[Action] = &[Action::Sub, Action::Update];

/// Every request that a broker serves.
pub const TABLE: &[Request] = &[
    // Producing
    topic(PUB, Code::SendMessage, Collected),
    topic(PUB, Code::SendMessageV2, Collected),
    topic(PUB, Code::SendBatchMessage, Collected),
    topic(PUB, Code::SendReplyMessage, Own(reply::send_reply)).writes(),
    topic(PUB, Code::SendReplyMessageV2, Own(reply::send_reply)).writes(),
    topic(PUB, Code::RecallMessage, BlockingCommitted(timers::recall)).writes(),
    topic(PUB, Code::EndTransaction, BlockingCommitted(transaction::end)).writes(),
    // Consuming by pulling
    consume(Code::PullMessage, Own(pull::pull)).not_on_fast_port(),
    consume(Code::LitePullMessage, Own(pull::pull)).not_on_fast_port(),
    consume(Code::ConsumerSendMsgBack, Own(send_back::send_back)).writes(),
    on(Kind::GroupAndTopic, LOOK, Code::QueryConsumerOffset, Own(consume_offsets::query)),
    on(Kind::GroupAndTopic, MOVE, Code::UpdateConsumerOffset, Committed(consume_offsets::update))
        .writes(),
    topic(LOOK, Code::GetMaxOffset, AtOnce(consume_offsets::max)),
    topic(LOOK, Code::GetMinOffset, AtOnce(consume_offsets::min)),
    topic(LOOK, Code::SearchOffsetByTimestamp, Blocking(consume_offsets::search)),
    topic(LOOK, Code::GetEarliestMsgStoretime, Blocking(consume_offsets::earliest)),
    // Consuming by popping
    consume(Code::PopMessage, Own(pop::pop)).writes().not_on_fast_port(),
    consume(Code::PeekMessage, Own(pop::peek)).not_on_fast_port(),
    consume(Code::Notification, Own(pop::notification)).not_on_fast_port(),
    consume(Code::AckMessage, AtOnce(pop::ack)).writes(),
    consume(Code::BatchAckMessage, AtOnce(pop::batch_ack)).writes(),
    consume(Code::ChangeInvisibleTime, AtOnce(pop::change_invisible)).writes(),
    on(Kind::GroupAndTopic, LOOK, Code::PollingInfo, AtOnce(pop::polling_info)).not_on_fast_port(),
    consume(Code::QueryAssignment, Own(assignment::query)),
    // Consuming lite topics
    consume(Code::PopLiteMessage, Own(lite::requests::pop)).writes().not_on_fast_port(),
    consume(Code::LiteSubscriptionCtl, BlockingCommitted(lite::requests::subscribe)).writes(),
    cluster(GET, Code::GetBrokerLiteInfo, Blocking(lite::manage::broker)),
    topic(GET, Code::GetParentTopicInfo, Blocking(lite::manage::parent_topic)),
    topic(GET, Code::GetLiteTopicInfo, Own(lite::manage::lite_topic)),
    on(Kind::GroupAndTopic, GET, Code::GetLiteClientInfo, AtOnce(lite::manage::client)),
    group(GET, Code::GetLiteGroupInfo, Blocking(lite::manage::lite_group)),
    group(UPDATE, Code::TriggerLiteDispatch, Blocking(lite::manage::dispatch)),
    on(Kind::GroupAndTopic, UPDATE, Code::SetMessageRequestMode, Committed(assignment::set_mode))
        .writes(),
    cluster(GET, Code::GetAllMessageRequestMode, AtOnce(assignment::modes)),
    // Clients and their groups
    group(SUB, Code::Heartbeat, AtOnce(clients::heartbeat)),
    group(SUB, Code::UnregisterClient, AtOnce(clients::unregister)),
    group(SUB, Code::CheckClientConfig, AtOnce(clients::check_config)),
    group(LOOK, Code::GetConsumerListByGroup, AtOnce(clients::consumer_list)),
    group(SUB, Code::LockBatchMq, Committed(clients::lock)),
    group(SUB, Code::UnlockBatchMq, Committed(clients::unlock)),
    // Finding messages
    topic(LOOK, Code::QueryMessage, Blocking(find::by_key)),
    topic(LOOK, Code::ViewMessageById, Blocking(find::by_position)),
    // Messages that wait for their time
    topic(GET, Code::ListTimers, Blocking(timers::list)),
    topic(UPDATE, Code::CancelTimers, BlockingCommitted(timers::cancel_by_key)).writes(),
    // Topics
    topic(CREATE, Code::UpdateTopic, Announced(topics::update)).writes(),
    topic(CREATE, Code::UpdateTopicList, Announced(topics::update_list)).writes(),
    topic(DELETE, Code::DeleteTopicInBroker, Announced(topics::delete)).writes(),
    topic(GET, Code::GetTopicConfig, AtOnce(static_topics::config)),
    topic(CREATE, Code::UpdateStaticTopic, Announced(static_topics::update)).writes(),
    cluster(LIST, Code::GetAllTopicConfig, AtOnce(topics::page)),
    cluster(LIST, Code::GetSystemTopicListFromBroker, AtOnce(topics::system)),
    topic(GET, Code::GetTopicStatsInfo, Blocking(topics::stats)),
    // Groups
    group(CREATE, Code::UpdateSubscriptionGroup, Committed(groups::update)).writes(),
    group(CREATE, Code::UpdateSubscriptionGroupList, Committed(groups::update_list)).writes(),
    group(DELETE, Code::DeleteSubscriptionGroup, Committed(groups::delete)).writes(),
    group(GET, Code::GetSubscriptionGroupConfig, Committed(groups::config)),
    cluster(LIST, Code::GetAllSubscriptionGroupConfig, AtOnce(groups::page)),
    group(UPDATE, Code::UpdateAndGetGroupForbidden, Committed(groups::forbid)).writes(),
    // Where groups stand
    group(GET, Code::GetConsumeStats, Blocking(offsets::stats)),
    cluster(GET, Code::GetBrokerConsumeStats, Blocking(offsets::stats_of_all)),
    topic(GET, Code::QueryConsumeTimeSpan, Blocking(offsets::time_span)),
    group(GET, Code::QueryCorrectionOffset, AtOnce(offsets::correction)),
    cluster(GET, Code::GetAllConsumerOffset, AtOnce(offsets::all)),
    group(UPDATE, Code::CloneGroupOffset, Committed(offsets::clone)).writes(),
    on(
        Kind::GroupAndTopic,
        UPDATE,
        Code::InvokeBrokerToResetOffset,
        BlockingCommitted(reset::reset),
    )
    .writes(),
    // Who is connected
    group(GET, Code::GetConsumerConnectionList, AtOnce(admin::clients::consumers)),
    cluster(GET, Code::GetProducerConnectionList, AtOnce(admin::clients::producers)),
    cluster(GET, Code::GetAllProducerInfo, AtOnce(admin::clients::all_producers)),
    topic(GET, Code::QueryTopicConsumeByWho, AtOnce(admin::clients::groups_of_topic)),
    group(GET, Code::QueryTopicsByConsumer, AtOnce(admin::clients::topics_of_group)),
    group(GET, Code::QuerySubscriptionByConsumer, AtOnce(admin::clients::subscription)),
    group(
        GET,
        Code::GetConsumerRunningInfo,
        Own(|context, out| later(context, out, admin::clients::running_info(context))),
    ),
    group(
        SUB,
        Code::ConsumeMessageDirectly,
        Own(|context, out| later(context, out, admin::clients::consume_directly(context))),
    ),
    group(
        GET,
        Code::InvokeBrokerToGetConsumerStatus,
        Own(|context, out| later(context, out, admin::clients::status(context))),
    ),
    // The broker itself
    cluster(GET, Code::GetBrokerRuntimeInfo, Blocking(runtime::info)),
    cluster(GET, Code::ViewBrokerStatsData, AtOnce(runtime::counter)),
    cluster(GET, Code::GetBrokerConfig, AtOnce(config::get)),
    cluster(UPDATE, Code::UpdateBrokerConfig, Blocking(config::update)),
    // Replicas and tools that copy the state
    cluster(UPDATE, Code::ExchangeBrokerHaInfo, AtOnce(runtime::exchange_ha_info)),
    cluster(GET, Code::GetBrokerHaStatus, AtOnce(runtime::ha_status)),
    cluster(GET, Code::GetBrokerEpochCache, Blocking(epochs::tell)),
    cluster(GET, Code::GetAllDelayOffset, AtOnce(timers::level_offsets)),
    // Of a replica, and of popping that is kept in a RocksDB: a master without one has nothing to do.
    cluster(UPDATE, Code::ResetMasterFlushOffset, AtOnce(|_| Ok(admin::done()))),
    cluster(UPDATE, Code::PopRollback, AtOnce(|_| Ok(admin::done()))),
    // Users and what they may do
    cluster(UPDATE, Code::AuthCreateUser, Committed(access::create_user)).writes(),
    cluster(UPDATE, Code::AuthUpdateUser, Committed(access::update_user)).writes(),
    cluster(UPDATE, Code::AuthDeleteUser, Committed(access::delete_user)).writes(),
    cluster(GET, Code::AuthGetUser, AtOnce(access::get_user)),
    cluster(GET, Code::AuthListUser, AtOnce(access::list_users)),
    cluster(UPDATE, Code::AuthCreateAcl, Committed(access::create_acl)).writes(),
    cluster(UPDATE, Code::AuthUpdateAcl, Committed(access::update_acl)).writes(),
    cluster(UPDATE, Code::AuthDeleteAcl, Committed(access::delete_acl)).writes(),
    cluster(GET, Code::AuthGetAcl, AtOnce(access::get_acl)),
    cluster(GET, Code::AuthListAcl, AtOnce(access::list_acls)),
    // The store
    topic(UPDATE, Code::ResumeCheckHalfMessage, BlockingCommitted(transaction::resume)).writes(),
    topic(GET, Code::QueryConsumeQueue, Blocking(queue::entries)),
    cluster(UPDATE, Code::DeleteExpiredCommitLog, Blocking(cleaning::expired_log)),
    cluster(UPDATE, Code::CleanExpiredConsumeQueue, AtOnce(cleaning::expired_queues)),
    cluster(UPDATE, Code::CleanUnusedTopic, BlockingCommitted(cleaning::unused_topics)).writes(),
];

/// The row of each code; a number beyond the table where there is none.
static ROWS: [u8; RequestCode::ALL.len()] = {
    assert!(TABLE.len() < u8::MAX as usize, "rows have to be numbered");
    let mut rows = [u8::MAX; RequestCode::ALL.len()];
    let mut row = 0;
    while row < TABLE.len() {
        let code = TABLE[row].code as usize;
        assert!(rows[code] == u8::MAX, "a code stands in the table twice");
        rows[code] = row as u8;
        row += 1;
    }
    rows
};
