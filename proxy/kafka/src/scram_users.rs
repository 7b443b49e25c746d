//! DescribeUserScramCredentials and AlterUserScramCredentials. A user with a password can sign in
//! with both mechanisms, and any other has [credentials](crate::scram_credentials) of its own.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use admin::policies::UserSpec;
use admin::users::UserChange;
use auth::{ALL_USERS, Access, Action, Kind, Operation, Secret};
use kafka_core::context::{Decode, concurrently};
use kafka_core::error::{Refusal, message, text};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_protocol::messages::{
    AlterUserScramCredentialsResponse, DescribeUserScramCredentialsResponse,
};
use kafka_wire::Reader;
use kafka_wire::sasl::Mechanism;
use protocol::level::{Feature, RAISE_COMMAND};
use protocol::reply::ReplyCode;

use crate::configs::limited;
use crate::context::{ALTER, Context};
use crate::scram_credentials::Credential;
use crate::scram_keys::SCRAM_ROUNDS;

/// The mechanisms with their numbers.
const MECHANISMS: [(i8, Mechanism); 2] = [(1, Mechanism::ScramSha256), (2, Mechanism::ScramSha512)];
/// Kafka has the same limits.
const ITERATIONS: RangeInclusive<u32> = 4096..=16_384;
/// Limit (Kafka): Salt of a SCRAM credential. The error is `UNACCEPTABLE_CREDENTIAL`.
const SALT_BYTES_MAX: usize = 128;
/// The HTTP API lists users with the same permission.
const READ: &[Action] = &[Action::Get, Action::Kafka(Operation::Describe)];

/// No names stand for all users.
pub(crate) struct Names(Vec<String>);

/// The changes of each user.
pub(crate) struct Alterations(BTreeMap<String, Vec<Alteration>>);

struct Alteration {
    mechanism: i8,
    /// The iterations, the salt and the salted password; `None` for a deletion.
    new: Option<(i32, Vec<u8>, Vec<u8>)>,
}

impl Decode for Names {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        limited(reader.structs(Reader::string)?).map(Self)
    }
}

impl Decode for Alterations {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        let mut all = reader.structs(|fields| {
            Ok((fields.string()?, Alteration { mechanism: fields.i8()?, new: None }))
        })?;
        all.extend(reader.structs(|fields| {
            let user = fields.string()?;
            let mechanism = fields.i8()?;
            let new = Some((fields.i32()?, fields.blob()?.to_vec(), fields.blob()?.to_vec()));
            Ok((user, Alteration { mechanism, new }))
        })?);

        let mut by_user = BTreeMap::<_, Vec<_>>::new();
        for (user, alteration) in limited(all)? {
            by_user.entry(user).or_default().push(alteration);
        }
        Ok(Self(by_user))
    }
}

pub(crate) async fn describe(
    context: &Context,
    Names(wanted): Names,
) -> DescribeUserScramCredentialsResponse {
    let users = Box::pin(visible_users(context)).await;
    let response = DescribeUserScramCredentialsResponse::default()
        .with_error_code(context.code(&users))
        .with_error_message(message(&users));
    let Ok(users) = &users else { return response };

    let describe = |user: &String| {
        let user = user.clone();
        async move {
            let found = match users.binary_search(&user) {
                Ok(_) => Box::pin(credentials(context, &user)).await,
                Err(_) => Err(not_found()),
            };
            DescribeUserScramCredentialsResult::default()
                .with_user(text(user))
                .with_error_code(context.code(&found))
                .with_error_message(message(&found))
                .with_credential_infos(found.unwrap_or_default())
        }
    };
    let mut results = concurrently(if wanted.is_empty() { users } else { &wanted }, describe).await;
    if wanted.is_empty() {
        results.retain(|result| result.error_code != ResponseError::ResourceNotFound.code());
    }
    response.with_results(results)
}

/// The sorted names of the users that the caller may see.
async fn visible_users(context: &Context) -> Result<Vec<String>, Refusal> {
    let server = &context.server;
    permit(context, READ).await?;
    let sight = context.sight(&server.config.cluster).await?;
    let names = server.admin.users().await?.users.into_iter().map(|user| user.name);
    Ok(names.filter(|name| name != ALL_USERS && sight.user(name)).collect())
}

async fn permit(context: &Context, any: &[Action]) -> Result<(), Refusal> {
    // Permissive mode serves other requests without a user.
    if context.caller.is_none() && context.server.backend.asks() != auth::Asks::Nothing {
        let message = "the requests for users need a user; sign in with SASL";
        return Err(Refusal::new(ResponseError::ClusterAuthorizationFailed, message));
    }
    context.authorize(Kind::Cluster, &context.server.config.cluster, any).await
}

async fn credentials(context: &Context, user: &str) -> Result<Vec<CredentialInfo>, Refusal> {
    let stored = current_secret(context, user).await?.as_ref().and_then(Credential::all_of);
    let info = |(number, mechanism): (i8, Mechanism)| {
        let iterations = match &stored {
            Some(all) => all.iter().find(|it| it.mechanism == mechanism)?.iterations,
            None => SCRAM_ROUNDS,
        };
        let info = CredentialInfo::default().with_mechanism(number);
        Some(info.with_iterations(iterations.get().cast_signed()))
    };
    let all = Vec::from_iter(MECHANISMS.into_iter().filter_map(info));
    if all.is_empty() { Err(not_found()) } else { Ok(all) }
}

async fn current_secret(context: &Context, user: &str) -> Result<Option<Secret>, Refusal> {
    let backend = &context.server.backend;
    backend.doubt_user(user);
    Ok(backend.user(user, |access: &Access| Some(access.user(user)?.secret.clone())).await?)
}

