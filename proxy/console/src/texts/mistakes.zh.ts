// The Chinese forms of the warnings about conditions and values. `reports.ts` describes the notation.

const reasons: [string, string][] = [
  ["`\\|\\|` joins texts, and does not mean OR", "`||` 用于连接文本，不表示 OR"],
  ["(`.*`) is never true", "$1 永远不为真"],
  ["(`.*`) is not true for NULL", "$1 对 NULL 不为真"],
  ["(`.*`) compares the result of its first comparison", "$1 比较的是第一个比较的结果"],
  ["`NOT` applies only to (`.*`)", "`NOT` 只作用于 $1"],
  ["`WHEN NULL` never applies", "`WHEN NULL` 永远不成立"],
  ["(`.*`) is a condition of its own, and is not compared with anything", "$1 是独立的条件，未与任何值比较"],
  ["(`.*`) and (`.*`) are never both true", "$1 和 $2 不可能同时为真"],
  ["(`.*`) and (`.*`) together accept every value", "$1 和 $2 合起来接受所有值"],
  ["(`.*`) has an empty range", "$1 的范围为空"],
  ["(`.*`) takes (`.`) literally", "$1 把 $2 当作普通字符"],
  ["(`.*`) belongs to the dialect `aws`", "$1 属于 `aws` 方言"],
  ["(`.*`) is one key, not a path", "$1 是一个键，而不是路径"],
  ["(`.*`) must be exactly the text (`.*`)", "$1 必须与文本 $2 完全相同"],
  ["(`.*`) is one tag", "$1 被当作一个标签"],
  ["(`.*`) is constant text", "$1 是常量文本"],
  ["(`.*`) is an attribute, which has no fields", "$1 是属性，没有字段"],
  ["(`.*`) is read as an attribute or a message property", "$1 被当作事件属性或消息属性读取"],
  [
    "(`.*`) is read as an attribute or a message property, and no recent event has it",
    "$1 被当作事件属性或消息属性读取，但最近的事件都没有它",
  ],
];

const mistakes: [RegExp, string][] = [
  [/^rule (`[^`]*`): (field .*)$/s, "规则 $1：@2"],
  [/^archive (`[^`]*`): (field .*)$/s, "归档 $1：@2"],
  [/^replay (`[^`]*`): (field .*)$/s, "重放 $1：@2"],
  [/^field (`[^`]*`): (.*?); ((?:write|put it|if you mean|to compute) .*)$/s, "字段 $1：@2；@3"],
  [/^field (`[^`]*`): (.*)$/s, "字段 $1：$2"],
  ...reasons.map(([english, chinese]): [RegExp, string] => [new RegExp(`^${english}$`, "s"), chinese]),
  [/^if you mean a field of the data, (.*)$/s, "如果指的是数据中的字段，@1"],
  [/^to compute a value, write (`.*`)$/s, "要计算值，请写成 $1"],
  [/^put it under (`\w+`)$/, "请把它放在 $1 之下"],
  [/^use (`expr: .*`) in a `filter` step$/s, "请在 `filter` 步骤中使用 $1"],
  [/^use (`expr: .*`)$/s, "请使用 $1"],
  [/^write (`.*`)$/s, "请写成 $1"],
];

export default mistakes;
