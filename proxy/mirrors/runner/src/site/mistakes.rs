//! Recognizes wrong credentials and wrong addresses, which servers refuse with the same codes as a missing permission.

use backend::Failed;
use mirror::report::{Problem, ProblemKind};
use protocol::body::ClusterInfo;
use protocol::frame::Command;
use protocol::header::Empty;
use protocol::reply::ReplyCode;
use protocol::request::RequestCode;

use super::Site;

/// The topic whose route every user may request.
const TEMPLATE_TOPIC: &str = "TBW102";
/// Parts of the remarks with which FerroMQ, RocketMQ 5 and RocketMQ 4 refuse a signature, in lower case.
const UNPROVEN: [&str; 6] = [
    "the request is not signed",
    "the secret key is wrong",
    "check signature failed",
    "username cannot be null",
    "no accesskey is configured",
    "no acl config for",
];
const WRONG_CREDENTIALS: &str = "refuses the credentials of the connection";
const NO_CREDENTIALS: &str = "requires credentials";

impl Site {
    /// Fails if wrong credentials or a wrong address are the reason why the site lists nothing.
    pub(crate) async fn verify(&self) -> worker::Result<()> {
        let command = Command::request(RequestCode::GetBrokerClusterInfo.to_wire(), &Empty {});
        let (info, route) =
            tokio::join!(self.nameserver::<ClusterInfo>(command), self.route_data(TEMPLATE_TOPIC));
        if route.as_ref().is_err_and(|it| it.has_code(ReplyCode::RequestCodeNotSupported)) {
            let kind = if self.side.proxy.is_some() { "proxy" } else { "nameserver" };
            let addresses = self.side.addresses().collect::<Vec<_>>().join(";");
            return Err(format!(
                "the server at {addresses} is not a {kind}, and may be a broker; correct the address of the site `{}`",
                self.name()
            ).into());
        }
        let mut failures = info.err().into_iter().chain(route.err());
        failures
            .find_map(|failed| self.describe_credentials(&failed))
            .map_or(Ok(()), |it| Err(it.into()))
    }

    /// Returns `None` unless the site has refused the signature of a request.
    pub(super) fn describe_credentials(&self, failed: &Failed) -> Option<String> {
        let Failed::Refused { remark, .. } = failed else { return None };
        let site = self.name();
        let lower = remark.to_lowercase();
        let is_unknown = lower.contains("user:")
            && (lower.contains(" is not found") || lower.contains(" is disabled"));
        let is_unproven = is_unknown || UNPROVEN.iter().any(|part| lower.contains(part));
        (is_unproven && !self.side.is_local()).then(|| match &self.side.connection {
            Some(connection) => format!("the site `{site}` {WRONG_CREDENTIALS} `{connection}`: {remark}"),
            None => format!(
                "the site `{site}` {NO_CREDENTIALS}; name a connection of the type `rocketmq` in its field `connection`"
            ),
        })
    }
}

/// Gives the failures of the site `source` their kind. Tasks that write to the target also read from the source, and
/// the state of a mirror can be stored there.
pub(crate) fn blame_source(problems: &mut [Problem], source: &str) {
    let named = format!("the site `{source}`");
    for problem in problems {
        if problem.kind == ProblemKind::Target && problem.message.contains(&named) {
            problem.kind = ProblemKind::Source;
        }
    }
}

/// Removes the warnings while a site refuses the credentials, because their advice is about permissions.
pub(crate) fn drop_misleading(problems: &mut Vec<Problem>) {
    let is_refusal = |it: &Problem| {
        it.kind != ProblemKind::Warning
            && [WRONG_CREDENTIALS, NO_CREDENTIALS].iter().any(|text| it.message.contains(text))
    };
    if problems.iter().any(is_refusal) {
        problems.retain(|it| it.kind != ProblemKind::Warning);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_of_the_source_is_no_problem_of_the_target() {
        for (message, expected) in [
            ("cannot read the schemas: a request to the site `a` failed", ProblemKind::Source),
            ("a request to the site `b` failed", ProblemKind::Target),
        ] {
            let message = message.to_owned();
            let kind = ProblemKind::Target;
            let mut problems = [Problem { kind, topic: None, message, since_ms: 0 }];
            blame_source(&mut problems, "a");
            assert_eq!(problems[0].kind, expected);
        }
    }
}
