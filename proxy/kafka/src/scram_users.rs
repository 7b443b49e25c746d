//! DescribeUserScramCredentials. Every user of the cluster can sign in with both mechanisms.

use auth::{Action, Kind, Operation};
use kafka_core::context::Decode;
use kafka_core::error::{Refusal, message, text};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeUserScramCredentialsResponse;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use kafka_wire::Reader;

use crate::configs::limited;
use crate::context::Context;
use crate::scram_keys::SCRAM_ROUNDS;

/// The numbers of SCRAM-SHA-256 and SCRAM-SHA-512.
const MECHANISMS: [i8; 2] = [1, 2];
/// The HTTP API lists users with the same permission.
const READ: &[Action] = &[Action::Get, Action::Kafka(Operation::Describe)];

/// No names stand for all users.
pub(crate) struct Names(Vec<String>);

impl Decode for Names {
    fn decode(reader: &mut Reader, _: i16) -> kafka_wire::Result<Self> {
        limited(reader.structs(Reader::string)?).map(Self)
    }
}

pub(crate) async fn describe(
    context: &Context,
    Names(wanted): Names,
) -> DescribeUserScramCredentialsResponse {
    let users = Box::pin(visible_users(context)).await;
    let mut response = DescribeUserScramCredentialsResponse::default()
        .with_error_code(context.code(&users))
        .with_error_message(message(&users));
    let Ok(users) = users else { return response };

    for user in if wanted.is_empty() { &users } else { &wanted } {
        let mut result = DescribeUserScramCredentialsResult::default().with_user(text(user));
        if users.binary_search(user).is_ok() {
            let credential =
                CredentialInfo::default().with_iterations(SCRAM_ROUNDS.get().cast_signed());
            result.credential_infos =
                MECHANISMS.map(|it| credential.clone().with_mechanism(it)).into();
        } else {
            result.error_code = ResponseError::ResourceNotFound.code();
            result.error_message = Some(text("the user does not exist"));
        }
        response.results.push(result);
    }
    response
}

/// The sorted names of the users that the caller may see.
async fn visible_users(context: &Context) -> Result<Vec<String>, Refusal> {
    let server = &context.server;
    // Permissive mode serves other requests without a user.
    if context.caller.is_none() && server.backend.asks() != auth::Asks::Nothing {
        let message = "listing users needs a user; sign in with SASL";
        return Err(Refusal::new(ResponseError::ClusterAuthorizationFailed, message));
    }
    context.authorize(Kind::Cluster, &server.config.cluster, READ).await?;

    let sight = context.sight(&server.config.cluster).await?;
    let names = server.admin.users().await?.users.into_iter().map(|user| user.name);
    Ok(names.filter(|name| sight.user(name)).collect())
}
