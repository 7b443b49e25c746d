//! Interprets the response of a chat service. All but Slack report errors in a response with the status 200.

use connector::{Answer, SinkError};
use serde_json::Value;

use super::service::Service;

const MINUTE_MS: i64 = 60_000;
const SLACK_REFUSALS: &[&str] = &[
    "invalid_payload",
    "invalid_blocks",
    "invalid_blocks_format",
    "invalid_attachments",
    "no_text",
    "too_many_attachments",
];

/// The message of the error quotes the response, so the caller must remove secrets from it.
pub(super) fn judge(service: Service, answer: &Answer) -> Result<(), SinkError> {
    let status = answer.status;
    let body = String::from_utf8_lossy(&answer.body);
    let json: Value = serde_json::from_str(&body).unwrap_or_default();
    let code = ["errcode", "code", "StatusCode"].iter().find_map(|name| json[*name].as_i64());
    if (200..300).contains(&status) && (service == Service::Slack || code == Some(0)) {
        return Ok(());
    }
    let pause_ms = match (service, code) {
        (Service::DingTalk, Some(130_101 | 410_100)) => Some(10 * MINUTE_MS),
        (Service::DingTalk, Some(90_030)) | (Service::WeCom, Some(45_009)) => Some(MINUTE_MS),
        (Service::Feishu, Some(11_232)) | (Service::WeCom, Some(45_033)) => Some(5000),
        _ => (status == 429).then_some(5000),
    };
    let lower = body.to_lowercase();
    let is_refusal = match (service, code) {
        (Service::DingTalk, Some(40_035 | 400_105 | 430_101..=430_104 | 460_101)) => true,
        // The same code reports a wrong signature and a forbidden address.
        (Service::DingTalk, Some(310_000)) => lower.contains("keyword") || lower.contains("关键词"),
        (Service::Feishu, Some(9499)) => !lower.contains("too many"),
        (Service::Feishu, Some(11_246 | 19_002 | 19_024 | 19_036)) => true,
        (Service::WeCom, Some(40_008 | 40_058 | 44_004 | 45_002)) => true,
        (Service::Slack, _) => status == 400 && SLACK_REFUSALS.contains(&body.trim()),
        _ => status == 413,
    };
    let message = format!("the service answered with status {status}: {body}");
    let error = match is_refusal && pause_ms.is_none() {
        true => SinkError::refused(message),
        false => SinkError::retryable(message),
    };
    Err(SinkError {
        status: Some(status),
        retry_after_ms: answer.retry_after_ms().or(pause_ms),
        ..error
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_in_a_successful_response_is_classified() {
        use Service::{DingTalk, Feishu, Slack, WeCom};
        let refused = Some((true, None));
        let retried = Some((false, None));
        for (service, status, body, expected) in [
            (DingTalk, 200, r#"{"errcode":0}"#, None),
            (DingTalk, 200, r#"{"errcode":310000,"errmsg":"sign not match"}"#, retried),
            (DingTalk, 200, r#"{"errcode":310000,"errmsg":"keywords not in content"}"#, refused),
            (DingTalk, 200, r#"{"errcode":410100}"#, Some((false, Some(600_000)))),
            (DingTalk, 200, "<html>", retried),
            (Feishu, 200, r#"{"code":19021}"#, retried),
            (Feishu, 400, r#"{"code":9499,"msg":"Bad Request"}"#, refused),
            (WeCom, 200, r#"{"errcode":93000}"#, retried),
            (WeCom, 200, r#"{"errcode":45009}"#, Some((false, Some(60_000)))),
            (Slack, 200, "ok", None),
            (Slack, 400, "invalid_payload", refused),
            (Slack, 410, "channel_is_archived", retried),
        ] {
            let answer = Answer { status, headers: http::HeaderMap::new(), body: body.into() };
            let verdict =
                judge(service, &answer).err().map(|it| (it.is_refusal, it.retry_after_ms));
            assert_eq!(verdict, expected, "{body}");
        }
    }
}
