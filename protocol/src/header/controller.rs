//! Headers of controller requests, about the master of each broker group.

use crate::header;

header! {
    pub struct AlterSyncStateSet {
        pub broker_name: Option<String>,
        pub master_broker_id: Option<i64>,
        pub master_epoch: Option<i32>,
        pub invoke_time: i64 = 0,
    }
}

header! {
    pub struct AlterSyncStateSetReply {
        pub new_sync_state_set_epoch: i32 = 0,
    }
}

header! {
    pub struct ElectMaster {
        pub cluster_name: String,
        pub broker_name: String,
        pub broker_id: i64,
        pub designate_elect: bool,
        pub invoke_time: Option<i64>,
    }
}

header! {
    pub struct ElectMasterReply {
        pub master_broker_id: Option<i64>,
        pub master_address: Option<String>,
        pub master_epoch: Option<i32>,
        pub sync_state_set_epoch: Option<i32>,
    }
}

header! {
    pub struct GetMetaDataReply {
        pub group: Option<String>,
        pub controller_leader_id: Option<String>,
        pub controller_leader_address: Option<String>,
        pub is_leader: bool = false,
        pub peers: Option<String>,
    }
}

header! {
    pub struct GetReplicaInfo {
        pub broker_name: Option<String>,
    }
}

header! {
    pub struct GetReplicaInfoReply {
        pub master_broker_id: Option<i64>,
        pub master_address: Option<String>,
        pub master_epoch: Option<i32>,
    }
}

header! {
    pub struct CleanControllerBrokerData {
        pub cluster_name: Option<String>,
        pub broker_name: String,
        pub broker_controller_ids_to_clean: Option<String>,
        pub is_clean_living_broker: bool = false,
        pub invoke_time: i64 = 0,
    }
}

header! {
    pub struct ApplyBrokerId {
        pub cluster_name: Option<String>,
        pub broker_name: Option<String>,
        pub applied_broker_id: Option<i64>,
        pub register_check_code: Option<String>,
    }
}

header! {
    pub struct ApplyBrokerIdReply {
        pub cluster_name: Option<String>,
        pub broker_name: Option<String>,
    }
}

header! {
    pub struct GetNextBrokerId {
        pub cluster_name: Option<String>,
        pub broker_name: Option<String>,
    }
}

header! {
    pub struct GetNextBrokerIdReply {
        pub cluster_name: Option<String>,
        pub broker_name: Option<String>,
        pub next_broker_id: Option<i64>,
    }
}

header! {
    pub struct RegisterBrokerToController {
        pub cluster_name: Option<String>,
        pub broker_name: Option<String>,
        pub broker_id: Option<i64>,
        pub broker_address: Option<String>,
        pub invoke_time: i64 = 0,
    }
}

header! {
    pub struct RegisterBrokerToControllerReply {
        pub cluster_name: Option<String>,
        pub broker_name: Option<String>,
        pub master_broker_id: Option<i64>,
        pub master_address: Option<String>,
        pub master_epoch: Option<i32>,
        pub sync_state_set_epoch: Option<i32>,
    }
}

header! {
    /// What the leading controller adds to its answer to a heartbeat (904), for brokers of ours. A stock
    /// controller says nothing, and neither does one that does not lead.
    pub struct HeartbeatToControllerReply {
        pub master_broker_id: Option<i64>,
        pub master_address: Option<String>,
        pub master_epoch: Option<i32>,
        pub sync_state_set_epoch: Option<i32>,
    }
}

/// The field with which a broker of ours says, in its heartbeat to a controller, that replicas in sync stay in
/// sync with the next master. A stock master begins alone.
pub const KEEPS_IN_SYNC: &str = "keepsInSync";

/// The field that marks a change of the in-sync set as the repetition of one without an answer. The controller accepts it
/// even if a new member has died, because only a new epoch of the set keeps the earlier request from being accepted later.
pub const REPEATED: &str = "repeated";

/// The field with which a controller tells the sender of a heartbeat that it may elect a replica that lacks messages.
pub const ELECTS_UNCLEAN: &str = "electsUnclean";

/// The field with which a broker of ours says, in heartbeats and when it asks for an election, that it is about to end:
/// another member of the in-sync set is to be master, and nobody is to wait for it.
pub const LEAVES: &str = "leaves";

/// The field with which a controller announces a planned switch to a master of ours. The master takes nothing new for a
/// moment, and answers when all that it has taken is acknowledged.
pub const HANDS_OVER: &str = "handsOver";

/// The field that identifies one run of a FerroMQ broker's process: a random number, sent with every request to a
/// controller. It distinguishes a broker from its predecessor and from a copy of its store, which have the same id.
pub const INCARNATION: &str = "incarnation";

/// The field in which a controller's description of a single group (1006) names the [`INCARNATION`] that was elected.
pub const MASTER_INCARNATION: &str = "masterIncarnation";

/// The heartbeat field with which a FerroMQ broker reports that its log may lack acknowledged messages: the broker has
/// started, and has not caught up with a master since.
pub const UNVERIFIED: &str = "unverified";

/// The heartbeat field that marks the log position as final. Its value is the epoch in which the broker knows the group
/// to have no master.
pub const REPORTED_IN: &str = "reportedIn";

/// The heartbeat field with which an [`UNVERIFIED`] broker reports that its log has lost nothing since it was last
/// verified: the store was closed cleanly, or every acknowledgement waited for its disk.
pub const INTACT: &str = "intact";

/// The field with the check code under which a FerroMQ broker obtained its id. It reveals an id that other controllers
/// have issued. The reply to a registration has the field too, for a broker that has not kept its code.
pub const CHECK_CODE: &str = "registerCheckCode";
