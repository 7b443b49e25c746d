//! The telemetry stream, open as long as its client runs: settings in both directions, and commands to the client.

use std::sync::Arc;
use std::time::Duration;

use auth::Principal;
use backend::Failed;
use futures_util::StreamExt as _;
use http::header::CONTENT_TYPE;
use protocol::body::SubscriptionGroupConfig;
use protocol::grpc::settings::PubSub;
use protocol::grpc::telemetry_command::Command;
use protocol::grpc::{
    Code, ReconnectEndpointsCommand, Settings, SubscriptionEntry, TelemetryCommand,
};
use protocol::reply::ReplyCode;
use remoting::clock;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::body::Body;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::metadata::GRPC_CONTENT_TYPE;
use tonic::{Status, Streaming};
use tracing::debug;

use super::context::{Connection, Context};
use super::settings::{merged, metric};
use super::status::{Failure, ok};
use super::{access, check, namespaces, sessions};
use crate::broadcast;
use crate::clients::{CLIENTS_MAX, COMMANDS_MAX, Commands, Told};
use crate::codec::Lean;
use crate::gateway::Gateway;
use crate::lite;
use crate::reading::Counted;
use futures_util::future::join_all;

/// Admits a client, and returns the response that carries the proxy's commands.
pub(crate) async fn open(
    gateway: &Arc<Gateway>,
    connection: &Arc<Connection>,
    request: http::Request<Counted>,
) -> Result<http::Response<Body>, Status> {
    let mut context = Context::read(request.headers(), connection)
        .map_err(|failure| Status::invalid_argument(failure.to_string()))?;
    // Permissions are checked later: at each receive call, and before the client gets a transaction check.
    let principal = access::authenticate(gateway, request.headers())
        .await
        .map_err(|failure| Status::permission_denied(failure.to_string()))?;
    context.consumer = access::consumer(gateway, request.headers(), connection.remote.ip())
        .await
        .map_err(|failure| Status::permission_denied(failure.to_string()))?;
    context.consumer_user = match &principal {
        None if gateway.backend.asks() == auth::Asks::Nothing => {
            access::claimed_user(request.headers())
        }
        principal => principal.as_ref().map(|principal| principal.name().to_owned()),
    };
    let mut codec = Lean::<TelemetryCommand, TelemetryCommand>::default();
    let limit = Some(gateway.config.request_bytes_max);
    let commands = Streaming::new_request(codec.decoder(), request.into_body(), None, limit);
    let (out, answers) = mpsc::channel(COMMANDS_MAX);
    tokio::spawn(serve(gateway.clone(), context, principal, commands, out));
    let answers = ReceiverStream::new(answers).map(|command| command.map(|command| *command));
    let body = EncodeBody::new_server(codec.encoder(), answers, None, Default::default(), None);
    let mut response = http::Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    Ok(response)
}

/// Reads what the client says until it ends its stream.
async fn serve(
    gateway: Arc<Gateway>,
    context: Context,
    principal: Option<Principal>,
    mut commands: Streaming<TelemetryCommand>,
    out: Commands,
) {
    let mut ended = Box::pin(sessions::ended(&gateway.backend, principal.clone()));
    let Some(stream) = gateway.clients.attach(&context, principal, out.clone(), clock::instant())
    else {
        let _ = out.send(Err(Status::resource_exhausted(too_many_clients().message))).await;
        return;
    };
    suspect_silence(&gateway, &context.client_id);
    loop {
        let command = tokio::select! {
            command = commands.message() => command,
            () = out.closed() => break,
            reason = &mut ended => {
                let _ = out.try_send(Err(Status::permission_denied(reason)));
                break;
            }
            () = gateway.ending.cancelled() => {
                // Whoever does not read its stream learns of the end from its connection.
                let _ = out.try_send(Ok(Box::new(elsewhere())));
                break;
            }
        };
        let Ok(Some(command)) = command else { break };
        match command.command {
            Some(Command::Settings(settings)) => {
                let answer = described(&gateway, &context, settings).await;
                if out.send(answer.map(Box::new)).await.is_err() {
                    break;
                }
            }
            Some(Command::ThreadStackTrace(trace)) => {
                let told = Told { status: command.status, text: trace.thread_stack_trace };
                gateway.clients.answered(&trace.nonce, told);
            }
            Some(Command::VerifyMessageResult(result)) => {
                let told = Told { status: command.status, text: None };
                gateway.clients.answered(&result.nonce, told);
            }
            _ => debug!(
                client = context.client_id,
                "the client sent a telemetry command that only servers may send"
            ),
        }
    }
    // What the client holds stays with it until it takes its leave or is silent for too long.
    gateway.clients.detach(&context.client_id, stream, clock::instant());
    suspect_silence(&gateway, &context.client_id);
}

