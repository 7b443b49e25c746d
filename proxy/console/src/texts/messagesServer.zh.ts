// Translates the server's sentences about searches, dead letters and resent messages by their English text.

const ADVICE: [string, string][] = [
  ["all terms must match, and only tags", "消息必须满足所有条件，只有标签可以多选，例如 tag:a||b"],
  ["terms that must all match", "需要同时满足的条件请用空格分隔"],
  ["a minus sign", '排除某个条件请在前面加减号，例如 -tag:web 或 -"17"'],
  ["all terms must match, and they", "消息必须满足所有条件，条件不能分组"],
  ["the queue, the offset", "队列、位点和时间范围请在过滤条件之外选择"],
  ["the prefixes are", "可用的前缀有 tag:、key: 和 id:，属性请写成“名称=值”"],
  ["a field is compared", "字段请写成 $.total > 10，属性请写成 region=north"],
  ["there are no wildcards", "不支持通配符和正则表达式，文本可以匹配消息的任意部分"],
  ["a phrase needs", "短语请使用英文双引号"],
  ["the closing quote", "缺少右引号"],
  ["the value must be exact", "值必须完全一致，只有标签可以多选，例如 tag:a||b"],
  ["the operators are", "可用的运算符有 =、!=、<、<=、>、>= 和 ~，每个运算符只接受一个确切的值"],
];

export default [
  ...ADVICE.map(([start, advice]): [RegExp, string] => [
    new RegExp(`^the search does not understand \`(.*)\`: ${start}.*$`, "s"),
    `无法识别“$1”：${advice}。如需按文本搜索，请加上英文双引号。`,
  ]),
  [/^the dead letters could not be filtered in (\d+) s; .*$/, "未能在 $1 秒内完成死信的过滤。请缩短时间范围。"],
  [
    /^the selected dead letters alternate with others, and a broker may stop after (\d+) .*$/,
    "所选死信与其他死信交错，Broker 可能在处理 $1 段之后停止。请先处理完一个时间段内的全部死信，再处理下一个时间段。",
  ],
  [/^cannot send the message to the group `(.*?)`: (.*)$/s, "无法将消息发送给消费者组“$1”：@2。"],
  [/^it is still delayed, or its transaction is not committed$/, "消息尚未到期，或其事务尚未提交"],
  [/^system groups and consumers of lite topics read no retry topic$/, "系统组和轻量主题的消费者不读取重试主题"],
  [/^a group that broadcasts reads no retry topic$/, "广播消费的组不读取重试主题"],
  [/^it does not consume the topic `(.*)`$/, "它不消费主题“$1”"],
] satisfies [RegExp, string][];
