//! The table of `mqadmin` commands, one per row: name, class name for errors, options, description, handler.
//!
//! `t!topic` is a required option, `c:cluster` an optional one, and `l-list` one without a value;
//! `-h` and `-n` belong to every command.

use super::call::{Call, Command};
use super::{
    access, brokers, clients, clusters, cold, controllers, exports, groups, lite, messages,
    nameservers, offsets, reading, replicas, sending, static_topics, topics,
};
use crate::failure::Failure;

macro_rules! commands {
    ($($name:ident $class:ident $options:literal $about:literal => $group:ident::$function:ident;)*) => {
        /// Every command, in the order in which the stock tool lists them.
        pub const COMMANDS: &[Command] = &[$(Command {
            name: stringify!($name),
            class: stringify!($class),
            options: $options,
            about: $about,
        }),*];

        /// Runs the command of this name.
        pub(super) async fn run(name: &str, call: &mut Call<'_>) -> Result<(), Failure> {
            match name {
                $(stringify!($name) => Box::pin($group::$function(call)).await,)*
                _ => Err(Failure::NotFound(format!("there is no command `{name}`"))),
            }
        }
    };
}

#[rustfmt::skip]
commands! {
    updateTopic UpdateTopicSubCommand "b:brokerAddr c:clusterName a:attributes t!topic r:readQueueNums w:writeQueueNums p:perm o:order u:unit s:hasUnitSub"
        "Create or update a topic" => topics::update;
    updateTopicList UpdateTopicListSubCommand "b:brokerAddr c:clusterName f!filename"
        "Create or update the topics listed in a JSON file" => topics::update_list;
    deleteTopic DeleteTopicSubCommand "t!topic c!clusterName"
        "Delete a topic from brokers and nameservers" => topics::delete;
    updateSubGroup UpdateSubGroupSubCommand "b:brokerAddr c:clusterName g!groupName s:consumeEnable m:consumeFromMinEnable d:consumeBroadcastEnable o:consumeMessageOrderly q:retryQueueNums r:retryMaxTimes p:groupRetryPolicy i:brokerId w:whichBrokerWhenConsumeSlowly a:notifyConsumerIdsChanged :attributes"
        "Create or update a consumer group" => groups::update;
    updateSubGroupList UpdateSubGroupListSubCommand "b:brokerAddr c:clusterName f!filename"
        "Create or update the consumer groups listed in a JSON file" => groups::update_list;
    setConsumeMode SetConsumeModeSubCommand "b:brokerAddr c:clusterName t!topicName g!groupName m!mode q:popShareQueueNum"
        "Set whether a group consumes a topic in pull or pop mode" => groups::set_mode;
    deleteSubGroup DeleteSubscriptionGroupCommand "b:brokerAddr c:clusterName g!groupName r:removeOffset"
        "Delete a consumer group" => groups::delete;
    updateBrokerConfig UpdateBrokerConfigSubCommand "b:brokerAddr c:clusterName a:updateAllBroker k!key v!value"
        "Change a broker setting" => brokers::set;
    updateTopicPerm UpdateTopicPermSubCommand "b:brokerAddr c:clusterName t!topic p!perm"
        "Set whether a topic is readable and writable" => topics::set_perm;
    topicRoute TopicRouteSubCommand "t!topic l-list"
        "Show the brokers and queues of a topic" => topics::route;
    topicStatus TopicStatusSubCommand "t!topic c:cluster"
        "Show the minimum and maximum offset of each queue of a topic" => topics::status;
    topicClusterList TopicClusterSubCommand "t!topic"
        "Show which clusters have a topic" => topics::clusters;
    addBroker AddBrokerSubCommand "c!brokerContainerAddr b!brokerConfigPath"
        "Add a broker to a broker container" => brokers::add;
    removeBroker RemoveBrokerSubCommand "c!brokerContainerAddr b!brokerIdentity"
        "Remove a broker from a broker container" => brokers::remove;
    resetMasterFlushOffset ResetMasterFlushOffsetSubCommand "b:brokerAddr o:offset"
        "Reset the master's flush offset that a replica has recorded" => brokers::reset_flush;
    brokerStatus BrokerStatusSubCommand "b:brokerAddr c:clusterName"
        "Show the runtime statistics of brokers" => brokers::status;
    queryMsgById QueryMsgByIdSubCommand "t!topic i!msgId g:consumerGroup d:clientId s:sendMessage u:unitName f:bodyFormat c:cluster"
        "Show a message by its id, resend it, or deliver it to a consumer" => messages::by_id;
    queryMsgByKey QueryMsgByKeySubCommand "t!topic k!msgKey b:beginTimestamp e:endTimestamp m:maxNum c:cluster p:keyType l:lastKey"
        "List messages by key" => messages::by_key;
    queryMsgByUniqueKey QueryMsgByUniqueKeySubCommand "i!msgId g:consumerGroup d:clientId t!topic a-showAll c:cluster s:startTime e:endTime"
        "Show a message by the unique id that its producer assigned" => messages::by_unique_key;
    queryMsgByOffset QueryMsgByOffsetSubCommand "t!topic b!brokerName i!queueId o!offset f:bodyFormat r:routeTopic"
        "Show a message by queue and offset" => messages::by_offset;
    queryMsgTraceById QueryMsgTraceByIdSubCommand "i!msgId t:traceTopic b:beginTimestamp e:endTimestamp c:maxNum"
        "Show the producer and the consumers of a message, from the trace topic" => messages::trace;
    printMsg PrintMessageSubCommand "t!topic c:charsetName s:subExpression b:beginTimestamp e:endTimestamp d:printBody l:lmqParentTopic"
        "Print the messages of a topic" => reading::print;
    printMsgByQueue PrintMessageByQueueCommand "t!topic a!brokerName i!queueId c:charsetName s:subExpression b:beginTimestamp e:endTimestamp p:print-msg d:printBody f:calculate"
        "Print the messages of a queue, or count their tags" => reading::print_queue;
    sendMsgStatus SendMsgStatusCommand "b!brokerName s:messageSize c:count"
        "Send messages to a broker and print how long each took" => sending::status;
    brokerConsumeStats BrokerConsumeStatsSubCommand "b!brokerAddr t:timeoutMillis l:level o:order"
        "Show the offsets and lag of all consumer groups on a broker" => brokers::consume_stats;
    producerConnection ProducerConnectionSubCommand "g!producerGroup t!topic"
        "Show the members of a producer group" => clients::producer_connection;
    consumerConnection ConsumerConnectionSubCommand "g!consumerGroup b:brokerAddr"
        "Show the members of a consumer group and their subscriptions" => clients::consumer_connection;
    consumerProgress ConsumerProgressSubCommand "g:groupName t:topicName s:showClientIP c:cluster"
        "Show the offsets and lag of consumer groups" => offsets::progress;
    consumerStatus ConsumerStatusSubCommand "g!consumerGroup i:clientId b:brokerAddr s-jstack"
        "Show the status that each consumer of a group reports" => clients::status;
    cloneGroupOffset CloneGroupOffsetCommand "s!srcGroup d!destGroup t!topic o:offline"
        "Copy the offsets of one consumer group to another" => offsets::copy;
    producer ProducerSubCommand "b!broker"
        "Show all producers of a broker" => clients::producers;
    clusterList ClusterListSubCommand "m-moreStats i:interval c:clusterName"
        "List clusters and their brokers" => clusters::list;
    topicList TopicListSubCommand "c-clusterModel"
        "List topics" => topics::list;
    updateKvConfig UpdateKvConfigCommand "s!namespace k!key v!value"
        "Set a key-value entry on the nameservers" => nameservers::put;
    deleteKvConfig DeleteKvConfigCommand "s!namespace k!key"
        "Delete a key-value entry from the nameservers" => nameservers::delete;
    wipeWritePerm WipeWritePermSubCommand "b!brokerName"
        "Remove a broker's write permission, so that producers stop sending to it" => nameservers::wipe_write;
    addWritePerm AddWritePermSubCommand "b!brokerName"
        "Restore a broker's write permission" => nameservers::add_write;
    resetOffsetByTime ResetOffsetByTimeCommand "g!group t!topic s!timestamp f:force c:cluster b:broker q:queue o:offset"
        "Reset the offsets of a consumer group to a time or an offset" => offsets::reset;
    skipAccumulatedMessage SkipAccumulationSubCommand "g!group t!topic f:force c:cluster"
        "Skip all unread messages of a consumer group" => offsets::skip;
    updateOrderConf UpdateOrderConfCommand "t!topic v:orderConf m!method"
        "Get, set or delete the queue configuration of an ordered topic" => nameservers::order;
    cleanExpiredCQ CleanExpiredCQSubCommand "b:brokerAddr c:cluster"
        "Delete consume queues that have no messages left" => brokers::clean_queues;
    deleteExpiredCommitLog DeleteExpiredCommitLogSubCommand "b:brokerAddr c:cluster"
        "Delete commit log files that have exceeded the retention time" => brokers::delete_log;
    cleanUnusedTopic CleanUnusedTopicCommand "b:brokerAddr c:cluster"
        "Delete consume queues of topics that no longer exist" => brokers::clean_topics;
    startMonitoring StartMonitoringSubCommand ""
        "Monitor consumer groups and report lag and inconsistent subscriptions" => clients::monitor;
    statsAll StatsAllSubCommand "a-activeTopic t:topic"
        "Show the throughput and backlog of each topic and consumer group" => clusters::stats;
    allocateMQ AllocateMQSubCommand "t!topic i!ipList"
        "Show how the queues of a topic would be assigned to consumers" => topics::allocate;
    checkMsgSendRT CheckMsgSendRTCommand "t!topic a:amount s:size"
        "Measure the send latency of a topic" => sending::check;
    clusterRT CLusterSendMsgRTCommand "a:amount s:size c:cluster p:print-log m:machine-room i:interval"
        "Measure the send latency of each broker repeatedly" => sending::cluster;
    getNamesrvConfig GetNamesrvConfigCommand ""
        "Show the settings of nameservers" => nameservers::settings;
    updateNamesrvConfig UpdateNamesrvConfigCommand "k!key v!value"
        "Change a nameserver setting" => nameservers::set;
    getBrokerConfig GetBrokerConfigCommand "b:brokerAddr c:clusterName"
        "Show the settings of brokers" => brokers::settings;
    getConsumerConfig GetConsumerConfigSubCommand "g!groupName"
        "Show the settings of a consumer group" => groups::show;
    queryCq QueryConsumeQueueCommand "t!topic q!queue i!index c:count b:broker g:consumer"
        "Show entries of a consume queue" => messages::queue_entries;
    sendMessage SendMessageCommand "t!topic p!body k:key c:tags b:broker i:qid m:msgTraceEnable"
        "Send a message" => sending::one;
    consumeMessage ConsumeMessageCommand "t!topic b:brokerName i:queueId o:offset g:consumerGroup s:beginTimestamp e:endTimestamp c:MessageNumber"
        "Read messages from a topic or queue" => reading::consume;
    updateStaticTopic UpdateStaticTopicSubCommand "c:clusters b:brokers t!topic qn!totalQueueNum mf:mapFile fr:forceReplace"
        "Create a static topic, or add queues to it" => static_topics::update;
    remappingStaticTopic RemappingStaticTopicSubCommand "c:clusters b:brokers t!topic mf:mapFile fr:forceReplace"
        "Move the queues of a static topic to other brokers" => static_topics::remap;
    exportMetadata ExportMetadataCommand "c:clusterName b:brokerAddr f:filePath t-topic g-subscriptionGroup s-specialTopic"
        "Export topics and consumer groups to a file" => exports::metadata;
    exportConfigs ExportConfigsCommand "c!clusterName f:filePath"
        "Export broker settings to a file" => exports::settings;
    exportMetrics ExportMetricsCommand "c!clusterName f:filePath"
        "Export the metrics of a cluster to a file" => exports::metrics;
    exportMetadataInRocksDB ExportMetadataInRocksDBCommand "p!path t!configType j:jsonEnable"
        "Print the topics or groups in an Apache RocketMQ broker's RocksDB" => exports::rocksdb;
    exportPopRecord ExportPopRecordCommand "c:clusterName b:brokerAddr d:dryRun"
        "Ask brokers to move their pop records out of RocksDB" => exports::pop_records;
    haStatus HAStatusSubCommand "c:clusterName b:brokerAddr i:interval"
        "Show the replication lag of replicas" => replicas::status;
    getSyncStateSet GetSyncStateSetSubCommand "a!controllerAddress c:clusterName b:brokerName i:interval"
        "Show which replicas are in sync" => replicas::in_sync;
    getBrokerEpoch GetBrokerEpochSubCommand "c:clusterName b:brokerName i:interval"
        "Show the master epochs in each broker's log" => replicas::epochs;
    getControllerMetaData GetControllerMetaDataSubCommand "a!controllerAddress"
        "Show the leader of the controllers" => controllers::metadata;
    getControllerConfig GetControllerConfigSubCommand "a!controllerAddress"
        "Show the settings of controllers" => controllers::settings;
    updateControllerConfig UpdateControllerConfigSubCommand "a!controllerAddress k!key v!value"
        "Change a controller setting" => controllers::set;
    electMaster ReElectMasterSubCommand "a!controllerAddress b!brokerId bn!brokerName c!clusterName"
        "Elect a replica as the master" => controllers::elect;
    cleanBrokerMetadata CleanControllerBrokerMetaSubCommand "a!controllerAddress b:brokerControllerIdsToClean bn!brokerName c:clusterName l-cleanLivingBroker"
        "Delete the metadata of brokers from the controllers" => controllers::clean;
    dumpCompactionLog DumpCompactionLogCommand "f:file"
        "Print the messages of a compaction log file" => reading::dump;
    getColdDataFlowCtrInfo GetColdDataFlowCtrInfoSubCommand "b:brokerAddr c:clusterName"
        "Show which groups read cold data" => cold::show;
    updateColdDataFlowCtrGroupConfig UpdateColdDataFlowCtrGroupConfigSubCommand "b:brokerAddr c:clusterName g!consumerGroup v!threshold"
        "Limit how much cold data a group reads" => cold::set;
    removeColdDataFlowCtrGroupConfig RemoveColdDataFlowCtrGroupConfigSubCommand "b:brokerAddr c:clusterName g!consumerGroup"
        "Remove the cold data read limit of a group" => cold::remove;
    setCommitLogReadAheadMode CommitLogSetReadAheadSubCommand "b:brokerAddr c:clusterName m!commitLogReadAheadMode"
        "Enable or disable read-ahead for the commit log" => cold::read_ahead;
    createUser CreateUserSubCommand "c:clusterName b:brokerAddr u!username p!password t:userType"
        "Create a user" => access::create_user;
    updateUser UpdateUserSubCommand "c:clusterName b:brokerAddr u!username p:password t:userType s:userStatus"
        "Change a user" => access::update_user;
    deleteUser DeleteUserSubCommand "c:clusterName b:brokerAddr u!username"
        "Delete a user" => access::delete_user;
    getUser GetUserSubCommand "b:brokerAddr c:clusterName u:username"
        "Show a user" => access::get_user;
    listUser ListUserSubCommand "b:brokerAddr c:clusterName f:filter"
        "List users" => access::list_users;
    copyUser CopyUsersSubCommand "f!fromBroker t!toBroker u:usernames"
        "Copy users from one broker to another" => access::copy_users;
    createAcl CreateAclSubCommand "c:clusterName b:brokerAddr s!subject r!resources a!actions i:sourceIp d!decision"
        "Grant permissions to a user" => access::create_acl;
    updateAcl UpdateAclSubCommand "c:clusterName b:brokerAddr s!subject r!resources a!actions d!decision i:sourceIp"
        "Change the permissions of a user" => access::update_acl;
    deleteAcl DeleteAclSubCommand "c:clusterName b:brokerAddr s!subject r:resources"
        "Delete the permissions of a user" => access::delete_acl;
    getAcl GetAclSubCommand "b:brokerAddr c:clusterName s:subject"
        "Show the permissions of a user" => access::get_acl;
    listAcl ListAclSubCommand "b:brokerAddr c:clusterName s:subject r:resource"
        "List permissions" => access::list_acls;
    copyAcl CopyAclsSubCommand "f!fromBroker t!toBroker s:subjects"
        "Copy permissions from one broker to another" => access::copy_acls;
    rocksDBConfigToJson RocksDBConfigToJsonCommand "n:nameserverAddr t:configType p:configPath e:exportFile j:jsonEnable c:cluster b:brokerAddr"
        "Ask brokers to export their configuration from RocksDB as JSON" => exports::rocksdb_json;
    checkRocksdbCqWriteProgress CheckRocksdbCqWriteProgressCommand "n!nameserverAddr c!cluster t:topic cf:checkFrom"
        "Ask brokers to compare their consume queues in files and in RocksDB" => exports::check_rocksdb;
    switchTimerEngine SwitchTimerEngineSubCommand "b:brokerAddr c:clusterName e!engineType"
        "Switch the storage engine for delayed messages" => brokers::timer_engine;
    getBrokerLiteInfo GetBrokerLiteInfoSubCommand "b:brokerAddr c:cluster d-showDetail"
        "Show how many lite topics a broker has" => lite::broker;
    getParentTopicInfo GetParentTopicInfoSubCommand "p!parentTopic"
        "Show how many lite topics a parent topic has" => lite::parent;
    getLiteTopicInfo GetLiteTopicInfoSubCommand "p!parentTopic l!liteTopic s-showClientId"
        "Show a lite topic" => lite::topic;
    getLiteClientInfo GetLiteClientInfoSubCommand "p!parentTopic g!group c!clientId s-showDetail"
        "Show the lite topics of a client" => lite::client;
    getLiteGroupInfo GetLiteGroupInfoSubCommand "p!parentTopic g!group l:liteTopic k:topK"
        "Show the lag of a consumer group in lite topics" => lite::group;
    triggerLiteDispatch TriggerLiteDispatchSubCommand "p!parentTopic g!group c:clientId b:brokerName"
        "Trigger the delivery of lite topic messages to clients" => lite::dispatch;
}
