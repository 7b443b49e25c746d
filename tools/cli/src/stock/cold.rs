//! `mqadmin` commands for cold data reads: the reading groups, the limit of each group, and read-ahead of the log.

use protocol::fields::Fields;
use protocol::java_properties;
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;
use serde_json::Value;

use super::brokers::headed;
use super::call::Call;
use super::java;
use crate::failure::Failure;

pub(super) async fn show(call: &mut Call<'_>) -> Result<(), Failure> {
    for (head, address) in headed(call).await? {
        writeln!(call.out, " {head}")?;
        let Some(address) = address else { continue };
        let reply =
            call.cluster.plain(&address, RequestCode::GetColdDataFlowCtrInfo, Vec::new()).await?;
        if reply.body.is_empty() {
            writeln!(call.out, "Broker[{address}] has no cold ctr table !")?;
            continue;
        }
        let mut info: Value = admin::cluster::body(&reply)?;
        for group in
            info["runtimeTable"].as_object_mut().into_iter().flat_map(|groups| groups.values_mut())
        {
            for (ms, text) in [
                ("lastColdReadTimeMills", "lastColdReadTimeFormat"),
                ("createTimeMills", "createTimeFormat"),
            ] {
                let time =
                    group.as_object_mut().and_then(|it| it.remove(ms)).and_then(|it| it.as_i64());
                if let Some(time) = time {
                    group[text] = java::time_s(time).into();
                }
            }
        }
        writeln!(call.out, "{}", String::from_utf8_lossy(&json::write(&info, Dialect::File)))?;
    }
    Ok(())
}

pub(super) async fn set(call: &mut Call<'_>) -> Result<(), Failure> {
    let text = java_properties::write([(call.need("g").as_str(), call.need("v").as_str())]);
    let said = |address: &str| format!("updateColdDataFlowCtrGroupConfig success, {address}");
    call.send_to_masters(RequestCode::UpdateColdDataFlowCtrConfig, text.as_bytes(), said).await
}

pub(super) async fn remove(call: &mut Call<'_>) -> Result<(), Failure> {
    let group = call.need("g");
    let said = |address: &str| format!("remove broker cold read threshold success, {address}");
    call.send_to_masters(RequestCode::RemoveColdDataFlowCtrConfig, group.as_bytes(), said).await
}

pub(super) async fn read_ahead(call: &mut Call<'_>) -> Result<(), Failure> {
    let mode = call.need("m");
    if mode != "0" && mode != "1" {
        writeln!(call.out, "set the read mode error; 0 is default, 1 random read")?;
        return Ok(());
    }
    for (head, address) in headed(call).await? {
        writeln!(call.out, " {head}")?;
        let Some(address) = address else { continue };
        let fields = Fields::default().with("READ_AHEAD_MODE", &mode);
        let reply = call
            .cluster
            .with_fields(&address, RequestCode::SetCommitLogReadMode, fields, Vec::new())
            .await?;
        let said = java::or_null(reply.remark.filter(|it| !it.is_empty()));
        writeln!(call.out, "commitLog set readAhead mode rstStr{said}")?;
    }
    Ok(())
}
