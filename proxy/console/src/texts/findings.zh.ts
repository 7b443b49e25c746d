import { bytes, count, duration, rate } from "../kit/format";
import type en from "./findings.en";

const sentences: typeof en = {
  nameserverUnreachable: (v) => [`无法查询 NameServer ${v("address")}`, `错误：${v("error")}`],
  nameserversDisagree: (v) => [
    "各 NameServer 的 Broker 列表不一致",
    `与 ${v("other")} 相比，${v("address")} 缺少 ${v("brokers")} 的主节点。`,
  ],
  noBrokers: (v) =>
    v("others")
      ? [`集群 ${v("cluster")} 没有已注册的 Broker`, `NameServer 上只有 ${v("others")} 的 Broker。`]
      : ["没有已注册的 Broker", "在 Broker 注册到 NameServer 之前，客户端无法收发消息。"],
  brokerUnreachable: (v) =>
    v("waiting")
      ? [`${v("broker")} 的节点 ${v("address")} 正在等待主节点`, v("error")]
      : [`无法查询 ${v("broker")} 的节点 ${v("address")}`, `错误：${v("error")}`],
  loopbackAddress: (v) => [
    `${v("broker")} 公布的是回环地址`,
    `其他机器上的客户端无法访问 ${v("address")}。请设置 brokerIP1。`,
  ],
  clockSkew: (v, n) => [
    `${v("server") || v("broker")} 的时钟不一致`,
    `${v("address")} ${n("seconds") < 0 ? "慢" : "快"}了 ${duration(Math.abs(n("seconds")) * 1000)}。定时消息和消息过期都依赖时钟。`,
  ],
  diskFilling: (v, n) => [
    `${v("broker")} 的磁盘已使用 ${count(n("percent"))}%`,
    `使用率达到 ${count(n("limitPercent"))}% 时，${v("address")} 将拒绝消息。`,
  ],
  retentionExceedsDisk: (v, n) => [
    `主题的保留策略可能占满 ${v("broker")} 的磁盘`,
    `这些主题目前在 ${v("address")} 上保留 ${bytes(n("bytes"))}，按当前速率将达到 ${bytes(n("expectedBytes"))}。达到 ${bytes(n("limitBytes"))} 时将拒绝发送。最大的主题：${v("topics")}。`,
  ],
  retentionNotApplied: (v) => [
    `${v("topic")} 已存储的保留策略尚未生效`,
    `在你确认之前，${v("setting")} 不会删除任何消息。`,
  ],
  objectStoreFailing: (v) => [`${v("broker")} 无法使用对象存储`, `错误：${v("error")}`],
  replicationFailing: (v) => [`${v("broker")} 的复制失败`, `${v("address")} 的错误：${v("error")}`],
  replicaOutOfSync: (v, n) =>
    v("address")
      ? [`${v("broker")} 的副本 ${v("address")} 已离线`, "Controller 记录了该副本，但它没有注册到 NameServer。"]
      : [
          `${v("broker")} 有副本未同步`,
          Number.isFinite(n("lagBytes"))
            ? `${v("replica")} 落后主节点 ${bytes(n("lagBytes"))}。`
            : `${v("replica")} 没有跟随主节点。`,
        ],
  settingsDiffer: (v) => ["各 Broker 的配置不一致", `不一致的配置项：${v("keys")}。`],
  noMaster: (v) => [`${v("broker")} 没有主节点`, "在选出或启动主节点之前，它的队列不接收消息。"],
  fewReplicas: (v, n) => [
    `${v("broker")} 的副本过少`,
    `它只有 ${count(n("count"))} 个副本，一次故障就可能中断复制或服务。`,
  ],
  unflushedWithoutReplica: (v) => [`${v("broker")} 没有副本，且使用异步刷盘`, "断电可能导致最新的已确认消息丢失。"],
  openCluster: (v) => [
    "集群未启用访问控制",
    `任何能从其他机器访问集群的客户端都可以读取和修改 ${v("brokers")} 上的所有内容。`,
  ],
  controllerUnreachable: (v) => [`Controller ${v("address")} 没有响应`, "选举主节点需要多数 Controller 可用。"],
  proxyUnreachable: (v) => [`Proxy ${v("address")} 没有响应`, `错误：${v("error")}`],
  quotaFilling: (v) => [
    `${v("quota")} 已使用其存储配额的 ${v("percent")}%`,
    "达到 100% 后，其发送将被拒绝。请清空或删除其主题，或提高配额。",
  ],
  quotaWithoutTeam: (v) => [`配额 ${v("quota")} 未限制任何内容`, "其角色不存在，或未设置名称。"],
  levelNotRaised: (v) => [
    `集群级别为 ${v("level")}，最高为 ${v("newest")}`,
    `所有服务器均已升级且不再需要回滚时，请运行：${v("command")}`,
  ],
  levelNotSupported: (v) => [
    `Proxy ${v("proxy")} 不支持集群级别 ${v("level")}`,
    "它可能误读其他服务器存储的数据。请升级或停止它。",
  ],
  brokerDrained: (v) => [`${v("broker")} 已排空`, "恢复之前，生产者不会向它发送消息。"],
  sendsRefused: (v) => [`${v("broker")} 拒绝所有消息`, `${v("address")} 的错误：${v("error")}`],
  noWritableBroker: () => ["没有 Broker 接收消息", "所有 Broker 组均已排空或为只读。"],
  certificateExpiring: (v, n) => [
    `证书将在 ${count(Math.max(1, n("days")))} 天${n("days") < 1 ? "内" : "后"}过期`,
    `${v("servers")} 正在使用 ${v("subject")}${v("file") && `（${v("file")}）`}。`,
  ],
  certificateExpired: (v) => [
    "证书已过期",
    `${v("servers")} 正在使用 ${v("subject")}${v("file") && `（${v("file")}）`}。验证该证书的对端无法连接。`,
  ],
  notChecked: (v) => [`未能检查：${v("subject")}`, v("error")],
  tlsUnverified: (v) => ["TLS 连接不验证服务器", `涉及由 ${v("client")} 发起的连接。`],
  rulesMissing: () => ["规则和数据流缺失", "运行中的 Broker 组都没有保存它们。"],
  secretsUnsealed: (v) => ["机密以明文存储", `涉及 ${v("definitions")}。`],
  secretsOfOldKey: (v) => ["机密仍依赖旧密钥", `涉及 ${v("definitions")}。`],
  secretsUnreadable: (v) => ["Proxy 无法读取已存储的机密", `缺少 ${v("definitions")} 的密钥。`],
  groupWithoutMembers: (v, n) =>
    v("topic")
      ? [
          `${v("group")} 没有消费者读取主题 ${v("topic")}`,
          `该主题有 ${count(n("lag"))} 条消息未消费，该组正在消费其他主题。`,
        ]
      : [`${v("group")} 没有成员`, `有 ${count(n("lag"))} 条消息未消费，但没有消费者在线。`],
  groupFallingBehind: (v, n) => [
    `${v("group")} 的消息堆积正在增加`,
    `最近 1 分钟，主题 ${v("topic")} 的流入速率为 ${rate(n("rateIn"))}，消费速率为 ${rate(n("rateOut"))}。已堆积 ${count(n("lag"))} 条，最早的消息已等待 ${duration(n("waitMs"))}。`,
  ],
  groupStuck: (v, n) => [
    `${v("group")} 的 ${count(n("queues"))} 个队列中有 ${count(n("stuckQueues"))} 个阻塞`,
    v("blocked") === "true" && n("attempts") > 1
      ? `主题 ${v("topic")} 的一条消息已投递 ${count(n("attempts"))} 次，阻塞了后续消息。`
      : v("blocked") === "true"
        ? `主题 ${v("topic")} 的一条消息已阻塞后续消息 ${duration(n("stuckMs"))}。`
        : `上次检查时，主题 ${v("topic")} 最早的未确认消息已保存 ${duration(n("waitMs"))}。`,
  ],
  groupCannotRead: (v, n) => [
    `${v("group")} 无权读取主题 ${v("topic")}`,
    `主题、Broker 或消费者组的设置禁止读取。已堆积 ${count(n("lag"))} 条消息。`,
  ],
  groupLosingMessages: (v, n) => [
    `${v("group")} 即将丢失未消费的消息`,
    `主题 ${v("topic")} 堆积 ${count(n("lag"))} 条，最早的一条已保存 ${duration(n("waitMs"))}，即将过期。`,
  ],
  readerIdle: (v, n) => [
    `${v("reader")} 处于空闲状态且有未消费的消息`,
    `如果不继续消费，${v("broker")} 上主题 ${v("topic")} 的 ${count(n("lag"))} 条消息${n("remainingMs") > 0 ? `可能在 ${duration(n("remainingMs"))} 后` : "随时可能"}过期。`,
  ],
  unreadMessagesDeleted: (v, n) => [
    `${v("reader")} 丢失了未消费的消息`,
    `保留策略或清除操作已删除 ${v("broker")} 上主题 ${v("topic")} 的 ${count(n("count"))} 条消息。`,
  ],
  subscriptionsDiffer: (v) => [
    `${v("group")} 的订阅关系不一致`,
    "所有成员必须使用相同的主题和过滤条件，否则可能漏掉消息。",
  ],
  groupMixesProtocols: (v) => [
    `${v("group")} 同时有 Kafka 和 RocketMQ 消费者`,
    "RocketMQ 消费者收不到消息。请为每种协议的消费者使用单独的消费组。",
  ],
  groupUnordered: (v) => [
    `${v("group")} 未按顺序消费顺序主题 ${v("topic")}`,
    "后面的消息可能先于失败的消息被处理。请将消费组设为顺序消费，并重启其消费者。",
  ],
  groupAwaitsTransaction: (v, n) => [
    `Kafka 事务 ${v("id")} 占用了 ${v("group")} 的消费位点`,
    `该事务已持续 ${duration(n("waitMs"))}。新启动的消费者在它结束前读不到消息。`,
  ],
  transactionBlocked: (v) => [`Kafka 事务 ${v("id")} 无法完成`, v("error")],
  transactionLost: (v) => [`Kafka 事务 ${v("id")} 丢失了已确认的写入`, v("error")],
  transactionsDiscarded: (v, n) => [
    `${v("topic")} 有 ${count(n("count"))} 个被丢弃的事务`,
    "所有回查都没有得到结果，因此消息未被投递。请修复生产者，然后重新开始回查。",
  ],
  groupDeadLetters: (v, n) => [
    `${v("group")} 有 ${count(n("count"))} 条死信`,
    "这些消息的所有投递均未被确认。请在排除原因后重新投递。",
  ],
  ruleDeadLetters: (v, n) => [
    `事件总线 ${v("bus")} 的规则有 ${count(n("count"))} 条死信`,
    "目标没有接收这些事件。请在目标恢复后重新投递。",
  ],
  targetFailing: (v) => [`规则 ${v("rule")} 无法投递到目标`, `最近向“${v("target")}”的投递均失败：${v("error")}`],
  flowBlocked: (v) => [`数据流 ${v("flow")} 已阻塞`, `错误：${v("error")}`],
  flowPaused: (v) => [`数据流 ${v("flow")} 已暂停`, "恢复之前，它不会读取事件。"],
  flowSourceLog: (v, n) => [
    `数据流 ${v("flow")} 的数据库日志存在风险`,
    `它还需要 ${bytes(n("bytes"))} 的数据库日志，这些日志可能占满磁盘，或即将被删除。`,
  ],
  flowUnassigned: (v) => [`数据流 ${v("flow")} 尚未完全启动`, "它还有任务没有 Proxy 运行。"],
  flowBehind: (v, n) => [`数据流 ${v("flow")} 处理滞后`, `最早的未读事件已等待 ${duration(n("waitMs"))}。`],
  flowDeadLetters: (v, n) => [
    `数据流 ${v("flow")} 有 ${count(n("count"))} 条死信`,
    "某个步骤或目标拒绝了这些事件。请在排除原因后重新投递。",
  ],
  mirrorBlocked: (v) => [`镜像 ${v("mirror")} 已阻塞`, `错误：${v("error")}`],
  mirrorPaused: (v) => [`镜像 ${v("mirror")} 已暂停`, "恢复之前，它不会复制任何内容。"],
  mirrorUnassigned: (v) => [
    `镜像 ${v("mirror")} 尚未复制任何主题`,
    "镜像正在启动、没有匹配的主题，或者没有 Proxy 运行该镜像。",
  ],
  mirrorBehind: (v, n) => [`镜像 ${v("mirror")} 复制滞后`, `最早的未复制消息已等待 ${duration(n("waitMs"))}。`],
  mirrorWarning: (v) => [`镜像 ${v("mirror")} 有警告`, `警告：${v("error")}`],
};

export default sentences;
