//! Prints errors as the Java exceptions that `mqadmin` prints.

use std::io::Write;

use admin::Error;
use protocol::request::RequestCode;
use remoting::peer::CallError;

use crate::failure::Failure;

const MORE: &str = "For more information, please visit the url, https://rocketmq.apache.org/docs/bestPractice/06FAQ";

/// Prints a failure as the exception that `mqadmin` prints, without the stack trace.
pub(super) fn print_failure(failure: &Failure, err: &mut dyn Write) -> Result<(), Failure> {
    match failure {
        Failure::Admin(Error::Refused { address, request, code, remark }) => {
            let (class, named) = exception(*request);
            let broker = if named { format!(" BROKER: {address}") } else { String::new() };
            let class = format!("org.apache.rocketmq.client.exception.{class}");
            writeln!(err, "{class}: CODE: {code}  DESC: {remark}{broker}")?;
            // Do not add a second link to a remark that already has one.
            if !remark.contains("\nSee ") {
                writeln!(err, "{MORE}")?;
            }
        }
        Failure::Admin(Error::Call(CallError::Timeout { address, timeout })) => writeln!(
            err,
            "org.apache.rocketmq.remoting.exception.RemotingTimeoutException: wait response on the channel {address} timeout, {}(ms)",
            timeout.as_millis()
        )?,
        Failure::Admin(Error::Call(CallError::Connect { address, reason })) => writeln!(
            err,
            "org.apache.rocketmq.remoting.exception.RemotingConnectException: connect to {address} failed: {reason}"
        )?,
        other => writeln!(err, "java.lang.Exception: {other}")?,
    }
    Ok(())
}

/// The Java exception that RocketMQ's client throws when this request is refused, and whether it names the broker.
fn exception(request: i32) -> (&'static str, bool) {
    use RequestCode as Code;
    match RequestCode::from_wire(request) {
        Some(
            Code::ViewMessageById
            | Code::SearchOffsetByTimestamp
            | Code::GetMaxOffset
            | Code::GetMinOffset
            | Code::UpdateConsumerOffset
            | Code::GetTopicStatsInfo
            | Code::GetConsumeStats
            | Code::GetProducerConnectionList
            | Code::GetAllProducerInfo
            | Code::GetConsumerConnectionList
            | Code::GetBrokerRuntimeInfo
            | Code::UpdateBrokerConfig
            | Code::GetBrokerConfig
            | Code::QueryTopicConsumeByWho
            | Code::GetAllSubscriptionGroupConfig
            | Code::GetSubscriptionGroupConfig
            | Code::GetAllTopicConfig
            | Code::ResetMasterFlushOffset
            | Code::PullMessage
            | Code::SendMessageV2,
        ) => ("MQBrokerException", true),
        Some(
            Code::AddBroker
            | Code::RemoveBroker
            | Code::UpdateColdDataFlowCtrConfig
            | Code::RemoveColdDataFlowCtrConfig
            | Code::GetColdDataFlowCtrInfo
            | Code::SetCommitLogReadMode
            | Code::GetBrokerClusterInfo
            | Code::GetTopicConfig
            | Code::UpdateStaticTopic
            | Code::GetBrokerHaStatus
            | Code::ControllerGetMetadataInfo
            | Code::ControllerGetSyncStateData
            | Code::ControllerElectMaster
            | Code::CleanBrokerData
            | Code::GetBrokerEpochCache
            | Code::PopRollback
            | Code::AuthCreateUser
            | Code::AuthUpdateUser
            | Code::AuthDeleteUser
            | Code::AuthGetUser
            | Code::AuthListUser
            | Code::AuthCreateAcl
            | Code::AuthUpdateAcl
            | Code::AuthDeleteAcl
            | Code::AuthGetAcl
            | Code::AuthListAcl
            | Code::SwitchTimerEngine,
        ) => ("MQBrokerException", false),
        _ => ("MQClientException", false),
    }
}
