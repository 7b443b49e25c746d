//! The operator's requests for the mirror into each site.

use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};
use tokio::time::sleep;
use tracing::info;

use crate::cluster::Site;
use crate::http;
use crate::operator::{request, until_ok};

/// A mirror runs at its target.
fn path(to: &Site) -> String {
    format!("/v1/mirrors/to-{}", to.name)
}

/// Creates the mirror, or restarts it after a switch.
pub(super) async fn start(from: &Site, to: &Site) {
    let mirrors = request(to, "GET /v1/mirrors", &Value::Null).await;
    if !mirrors["mirrors"][0].is_null() {
        request(to, &format!("POST {}/restart", path(to)), &json!({})).await;
        return;
    }

    let mirror = json!({
        "from": {"site": from.name, "nameserver": from.nameserver},
        "to": {"site": to.name},
        "topics": ["*"],
        "rules": ["*"],
        "flows": ["*"],
    });
    request(to, &format!("PUT {}", path(to)), &mirror).await;
}

pub(super) async fn pause(to: &Site) {
    request(to, &format!("POST {}/pause", path(to)), &json!({})).await;
    sleep(Duration::from_secs(rand::random_range(0..60))).await;
    request(to, &format!("POST {}/resume", path(to)), &json!({})).await;
}

pub(super) async fn promote(to: &Site) {
    let path = path(to);
    let report = until_ok("the promotion", async || {
        let mirror = http::call(to.proxy(), &format!("GET {path}"), &Value::Null).await?;
        let report = &mirror["status"]["switch"];
        // A promotion that has timed out leaves the mirror running.
        if mirror["phase"] == "running" {
            http::call(to.proxy(), &format!("POST {path}/promote"), &json!({})).await?;
        }
        ensure!(mirror["phase"] == "promoted", "it waits for {}", report["blockers"]);
        Ok(report.clone())
    });
    info!("the report of the switch: {}", report.await);
}

pub(super) async fn fail_over(to: &Site) {
    let path = path(to);
    let report = until_ok("the failover", async || {
        let mirror = http::call(to.proxy(), &format!("GET {path}"), &Value::Null).await?;
        if mirror["phase"] == "running" {
            http::call(to.proxy(), &format!("POST {path}/failover"), &json!({})).await?;
        }
        ensure!(mirror["phase"] == "failedOver", "its phase is {}", mirror["phase"]);
        Ok(mirror["status"]["switch"].clone())
    });
    info!("the report of the failover: {}", report.await);
}
