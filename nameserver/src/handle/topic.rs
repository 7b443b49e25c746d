//! Requests about topics: routes and topic lists.

use auth::Sight;
use protocol::body::{TopicList, TopicRouteData};
use protocol::fields::Fields;
use protocol::frame::{Command, FRAME_BYTES_MAX};
use protocol::header::route::{
    DeleteTopicFromNamesrv, GetRouteInfo, GetTopicsByCluster, RegisterTopic,
};
use protocol::json::{self, Dialect};
use protocol::language::version;
use protocol::ordering::KEY_QUEUES_FIELD;
use protocol::reply::{Refusal, ReplyCode};
use protocol::{name, paging};
use remoting::blocking::in_place;
use tracing::warn;

use super::{Answer, body, done, failed, unreadable};
use crate::kv::ORDER_TOPIC_CONFIG;
use crate::routes::{UnitKind, View};
use crate::server::NameServer;

/// The zone a broker or a client is in, beside the fields of any header.
pub(crate) const ZONE_NAME: &str = "__ZONE_NAME";
/// Whether a client wants brokers of its own zone only.
const ZONE_MODE: &str = "__ZONE_MODE";

/// What clients of 4.3 ask for when they send to a topic that nobody has created.
const OLD_TEMPLATE: &str = "AUTO_CREATE_TOPIC_KEY";

/// Topics in one page of a listing. With names of the greatest length, a page has 10 MiB.
const PAGE_TOPICS: usize = 20_000;

pub(crate) fn route(server: &NameServer, request: &Command<'_>) -> Answer {
    let header: GetRouteInfo = request.fields.read()?;
    let config = server.config.load();
    if config.wait_ms > 0 && server.running_ms() < config.wait_ms {
        return Err(failed("name server not ready"));
    }
    let topic = match header.topic.as_str() {
        OLD_TEMPLATE => name::DEFAULT_TOPIC,
        topic => topic,
    };
    let is_for_keys = request.fields.get(KEY_QUEUES_FIELD).is_some();
    let (route, key_queues) = {
        let routes = server.routes.read();
        let has_keys = is_for_keys || routes.is_fifo(topic);
        (routes.route(topic), has_keys.then(|| routes.key_queues(topic)).flatten())
    };
    let Some(route) = route else { return Err(unknown_topic(topic)) };
    let zone_mode = request.fields.get(ZONE_MODE).is_some_and(|it| it.eq_ignore_ascii_case("true"));
    let zone = request.fields.get(ZONE_NAME).filter(|zone| zone_mode && !zone.trim().is_empty());
    let view = View { acting_master: config.support_acting_master, zone };
    let ordered = config.order_message_enable && !is_for_keys;
    let order = if ordered { server.kv.get(ORDER_TOPIC_CONFIG, topic) } else { None };
    let order = order.or_else(|| key_queues.filter(|_| zone.is_none()));
    let standard =
        request.version >= version::V4_9_4 || header.accept_standard_json_only == Some(true);
    let dialect = if standard { Dialect::Standard } else { Dialect::Fastjson };
    Ok(done().with_body(json::write(&route.show(topic, view, order), dialect)))
}

fn unknown_topic(topic: &str) -> Refusal {
    let remark = format!(
        "No topic route info in name server for the topic: {topic}\n\
         See https://rocketmq.apache.org/docs/bestPractice/06FAQ for further details."
    );
    Refusal::new(ReplyCode::TopicNotExist, remark)
}

pub(crate) fn register(server: &NameServer, request: &Command<'_>) -> Answer {
    let header: RegisterTopic = request.fields.read()?;
    let data: TopicRouteData = json::read(&request.body).map_err(unreadable)?;
    if !server.routes.write().add_topic(&header.topic, &data.queue_datas) {
        // Stock reports success as well.
        warn!(
            topic = header.topic,
            "cannot register a topic, because its route lists brokers that are not registered"
        );
    }
    Ok(done())
}

pub(crate) fn delete(server: &NameServer, request: &Command<'_>) -> Answer {
    let header: DeleteTopicFromNamesrv = request.fields.read()?;
    let cluster = header.cluster_name.as_deref().filter(|cluster| !cluster.is_empty());
    server.routes.write().delete_topic(&header.topic, cluster);
    Ok(done())
}

pub(crate) fn list_all(server: &NameServer, request: &Command<'_>, sight: &Sight) -> Answer {
    enabled(server.config.load().accept_all_topic_list)?;
    let Some(from) = request.fields.get(paging::FROM) else {
        return list(server, sight, |routes| routes.topics());
    };
    Ok(in_place(|| {
        let (page, next) =
            server.routes.read().topics_from(from, PAGE_TOPICS, &|topic| sight.topic(topic));
        let mut reply = body(&page);
        reply.fields = Fields::default().with(paging::NEXT, next.unwrap_or_default());
        reply
    }))
}

pub(crate) fn list_of_cluster(server: &NameServer, request: &Command<'_>, sight: &Sight) -> Answer {
    enabled(server.config.load().accept_topic_list)?;
    let header: GetTopicsByCluster = request.fields.read()?;
    list(server, sight, |routes| routes.topics_of_cluster(&header.cluster))
}

pub(crate) fn list_system(server: &NameServer) -> Answer {
    list(server, &Sight::default(), |routes| routes.system_topics())
}

pub(crate) fn list_unit(server: &NameServer, kind: UnitKind, sight: &Sight) -> Answer {
    enabled(server.config.load().accept_topic_list)?;
    list(server, sight, |routes| routes.unit_topics(kind))
}

/// A list may name every topic there is.
fn list(
    server: &NameServer,
    sight: &Sight,
    of: impl FnOnce(&crate::routes::Table) -> TopicList,
) -> Answer {
    let reply = in_place(|| {
        let mut list = of(&server.routes.read());
        list.topic_list.retain(|topic| sight.topic(topic));
        body(&list)
    });
    if reply.body.len() > FRAME_BYTES_MAX {
        return Err(failed(format_args!(
            "the list of topics has {} bytes, over the frame limit of {FRAME_BYTES_MAX}; `ferromq topic list` reads it \
             in pages",
            reply.body.len()
        )));
    }
    Ok(reply)
}

fn enabled(setting: bool) -> Result<(), Refusal> {
    if setting { Ok(()) } else { Err(failed("disable")) }
}
