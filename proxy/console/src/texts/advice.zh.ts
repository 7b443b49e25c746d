// The advice of findings, by the server's English sentence. One code can have different advice for different causes.
export default new Map([
  [
    "if its producer has stopped, abort the transaction, or wait for its timeout",
    "如果其生产者已停止，请中止该事务或等待其超时。",
  ],
  [
    "start the replica, or check its disk and network; a replica that was removed on purpose is reported until the master restarts",
    "请启动该副本，或检查其磁盘和网络。有意移除的副本在主节点重启前仍会被报告。",
  ],
  [
    "start the replica, or check its network; if it will not return, remove it with `ferromq cluster broker remove ADDRESS`",
    "请启动该副本，或检查其网络。如果它不会恢复，请用 ferromq cluster broker remove ADDRESS 将其移除。",
  ],
  [
    "start the brokers of the cluster, or correct its name; a proxy takes the name from `rocketMQClusterName`",
    "请启动该集群的 Broker，或更正集群名称。Proxy 从 rocketMQClusterName 读取该名称。",
  ],
  [
    "check whether the consumers of these queues hang; `ferromq group lag` shows the queues",
    "请检查这些队列的消费者是否卡住。ferromq group lag 会列出这些队列。",
  ],
  [
    "start the nameserver, or remove its address from the configuration of clients and brokers",
    "请启动该 NameServer，或从客户端和 Broker 的配置中删除其地址。",
  ],
  ["list all nameservers in every broker's `namesrvAddr`", "请在每个 Broker 的 namesrvAddr 中列出所有 NameServer。"],
  [
    "start a broker with `namesrvAddr` set to this nameserver",
    "请启动一个 Broker，并把 namesrvAddr 设为此 NameServer。",
  ],
  [
    "use the credentials of an administrator, who may inspect the whole cluster",
    "请使用有权检查整个集群的管理员凭据。",
  ],
  [
    "start the brokers named in the error message, or follow its instructions to stop waiting for them; until then the group has no master",
    "请启动错误信息中列出的 Broker，或按其说明停止等待。在此之前，该组没有主节点。",
  ],
  [
    "set `auth.enabled=true` on all servers, or keep untrusted clients off this network",
    "请在所有服务器上设置 auth.enabled=true，或禁止不受信任的客户端访问此网络。",
  ],
  [
    "correct the server's certificate or the settings that verify it, as the error says",
    "请按错误信息更正服务器的证书或验证证书的设置。",
  ],
  ["connect with TLS", "请使用 TLS 连接。"],
  ["set `brokerIP1` to an address that clients can reach", "请把 brokerIP1 设为客户端可以访问的地址。"],
  [
    "start the broker, open its port, or set `brokerIP1` to an address that clients can reach",
    "请启动该 Broker、开放其端口，或把 brokerIP1 设为客户端可以访问的地址。",
  ],
  [
    "synchronize both clocks with NTP; delivery times, schedules, retention and searches by time depend on them",
    "请用 NTP 同步两边的时钟。定时消息、消息过期和按时间查询都依赖时钟。",
  ],
  [
    "enlarge the disk, add a broker group or enable tiered storage; a broker that lacks space can delete unread messages, and rejects new ones when the disk is full",
    "请扩容磁盘、添加 Broker 组或启用分级存储。空间不足时，Broker 可能删除尚未消费的消息；磁盘写满后将拒绝新消息。",
  ],
  [
    "restore access to the object store; until then, log files stay on the local disk and can fill it",
    "请恢复对象存储的访问。在此之前，日志文件会留在本地，可能占满磁盘。",
  ],
  [
    "start the other brokers of the group; if they are running, their logs show why they do not replicate",
    "请启动该组的其他 Broker。如果它们已在运行，请在其日志中查看未复制的原因。",
  ],
  ["compare these settings on the brokers", "请比较各 Broker 的这些配置项。"],
  [
    "start the other brokers of the group; their logs show what they are waiting for",
    "请启动该组的其他 Broker。其日志会说明它们在等待什么。",
  ],
  [
    "start the other brokers of the group; failover is impossible, and a group of three rejects messages while only one broker runs",
    "请启动该组的其他 Broker。目前无法故障转移，三副本的组只剩一个 Broker 时会拒绝消息。",
  ],
  [
    "start a third broker; the in-sync set shows which broker is missing",
    "请启动第三个 Broker。同步副本集合会显示缺少哪一个。",
  ],
  ["set `flushDiskType=SYNC_FLUSH`, or add a replica", "请设置 flushDiskType=SYNC_FLUSH，或增加副本。"],
  [
    "start the controller, because failover needs a majority of the controllers; ignore this warning if only brokers are allowed to reach the controller",
    "请启动该 Controller，故障转移需要多数 Controller 可用。如果只允许 Broker 访问 Controller，可忽略此警告。",
  ],
  [
    "check the broker's `brokerPermission`, and resume the broker",
    "请检查 Broker 的 brokerPermission，然后恢复该 Broker。",
  ],
  [
    "resume a broker group, and make sure that its `brokerPermission` is 6",
    "请恢复一个 Broker 组，并确认其 brokerPermission 为 6。",
  ],
  [
    "free space on the broker's disk; after a disk error, repair the disk and restart the broker",
    "请释放 Broker 的磁盘空间。如果发生了磁盘错误，请修复磁盘并重启 Broker。",
  ],
  ["set `startAcceptSendRequestTimeStamp` to 0", "请把 startAcceptSendRequestTimeStamp 设为 0。"],
  [
    "renew the certificate and replace its file; servers reload the file without a restart",
    "请续期证书并替换其文件。服务器会自动重新加载，无需重启。",
  ],
  [
    "renew the server's certificate; it reloads the file without a restart",
    "请续期服务器的证书。服务器会自动重新加载，无需重启。",
  ],
  [
    "repair the receiver or correct the target; events become dead letters when their retries are used up",
    "请修复接收方或更正目标。重试次数用尽后，事件将成为死信。",
  ],
  ["read the errors of the dead letters, fix the cause, and redrive them", "请查看死信的错误，排除原因后重新投递。"],
  [
    "if this lasts, make sure that a proxy runs with enableFlows=true",
    "如果持续如此，请确认有 Proxy 以 enableFlows=true 运行。",
  ],
  ["if the lag does not shrink, add proxies or source queues", "如果堆积没有减少，请增加 Proxy 或来源队列。"],
  [
    "start a consumer if the messages are needed; ignore this warning if the consumers use RocketMQ's own proxy, or run at the source of a mirror",
    "如果需要这些消息，请启动消费者。如果消费者使用 RocketMQ 自带的 Proxy，或运行在镜像的源端，可忽略此警告。",
  ],
  [
    "allow reading in the settings of the topic, its brokers and the group",
    "请在主题、其 Broker 和消费者组的设置中允许读取。",
  ],
  [
    "remove the cause of the error and check again; until then, problems can go unnoticed",
    "请排除错误原因后重新检查。在此之前，可能有问题未被发现。",
  ],
  [
    "add consumers, or queues if each consumer already has one, or make the consumers faster",
    "请增加消费者；如果每个消费者已各有一个队列，请增加队列；或者提高消费速度。",
  ],
  [
    "consume the messages, raise the limit with `ferromq topic update --retention` or `--retention-bytes`, or reset the group's offsets if they are not needed",
    "请消费这些消息，或用 ferromq topic update --retention 或 --retention-bytes 调高上限；如果不再需要它们，请重置消费位点。",
  ],
  [
    "limit these topics with `ferromq topic update TOPIC --retention DURATION` or `--retention-bytes SIZE`, enlarge the disk, add a broker group, or enable tiered storage",
    "请用 ferromq topic update TOPIC --retention DURATION 或 --retention-bytes SIZE 限制这些主题，或扩容磁盘、添加 Broker 组、启用分级存储。",
  ],
  [
    "give all members the same topics and filters, or move some of them to another group",
    "请让所有成员使用相同的主题和过滤条件，或把部分成员移到其他消费者组。",
  ],
  [
    "fix the consumer that fails on the blocking message, or reset the offset to skip the message",
    "请修复处理该消息失败的消费者，或重置消费位点以跳过该消息。",
  ],
  ["fix the consumers, and then redrive or purge the dead letters", "请修复消费者，然后重新投递或丢弃死信。"],
]);
