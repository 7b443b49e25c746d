// Translates the findings of the catalogue, whose sentences consist of fixed phrases and names in backticks.

/** `§` stands for a name. Longer phrases come before the phrases that they contain. */
const PHRASES: [RegExp, string][] = [
  [/^it is sent, but not declared$/, "此类型有流量，但未声明"],
  [/^it is declared, but has not been sent in the last (\d+) days$/, "此类型已声明，但最近 $1 天内没有发送过"],
  [/^neither the type nor its channel has an owner$/, "此类型及其主题或总线都没有负责团队"],
  [/^no group, rule or flow receives it$/, "没有消费者组、规则或数据流接收此类型"],
  [/^the search for loops ended at its limit.*/, "循环搜索已达到上限，可能还有更多循环"],
  [
    /^it has (\d+) or more types, which look like ids.*/,
    "至少有 $1 个类型，它们看起来像 ID；请将 ID 放入 Key 或 subject",
  ],
  [/^no service lists it under § for (.*)/, "没有服务在 § 中为以下生产者声明此类型：$1"],
  [
    /^the stored \w+ § cannot be read \((.*)\); upgrade this proxy, or delete it with §$/,
    "无法读取已存储的声明 §（$1）；请升级此代理，或使用 § 将其删除",
  ],
  [/ has no owner$/, " 没有负责团队"],
  [/ selects this type, but no producer has sent it$/, " 订阅了此类型，但没有生产者发送过它"],
  [
    /^(\d+) sampled messages were compared with version (\d+) of the schema: /,
    "$1 条采样消息与 Schema 版本 $2 的比较结果：",
  ],
  [/(\d+) are invalid/, "$1 条无效"],
  [/ is new in (\d+) %/g, " 是新字段（$1%）"],
  [/ has the type ([a-z ]+) in (\d+) %/g, " 的类型为 $1（$2%）"],
  [/ is missing in (\d+) %/g, " 缺失（$1%）"],
  [/^it is deprecated, but still /, "此类型已弃用，但仍在使用："],
  [/sent by /g, "发送方为"],
  [/selected by another \w+/g, "另有一个订阅方"],
  [/selected by /g, "订阅方为"],
  [/listed under § by the service §/g, "在 § 中列出此类型的服务 §"],
  [/ of the service §/g, "（服务 §）"],
  [/; use § instead$/, "；请改用 §"],
  [/(\d+) more/g, "另有 $1 项"],
  [/the service/g, "服务"],
  [/the source/g, "事件源"],
  [/the user/g, "用户"],
  [/the group/g, "组"],
  [/the address/g, "地址"],
  [/the rule/g, "规则"],
  [/the flow/g, "数据流"],
  [/ or /g, " 或 "],
  [/, /g, "，"],
];

const LOOPS: [RegExp, string][] = [
  [/^messages can circle: /, "消息可能循环："],
  [/^messages will circle: /, "消息将会循环："],
  [/^messages have circled until the limit of `ebhops`: /, "消息已循环至 `ebhops` 的上限："],
];

export function findingInChinese(message: string): string {
  const loop = LOOPS.find(([start]) => start.test(message));
  if (loop) return message.replace(...loop);
  const names = message.match(/`[^`]*`/g) ?? [];
  const frame = PHRASES.reduce((text, phrase) => text.replace(...phrase), message.replace(/`[^`]*`/g, "§"));
  return `${frame.replace(/§/g, () => names.shift() ?? "")}。`;
}
