//! Checks the flows and mirrors of a cluster through a proxy.

use std::fmt::Display;
use std::time::Duration;

use admin::Admin;
use admin::doctor::{Finding, flow_finding, mirror_finding, unverified_sides};
use admin::setup::{FLOW_HEARTBEAT_TOPIC, MIRROR_HEARTBEAT_TOPIC};
use protocol::mirrors::mirror_id;
use protocol::name::EVENT_RULES_TOPIC;
use serde_json::Value;

use crate::background::Background;
use crate::events::server::{Server, has_status};
use crate::failure::Failure;
use crate::target::Target;

/// How long the proxy of a flag or a context has to react.
const NAMED_PROXY_WAIT: Duration = Duration::from_secs(3);

#[derive(Debug, Default)]
pub(super) struct Checked {
    pub findings: Vec<Finding>,
    /// The proxy that was asked, if the cluster has mirrors.
    pub of_mirrors: Option<Server>,
}

impl Checked {
    pub(super) fn failed(subject: &str, error: &dyn Display) -> Self {
        Self { findings: vec![Finding::unchecked(subject, error)], of_mirrors: None }
    }
}

pub(super) fn start(admin: &Admin, target: &Target) -> Background<Result<Checked, Failure>> {
    let admin = Admin::from(admin.cluster().with_own_connections());
    let target = target.clone();
    Background::start(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(Box::pin(check(&admin, &target)))
    })
}

async fn check(admin: &Admin, target: &Target) -> Result<Checked, Failure> {
    if let Some(named) = Server::of(target)?
        && let Err(error) = named.require_response(NAMED_PROXY_WAIT)
    {
        return Ok(Checked::failed("flows and mirrors", &error));
    }

    // Flows are stored with the rules. Their heartbeat topic exists only after one of them has run.
    let has_run = admin.cluster().route(FLOW_HEARTBEAT_TOPIC).await.is_ok();
    let is_expected = has_run || target.proxy.is_some();
    if !is_expected && admin.cluster().route(EVENT_RULES_TOPIC).await.is_err() {
        return Ok(Checked::default());
    }
    // The heartbeat topic of mirrors exists only after two proxies have shared their work.
    let topics = admin.cluster().topic_names().await.unwrap_or_default();
    let has_mirrored = topics.iter().any(|topic| mirror_id(topic).is_some())
        || admin.cluster().route(MIRROR_HEARTBEAT_TOPIC).await.is_ok();
    let proxy = match Server::discovered(admin, target).await {
        Err(error @ (Failure::NoProxy { .. } | Failure::Untrusted { .. })) => {
            return Ok(Checked::failed("flows and mirrors", &error));
        }
        // The default nameserver and the default proxy belong to the same local server.
        Ok(None) if target.is_default()? => Some(Server::with_target(target.clone())),
        found => found?,
    };

    let mut findings = of_list(proxy.as_ref(), "flows", is_expected, flow_finding);
    // A proxy that cannot be asked is reported once, unless the cluster is known to have mirrors.
    findings.extend(of_list(proxy.as_ref(), "mirrors", has_mirrored, mirror_finding));
    Ok(Checked { findings, of_mirrors: proxy.filter(|_| has_mirrored) })
}

/// Checks each item of the list `kind`. If the list `is_expected` and cannot be read, the result is a warning.
fn of_list(
    proxy: Option<&Server>,
    kind: &str,
    is_expected: bool,
    check: fn(&Value) -> Option<Finding>,
) -> Vec<Finding> {
    let advice = "start a proxy, or add --proxy HOST:PORT with the address of one";
    let unchecked =
        |error: &str| Finding { advice: advice.to_owned(), ..Finding::unchecked(kind, &error) };
    let Some(proxy) = proxy else {
        return Vec::from_iter(is_expected.then(|| unchecked("no proxy is known")));
    };
    let items = match proxy.get(&format!("/v1/{kind}?visible=true")) {
        Ok(mut response) => response[kind].take(),
        // A proxy that answers with an error can have such items.
        Err(error) if !is_expected && !has_status(&error, &[500, 503, 504]) => Value::Null,
        Err(error) => {
            return vec![unchecked(&error.to_string())];
        }
    };
    let items =
        items.as_array().into_iter().flatten().filter(|it| it["status"]["state"] != "ended");
    let mut findings: Vec<Finding> = items.clone().filter_map(check).collect();
    let healthy = items.clone().count() - findings.len();
    findings.extend(items.flat_map(unverified_sides));
    let verb = if healthy == 1 { "is" } else { "are" };
    findings.extend((healthy > 0).then(|| Finding::ok(kind, format!("{healthy} {verb} running"))));
    findings
}
