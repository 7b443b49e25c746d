// Translates the server's warnings, reasons and advice. They have no codes, so patterns identify them.
import { language } from "../frame/preferences";
import advice from "./advice.zh";
import messages from "./messagesServer.zh";
import mistakes from "./mistakes.zh";

/** In a translation, `$1` inserts a part unchanged, and `@1` inserts a part that is translated in turn. */
type Patterns = [RegExp, string][];

const zh: Patterns = [
  ...mistakes,
  ...messages,
  [/^The (?:pattern matches every event|event matches)\.$|^All events match\.$/, "此事件匹配。"],
  [/^the reason is shown only to users who may read the messages$/, "原因只对可以读取消息的用户显示"],
  [/^the name of a role must consist of 1 to (\d+) .*$/, "角色名称须由 1 至 $1 个字母、数字、_ 或 - 组成"],
  [/^`base` must be viewer, .*$/, "请选择一个基础角色，或至少添加一个条目"],
  [/^a role with the base `admin` needs .*$/, "基于 admin 的角色必须限定名称；管理整个集群请使用内置角色 admin"],
  [/^`(.*)` matches nothing; use one name, .*$/, "“$1”不匹配任何名称；请使用一个名称，或以 * 结尾的前缀"],
  [
    /^`(.*)` also matches the internal names that begin with `(.*?)`; .*$/,
    "“$1”也会匹配以“$2”开头的内部名称；请换一个前缀，或留空以表示所有名称",
  ],
  [/^the role `blocked` accepts only persons, .*$/, "角色 blocked 只接受写作 sso:名称 的人员"],
  [/^the user `(.*)` does not exist; write a person .*$/, "用户“$1”不存在；身份提供方的人员请写作 sso:$1"],
  [/^The expression is true((?:; .*)?)\.$/s, "表达式为真@1。"],
  [/^The expression is not true((?:; .*)?)\.$/s, "表达式不为真@1。"],
  [/^; (`[^`]*`) is absent((?:; `.*)?)$/s, "；$1 不存在@2"],
  [/^; (`[^`]*`) is (.*?)((?:; `.*)?)$/s, "；$1 为 $2@3"],
  [/^The event becomes a dead letter, because the expression fails (.*)\.$/s, "表达式出错，该事件会成为死信：$1。"],
  [/^The expression evaluates to (.*)\.$/s, "表达式的结果为 $1。"],
  [/^The expression cannot be evaluated: (.*)\.$/s, "无法计算表达式：$1。"],
  [/^The expression is true for the event's properties\.$/, "事件的属性满足表达式。"],
  [/^The expression is not true for the event's properties\.$/, "事件的属性不满足表达式。"],
  [/^The event's tag is `(.*)`\.$/s, "事件的标签为“$1”。"],
  [/^The rule's schedule generated this event\.$/, "此事件由规则的定时计划生成。"],
  [/^The rule has only a schedule and does not match published events\.$/, "此规则只有定时计划，不匹配发布的事件。"],

  [
    /^the table of step (\d+) lacks the rows .*$/,
    "步骤 $1 的表缺少数据流起始位置之前存储的行；请在来源中设置 start: earliest",
  ],
  [
    /^step (\d+) has timers but no `order`, .*$/,
    "步骤 $1 有定时器但未设置 order，处理堆积时事件会乱序，定时器可能误触发；请设置 order: time，或设置 order: arrival 以保持现状",
  ],
  [
    /^step (\d+) depends on every value of the topic `(.*)`, but compaction has removed .*$/,
    "步骤 $1 依赖主题 $2 的每个值，但压缩已从其堆积中删除了被替换的值，该时段的结果可能有误；如需保留更久，请调大该主题的 compaction.lag.ms",
  ],
  [
    /^step (\d+) depends on every value of the topic `(.*)`, but compaction may have removed .*$/,
    "步骤 $1 依赖主题 $2 的每个值，但压缩可能已从其堆积中删除了被替换的值，该时段的结果可能有误；如需保留更久，请调大该主题的 compaction.lag.ms",
  ],
  [/^the state of the flow `(.*)` \((\d+) bytes\)$/, "数据流 $1 的状态（$2 字节）"],
  [/^(\d+) dead letters of the flow `(.*)`$/, "数据流 $2 的 $1 条死信"],
  [/^any dead letters of the flow `(.*)`$/, "数据流 $1 可能存在的死信"],
  [/^the events of the last (\d+) seconds that wait for a stateful step .*$/, "最近 $1 秒内等待有状态步骤的事件"],
  [/^up to (\d+) events that wait for the target `(.*?)` .*$/, "等待目标 $2 的事件，最多 $1 条"],
  [
    /^the positions of the flow `(.*)` in its (.*) source, .*$/,
    "数据流 $1 在 $2 来源中的位点，以及它在该服务器上创建的所有对象",
  ],
  [/^the positions of the flow `(.*)`$/, "数据流 $1 的位点"],
  [
    /^the record of delivered positions at the server of the target `(.*)` .*$/,
    "目标 $1 的服务器上的投递位点记录（已投递的数据会保留）",
  ],

  [/^the members have or had different subscriptions$/, "成员的订阅关系现在或曾经不一致"],
  [/^the filter with which the group read it is unknown$/, "该组读取它时使用的过滤表达式未知"],
  [/^a reset moved the group's offset past it$/, "一次重置使消费位点越过了它"],
  [/^the broker has no record of its delivery$/, "Broker 没有它的投递记录"],
  [/^it was delivered, but its retries could not be looked up$/, "它已被投递，但无法查询其重试"],
  [/^it was delivered, and the committed offset has not passed it$/, "它已被投递，消费位点尚未越过它"],
  [/^the consumer changed its invisible time, .*$/, "消费者修改了它的不可见时间，可能是为了重试或延长处理时间"],
  [/^its invisible time ended without an acknowledgement$/, "不可见时间已结束，仍未被确认"],
  [/^stopped replicas$/, "已停止的副本"],
  [/^groups$/, "消费者组"],
  [/^some groups$/, "部分消费者组"],
  [/^flows$/, "数据流"],
  [/^mirrors$/, "镜像"],
  [/^groups of (\S+)$/, "$1 上的消费者组"],
  [/^dead letters of (\S+)$/, "$1 的死信"],
  [/^replicas and proxies of (\S+)$/, "$1 的副本和 Proxy"],
  [/^settings of (\S+)$/, "$1 的配置"],
  [/^their status was not read in time$/, "未能及时读取其状态"],
  [/^they could not be read$/, "无法读取"],
  [/^the time ran out; `(.*)` checks all of them$/, "检查超时；$1 会检查全部消费者组"],

  [/^the server was contacted, and no problem was found$/, "已连接服务器，未发现问题"],
  [/^its tables were not compared .*, which cannot be listed: (.*)$/, "未能与来源的表比较，因为无法列出来源的表：$1"],
  [/^its tables were not compared .*, because steps, .*$/, "未与来源的表比较，因为步骤、编辑或 body 可能改变行"],
  [/^the stored messages of the source were not all checked: (.*)$/, "未能检查完来源中已存储的消息：$1"],
  [/^brokers$/, "Broker"],
  [/^source `(.*)`$/, "来源 $1"],
  [/^target$/, "目标"],
  [/^target `(.*)`$/, "目标 $1"],
  [/^connection `(.*)`$/, "连接 $1"],
  [/^lookup topic `(.*)`$/, "查表主题 $1"],
  [/^the schema has the id (\d+)$/, "Schema 的 ID 为 $1"],
  [/^output to topics and buses of this cluster is stored exactly once$/, "写入本集群主题和事件总线的输出恰好存储一次"],
  [/^(\d+) queues can be read$/, "可以读取 $1 个队列"],
  [/^steps$/, "步骤"],
  [/^state$/, "状态"],
  [
    /^up to about (\d+) MiB for .* rate of ([\d.]+) messages a second; the limit in each proxy is (\d+) MiB$/,
    "按来源最近每秒 $2 条消息的速率，去重和关联最多约需 $1 MiB；每个 Proxy 的上限为 $3 MiB",
  ],
  [/^(?:the bus )?exists$/, "存在"],
  [/^the topic is compacted$/, "此主题是压缩主题"],
  [/^the topic has (\d+) writable queues$/, "此主题有 $1 个可写队列"],
  [/^the topic `(.*)` will be created with the first event$/, "主题 $1 将随第一个事件创建"],
  [/^the server accepts connections; no request was sent$/, "服务器可以连接；未发送请求"],
  [/^the settings are valid; the receiver was not contacted$/, "设置有效；未联系接收方"],

  [/^the (?:target |source )?topic `([^`]*)` does not exist(?:; create it)?$/, "主题 $1 不存在"],
  [/^the (?:target )?topic `([^`]*)` has no writable queue$/, "主题 $1 没有可写队列"],
  [/^the source topic `([^`]*)` has no readable queue$/, "来源主题 $1 没有可读队列"],
  [/^the topic does not exist$/, "主题不存在"],
  [/^the topic is not compacted, so retention will delete its values$/, "此主题不是压缩主题，其中的值会因过期而被删除"],
  [/^the bus `([^`]*)` does not exist$/, "事件总线 $1 不存在"],
  [/^the API destination `([^`]*)` does not exist$/, "API 端点 $1 不存在"],
  [
    /^the broker `([^`]*)` lacks the conditional group append, so the flow runs at least once$/,
    "Broker $1 不支持条件追加，因此数据流只保证至少处理一次",
  ],

  [/^drop (\d+) events? and empty the archive `([^`]*)`$/, "丢弃 $1 个事件并清空归档“$2”"],
  [/^drop (\d+) events? of the archive `([^`]*)`$/, "丢弃归档“$2”的 $1 个事件"],
  [/^discard (\d+) popped messages? that .*$/, "丢弃 $1 条已投递但仍在等待确认或重试的消息"],
  [/^discard the dead letters of a group, .*$/, "丢弃消费者组的死信"],
  [/^discard the messages that a group has yet to retry, .*$/, "丢弃消费者组尚待重试的消息"],
  [/^keep messages from mirrors that have not copied them \((.*)\)$/, "镜像将无法获得尚未复制的消息（$1）"],
  [/^the change would (limit the retention .*|change the retention .*)$/, "此修改将@1"],
  [/^limit the retention of (\S+) to (.*?), and (delete .*)$/, "把 $1 的保留策略改为 @2，并@3"],
  [/^(\S+), up to (\S+) per queue$/, "@1、每个队列最多 $2"],
  [/^to put it into effect, run `(.*)`; or set another value$/, "要使其生效，请运行 $1；也可以设置其他值。"],
  [/^unlimited$/, "不限时长"],
  [/^the time of the broker$/, "Broker 的保留时长"],
  [/^(delete .*) and (?:all of them|the others) when they reach the limit$/, "@1；其余消息将在达到上限时删除"],
  [/^(delete .* now) \(not yet consumed: (.*)\)$/, "@1（尚未消费：@2）"],
  [/^delete (\d+) of its (\d+) stored messages now$/, "立即删除 $2 条已存储消息中的 $1 条"],
  [/^(\d+ by [^,\s]+), (\d+ by .*)$/, "@1、@2"],
  [/^(\d+) by (\S+)$/, "$2 有 $1 条"],
  [
    /^change the retention of (\S+), and .* cannot be counted \((.*)\)$/,
    "修改 $1 的保留策略，并删除超出的消息，其数量无法统计（@2）",
  ],
  [/^remove copies that are not made again, .*? \((.*)\)$/, "移除不会再次复制的副本，切换后将缺少这些消息（$1）"],
  [/^leave (.*) of (\S+) without a topic; .*$/, "$2 的 @1将失去主题；除非重新创建主题，否则它们会在到期或提交时丢失"],
  [/^(\d+) delayed messages?$/, "$1 条定时消息"],
  [/^(\d+) open transactions?$/, "$1 个未决事务"],
  [
    /^cannot purge the topic `(.*)`, because it is compacted; .*$/,
    "无法清空压缩主题“$1”；请删除其中的键，或删除主题后重新创建",
  ],
  [/^the target answered (.*?): (.*)$/s, "目标返回了 $1：$2"],
  [/^the (?:target|server) answered (.*)$/s, "对方返回了 $1"],
  [/^(?:the target did not respond|no answer) within (\d+) ms$/, "目标在 $1 毫秒内没有响应"],
  [/^cannot connect to (\S+): (.*)$/s, "无法连接 $1：$2"],
  [/^no response from (\S+): (.*)$/s, "$1 没有响应：$2"],
  [/^the rule is paused or disabled$/, "规则已暂停或已禁用"],
  [
    /^the target is at its rate or concurrency limit, or its circuit breaker is open$/,
    "目标已达到速率或并发上限，或者已熔断",
  ],
  [/^the table `([^`]*)` waits, because the target `([^`]*)` (.*)$/s, "表 $1 正在等待，因为目标 $2 @3"],
  [/^the table `([^`]*)` stops all tables, because the target `([^`]*)` (.*)$/s, "表 $1 使所有表等待，因为目标 $2 @3"],
  [/^(fails.*); to continue, run at the target: (.*)$/s, "@1；如需继续，请在目标上运行：$2"],
  [
    /^(fails.*); the source has dropped or renamed this table, so run `(.*)`$/s,
    "@1；源端已删除或重命名此表，请运行 $2",
  ],
  [/^(fails.*); the flow no longer reads this table, so run `(.*)`$/s, "@1；数据流已不再读取此表，请运行 $2"],
  [
    /^(fails.*); correct the cause, or skip all waiting changes of this table with `(.*)`, and then run `(.*)`$/s,
    "@1；请排除原因，或用 $2 跳过此表所有等待中的变更，然后运行 $3",
  ],
  [/^(fails.*); correct the cause, or run `(.*)`$/s, "@1；请排除原因，或运行 $2"],
  [/^fails for `(.*?)`: (.*)$/s, "无法写入 $1：@2"],
  [/^fails: (.*)$/s, "写入失败：@1"],
  [/^the target `([^`]*)` is unavailable: (.*)$/s, "目标 $1 不可用：@2"],
  [/^the request of a `call` step fails: (.*)$/s, "call 步骤的请求失败：@1"],
  [/^an `encode` step has no schema: (.*)$/s, "encode 步骤缺少 Schema：@1"],
  [/^the subject `([^`]*)` does not exist$/, "Subject $1 不存在"],
  [/^cannot read `([^`]*)` from the schema registry: (.*)$/s, "无法从 Schema 注册中心读取 $1：@2"],
  [/^cannot send to the topic `([^`]*)`: (.*)$/s, "无法发送到主题 $1：@2"],
  [/^cannot find the (?:source|target) topic `([^`]*)`: (.*)$/s, "找不到主题 $1：@2"],
  [/^cannot load the lookup topic `([^`]*)`: (.*)$/s, "无法加载查表主题 $1：@2"],
  [/^cannot read the queue `([^`]*)`: (.*)$/s, "无法读取队列 $1：@2"],
  [/^cannot list the brokers: (.*)$/s, "无法列出 Broker：@1"],
  [/^another proxy runs a newer revision of the flow$/, "另一个 Proxy 正在运行此数据流的更新版本"],
  [/^a function has run for (\d+) seconds and cannot be interrupted$/, "函数已运行 $1 秒，且无法中断"],
  [/^the brokers did not answer in time$/, "Broker 没有及时响应"],

  [
    /^the flow keeps its positions although `start` has changed; .*$/,
    "start 已更改，但数据流保留原有位点；如需移动位点，请重置数据流",
  ],
  [/^the flow waits until the bus `([^`]*)` is created$/, "数据流将等待事件总线 $1 创建"],
  [
    /^the flow would read its own output: .* source topic `([^`]*)`; .*$/,
    "数据流的输出会回到来源主题 $1；请选择其他目标",
  ],
  [/^the rule `([^`]*)` has no target, so it delivers nothing$/, "规则 $1 没有目标，不会投递任何事件"],
  [
    /^the target `([^`]*)`(?: of the rule `[^`]*`)? needs the .* `([^`]*)`, which does not exist; .*$/,
    "目标 $1 所需的 $2 不存在；创建之前，投递都会失败",
  ],
  [
    /^the target `([^`]*)`(?: of the rule `[^`]*`)? sends to the FIFO topic `([^`]*)`, but .*$/,
    "目标 $1 发送到顺序主题 $2，但没有 partitionkey 的事件无法保证顺序；请设置参数 group",
  ],
  [
    /^the target `([^`]*)`(?: of the rule `[^`]*`)? sends to the (\w+) topic `([^`]*)`, but .*; use a normal topic$/,
    "目标 $1 的消息与 $2 主题 $3 的类型不符；请使用普通主题",
  ],
  [
    /^the type of (\S+) changes from (\w+) to (\w+), so its gRPC and HTTP producers can send only .*$/,
    "$1 的类型将从 $2 变为 $3，其 gRPC 和 HTTP 生产者将只能发送 $3 消息",
  ],
  [/^in (\S+) on (\S+), (.*)$/s, "消费者将无法再读取 $2 上 $1 中的以下消息：@3"],
  [/^unread messages in (\S+)$/, "消费者将无法再读取 $1 中未消费的消息"],
  [/^((?:\d+ messages that|delayed messages that|the messages of) [^,]*), (.*)$/s, "@1；@2"],
  [/^(\d+) messages? that the group (\S+) has not consumed$/, "消费者组 $2 未消费的 $1 条消息"],
  [/^(\d+) messages? that no group has consumed$/, "未被任何消费者组消费的 $1 条消息"],
  [/^(\d+) messages? that the known groups have read$/, "已知消费者组已读取的 $1 条消息"],
  [/^delayed messages that are not due yet$/, "尚未到期的定时消息"],
  [/^the messages of (\d+) open transactions$/, "$1 个未决事务的消息"],

  [/^only (\d+) of (\d+) groups are shown$/, "共 $2 个消费者组，只显示其中 $1 个"],
  [/^the retries on (\S+) are unknown: (.*)$/s, "无法获知 $1 上的重试：@2"],
  [/^cannot read the consumer groups: (.*)$/s, "无法读取消费者组：@1"],
  [/^cannot read the rules of `([^`]*)`: (.*)$/s, "无法读取 $1 的规则：@2"],
  [/^cannot read the flow `([^`]*)`: (.*)$/s, "无法读取数据流 $1：@2"],
  [/^cannot read the dead letters of the (?:bus|flow) `([^`]*)`: (.*)$/s, "无法读取 $1 的死信：@2"],
  [/^(\d+) events? that waits? for (\S+)(.*)$/s, "等待投递到 $2 的 $1 个事件@3"],
  [/^(\d+) or more events that wait for (\S+)(.*)$/s, "等待投递到 $2 的至少 $1 个事件@3"],
  [/^ outside its new filter(.*)$/s, "（不匹配新的过滤条件）@1"],
  [/^ \(retries, which become dead letters: (\d+)\)$/, "（其中 $1 个重试将成为死信）"],
  [/^ \(retries, which are kept until the rule is enabled: (\d+)\)$/, "（其中 $1 个重试将保留到规则启用）"],
  [/^ \(they cannot be counted: (.*)\)$/s, "（无法统计：@1）"],
  [/^kept (\d+) dead letters? of (\S+), because (.*)$/s, "$2 的 $1 条死信被保留：@3"],
  [/^the rule `([^`]*)` does not exist; choose another .*$/, "规则 $1 不存在，请选择其他规则"],
  [/^the rule `([^`]*)` has no target `([^`]*)`; choose another .*$/, "规则 $1 没有目标 $2，请选择其他目标"],
  [/^the rule `([^`]*)` is disabled; enable it$/, "规则 $1 已停用，请先启用"],
  [/^the filter still fails; correct it$/, "过滤条件仍然出错，请先修正"],
  [/^the filter that had failed does not match now; .*$/, "原先出错的过滤条件现在不匹配；请丢弃，或指定目标"],
  [/^the event cannot be read$/, "无法读取事件"],
  [/^kept the dead letters of the target `([^`]*)`, .*$/, "数据流已没有目标 $1，其死信被保留；请选择其他目标"],
  [/^the target `([^`]*)` of the rule `([^`]*)` was removed while .*$/, "事件等待期间，规则 $2 的目标 $1 被移除"],
  [/^the dead letters on (\S+) are not counted$/, "未统计 $1 上的死信"],
  [/^the dead letters on (\S+) are not included: (.*)$/s, "未包含 $1 上的死信：@2"],
  [/^the bus `([^`]*)` has more dead letters than have been counted so far$/, "事件总线 $1 的死信多于目前已统计的数量"],
  [
    /^(\d+) dead letters were not redriven, because they do not name the topic .*$/,
    "$1 条死信没有记录来源主题，因此未重新投递",
  ],

  [/^`([^`]*)` compares numbers, and `(.*)` is not a number$/, "“$1”用于比较数字，而“$2”不是数字"],
  [/^`([^`]*)` needs a value(?: after it)?$/, "“$1”后面需要一个值"],

  [/^source$/, "来源"],
  [/^clusters$/, "集群"],
  [/^topics$/, "主题"],
  [/^groups$/, "消费者组"],
  [/^delayed$/, "定时消息"],
  [/^the site `(.*)` answers$/, "站点 $1 有响应"],
  [/^the site `(.*)` answers; each message is copied exactly once$/, "站点 $1 有响应；每条消息恰好复制一次"],
  [
    /^the site `(.*)` answers; .* at least once$/,
    "站点 $1 有响应；它有不是本版本 FerroMQ 的 Broker，复制到这些 Broker 的消息可能重复",
  ],
  [/^the site `(.*)` does not answer within (.*)$/, "站点 $1 在 $2 内没有响应"],
  [/^the clusters differ, .*$/, "两个集群不同，并且有 FerroMQ Broker 可以保存镜像的状态"],
  [
    /^(?:mirror `.*`: )?the source and the target are the same cluster; .*$/,
    "来源和目标是同一个集群；请修改其中一方的地址",
  ],
  [/^(\d+) topics? match(?:es)?, and the mirror may read \w+$/, "有 $1 个主题匹配，镜像可以读取"],
  [/^(\d+ topics? match(?:es)?, and the mirror may read \w+), but (.*)$/s, "@1，但@2"],
  [/^no topic of the source matches (`.*); check the spelling .*$/, "源集群没有与 @1 匹配的主题；请检查拼写和命名空间"],
  [
    /^no group of the source matches (`.*); check the spelling .*$/,
    "源集群没有与 @1 匹配的消费者组；请检查拼写和命名空间",
  ],
  [/^(`[^`]*`(?:, `[^`]*`)*) and (\d+) more$/, "$1 及另外 $2 项"],
  [/^no topic of the source matches .*$/, "源集群没有匹配的主题；请检查模式和命名空间"],
  [/^the mirror may list the consumer groups$/, "镜像可以列出消费者组"],
  [/^the mirror may read the delayed messages that wait$/, "镜像可以读取等待中的定时消息"],
  [
    /^the source deleted the offsets (\d+) to (\d+) of queue (\S+) of topic `(.*?)` .*$/,
    "主题 $4 的队列 $3 中，位点 $1 到 $2 的消息在复制之前已被源集群删除",
  ],
  [/^the lag is the last known one, because (.*)$/s, "堆积是最后已知的值，原因：@1"],
  [/^consumers of (.*) are still connected to the source; .*$/, "@1 的消费者仍连接着源集群；请停止它们"],
  [/^messages still arrive in (.*) at the source; .*$/, "源集群的 @1 仍有消息到达；请停止那里的生产者"],
  [/^(\d+) messages? of (.*) (?:are|is) not copied yet$/, "@2 还有 $1 条消息尚未复制"],
  [
    /^(\d+) transactions? of `(.*)` (?:are|is) open on the broker `(.*?)`; .*$/,
    "主题 $2 在 $3 上有 $1 个未结束的事务；请提交或回滚",
  ],
  [/^the lag is unknown: (.*)$/s, "堆积未知：@1"],
  [/^the lag is unknown, because a request to a broker has failed$/, "对 Broker 的请求失败，因此堆积未知"],
  [/^a request to the site `(.*?)` failed: (.*)$/s, "对站点 $1 的请求失败：@2"],
  [/^the site `(.*?)` refuses the credentials of the connection `(.*?)`: (.*)$/s, "站点 $1 拒绝了连接 $2 的凭据：$3"],
  [/^the site `(.*?)` requires credentials; .*$/, "站点 $1 需要凭据；请在 connection 中指定一个 rocketmq 类型的连接"],
  [
    /^the server at (\S+) is not a (\w+), and may be a broker; .* `(.*)`$/,
    "$1 不是 $2，可能是 Broker；请更正站点 $3 的地址",
  ],
  [
    /^the source lists no master of the broker `(.*?)`; .*$/,
    "源集群中没有 Broker $1 的主节点；请启动它，如果它已被移除，请运行 ferromq mirror skip-gap",
  ],
  [
    /^the source no longer has the broker `(.*?)` as a master; .* topic `(.*?)` .*$/,
    "源集群不再有 Broker $1 的主节点；除非它恢复，否则其中主题 $2 尚未复制的消息将被略过",
  ],
  [
    /^the target does not list its consumer groups .*$/,
    "目标集群不向此用户或不通过此 Proxy 列出消费者组，因此不会复制消费者组的设置；请在那里授予消费者组的 List 权限，或自行设置",
  ],
  [
    /^the mirror has just copied earlier messages of (.*), and waits until none follows for (\d+) s$/,
    "镜像刚复制了 @1 的较早消息，正在等待连续 $2 秒没有后续消息",
  ],
  [/^delayed messages still arrive at the source; .*$/, "源集群仍有定时消息到达；请停止那里的生产者"],
  [/^the source did not confirm in time that nothing is missing$/, "源集群没有及时确认没有遗漏"],
  [/^(\d+) more topics have warnings$/, "另有 $1 个主题有警告"],
  [
    /^The group has unread messages from before `start` in `([^`]*)`, which are not copied\.$/,
    "该组在 $1 中有 start 之前的未读消息，这些消息不会被复制。",
  ],
  [
    /^Messages from before the mirror's `start` are not copied, and the group (.*) will miss some .*$/,
    "镜像不复制 start 之前的消息，消费者组 @1 在目标集群会缺少其中一部分。请在源集群消费它们。",
  ],
  [
    /^The mirror `(.*?)` copies some of the same topics between the same sites\. .*$/,
    "镜像 $1 在相同的站点之间复制部分相同的主题，这些消息会到达两次。",
  ],
  [
    /^Some messages will reach `(.*?)` twice, .* the mirror `(.*?)`\. .*$/,
    "部分消息会经此镜像和镜像 $2 两次到达 $1。请把两者的 hops 都设为 1。",
  ],
  [
    /^This mirror calls this cluster `(.*?)`, but the mirror `(.*?)` calls it `(.*?)`\. .*$/,
    "此镜像把本集群称为 $1，而镜像 $2 称之为 $3。请使用同一个名称，否则消息可能回到其来源集群。",
  ],
  [
    /^This mirror calls the cluster at (\S+) `(.*?)`, but the mirror `(.*?)` calls it `(.*?)`\. .*$/,
    "此镜像把 $1 的集群称为 $2，而镜像 $3 称之为 $4。消息可能到达两次。请使用同一个名称，并且每个主题只用一个镜像复制。",
  ],
  [
    /^The topic `(.*?)` at the target already has copies from `(.*?)`\. .*$/,
    "目标集群的主题 $1 已有来自 $2 的副本。除非设置 start，新镜像会再次复制源集群仍保留的消息。如果原有镜像已因切换而结束且仍然存在，请改为重新启动它。",
  ],
  [
    /^.* and stays stopped\. Keep it if the applications may return .*$/,
    "镜像已因切换而结束，并保持停止。如果应用可能切回源集群，请保留它，届时可以重新启动。",
  ],
  [/^the mirror has ended with a switch; to copy again, restart it$/, "镜像已因切换而结束；如需再次复制，请重新启动它"],
  [/^the positions that `ferromq mirror restart` needs .*$/, "切回时重新启动镜像所需的位置"],
  [
    /^the topics (\S+) and (\S+) remain at the site `(.*?)`, and possibly at the target \((.*)\); delete them .*$/s,
    "主题 $1 和 $2 仍留在站点 $3，也可能留在目标集群（@4）；请用 ferromq topic delete 删除，否则其 Broker 组无法下线",
  ],
  [
    /^the topics (.*?) may remain at the site `(.*?)` \((.*)\); delete them .*$/s,
    "主题 $1 可能仍留在站点 $2（@3）；请用 ferromq topic delete 删除，否则其 Broker 组无法下线",
  ],
  [
    /^the topics (\S+) and (\S+) remain \((.*)\); delete them .*$/s,
    "主题 $1 和 $2 未被删除（@3）；请用 ferromq topic delete 删除",
  ],
  [/^the mirror has just found new queues$/, "镜像刚发现了新的队列"],
  [/^(\d+) records of delayed messages are not read yet$/, "还有 $1 条定时消息的记录尚未读取"],
  [
    /^a transaction of `(.*?)` may be open on the broker `(.*?)`, .*$/,
    "主题 $1 在 $2 上可能有未结束的事务；该 Broker 大约每半分钟处理一次已结束的事务",
  ],
  [
    /^The broker `(.*?)` does not show its open transactions\. .*$/,
    "Broker $1 不提供其未结束的事务。此后在那里提交的事务不会被复制。",
  ],
  [/^The source broker `(.*?)` was skipped\. .*$/, "已跳过源 Broker $1。其中剩余的消息没有被复制。"],
  [/^cannot read from the source broker `(.*?)`: (.*)$/s, "无法从源 Broker $1 读取：@2"],
  [/^cannot write to the target broker `(.*?)`: (.*)$/s, "无法写入目标 Broker $1：@2"],
  [
    /^cannot read `(.*?)` \((.*)\); allow Sub and Get for the group .*$/s,
    "无法读取 $1（@2）；请授予该组及其死信主题的 Sub 和 Get 权限，或把该组加入 excludeGroups",
  ],
  [/^the promotion was cancelled$/, "计划切换已取消"],
  [
    /^The source did not answer\. It may have further messages .*$/,
    "源集群没有响应。各队列最后已知的末尾之后可能还有消息。",
  ],
  [/^the checkpoints of the mirror `(.*?)` .*$/, "镜像 $1 的检查点（重新创建的镜像会再次复制相同的消息）"],
  [/^the unfinished switch, .*$/, "未完成的切换，部分位点可能尚未设置"],
  [/^the report of its switch$/, "它的切换报告"],
  [/^(\d+) delayed messages? that it holds$/, "它暂存的 $1 条定时消息"],
  [/^a failover would lose these messages; .*$/, "故障切换会丢失这些消息；如果堆积没有减少，请检查链路和带宽限制。"],
  [
    /^if this lasts, run `(.*)`, and make sure .*$/,
    "如果持续如此，请运行 $1，并确认有 Proxy 以 enableMirrors=true 运行。",
  ],

  [/^fix the cause; `(.*)` has the details$/, "请排除原因；详情见 $1。"],
  [/^run `(.*)` before retention deletes its unread messages$/, "请在未读消息过期之前运行 $1。"],
  [/^run `(.*)`, fix the cause, and redrive them$/, "请运行 $1，排除原因后重新投递。"],
  [
    /^start the broker group that stored them; .*$/,
    "请启动保存它们的 Broker 组；如果数据已丢失，请运行 ferromq doctor 查看重建步骤。",
  ],
];

/** The sentences that need other words when they stand by themselves on a page. */
const en: Patterns = [
  [/^in (\S+) on (\S+), (.*)$/s, "consumers could no longer read these messages of $1 on $2: $3"],
  [/^unread messages in (\S+)$/, "consumers could no longer read the unread messages in $1"],
  [/^(kept .*); choose another with .*$/, "$1; choose another target"],
  [/^(kept .*) with --to-target .*$/, "$1"],
  [/^1 queues can be read$/, "1 queue can be read"],
  [/^1 delayed messages (.*)$/, "1 delayed message $1"],
  [/^1 dead letters (.*)$/, "1 dead letter $1"],
];

/** A sentence in the current language. An unknown sentence is returned unchanged. */
export function translated(given: string): string {
  // A server quotes the body of an error response after a colon, also if the body is empty.
  const sentence = given.replace(/:\s*$/, "");
  const chinese = language.value === "zh";
  const fixed = chinese ? advice.get(sentence) : undefined;
  if (fixed) return fixed;
  for (const [pattern, template] of chinese ? zh : en) {
    const parts = sentence.match(pattern);
    if (!parts) continue;
    const insert = (_: string, sign: string, at: string) =>
      (sign === "@" ? translated : String)(parts[Number(at)] ?? "");
    return template.replace(/([$@])(\d)/g, insert);
  }
  return sentence;
}

/** The same, with quotation marks instead of the backticks in which the server puts names. */
export const reportText = (sentence: string) => translated(sentence).replace(/`([^`\n]+)`/g, "“$1”");