pub(crate) async fn alter(
    context: &Context,
    Alterations(users): Alterations,
) -> AlterUserScramCredentialsResponse {
    let permitted = Box::pin(permit_change(context)).await;
    let mut response = AlterUserScramCredentialsResponse::default();
    for (user, alterations) in users {
        let outcome = match &permitted {
            Ok(()) => Box::pin(change(context, &user, alterations)).await,
            refused => refused.clone(),
        };
        context.audit("AlterUserScramCredentials", &format!("user={user:.255}"), &outcome);

        let result = AlterUserScramCredentialsResult::default().with_user(text(user));
        let result = result.with_error_code(context.code(&outcome));
        response.results.push(result.with_error_message(message(&outcome)));
    }
    response
}

async fn permit_change(context: &Context) -> Result<(), Refusal> {
    let server = &context.server;
    if server.backend.asks() == auth::Asks::Nothing {
        let message = "access control is off; start the cluster with auth.enabled=true";
        return Err(Refusal::new(ResponseError::SecurityDisabled, message));
    }
    permit(context, ALTER).await?;

    for broker in server.backend.own_brokers().await? {
        if !server.levels.allows(&broker, Feature::ScramCredentials).await? {
            let message = format!(
                "the broker group {broker} cannot store SCRAM credentials; run `{RAISE_COMMAND}`, \
                 or use `ferromq user`"
            );
            return Err(Refusal::new(ResponseError::UnsupportedVersion, message));
        }
    }
    Ok(())
}

async fn change(
    context: &Context,
    user: &str,
    alterations: Vec<Alteration>,
) -> Result<(), Refusal> {
    if user == ALL_USERS {
        return Err(unacceptable("`*` stands for all users, and cannot have a credential"));
    }
    let _alone = context.server.scram_changes.acquire().await;
    let secret = current_secret(context, user).await?;
    let password = secret.clone().filter(|secret| Credential::all_of(secret).is_none());
    let mut all = secret.as_ref().and_then(Credential::all_of).unwrap_or_default();

    // Clients of other protocols need the password, so a credential that was made from it changes nothing.
    let mut keeps_password = password.is_some();
    for Alteration { mechanism, new } in alterations {
        let known = MECHANISMS.into_iter().find(|(number, _)| *number == mechanism);
        let (_, mechanism) = known.ok_or_else(|| {
            let message = "the mechanism must be SCRAM-SHA-256 or SCRAM-SHA-512";
            Refusal::new(ResponseError::UnsupportedSaslMechanism, message)
        })?;
        let existed = all.extract_if(.., |known| known.mechanism == mechanism).count() > 0;

        let Some((iterations, salt, salted_password)) = new else {
            keeps_password = false;
            (existed || password.is_some()).ok_or_else(not_found)?;
            continue;
        };
        let credential = checked(mechanism, iterations, salt, salted_password)?;
        if let Some(password) = &password {
            keeps_password &= credential.is_of(password).await;
        }
        all.push(credential);
    }

    let password = (!keeps_password).then(|| Credential::secret(&all));
    let spec = UserSpec { password, ..UserSpec::default() };
    save(
        context,
        user,
        if secret.is_some() { UserChange::Update(spec) } else { UserChange::Create(spec) },
    )
    .await
}

fn checked(
    mechanism: Mechanism,
    iterations: i32,
    salt: Vec<u8>,
    salted_password: Vec<u8>,
) -> Result<Credential, Refusal> {
    let iterations = u32::try_from(iterations).ok().filter(|count| ITERATIONS.contains(count));
    let iterations = iterations.and_then(NonZeroU32::new).ok_or_else(|| {
        unacceptable(format!("iterations must be {} to {}", ITERATIONS.start(), ITERATIONS.end()))
    })?;
    if !(1..=SALT_BYTES_MAX).contains(&salt.len()) || salted_password.len() != mechanism.key_bytes()
    {
        return Err(unacceptable(format!(
            "the salt must have 1 to {SALT_BYTES_MAX} bytes, and the salted password {}",
            mechanism.key_bytes()
        )));
    }
    Ok(Credential { mechanism, iterations, salt, salted_password })
}

/// Creates a user that has no password, so that it can have ACLs.
pub(crate) async fn create_without_password(context: &Context, user: &str) -> Result<(), Refusal> {
    let password = Some(Credential::secret(&[]));
    let spec = UserSpec { password, enabled: Some(user != ALL_USERS), ..UserSpec::default() };
    save(context, user, UserChange::Create(spec)).await
}

/// The brokers see the cluster's credentials, so the rank of the caller is checked here.
async fn save(context: &Context, user: &str, change: UserChange) -> Result<(), Refusal> {
    let refuse = |error: admin::Error| match error.is(ReplyCode::InvalidParameter) {
        true => unacceptable(error),
        false => error.into(),
    };
    let plan = context.server.admin.plan_user_change(user, change).await.map_err(refuse)?;
    let is_super = context.caller.as_ref().is_some_and(|(_, principal)| principal.is_super());
    if !is_super && plan.concerns_super_user().await? {
        let message = "only a super user can change a super user";
        return Err(Refusal::new(ResponseError::ClusterAuthorizationFailed, message));
    }

    let saved = plan.apply().await.into_result().map_err(refuse);
    context.server.backend.doubt_user(user);
    saved
}

fn not_found() -> Refusal {
    Refusal::new(ResponseError::ResourceNotFound, "the user has no such credential")
}

fn unacceptable(message: impl ToString) -> Refusal {
    Refusal::new(ResponseError::UnacceptableCredential, message)
}