/// A client whose stream ends or is replaced after a silence has lost its network, and the responses of that time. If a
/// load balancer has accepted these responses, their connection does not show the loss.
fn suspect_silence(gateway: &Gateway, client_id: &str) {
    let Some(silence) = gateway.clients.recent_silence(client_id, clock::instant()) else { return };
    let period_ms = gateway.running_ms_at(silence.start)..gateway.running_ms_at(silence.end);
    gateway.receipts.lock().mark_lost(client_id, &period_ms);
}

/// Asks a client to go to another proxy, or to this one when it is back.
fn elsewhere() -> TelemetryCommand {
    let command = ReconnectEndpointsCommand { nonce: String::new() };
    let command = Some(Command::ReconnectEndpointsCommand(command));
    TelemetryCommand { status: None, command }
}

/// Keeps what a client says of itself and answers what it shall do.
async fn described(
    gateway: &Arc<Gateway>,
    context: &Context,
    settings: Settings,
) -> Result<TelemetryCommand, Status> {
    let refused = |failure: Failure| {
        let text = failure.to_string();
        if i32::from(failure.code) < Code::InternalError.into() {
            Status::invalid_argument(text)
        } else {
            Status::internal(text)
        }
    };
    let stored = |mut settings: Settings| {
        let ignored = &gateway.config.ignored_namespaces;
        namespaces::to_stored(&mut settings, &context.namespace, ignored);
        settings
    };

    let wanted = stored(settings.clone());
    checked(&wanted).map_err(refused)?;
    let group = match &wanted.pub_sub {
        Some(PubSub::Subscription(subscription)) => match &subscription.group {
            Some(group) => {
                let entries = &subscription.subscriptions;
                rules(gateway, &group.name, entries).await.map_err(refused)?
            }
            None => None,
        },
        _ => None,
    };
    reads_what_it_may(&wanted, group.as_deref()).map_err(refused)?;
    let consumer = context.consumer.as_ref();
    // A consumer that is only connected already has a lane or a position.
    if let Some(group) = &group
        && protocol::attributes::directs_messages(&group.attributes)
    {
        access::check_consumer(gateway, consumer, auth::Kind::Group, &group.group_name)
            .await
            .map_err(|failure| Status::permission_denied(failure.to_string()))?;
    }
    let metric = Some(metric(&gateway.config, context, &settings));
    let merged = Settings { metric, ..merged(&gateway.config, settings, group.as_deref()) };
    if !gateway.clients.describe(context, Arc::new(stored(merged.clone())), clock::instant()) {
        return Err(refused(too_many_clients()));
    }
    if let (Some(group), Some(PubSub::Subscription(said))) = (&group, &wanted.pub_sub)
        && protocol::broadcast::is_on(&group.attributes)
    {
        // The client starts when it has this answer, and must miss nothing from then on.
        let mut joins = Vec::new();
        for entry in &said.subscriptions {
            let Some(topic) = &entry.topic else { continue };
            let allowed =
                access::check_consumer(gateway, consumer, auth::Kind::Topic, &topic.name).await;
            if allowed.is_ok() {
                joins.push(broadcast::join(gateway, group, &topic.name, &context.client_id));
            }
        }
        join_all(joins).await;
    }
    Ok(TelemetryCommand { status: Some(ok()), command: Some(Command::Settings(merged)) })
}

