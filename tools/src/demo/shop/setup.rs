//! The topics, groups, rule and flow of the shop, and the HTTP server to which the rule delivers.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Stdio;
use std::sync::atomic::{AtomicU64, Ordering};

use admin::groups::GroupSpec;
use admin::topics::TopicSpec;
use admin::{Admin, ErrorKind};
use anyhow::{Result, ensure};
use remoting::http::{Health, HttpServer, Method, Reply, Router, StatusCode};
use remoting::process::Shutdown;
use tokio::process::Command;

use super::consumers::GROUPS;

/// The name, the message type and the number of queues of each topic. No client uses `returns`.
const TOPICS: [(&str, &str, i32); 8] = [
    ("orders", "fifo", 8),
    ("payments", "transaction", 4),
    ("notifications", "normal", 4),
    ("reminders", "delay", 4),
    ("page-views", "normal", 8),
    ("catalog-changes", "normal", 4),
    ("sales-by-country", "normal", 1),
    ("returns", "normal", 4),
];

/// Keeps the topics and groups of an earlier run as the user has left them.
pub(super) async fn create_topics_and_groups(nameserver: &str, brokers: usize) -> Result<()> {
    let admin = Admin::new(&[nameserver.to_owned()], None, None)?;
    ensure!(admin.cluster().masters().await?.len() >= brokers, "a broker group has no master");
    for (name, kind, queues) in TOPICS {
        let name = name.to_owned();
        let kind = Some(kind.to_owned());
        let queues = Some(queues);
        match admin
            .plan_create_topic(&TopicSpec { name, kind, queues, ..TopicSpec::default() })
            .await
        {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            plan => plan?.apply().await.into_result()?,
        }
    }
    for group in &GROUPS {
        let spec = GroupSpec {
            name: group.name.to_owned(),
            ordered: Some(group.topic == "orders"),
            retries: Some(group.retries),
            ..GroupSpec::default()
        };
        match admin.plan_create_group(&spec).await {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            plan => plan?.apply().await.into_result()?,
        }
    }
    Ok(())
}

/// Writes `shop.yaml` into the data directory, where the user can read it, and runs `ferromq apply` on it.
pub(super) async fn apply_rule_and_flow(proxy: &str, crm: &str, data: &Path) -> Result<()> {
    let file = data.join("shop.yaml");
    std::fs::write(&file, include_str!("../shop.yaml").replace("CRM_ADDRESS", crm))?;
    let mut apply = Command::new(std::env::current_exe()?);
    apply.args(["apply", "--yes", "--reset-state", "--proxy", proxy, "-f"]).arg(file);
    // The user's saved contexts and credentials belong to other clusters.
    apply.env_clear().stdin(Stdio::null()).kill_on_drop(true);
    let output = apply.output().await?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

/// Starts the shop's customer system on a free port. It refuses five requests in a row out of every 500.
pub(super) fn start_crm() -> Result<HttpServer> {
    let server = HttpServer::start((Ipv4Addr::LOCALHOST, 0).into(), &Health::new(Shutdown::new()))?;
    let requests = AtomicU64::new(0);
    server.add(&Router::new().route(Method::POST, "/orders", 64 * 1024, move |_| {
        std::future::ready(match requests.fetch_add(1, Ordering::Relaxed) % 500 {
            2..7 => Reply::text(StatusCode::FORBIDDEN, "the API token has expired"),
            _ => Reply::empty(StatusCode::NO_CONTENT),
        })
    }));
    Ok(server)
}
