//! `mqadmin` commands for controllers: their leader, and their decisions.

use admin::Error;
use admin::cluster::{Cluster, body};
use protocol::body::BrokerMemberGroup;
use protocol::header::controller::{CleanControllerBrokerData, ElectMaster, GetMetaDataReply};
use protocol::request::RequestCode;

use super::call::{Call, plain};
use super::java::{self, or_null};
use crate::failure::Failure;

async fn ask_metadata(cluster: &Cluster, address: &str) -> Result<GetMetaDataReply, Failure> {
    let reply = cluster.plain(address, RequestCode::ControllerGetMetadataInfo, Vec::new()).await?;
    Ok(reply.fields.read().map_err(|error| Error::unreadable(address, error))?)
}

/// Asks any controller for the address of the leader.
pub(super) async fn leader(cluster: &Cluster, address: &str) -> Result<String, Failure> {
    let leader = ask_metadata(cluster, address).await?.controller_leader_address;
    leader
        .filter(|it| !it.is_empty())
        .ok_or_else(|| plain(format!("the controller {address} does not know a leader")))
}

pub(super) async fn metadata(call: &mut Call<'_>) -> Result<(), Failure> {
    let it = ask_metadata(&call.cluster, &call.need("a")).await?;
    write!(
        call.out,
        "\n#ControllerGroup\t{}\n#ControllerLeaderId\t{}\n#ControllerLeaderAddress\t{}",
        or_null(it.group),
        or_null(it.controller_leader_id),
        or_null(it.controller_leader_address)
    )?;
    for peer in it.peers.iter().flat_map(|peers| peers.split(';')).filter(|it| !it.is_empty()) {
        write!(call.out, "\n#Peer:\t{peer}")?;
    }
    writeln!(call.out)?;
    Ok(())
}

fn addresses(call: &Call<'_>) -> Vec<String> {
    call.need("a").split(';').map(|it| it.trim().to_owned()).filter(|it| !it.is_empty()).collect()
}

pub(super) async fn settings(call: &mut Call<'_>) -> Result<(), Failure> {
    call.print_settings(&addresses(call), RequestCode::GetControllerConfig).await
}

pub(super) async fn set(call: &mut Call<'_>) -> Result<(), Failure> {
    let key = call.need("k");
    let value = call.need("v");
    let addresses = addresses(call);
    for address in &addresses {
        call.cluster.set(address, RequestCode::UpdateControllerConfig, &key, &value).await?;
    }
    writeln!(
        call.out,
        "update controller config success!{}\n{key} : {value}",
        java::list(&addresses)
    )?;
    Ok(())
}

pub(super) async fn elect(call: &mut Call<'_>) -> Result<(), Failure> {
    let cluster = call.need("c");
    let broker = call.need("bn");
    let leader = leader(&call.cluster, &call.need("a")).await?;
    let request = ElectMaster {
        cluster_name: cluster.clone(),
        broker_name: broker.clone(),
        broker_id: call.number("b")?.unwrap_or_default(),
        designate_elect: true,
        invoke_time: Some(remoting::clock::now_ms()),
    };
    let (elected, reply) = call.cluster.ask(&leader, &request).await?;
    writeln!(
        call.out,
        "\n#ClusterName\t{cluster}\n#BrokerName\t{broker}\n#BrokerMasterAddr\t{}\n#MasterEpoch\t{}\n#SyncStateSetEpoch\t{}",
        or_null(elected.master_address),
        or_null(elected.master_epoch),
        or_null(elected.sync_state_set_epoch)
    )?;
    if !reply.body.is_empty() {
        for (id, address) in body::<BrokerMemberGroup>(&reply)?.broker_addrs {
            writeln!(call.out, "\t#Broker\t{id}\t{address}")?;
        }
    }
    Ok(())
}

pub(super) async fn clean(call: &mut Call<'_>) -> Result<(), Failure> {
    let broker = call.need("bn");
    let living = call.has("l");
    if !living && call.get("c").is_none_or(|it| it.is_empty()) {
        return Err(Failure::Wrong(
            "cleanLivingBroker option is false, clusterName option can not be empty.".to_owned(),
        ));
    }
    if let Some(ids) = call.get("b")
        && ids.split(';').any(|id| id.trim().parse::<i64>().is_err())
    {
        return Err(Failure::Wrong(
            "please set the option <brokerControllerIdsToClean> according to the format".to_owned(),
        ));
    }
    let leader = leader(&call.cluster, &call.need("a")).await?;
    let request = CleanControllerBrokerData {
        cluster_name: call.get("c"),
        broker_name: broker.clone(),
        broker_controller_ids_to_clean: call.get("b"),
        is_clean_living_broker: living,
        invoke_time: remoting::clock::now_ms(),
    };
    call.cluster.ask(&leader, &request).await?;
    writeln!(call.out, "clear broker {broker} metadata from controller success! ")?;
    Ok(())
}
