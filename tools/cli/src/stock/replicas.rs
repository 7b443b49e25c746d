//! `mqadmin` commands for replicas: their progress, the in-sync set, and the epochs of their log.

use std::time::Duration;

use admin::cluster::body;
use protocol::body::{BrokerReplicasInfo, EpochEntry, EpochEntryCache, HARuntimeInfo};
use protocol::json::{self, Dialect};
use protocol::request::RequestCode;

use super::call::{Call, NO_CLUSTER};
use super::java::or_null;
use super::{controllers, java};
use crate::failure::Failure;

/// Runs a command once, or repeatedly at the interval given with `-i`.
async fn repeated(
    call: &mut Call<'_>,
    act: impl AsyncFn(&mut Call<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let pause = match call.get("i") {
        Some(text) if text.is_empty() => Some(3),
        _ => call.number("i")?,
    };
    loop {
        act(call).await?;
        let Some(pause) = pause else { return Ok(()) };
        call.out.flush()?;
        tokio::time::sleep(Duration::from_secs(pause)).await;
    }
}

pub(super) async fn status(call: &mut Call<'_>) -> Result<(), Failure> {
    repeated(call, async |call| {
        let Some(addresses) = call.aimed().await? else { return call.usage() };
        for address in addresses {
            let reply =
                call.cluster.plain(&address, RequestCode::GetBrokerHaStatus, Vec::new()).await?;
            print(call, &address, &body(&reply)?)?;
        }
        Ok(())
    })
    .await
}

#[expect(clippy::cast_precision_loss, reason = "KB a second with two digits")]
fn speed(bytes: i64) -> f64 {
    bytes as f64 / 1024.0
}

fn print(call: &mut Call<'_>, address: &str, info: &HARuntimeInfo) -> Result<(), Failure> {
    if !info.master {
        let it = &info.ha_client_runtime_info;
        writeln!(
            call.out,
            "\n#MasterAddr\t{}\n#CommitLogMaxOffset\t{}\n#TransferSpeed(KB/s)\t{:.2}\n#LastReadTime\t{}\n#LastWriteTime\t{}\n#MasterFlushOffset\t{}",
            or_null(it.master_addr.as_ref()),
            it.max_offset,
            speed(it.transferred_byte_in_second),
            java::time_ms(it.last_read_timestamp),
            java::time_ms(it.last_write_timestamp),
            it.master_flush_offset
        )?;
        return Ok(());
    }
    writeln!(
        call.out,
        "\n#MasterAddr\t{address}\n#MasterCommitLogMaxOffset\t{}\n#SlaveNum\t{}\n#InSyncSlaveNum\t{}",
        info.master_commit_log_max_offset,
        info.ha_connection_info.len(),
        info.in_sync_slave_nums
    )?;
    writeln!(
        call.out,
        "{:<32}  {:<16} {:>16} {:>16} {:>16} {:>16}",
        "#SlaveAddr",
        "#SlaveAckOffset",
        "#Diff",
        "#TransferSpeed(KB/s)",
        "#Status",
        "#TransferFromWhere"
    )?;
    for it in &info.ha_connection_info {
        let status = if it.in_sync { "OK" } else { "Fall Behind" };
        writeln!(
            call.out,
            "{:<32}  {:<16} {:>16} {:>16.2} {status:>16} {:>16}",
            it.addr,
            it.slave_ack_offset,
            it.diff,
            speed(it.transferred_byte_in_second),
            it.transfer_from_where
        )?;
    }
    Ok(())
}

pub(super) async fn in_sync(call: &mut Call<'_>) -> Result<(), Failure> {
    repeated(call, async |call| {
        let brokers: Vec<String> = match (call.get("b"), call.get("c")) {
            (Some(broker), _) => vec![broker],
            (None, Some(cluster)) => {
                let info = call.cluster.info().await?;
                let found = info.cluster_addr_table.get(&cluster).ok_or_else(|| Failure::NotFound(NO_CLUSTER.to_owned()))?;
                found.iter().cloned().collect()
            }
            (None, None) => return call.usage(),
        };
        let any = call.need("a").split(';').next().unwrap_or_default().to_owned();
        let leader = controllers::leader(&call.cluster, &any).await?;
        let asked = json::write(&brokers, Dialect::Fastjson);
        let reply = call.cluster.plain(&leader, RequestCode::ControllerGetSyncStateData, asked).await?;
        for (name, it) in body::<BrokerReplicasInfo>(&reply)?.replicas_info_table {
            writeln!(
                call.out,
                "\n#brokerName\t{name}\n#MasterBrokerId\t{}\n#MasterAddr\t{}\n#MasterEpoch\t{}\n#SyncStateSetEpoch\t{}\n#SyncStateSetNums\t{}",
                or_null(it.master_broker_id),
                or_null(it.master_address),
                it.master_epoch,
                it.sync_state_set_epoch,
                it.in_sync_replicas.len()
            )?;
            for (head, replicas) in [("InSyncReplica", it.in_sync_replicas), ("NotInSyncReplica", it.not_in_sync_replicas)] {
                for it in replicas {
                    writeln!(
                        call.out,
                        "\n{head}:\tReplicaIdentity{{brokerName='{}', brokerId={}, brokerAddress='{}', alive={}}}",
                        it.broker_name,
                        it.broker_id,
                        it.broker_address,
                        it.alive
                    )?;
                }
            }
        }
        Ok(())
    })
    .await
}

pub(super) async fn epochs(call: &mut Call<'_>) -> Result<(), Failure> {
    repeated(call, async |call| {
        let addresses: Vec<String> = match (call.get("b"), call.get("c")) {
            (Some(broker), _) => {
                let info = call.cluster.info().await?;
                info.broker_addr_table.get(&broker).map(|it| it.broker_addrs.values().cloned().collect()).unwrap_or_default()
            }
            (None, Some(cluster)) => call.members(&cluster).await?,
            (None, None) => return call.usage(),
        };
        for address in addresses {
            let reply = call.cluster.plain(&address, RequestCode::GetBrokerEpochCache, Vec::new()).await?;
            let it: EpochEntryCache = body(&reply)?;
            write!(
                call.out,
                "\n#clusterName\t{}\n#brokerName\t{}\n#brokerAddr\t{address}\n#brokerId\t{}",
                it.cluster_name,
                it.broker_name,
                it.broker_id
            )?;
            for (at, EpochEntry { epoch, start_offset, end_offset }) in it.epoch_list.iter().enumerate() {
                // The current epoch ends at the end of the log.
                let end = if at + 1 == it.epoch_list.len() { it.max_offset } else { *end_offset };
                write!(call.out, "\n#Epoch: EpochEntry{{epoch={epoch}, startOffset={start_offset}, endOffset={end}}}")?;
            }
            writeln!(call.out)?;
        }
        Ok(())
    })
    .await
}