/// Refuses a consumer whose group is for consumers of another kind, or for lite topics of another topic.
fn reads_what_it_may(
    settings: &Settings,
    rules: Option<&SubscriptionGroupConfig>,
) -> Result<(), Failure> {
    let Some(PubSub::Subscription(said)) = &settings.pub_sub else { return Ok(()) };
    let name = said.group.as_ref().map(|group| group.name.as_str()).unwrap_or_default();
    let unknown = SubscriptionGroupConfig::default();
    let rules = rules.unwrap_or(&unknown);
    if !lite::reads(settings.client_type(), name, rules)? {
        return Ok(());
    }
    let mut topics = said.subscriptions.iter().filter_map(|entry| entry.topic.as_ref());
    topics.try_for_each(|topic| lite::check_topic(&topic.name, name, rules))
}

/// The rules of a group, if there is such a group. Consumers decide at their start, once, whether they work in
/// order: as long as no broker can say so they are told nothing, and come again.
async fn rules(
    gateway: &Gateway,
    group: &str,
    subscriptions: &[SubscriptionEntry],
) -> Result<Option<Arc<SubscriptionGroupConfig>>, Failure> {
    let unknown = ReplyCode::SubscriptionGroupNotExist.to_wire();
    let asking = async {
        loop {
            match Box::pin(group_config(gateway, group, subscriptions)).await {
                Ok(rules) => return Some(rules),
                Err(Failed::Refused { code, .. }) if code == unknown => return None,
                Err(error) => {
                    debug!(group, %error, "cannot get the settings of a group from a broker yet")
                }
            }
            tokio::time::sleep(RULES_PAUSE).await;
        }
    };
    let asked = gateway.ending.run_until_cancelled(tokio::time::timeout(RULES_WAIT, asking)).await;
    asked.and_then(Result::ok).ok_or_else(|| {
        let message = format!(
            "cannot get the settings of the group `{group}` from any broker; try again later"
        );
        Failure::new(Code::ProxyTimeout, message)
    })
}

/// A client learns only once whether its group is ordered, so its subscriptions must decide that now.
async fn group_config(
    gateway: &Gateway,
    group: &str,
    subscriptions: &[SubscriptionEntry],
) -> Result<Arc<SubscriptionGroupConfig>, Failed> {
    let mut config = gateway.backend.group(group).await?;
    for entry in subscriptions {
        if let Some(topic) = entry.topic.as_ref().filter(|_| !config.consume_message_orderly) {
            config = gateway.backend.reader_of(&topic.name, group).await?;
        }
    }
    Ok(config)
}

/// How long a client waits for the rules of its group; C++ clients give up after three seconds.
const RULES_WAIT: Duration = Duration::from_millis(2500);
const RULES_PAUSE: Duration = Duration::from_millis(200);

fn checked(settings: &Settings) -> Result<(), Failure> {
    check::client_properties(&settings.client_properties)?;
    match &settings.pub_sub {
        Some(PubSub::Publishing(publishing)) => {
            publishing.topics.iter().try_for_each(|topic| check::topic(Some(topic)).map(|_| ()))
        }
        Some(PubSub::Subscription(subscription)) => {
            check::group(subscription.group.as_ref())?;
            let entries = subscription.subscriptions.iter();
            entries.map(|entry| check::topic(entry.topic.as_ref())).try_for_each(|t| t.map(|_| ()))
        }
        None => {
            let message = "the settings must contain either publishing or subscription";
            Err(Failure::new(Code::UnrecognizedClientType, message))
        }
    }
}

pub(super) fn too_many_clients() -> Failure {
    let message = format!("the proxy has reached its limit of {CLIENTS_MAX} clients");
    Failure::new(Code::TooManyRequests, message)
}
