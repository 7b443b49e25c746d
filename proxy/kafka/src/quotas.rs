//! DescribeClientQuotas and AlterClientQuotas, on the quotas `User:NAME` of the cluster.

use admin::ErrorKind;
use admin::quotas::{QuotaChange, QuotaLimits};
use admin::retention::ByteSize;
use auth::{Asks, Kind};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, message, text};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    AlterClientQuotasResponse, DescribeClientQuotasResponse,
    alter_client_quotas_response as altered, describe_client_quotas_response as described,
};
use kafka_wire::Reader;

use crate::configs::limited;
use crate::context::{Context, DESCRIBE_BROKER_CONFIGS};

/// The only type of entity, and the only key, that have an equal among FerroMQ's quotas.
const USER: &str = "user";
const PRODUCER_BYTE_RATE: &str = "producer_byte_rate";

const QUOTA_PREFIX: &str = "User:";
/// The name in the quota of Kafka's default user.
const EVERY_USER: &str = "*";

const MATCH_NAME: i8 = 0;
const MATCH_DEFAULT: i8 = 1;
const MATCH_ANY: i8 = 2;

pub(crate) struct Filter {
    components: Vec<Component>,
    /// Whether an entity must have no other types than the components.
    is_strict: bool,
}

struct Component {
    kind: String,
    matching: i8,
    name: Option<String>,
}

pub(crate) struct Alterations {
    entries: Vec<Alteration>,
    dry_run: bool,
}

struct Alteration {
    /// Each type with its name, which is `None` for the default.
    entity: Vec<(String, Option<String>)>,
    /// Each key with its value, which is `None` for a removal.
    values: Vec<(String, Option<f64>)>,
}

impl Decode for Filter {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let components = reader.structs(|fields| {
            let kind = fields.string()?;
            Ok(Component { kind, matching: fields.i8()?, name: fields.nullable_string()? })
        })?;
        Ok(Self { components: limited(components)?, is_strict: reader.bool()? })
    }
}

impl Decode for Alterations {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let entries = reader.structs(|entry| {
            let entity = entry.structs(|part| Ok((part.string()?, part.nullable_string()?)))?;
            let values = entry.structs(|change| {
                let key = change.string()?;
                let value = f64::from_bits(change.i64()?.cast_unsigned());
                Ok((key, (!change.bool()?).then_some(value)))
            })?;
            Ok(Alteration { entity, values })
        })?;
        Ok(Self { entries: limited(entries)?, dry_run: reader.bool()? })
    }
}

impl Filter {
    /// `user` is `None` for the default.
    fn matches(&self, user: Option<&str>) -> bool {
        let fits = |component: &Component| match component.matching {
            _ if component.kind != USER => false,
            MATCH_NAME => user.is_some() && user == component.name.as_deref(),
            MATCH_DEFAULT => user.is_none(),
            matching => matching == MATCH_ANY,
        };
        self.components.iter().all(fits) && !(self.is_strict && self.components.is_empty())
    }
}

pub(crate) async fn describe(context: &Context, filter: Filter) -> DescribeClientQuotasResponse {
    let found = Box::pin(list(context, &filter)).await;
    DescribeClientQuotasResponse::default()
        .with_error_code(context.code(&found))
        .with_error_message(message(&found))
        .with_entries(found.ok())
}

async fn list(context: &Context, filter: &Filter) -> Result<Vec<described::EntryData>, Refusal> {
    let cluster = &context.server.config.cluster;
    context.authorize(Kind::Cluster, cluster, DESCRIBE_BROKER_CONFIGS).await?;
    let sight = context.sight(cluster).await?;

    let mut entries = Vec::new();
    for quota in context.server.admin.quotas().await?.0 {
        let name = quota.name.strip_prefix(QUOTA_PREFIX);
        let (Some(name), Some(ByteSize(bytes))) = (name, quota.limits.bytes) else { continue };
        let user = Some(name).filter(|name| *name != EVERY_USER);
        // Kafka has no quota for a prefix.
        if !filter.matches(user)
            || user.is_some_and(|user| user.ends_with('*') || !sight.user(user))
        {
            continue;
        }

        let entity = described::EntityData::default().with_entity_type(text(USER));
        let value = described::ValueData::default().with_key(text(PRODUCER_BYTE_RATE));
        let entry = described::EntryData::default()
            .with_entity(vec![entity.with_entity_name(user.map(text))])
            .with_values(vec![value.with_value(bytes as f64)]);
        entries.push(entry);
    }
    Ok(entries)
}

