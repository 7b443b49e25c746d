//! The user for whom a proxy sends a request with the cluster credentials, so that the audit log names that user.

use std::net::IpAddr;

use auth::Credentials;
use auth::signature;
use protocol::fields::Sink as _;
use protocol::frame::Command;

/// The header field, as `ADDRESS NAME`. The signature covers it.
const FIELD: &str = "actingUser";

tokio::task_local! {
    static ACTING: String;
}

/// Runs `work`, whose signed requests then name this user and this address of the user.
pub fn scope<F: Future>(
    user: &str,
    source: IpAddr,
    work: F,
) -> impl Future<Output = F::Output> + use<F> {
    ACTING.scope(format!("{source} {user}"), work)
}

/// Adds the user of the current task to a request that is about to be signed.
pub(crate) fn mark(request: &mut Command<'static>) {
    let _ = ACTING.try_with(|acting| request.fields.put(FIELD, acting.as_bytes()));
}

/// The acting user and the address, if the request is signed with the cluster credentials `members`.
pub(crate) fn read<'r>(
    request: &'r Command<'_>,
    members: &Credentials,
) -> Option<(&'r str, IpAddr)> {
    let (source, user) = request.fields.get(FIELD)?.split_once(' ')?;
    let claim = signature::of_request(request).ok()?;
    let is_member = claim.user == members.access_key && members.secrets().any(|it| claim.fits(it));
    is_member.then_some((user, source.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use protocol::header::Empty;

    use super::*;

    #[tokio::test]
    async fn only_the_cluster_credentials_can_name_another_user() {
        let members = Credentials::new("cluster", "secret");
        let source = IpAddr::from([10, 0, 0, 1]);
        for (signer, expected) in [
            (members.clone(), Some(("sso:Ann Lee", source))),
            (Credentials::new("cluster", "guess"), None),
            (Credentials::new("bob", "secret"), None),
        ] {
            let mut request = Command::request(17, &Empty {});
            scope("sso:Ann Lee", source, async { mark(&mut request) }).await;
            signer.sign(&mut request);
            assert_eq!(read(&request, &members), expected);
        }
    }
}
