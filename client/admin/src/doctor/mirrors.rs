//! Checks mirrors.

use serde_json::{Value, json};

use super::finding::{Finding, FindingCode as Code};

/// A mirror that lags by more than this gets a warning.
const LAG_SECONDS_MAX: u64 = 60;

/// The most important finding about an item of `GET /v1/mirrors`, or `None` if the mirror runs normally or has ended.
pub fn mirror_finding(mirror: &Value) -> Option<Finding> {
    let name = mirror["name"].as_str()?;
    let status = &mirror["status"];
    let subject = format!("mirror {name}");
    let problem = |kinds: &[&str]| {
        let mut problems = status["problems"].as_array().into_iter().flatten();
        problems.find(|it| kinds.iter().any(|kind| it["kind"] == *kind))?["message"].as_str()
    };
    let details = format!("fix the cause; `ferromq mirror show {name}` has the details");
    let blocked = (mirror["error"].as_str().or_else(|| problem(&["gap", "stopped"])))
        .or_else(|| problem(&["source", "target"]));
    let lag = status["lagSeconds"].as_u64().unwrap_or_default();
    Some(match (mirror["phase"].as_str()?, blocked, problem(&["warning"])) {
        ("promoted" | "failedOver", ..) => return None,
        ("paused", ..) => {
            let advice = format!(
                "run `ferromq mirror resume {name}` before the source deletes messages that are not copied"
            );
            Finding::warning(subject, "is paused", &advice)
                .coded(Code::MirrorPaused, json!({"mirror": name}))
        }
        (_, Some(reason), _) => {
            Finding::problem(subject, format!("cannot continue: {reason}"), &details)
                .coded(Code::MirrorBlocked, json!({"mirror": name, "error": reason}))
        }
        _ if lag > LAG_SECONDS_MAX => {
            let advice = "a failover would lose these messages; if the lag does not shrink, check the link and `bandwidth`";
            Finding::warning(subject, format!("is {lag} seconds behind its source"), advice)
                .coded(Code::MirrorBehind, json!({"mirror": name, "waitMs": lag * 1000}))
        }
        (.., Some(reason)) => {
            Finding::warning(subject, format!("is incomplete: {reason}"), &details)
                .coded(Code::MirrorWarning, json!({"mirror": name, "error": reason}))
        }
        _ if status["state"] == "starting" => {
            let advice = format!(
                "if this lasts, run `ferromq mirror check {name}`, and make sure that a proxy runs with enableMirrors=true"
            );
            Finding::warning(subject, "does not copy any topic yet", &advice)
                .coded(Code::MirrorUnassigned, json!({"mirror": name}))
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_of_a_mirror_has_its_finding() {
        let with = |kind: &str| json!({"problems": [{"kind": kind, "message": "why"}]});
        for (phase, status, code) in [
            ("running", json!({"state": "copying", "lagSeconds": 60}), None),
            ("running", json!({"state": "copying", "lagSeconds": 61}), Some(Code::MirrorBehind)),
            ("running", json!({"state": "starting"}), Some(Code::MirrorUnassigned)),
            ("running", with("gap"), Some(Code::MirrorBlocked)),
            ("promoting", with("source"), Some(Code::MirrorBlocked)),
            ("running", with("warning"), Some(Code::MirrorWarning)),
            ("paused", with("source"), Some(Code::MirrorPaused)),
            ("failedOver", with("source"), None),
        ] {
            let found = mirror_finding(&json!({"name": "m", "phase": phase, "status": status}));
            assert_eq!(found.map(|it| it.code), code, "{phase} {status}");
        }
    }
}