pub(crate) async fn alter(context: &Context, request: Alterations) -> AlterClientQuotasResponse {
    let mut response = AlterClientQuotasResponse::default();
    for alteration in request.entries {
        let name = quota_name(&alteration);
        let outcome = match permit_change(context).and_then(|()| name.clone()) {
            Ok(name) => Box::pin(change(context, &name, &alteration, request.dry_run)).await,
            Err(refusal) => Err(refusal),
        };
        if !request.dry_run {
            let object = format!("quota={}", name.unwrap_or_default());
            context.audit("AlterClientQuotas", &object, &outcome);
        }

        let entity = alteration.entity.into_iter().map(|(kind, name)| {
            let part = altered::EntityData::default().with_entity_type(text(kind));
            part.with_entity_name(name.map(text))
        });
        let entry = altered::EntryData::default()
            .with_entity(entity.collect())
            .with_error_code(context.code(&outcome))
            .with_error_message(message(&outcome));
        response.entries.push(entry);
    }
    response
}

/// The other interfaces need a super user too, also in permissive mode.
fn permit_change(context: &Context) -> Result<(), Refusal> {
    let is_permitted = match (context.server.backend.asks(), &context.caller) {
        (Asks::Nothing, _) | (Asks::Who, Some(_)) => true,
        (_, caller) => caller.as_ref().is_some_and(|(_, principal)| principal.is_super()),
    };
    let message = "only a super user can change quotas";
    is_permitted.ok_or_else(|| Refusal::new(ResponseError::ClusterAuthorizationFailed, message))
}

fn quota_name(alteration: &Alteration) -> Result<String, Refusal> {
    match &alteration.entity[..] {
        [(kind, None)] if kind == USER => Ok(format!("{QUOTA_PREFIX}{EVERY_USER}")),
        [(kind, Some(user))] if kind == USER && !user.contains('*') => {
            Ok(format!("{QUOTA_PREFIX}{user:.400}"))
        }
        _ => Err(invalid(
            "the entity must be one user without `*`, or the default user; instead of a client id \
             or an address, limit a topic, a group or a team with `ferromq cluster quota`",
        )),
    }
}

async fn change(
    context: &Context,
    name: &str,
    alteration: &Alteration,
    dry_run: bool,
) -> Result<(), Refusal> {
    let mut wanted = None;
    for (key, value) in &alteration.values {
        match (key.as_str(), value) {
            (PRODUCER_BYTE_RATE, value) => wanted = Some(value.map(rate).transpose()?),
            // Terraform also removes the keys that it has not set.
            (_, None) => {}
            _ => {
                return Err(invalid(format!(
                    "`{key:.100}` is not supported, only `{PRODUCER_BYTE_RATE}`; limit the rate of \
                     consumers with `ferromq cluster quota create Group:NAME --bytes SIZE`"
                )));
            }
        }
    }
    let Some(bytes) = wanted else { return Ok(()) };

    // The other limits of the quota stay.
    let admin = &context.server.admin;
    let before = admin.quotas().await?.0.into_iter().find(|quota| quota.name == name);
    let before = before.map(|quota| quota.limits).unwrap_or_default();
    if before.bytes == bytes {
        return Ok(());
    }
    let after = QuotaLimits { bytes, ..before };
    let is_empty = after == QuotaLimits::default();
    let change = if is_empty { QuotaChange::Delete } else { QuotaChange::Save(after) };

    let plan = admin.plan_quota_change(name, change).await.map_err(|error| match error.kind() {
        ErrorKind::Invalid => invalid(error),
        _ => error.into(),
    })?;
    if dry_run { Ok(()) } else { Ok(plan.apply().await.into_result()?) }
}

fn rate(value: f64) -> Result<ByteSize, Refusal> {
    if value.fract() == 0.0 && (1.0..i64::MAX as f64).contains(&value) {
        return Ok(ByteSize(value as u64));
    }
    Err(invalid(format!("`{PRODUCER_BYTE_RATE}` must be a positive whole number below 2^63")))
}

fn invalid(message: impl ToString) -> Refusal {
    Refusal::new(ResponseError::InvalidRequest, message)
}
