//! The settings that apply to a share group, and the creation of such a group on the brokers.
//!
//! Every master stores them with the group, so backups, mirrors and retirements carry them.

use admin::cluster::Master;
use admin::names::group_attribute;
use admin::update::additions;
use backend::Failed;
use futures_util::future::join_all;
use kafka_core::error::Refusal;
use kafka_protocol::ResponseError;
use protocol::attributes::KAFKA_NAME;
use protocol::body::SubscriptionGroupConfig;
use protocol::fields::Fields;
use protocol::header::Empty;
use protocol::json::Dialect;
use protocol::kafka::FOR_KAFKA_CLIENT;
pub(crate) use protocol::kafka::group_settings::Start;
use protocol::kafka::stored_group;
use protocol::naming::Name;
use protocol::request::RequestCode;
use worker::topics;

use crate::context::Context;
use crate::groups::client::unavailable;
use crate::server::Server;
use crate::share_settings::DELIVERIES;
pub(crate) use crate::share_settings::Settings;

/// The settings of a group, which can be a few seconds old. This does not create the group.
pub(crate) async fn of(context: &Context, stored_group: &str) -> Result<Settings, Refusal> {
    let read = || {
        let server = context.server.clone();
        let group = stored_group.to_owned();
        async move {
            let copies = Copies::read(&server, &group).await;
            let copies = copies.map_err(|refusal| topics::unavailable(&refusal.message))?;
            Ok::<_, Failed>(Some(Settings::new(copies.config())))
        }
    };

    let found = context.server.group_settings.0.get(stored_group, || Box::pin(read())).await?;
    Ok(found.map_or_else(|| Settings::new(None), |settings| *settings))
}

/// Creates the share group with this Kafka name on the masters that lack it. A broker would create
/// it with RocketMQ's number of retries.
pub(crate) async fn ensure_group(context: &Context, name: &str) -> Result<(), Refusal> {
    Box::pin(create(&context.server, name)).await.map_err(|refusal| match refusal.code {
        ResponseError::LeaderNotAvailable => unavailable(refusal.message),
        _ => refusal,
    })
}

async fn create(server: &Server, name: &str) -> Result<(), Refusal> {
    let stored = stored_group(name);
    let copies = Copies::read(server, &stored).await?;
    let config = match copies.config() {
        Some(config) => config.clone(),
        None => {
            require_automatic_creation(server, name, &copies).await?;
            SubscriptionGroupConfig { retry_max_times: DELIVERIES - 1, ..new_group(name) }
        }
    };

    let creation = SubscriptionGroupConfig { attributes: additions(&config.attributes), ..config };
    for MasterCopy { master, config } in &copies.0 {
        if config.is_some() {
            continue;
        }
        let fields = Fields::of(&Empty {}).with(FOR_KAFKA_CLIENT, "true");
        let body = protocol::json::write(&creation, Dialect::Fastjson);
        let code = RequestCode::UpdateSubscriptionGroup;
        let creating = server.admin.cluster().with_fields(&master.address, code, fields, body);
        server.outages.ask(&master.name, creating).await?;
        server.group_settings.0.doubt(&stored);
    }
    Ok(())
}

async fn require_automatic_creation(
    server: &Server,
    name: &str,
    copies: &Copies,
) -> Result<(), Refusal> {
    for MasterCopy { master, .. } in &copies.0 {
        let asking = server.admin.cluster().settings(&master.address, RequestCode::GetBrokerConfig);
        let config = server.outages.ask(&master.name, asking).await?;

        let flag = config.get("autoCreateSubscriptionGroup");
        if flag.is_some_and(|flag| flag.eq_ignore_ascii_case("false")) {
            let message =
                format!("the group `{name}` does not exist; create it with `ferromq group create`");
            return Err(Refusal::new(ResponseError::GroupAuthorizationFailed, message));
        }
    }
    Ok(())
}

/// A group with the brokers' defaults and this Kafka name.
pub(crate) fn new_group(name: &str) -> SubscriptionGroupConfig {
    let kafka_name = Name::group(name).ok().and_then(|name| group_attribute(&name));
    SubscriptionGroupConfig {
        group_name: stored_group(name),
        attributes: kafka_name.map(|name| (KAFKA_NAME.to_owned(), name)).into_iter().collect(),
        ..SubscriptionGroupConfig::default()
    }
}

/// A group as one master has it.
pub(crate) struct MasterCopy {
    pub(crate) master: Master,
    pub(crate) config: Option<SubscriptionGroupConfig>,
}

/// A group on each master that responds.
pub(crate) struct Copies(pub(crate) Vec<MasterCopy>);

impl Copies {
    /// Fails if no master responds.
    pub(crate) async fn read(server: &Server, stored_group: &str) -> Result<Self, Refusal> {
        let cluster = server.admin.cluster();
        let read = |master: Master| async move {
            let asking = cluster.group_if_any(&master.address, stored_group);
            let config = server.outages.ask(&master.name, asking).await?;
            Ok::<_, Refusal>(MasterCopy { master, config })
        };
        let answers = join_all(cluster.masters().await?.into_iter().map(read)).await;

        match answers.first() {
            Some(Err(refusal)) if answers.iter().all(Result::is_err) => Err(refusal.clone()),
            _ => Ok(Self(answers.into_iter().flatten().collect())),
        }
    }

    /// The group's configuration. A broker that was added later may have created the group with its
    /// defaults, so such a copy counts last.
    pub(crate) fn config(&self) -> Option<&SubscriptionGroupConfig> {
        let retries = SubscriptionGroupConfig::default().retry_max_times;
        let configs = self.0.iter().filter_map(|copy| copy.config.as_ref());
        configs.max_by_key(|config| (config.attributes.len(), config.retry_max_times != retries))
    }
}
